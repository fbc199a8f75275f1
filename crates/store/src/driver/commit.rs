//! From raft to the state machine: entries that are committed.

use super::{Driver, proposals};
use crate::StoreError;
use crate::apply::{Source, Work};
use crate::command::batch_id;
use crate::members::MemberChange;
use raft::eraftpb::{Entry, EntryType};

/// What is applied on the driver's thread if the apply thread is idle.
const SMALL_COMMANDS: usize = 4;
const SMALL_BYTES: usize = 64 << 10;

impl Driver {
    pub(super) fn hand_over(&mut self, entries: Vec<Entry>) -> Result<(), StoreError> {
        for entry in entries {
            let weight = entry.data.len() + 64;
            self.parts.status.set_committed(entry.index);
            let source = match entry.entry_type() {
                EntryType::EntryNormal => {
                    let local = batch_id(&entry.data).and_then(|id| Some((id, self.proposals.take(id)?)));
                    match local {
                        Some((id, proposals)) => Source::Local(id, proposals),
                        None => Source::Encoded(entry.data),
                    }
                }
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => self.committed_change(&entry),
            };
            self.give(Work::Entry { index: entry.index, term: entry.term, source, weight })?;
        }
        Ok(())
    }

    /// The members after a change, if it may happen. Raft is told when its turn is over.
    fn committed_change(&mut self, entry: &Entry) -> Source {
        let Some((raft, change, ticket)) = MemberChange::from_entry(entry) else {
            tracing::error!(index = entry.index, "ignored a membership change in an unknown format");
            return Source::Encoded(Vec::new());
        };
        let after = self.members.after(&change);
        tracing::info!(?change, refused = after.as_ref().err(), "store membership changed");
        let result = after.as_ref().map(|_| ()).map_err(|why| *why);
        let source = match after {
            Ok(Some(members)) => {
                self.conf_changes.push(raft);
                self.members = members.clone();
                self.tell_transport();
                self.notice_alone();
                Source::Members(members)
            }
            Ok(None) | Err(_) => Source::Encoded(Vec::new()),
        };
        // Last: whoever is told may ask at once, and must not be taken for somebody who is alone.
        self.changes.committed(ticket, result);
        source
    }

    /// Tells raft of the members that were changed by committed entries.
    pub(super) fn change_members(&mut self) {
        for change in std::mem::take(&mut self.conf_changes) {
            if let Err(error) = self.raw.apply_conf_change(&change) {
                tracing::error!(%error, "raft rejected a membership change");
            }
        }
        if self.is_leader() && self.members.get(self.parts.config.member).is_none() {
            // Raft leaves it to its user that a leader which was removed steps down.
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
        }
    }

    /// Gives work to the apply thread; what is small is done here if that thread is idle, since
    /// waking it would take longer.
    pub(super) fn give(&mut self, work: Work) -> Result<(), StoreError> {
        let is_small = match &work {
            Work::Entry { source: Source::Local(_, proposals), weight, .. } => {
                proposals.len() <= SMALL_COMMANDS && *weight <= SMALL_BYTES
            }
            Work::Answer { .. } => true,
            _ => false,
        };
        if is_small && self.parts.apply.is_idle() {
            let mut applier = self.parts.applier.lock();
            if !applier.is_ahead() {
                return applier.work(work).map(|_| ());
            }
        }
        let weight = work.weight();
        match self.parts.apply.push(work, weight) {
            Err(Work::Entry { source: Source::Local(_, proposals), .. }) => {
                // The apply thread failed: it will not happen here, but it is in the log.
                for proposal in proposals {
                    proposals::fail(proposal, StoreError::OutcomeUnknown);
                }
            }
            Err(Work::Answer { questions, .. }) => {
                questions.into_iter().for_each(|question| question.fail(StoreError::Closed));
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn advance_applied(&mut self) {
        let applied = self.parts.status.applied();
        if applied > self.raw.raft.raft_log.applied() {
            self.raw.advance_apply_to(applied);
        }
    }
}
