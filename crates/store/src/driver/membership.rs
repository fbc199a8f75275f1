//! Changes of the members: proposed until they are made, one at a time.

use super::Driver;
use crate::input::ReplyTo;
use crate::members::{MemberChange, Role};
use crate::{MemberId, Peer, StoreError};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use std::time::{Duration, Instant};

/// Raft takes one change at a time and drops others silently: so often they are proposed again.
const AGAIN_TICKS: u32 = 5;
/// A learner that lacks no more entries than this has caught up.
const CAUGHT_UP: u64 = 100;

/// A change that somebody waits for.
#[derive(Debug)]
struct Waiting {
    change: MemberChange,
    ticket: u64,
    reply: ReplyTo<()>,
    since: Instant,
    proposed: Option<Instant>,
}

/// The changes that are wanted here.
#[derive(Debug, Default)]
pub(super) struct Changes {
    waiting: Vec<Waiting>,
    /// When something was last proposed that nobody waits for.
    proposed: Option<Instant>,
}

impl Changes {
    pub(super) fn add(&mut self, change: MemberChange, (ticket, reply): (u64, ReplyTo<()>), since: Instant) {
        self.waiting.push(Waiting { change, ticket, reply, since, proposed: None });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The change with this ticket was made, or was refused.
    pub(super) fn committed(&mut self, ticket: u64, result: Result<(), &'static str>) {
        if let Some(at) = self.waiting.iter().position(|waiting| waiting.ticket == ticket) {
            let waiting = self.waiting.remove(at);
            // Whoever asked may have stopped waiting.
            let _ = waiting.reply.send(result.map_err(StoreError::Invalid));
        }
    }

    pub(super) fn fail_all(&mut self, reason: &StoreError) {
        for waiting in self.waiting.drain(..) {
            // Whoever asked may have stopped waiting.
            let _ = waiting.reply.send(Err(reason.clone()));
        }
    }

    fn expire(&mut self, now: Instant, timeout: Duration) {
        let is_old = |waiting: &Waiting| now.saturating_duration_since(waiting.since) >= timeout;
        let (old, young) = self.waiting.drain(..).partition(is_old);
        self.waiting = young;
        for waiting in old {
            // Whoever asked may have stopped waiting.
            let _ = waiting.reply.send(Err(StoreError::OutcomeUnknown));
        }
    }

    /// The first change, if it is time to propose it.
    fn due(&mut self, now: Instant, pause: Duration) -> Option<(MemberChange, u64)> {
        let first = self.waiting.first_mut()?;
        if first.proposed.is_some_and(|last| now.saturating_duration_since(last) < pause) {
            return None;
        }
        first.proposed = Some(now);
        Some((first.change.clone(), first.ticket))
    }
}

impl Driver {
    /// Proposes what is wanted, and learners that have caught up.
    pub(super) fn look_after_members(&mut self, now: Instant) {
        self.changes.expire(now, self.parts.config.request_timeout);
        let pause = self.parts.config.tick * AGAIN_TICKS;
        if let Some((change, ticket)) = self.changes.due(now, pause) {
            return self.propose_change(&change, ticket);
        }
        let is_pause_over =
            self.changes.proposed.is_none_or(|last| now.saturating_duration_since(last) >= pause * 2);
        if !is_pause_over {
            return;
        }
        let promoted = self.learner_that_caught_up().filter(|_| self.is_leader());
        let change = promoted.map(|id| MemberChange::Promote { id }).or_else(|| self.own_news());
        if let Some(change) = change {
            self.changes.proposed = Some(now);
            self.propose_change(&change, 0);
        }
    }

    /// This member has another name or address than the others know.
    fn own_news(&self) -> Option<MemberChange> {
        let config = &self.parts.config;
        let known = self.members.get(config.member)?;
        let is_news = known.name != config.name || known.address != config.address;
        (is_news && !config.address.is_empty()).then(|| MemberChange::Add {
            id: config.member,
            name: config.name.clone(),
            address: config.address.clone(),
        })
    }

    fn learner_that_caught_up(&self) -> Option<MemberId> {
        let last = self.raw.raft.raft_log.last_index();
        let learners = self.members.list.iter().filter(|member| member.role == Role::Learner);
        learners.map(|member| member.id).find(|id| {
            let progress = self.raw.raft.prs().get(*id);
            // Raft takes a new learner for active before it has answered, and a restored store's log is short.
            let answered = progress.filter(|progress| progress.recent_active && progress.matched > 0);
            answered.is_some_and(|progress| progress.matched + CAUGHT_UP >= last)
        })
    }

    /// Whether an entry removes this member while it leads.
    pub(super) fn removes_leader(&self, entry: &Entry) -> bool {
        let own = self.parts.config.member;
        self.is_leader()
            && entry.entry_type() != EntryType::EntryNormal
            && MemberChange::from_entry(entry)
                .is_some_and(|(_, change, _)| matches!(change, MemberChange::Remove { id } if id == own))
    }

    fn propose_change(&mut self, change: &MemberChange, ticket: u64) {
        let entries = vec![change.to_entry(&self.members, ticket)];
        if self.removes_leader(&entries[0]) && self.hand_leadership_over() {
            // The next leader does it, when it is asked again.
            return;
        }
        let mut message = Message { from: self.parts.config.member, entries, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        if let Err(error) = self.raw.raft.step(message) {
            tracing::debug!(%error, "raft dropped a membership change");
        }
    }

    /// Tells the transport where the others are.
    pub(super) fn tell_transport(&self) {
        if self.members.list.is_empty() {
            // A member that joins knows only those that it was told of.
            self.parts.transport.set_peers(self.parts.config.peers.clone());
            return;
        }
        let others = self.members.list.iter().filter(|member| member.id != self.parts.config.member);
        let peers = others.map(|member| Peer { id: member.id, address: member.address.clone() });
        self.parts.transport.set_peers(peers.collect());
    }
}
