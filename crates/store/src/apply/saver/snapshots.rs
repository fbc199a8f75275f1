//! Snapshots on the saver's thread: copying them, sending parts of them, and fetching them.
//!
//! Nothing here stops the store: a snapshot that cannot be made or kept is tried again when raft
//! asks again.

use super::Saver;
use crate::input::Input;
use crate::peer_message::PeerMessage;
use crate::snapshot::{self, Dump, Dumped, Fetch, PART, Progress};
use crate::{MemberId, StoreError};
use bytes::Bytes;
use raft::eraftpb::Message;
use std::collections::VecDeque;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// What is underway.
#[derive(Default)]
pub(super) struct Snapshots {
    /// Who wants one, in turn.
    wanted: VecDeque<mpsc::Sender<Result<Dumped, StoreError>>>,
    dump: Option<Dump>,
    fetch: Option<Fetch>,
}

impl Snapshots {
    pub(super) fn want(&mut self, done: mpsc::Sender<Result<Dumped, StoreError>>) {
        self.wanted.push_back(done);
    }

    pub(super) fn is_copying(&self) -> bool {
        self.dump.is_some() || !self.wanted.is_empty()
    }

    pub(super) fn wait(&self, now: Instant) -> Option<Duration> {
        self.fetch.as_ref().and_then(|fetch| fetch.wait(now))
    }
}

fn warn(what: &str, error: &StoreError) {
    tracing::warn!(error = error as &dyn std::error::Error, "{what}");
}

impl Saver {
    pub(super) fn go_on_with_snapshots(&mut self) {
        if let Some(dump) = self.snapshots.dump.take() {
            let path = dump.path().to_owned();
            match dump.step(&self.parts.engine, self.parts.shared.mvcc.history()) {
                Ok(dump) => self.snapshots.dump = dump,
                Err(error) => {
                    warn("cannot copy the state", &error);
                    // What is left of it is removed at the next start at the latest.
                    let _ = self.parts.host.disk.remove(&path);
                }
            }
        } else if let Some(done) = self.snapshots.wanted.pop_front() {
            match self.begin_dump(done.clone()) {
                Ok(dump) => self.snapshots.dump = Some(dump),
                // Whoever asked may be gone.
                Err(error) => drop(done.send(Err(error))),
            }
        }
        self.ask_for_more();
    }

    fn begin_dump(&mut self, done: mpsc::Sender<Result<Dumped, StoreError>>) -> Result<Dump, StoreError> {
        if !self.checkpoint()? {
            return Err(StoreError::DiskFull { path: self.parts.data_dir.clone() });
        }
        let id = (self.parts.host.random)();
        let (engine, disk) = (&self.parts.engine, &self.parts.host.disk);
        Dump::begin(engine, disk, &self.parts.data_dir, (id, self.durable), done)
    }

    pub(super) fn release(&self, id: u64) {
        let file = snapshot::outgoing(&self.parts.data_dir, id);
        // What is left behind is removed at the next start.
        let _ = self.parts.host.disk.remove(&file);
    }

    /// Begins to get an offered snapshot, unless it is on its way.
    pub(super) fn fetch(&mut self, message: Box<Message>) {
        if self.snapshots.fetch.as_ref().is_some_and(|fetch| fetch.is_for(&message)) {
            return;
        }
        let begun = Fetch::begin(&self.parts.host.disk, &self.parts.data_dir, message, self.now());
        match begun {
            Ok(Some(fetch)) => self.gathered(fetch.finish_if_whole()),
            Ok(None) => {}
            Err(error) => warn("cannot save a snapshot", &error),
        }
    }

    fn gathered(&mut self, progress: Result<Option<Progress>, StoreError>) {
        match progress {
            Ok(Some(Progress::Underway(fetch))) => self.snapshots.fetch = Some(fetch),
            // A closed driver does not care.
            Ok(Some(Progress::Done(message))) => drop(self.parts.driver.push(Input::Fetched(message), 0)),
            Ok(None) => {}
            Err(error) => warn("cannot save a snapshot", &error),
        }
    }

    fn ask_for_more(&mut self) {
        let now = self.now();
        let Some(fetch) = &mut self.snapshots.fetch else { return };
        if fetch.wait(now).is_none() {
            self.snapshots.fetch = None;
            return;
        }
        let from = fetch.from();
        for ask in fetch.asks(now) {
            self.parts.transport.send(from, ask.encode());
        }
    }

    pub(super) fn letter(&mut self, from: MemberId, letter: PeerMessage) {
        match letter {
            PeerMessage::Ask { snapshot, offset } => {
                let answer = match self.part(snapshot, offset) {
                    Ok(bytes) => PeerMessage::Part { snapshot, offset, bytes },
                    Err(error) => {
                        tracing::debug!(%error, from, "a member requested an unknown snapshot");
                        // A closed driver does not care.
                        let _ = self.parts.driver.push(Input::SnapshotLost(from), 0);
                        PeerMessage::Gone { snapshot }
                    }
                };
                self.parts.transport.send(from, answer.encode());
            }
            PeerMessage::Part { snapshot, offset, bytes } => {
                if let Some(fetch) = self.snapshots.fetch.take() {
                    let progress = fetch.take((snapshot, offset), &bytes, self.now());
                    self.gathered(progress);
                }
            }
            PeerMessage::Gone { .. } => self.snapshots.fetch = None,
            PeerMessage::Raft(_)
            | PeerMessage::Hello
            | PeerMessage::Full
            | PeerMessage::Resigned
            | PeerMessage::Reverted { .. }
            | PeerMessage::Diverged { .. } => {}
        }
    }

    /// A part of a snapshot that was made here.
    fn part(&self, snapshot: u64, offset: u64) -> Result<Bytes, StoreError> {
        let path = snapshot::outgoing(&self.parts.data_dir, snapshot);
        let failed = |source| StoreError::io("read", &path, source);
        let file = self.parts.host.disk.open(&path).map_err(failed)?;
        let left = file.length().map_err(failed)?.saturating_sub(offset);
        let mut bytes = vec![0; left.min(PART as u64) as usize];
        file.read_exact_at(&mut bytes, offset).map_err(failed)?;
        Ok(bytes.into())
    }
}
