//! Where this member stands, for its other threads and for those who ask.

use crate::MemberId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Numbers that several threads share; each has one writer.
#[derive(Debug, Default)]
pub(crate) struct Status {
    applied: AtomicU64,
    durable: AtomicU64,
    leader: AtomicU64,
    term: AtomicU64,
    committed: AtomicU64,
    size: AtomicU64,
    log_begins: AtomicU64,
    /// Iterations of the raft loop.
    steps: AtomicU64,
    /// What the leader knows of each member: entries that it lacks, and whether it was heard lately.
    progress: Mutex<Vec<(MemberId, u64, bool)>>,
    /// The members that this one, as their leader, has told that they have diverged.
    diverged: Mutex<BTreeSet<MemberId>>,
    /// This member is the only one, leads, and has applied everything that was acknowledged.
    alone: AtomicBool,
}

/// Where a member stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// The cluster.
    pub cluster: u64,
    /// This member.
    pub member: MemberId,
    /// The leader that it knows; 0 if there is none.
    pub leader: MemberId,
    /// Raft's term.
    pub term: u64,
    /// The raft index that is committed.
    pub committed: u64,
    /// The raft index up to which the state has been changed.
    pub applied: u64,
    /// Bytes of the state on disk.
    pub size: u64,
}

/// How far a member is, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The member.
    pub member: MemberId,
    /// How many raft entries it lacks.
    pub lag: u64,
    /// Whether it was heard of lately.
    pub is_active: bool,
}

macro_rules! number {
    ($get:ident, $set:ident) => {
        pub(crate) fn $get(&self) -> u64 {
            self.$get.load(Ordering::Acquire)
        }

        pub(crate) fn $set(&self, value: u64) {
            self.$get.store(value, Ordering::Release);
        }
    };
}

impl Status {
    number!(applied, set_applied);
    number!(durable, set_durable);
    number!(leader, set_leader);
    number!(term, set_term);
    number!(committed, set_committed);
    number!(steps, set_steps);
    number!(size, set_size);
    number!(log_begins, set_log_begins);

    pub(crate) fn progress(&self) -> Vec<(MemberId, u64, bool)> {
        self.progress.lock().clone()
    }

    pub(crate) fn set_progress(&self, progress: Vec<(MemberId, u64, bool)>) {
        *self.progress.lock() = progress;
    }

    pub(crate) fn has_diverged(&self, member: MemberId) -> bool {
        self.diverged.lock().contains(&member)
    }

    pub(crate) fn note_diverged(&self, member: MemberId) {
        self.diverged.lock().insert(member);
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.alone.load(Ordering::Acquire)
    }

    pub(crate) fn set_alone(&self, alone: bool) {
        self.alone.store(alone, Ordering::Release);
    }
}
