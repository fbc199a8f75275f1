//! Stops a member whose committed writes the others lack, as after a revert of most members' disks.
//!
//! Raft assumes that disks keep their writes, and so cannot notice this. When a follower first hears the leader
//! of a term, it takes a *fingerprint* of its last committed entry, and attaches that to its responses. Earlier
//! releases ignore it, and send none. The leader drops the responses whose fingerprint its log contradicts.
//!
//! **Invariant.** A leader that has committed an entry of its term has every committed entry that a follower of
//! that term can have. So only such a leader stops a follower, and only a majority stops a leader. A fingerprint
//! that cannot be compared stops nobody.

use super::Driver;
use crate::disk::{Disk, sync_dir};
use crate::peer_message::PeerMessage;
use crate::{MemberId, StoreError};
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{GetEntriesContext, Storage as _};
use std::collections::BTreeMap;
use std::path::Path;

/// The file that keeps a diverged member from starting: a later snapshot would replace its data.
pub(crate) const MARKER: &str = "diverged";
const REMEDY: &str = "this member has diverged: it has acknowledged writes that most members lack, as after their \
    disks were reverted. To keep its writes and drop theirs, stop kube-apiserver on the other control planes, run \
    kubeadm members recover here, and start them again. To drop its writes, run kubeadm reset here, and join again";

/// The comparison of this member's log with the others'.
#[derive(Default)]
pub(super) struct Divergence {
    /// The term of the last leader that this member followed, and its fingerprint from before that.
    own: (u64, Option<Entry>),
    /// The term that `followers` belong to.
    term: u64,
    /// Each follower's fingerprint, and whether this leader's log contradicts it.
    followers: BTreeMap<MemberId, (Entry, bool)>,
    is_diverged: bool,
}

/// The error of a member that has diverged.
pub(crate) fn refusal(data_dir: &Path) -> StoreError {
    StoreError::io("serve the store in", data_dir, std::io::Error::other(REMEDY))
}

/// Whether the member of a data directory was found to have diverged.
pub(crate) fn is_marked(disk: &dyn Disk, data_dir: &Path) -> Result<bool, StoreError> {
    match disk.list(data_dir) {
        Ok(files) => Ok(files.iter().any(|path| path.ends_with(MARKER))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(StoreError::io("list", data_dir, error)),
    }
}

fn is_response(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
}

impl Driver {
    /// Sees each message before raft does. Returns false for one that raft must not get.
    pub(super) fn compare_logs(&mut self, message: &mut Message) -> bool {
        let is_from_leader = matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        if is_from_leader && message.term >= self.raw.raft.term && message.term != self.divergence.own.0 {
            let log = &self.raw.raft.raft_log;
            self.divergence.own = (message.term, self.fingerprint(log.committed.min(log.persisted)));
        }
        if !is_response(message) || !self.is_leader() || message.term != self.raw.raft.term {
            return true;
        }
        let Some(theirs) = message.entries.pop() else { return true };
        let index = theirs.index;
        if !self.contradicts(message.from, theirs) {
            return true;
        }
        let is_contradicted = |id: &MemberId| self.divergence.followers.get(id).is_some_and(|known| known.1);
        let against = self.members.voters().filter(|voter| is_contradicted(&voter.id)).count();
        if self.raw.raft.commit_to_current_term() {
            self.parts.status.note_diverged(message.from);
            self.parts.transport.send(message.from, PeerMessage::Diverged { index }.encode());
        } else if against * 2 > self.members.voters().count() {
            self.divergence.is_diverged = true;
        }
        false
    }

    /// Adds this member's fingerprint to a response to its leader.
    pub(super) fn attach_fingerprint(&self, message: &mut Message) {
        if is_response(message) && message.term == self.divergence.own.0 {
            message.entries.extend(self.divergence.own.1.clone());
        }
    }

    /// Takes a leader's verdict on the fingerprint of the entry `index`.
    pub(super) fn note_divergence(&mut self, index: u64) {
        self.divergence.is_diverged |= self.divergence.own.1.as_ref().is_some_and(|own| own.index == index);
    }

    /// Marks the data directory and fails, once this member is known to have diverged.
    pub(super) fn stop_if_diverged(&self) -> Result<(), StoreError> {
        if !self.divergence.is_diverged {
            return Ok(());
        }
        let (disk, dir) = (&*self.parts.host.disk, &self.parts.config.data_dir);
        let marker = dir.join(MARKER);
        let created = disk.create(&marker).map_err(|source| StoreError::io("create", &marker, source));
        if let Err(error) = created.and_then(|_| sync_dir(disk, dir)) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot mark the store as diverged");
        }
        Err(refusal(dir))
    }

    /// Whether this leader's log lacks a follower's committed entry, or has another in its place.
    fn contradicts(&mut self, member: MemberId, theirs: Entry) -> bool {
        let term = self.raw.raft.term;
        if std::mem::replace(&mut self.divergence.term, term) != term {
            self.divergence.followers.clear();
        }
        if let Some(known) = self.divergence.followers.get(&member).filter(|known| known.0 == theirs) {
            return known.1;
        }
        let is_contradicted = theirs.index > self.raw.raft.raft_log.last_index()
            || self.fingerprint(theirs.index).is_some_and(|own| own != theirs);
        if is_contradicted {
            tracing::error!(
                member,
                index = theirs.index,
                "a store member has committed writes that this leader lacks; the two have diverged"
            );
        }
        self.divergence.followers.insert(member, (theirs, is_contradicted));
        is_contradicted
    }

    /// An entry of the log on disk, with a checksum in the place of its data; `None` if it is not there.
    fn fingerprint(&self, index: u64) -> Option<Entry> {
        let log = self.raw.store();
        if index > self.raw.raft.raft_log.persisted.min(log.last()) {
            return None;
        }
        let entry = log.entries(index, index + 1, None, GetEntriesContext::empty(false)).ok()?.pop()?;
        let data = crc32fast::hash(&entry.data).to_le_bytes().to_vec();
        Some(Entry { index, term: entry.term, data, ..Entry::default() })
    }
}
