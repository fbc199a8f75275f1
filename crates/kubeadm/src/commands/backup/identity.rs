//! The cluster and the revision of a backup, read from its snapshot. Every release has stored both there.

use std::fmt;
use std::num::ParseIntError;

use anyhow::Context as _;
use client::Client;
use serde::{Deserialize, Serialize};

use super::objects::Objects;

const MAGIC: &[u8] = b"CORTNSN1";
/// The record of the members: a version, then the store's ID.
const MEMBERS_KEY: &[u8] = b"c";
/// The record of the store's position: a version, the Raft index, the Raft term, then the revision.
const POSITION_KEY: &[u8] = b"m";
/// Bounds the memory that a damaged length can claim.
const LONGEST_KEY: usize = 4 << 20;

/// The store's Raft cluster ID. A restore or a recovery changes its lower half.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct StoreId(pub(super) u64);

/// The upper half of a [`StoreId`], which all successors of one `kubeadm init` share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClusterId(u64);

impl StoreId {
    /// The store of a running cluster.
    pub(super) async fn running(client: &Client) -> anyhow::Result<Self> {
        Ok(Self(client.store_report().await.context("cannot read this cluster's ID")?.cluster.id))
    }

    pub(super) const fn cluster(self) -> ClusterId {
        ClusterId(self.0 >> 32)
    }
}

impl From<StoreId> for String {
    fn from(id: StoreId) -> Self {
        format!("{:016x}", id.0)
    }
}

impl TryFrom<String> for StoreId {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// Reads a snapshot as it streams by.
#[derive(Default)]
pub(super) struct Scanner {
    state: State,
    /// The start of a record that has not arrived in full.
    pending: Vec<u8>,
    /// The bytes of the current value that are yet to come.
    to_skip: usize,
    store: Option<u64>,
    revision: Option<u64>,
    /// Collects the snapshot's objects, if it is set.
    pub(super) objects: Option<Objects>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Magic,
    Records,
    Complete,
    Unreadable,
}

impl Scanner {
    /// A scanner that also collects the objects as of a revision.
    pub(super) fn with_objects(until: u64) -> Self {
        Self { objects: Some(Objects::until(until)), ..Self::default() }
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        if matches!(self.state, State::Complete | State::Unreadable) {
            return;
        }
        let skipped = self.to_skip.min(bytes.len());
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(&bytes[skipped..]);
        let mut at = 0;
        while let Some(length) = pending.get(at..).and_then(|rest| self.step(rest)) {
            at += length;
        }
        self.to_skip = self.to_skip - skipped + at.saturating_sub(pending.len());
        pending.drain(..at.min(pending.len()));
        self.pending = pending;
    }

    /// The store and its revision; `None` if the snapshot has another format.
    pub(super) fn finish(&self) -> Option<(StoreId, u64)> {
        let store = self.store.filter(|id| *id != 0 && self.state == State::Complete)?;
        Some((StoreId(store), self.revision?))
    }

    /// Reads the item at the start of `bytes` and returns its length, which may exceed theirs.
    fn step(&mut self, bytes: &[u8]) -> Option<usize> {
        if self.state == State::Magic {
            let is_known = bytes.get(..MAGIC.len())? == MAGIC;
            self.state = if is_known { State::Records } else { State::Unreadable };
            return is_known.then_some(MAGIC.len());
        }
        let length = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
        let key_length = length(0)?;
        if key_length == 0 || key_length > LONGEST_KEY {
            self.state = if key_length == 0 { State::Complete } else { State::Unreadable };
            return None;
        }
        let (start, end) = (key_length + 8, key_length + 8 + length(key_length + 4)?);
        match &bytes[4..key_length + 4] {
            MEMBERS_KEY => self.store = field(bytes.get(start..end)?, &[1], 0),
            POSITION_KEY => self.revision = field(bytes.get(start..end)?, &[1, 2], 2),
            key => {
                if let Some(objects) = &mut self.objects {
                    objects.add(key, bytes.get(start..end.min(start + Objects::HEAD))?);
                }
            }
        }
        Some(end)
    }
}

/// One of the integers that follow a value's version.
fn field(value: &[u8], versions: &[u8], index: usize) -> Option<u64> {
    let (_, fields) = value.split_first().filter(|(version, _)| versions.contains(version))?;
    Some(u64::from_le_bytes(*fields.get(index * 8..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan(backup: &[u8], part: usize) -> Option<(StoreId, u64)> {
        let mut scanner = Scanner::default();
        backup.chunks(part).for_each(|chunk| scanner.feed(chunk));
        scanner.finish()
    }

    #[test]
    fn the_backups_of_earlier_releases_name_their_store_and_revision() {
        for (release, store, revision) in
            [("0.1.0", 0x50b0_293a_52b2_3da6, 120), ("0.2.0", 0x2acc_8b68_46ae_462f, 389)]
        {
            let mut backup = crate::fixtures::released_backup(release);
            for part in [3, 4096, backup.len()] {
                assert_eq!(scan(&backup, part), Some((StoreId(store), revision)), "{release} by {part}");
            }
            assert_eq!(scan(&backup[..backup.len() / 2], 4096), None, "cut off");
            backup[7] = b'2';
            assert_eq!(scan(&backup, 4096), None, "a newer format");
        }
    }

    #[test]
    fn the_backups_of_earlier_releases_name_their_objects() {
        for release in ["0.1.0", "0.2.0"] {
            let backup = crate::fixtures::released_backup(release);
            let objects = |part: usize| {
                let mut scanner = Scanner::with_objects(u64::MAX);
                backup.chunks(part).for_each(|chunk| scanner.feed(chunk));
                scanner.objects.unwrap()
            };
            let (whole, streamed) = (objects(backup.len()), objects(100));
            assert!(whole.names("core/namespaces").any(|name| name == "kube-system"), "{release}");
            assert!(whole.lost_to(&streamed).is_empty() && streamed.lost_to(&whole).is_empty(), "{release}");
        }
    }
}
