//! What the driver does besides proposals: time, leases, cutting the log and the history.

use super::Driver;
use crate::StoreError;
use crate::command::Command;
use crate::input::Proposal;
use crate::peer_message::PeerMessage;
use raft::ProgressState;
use raft::SnapshotStatus;
use std::time::{Duration, Instant};

/// How often leases are looked at, time is marked and the log is cut, in ticks.
const HOUSEKEEPING_TICKS: u32 = 5;
/// How finely the age of history is known: this part of the window.
const MARKS_PER_WINDOW: u32 = 360;
/// How long closing waits for what was submitted and for another leader.
pub(super) const CLOSING: Duration = Duration::from_secs(5);
/// How many segments the log keeps for members that lag; one that lags more gets a snapshot.
const MOST_SEGMENTS: usize = 8;
/// How many it keeps while one gets a snapshot, and will need what follows it.
const MOST_PINNED_SEGMENTS: usize = 64;
/// A member that was not heard for so many ticks is taken for gone.
const GONE_TICKS: u64 = 40;
/// A member that did not ask for its snapshot for so many ticks is offered another.
const SILENT_TICKS: u32 = 30;

impl Driver {
    pub(super) fn tick(&mut self, now: Instant) -> Result<(), StoreError> {
        let tick = self.parts.config.tick;
        let late = now.saturating_duration_since(self.next_tick);
        if late >= super::STALL {
            tracing::warn!(?late, "the raft loop stalled: slow disk, overloaded host or paused process");
        }
        while now >= self.next_tick {
            self.next_tick += tick;
            self.ticks += 1;
            self.tick_raft();
            // After a long stall, one tick: elections must not start because this thread slept.
            if now >= self.next_tick + tick * 5 {
                self.next_tick = now + tick;
            }
        }
        self.resign_if_deaf();
        let timeout = self.parts.config.request_timeout;
        self.proposals.expire(now, timeout, &self.parts.metrics);
        self.retry_questions(now);
        self.advance_applied();
        self.notice_alone();
        self.yield_if_slow();
        self.look_after_members(now);
        if now >= self.next_housekeeping {
            self.next_housekeeping = now + tick * HOUSEKEEPING_TICKS;
            self.give_up_receivers(now);
            self.tell_of_full_disk(now);
            self.greet();
            self.cut_log()?;
            self.tell_progress();
            if self.is_leader() {
                self.end_leases(now);
                self.cut_history(MARKS_PER_WINDOW);
                self.may_mark_early = !self.proposals.is_waiting();
            }
        }
        Ok(())
    }

    /// When the loop must run although nothing arrives. An idle leader without other members has no
    /// heartbeats to send and nothing to repeat, so it catches up on its ticks at the next housekeeping.
    pub(super) fn next_wakeup(&self) -> Instant {
        let is_alone = self.parts.status.is_alone() && self.members.is_alone(self.parts.config.member);
        let is_idle = self.proposals.is_empty() && self.changes.is_empty() && self.closing.is_none();
        if is_alone && is_idle {
            // With a long tick, the pause must still not look like a stall.
            self.next_housekeeping.clamp(self.next_tick, self.next_tick + super::STALL / 2)
        } else {
            self.next_tick
        }
    }

    /// A member that hears no leader may have moved, and not be allowed to ask for votes: so it
    /// makes itself heard.
    fn greet(&self) {
        if self.knows_leader() {
            return;
        }
        let known = self.members.list.iter().map(|member| member.id);
        let told = self.parts.config.peers.iter().map(|peer| peer.id);
        for id in known.chain(told).filter(|id| *id != self.parts.config.member) {
            self.parts.transport.send(id, PeerMessage::Hello.encode());
        }
    }

    /// Raft waits for ever for a member that was offered a snapshot: tell it of those that are
    /// silent.
    fn give_up_receivers(&mut self, now: Instant) {
        let patience = self.parts.config.tick * SILENT_TICKS;
        let (prs, raw) = (self.raw.raft.prs(), &self.receivers);
        let needs = |id: &u64| prs.get(*id).is_some_and(|progress| progress.state == ProgressState::Snapshot);
        let is_silent = |since: &Instant| now.saturating_duration_since(*since) >= patience;
        let silent: Vec<u64> =
            raw.iter().filter(|(id, since)| needs(id) && is_silent(since)).map(|(id, _)| *id).collect();
        for member in silent {
            self.receivers.remove(&member);
            self.raw.report_snapshot(member, SnapshotStatus::Failure);
        }
    }

    /// Drops log that a checkpoint made superfluous, keeping some for members that lag if there is room.
    fn cut_log(&mut self) -> Result<(), StoreError> {
        let durable = self.parts.status.durable();
        let own = self.parts.config.member;
        let mut wanted = durable;
        let mut most = MOST_SEGMENTS;
        if !self.members.is_alone(own) {
            if !self.is_room_short() {
                wanted = wanted.saturating_sub(self.parts.config.kept_entries);
            }
            if let Some(pinned) = self.parts.snapshots.pinned() {
                let mut others = self.raw.raft.prs().iter().filter(|(id, _)| **id != own);
                let is_needed =
                    others.any(|(_, progress)| progress.recent_active && progress.matched < pinned);
                if is_needed && self.is_leader() {
                    wanted = wanted.min(pinned);
                    most = MOST_PINNED_SEGMENTS;
                } else {
                    self.parts.snapshots.release();
                }
            }
        }
        self.raw.mut_store().compact(durable, wanted, most)?;
        self.parts.status.set_log_begins(self.raw.store().begins());
        Ok(())
    }

    /// Whether changes may soon be refused for want of room.
    fn is_room_short(&self) -> bool {
        let config = &self.parts.config;
        (config.free_space)(&config.data_dir).is_ok_and(|free| free < config.min_free.saturating_mul(2))
    }

    /// Tells where this member is and, if it leads, how far the others are.
    fn tell_progress(&self) {
        let (status, metrics) = (&self.parts.status, &self.parts.metrics);
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        metrics.has_leader.set(i64::from(self.raw.raft.leader_id != 0));
        metrics.is_leader.set(i64::from(self.is_leader()));
        metrics.committed.set(signed(status.committed()));
        metrics.applied.set(signed(status.applied()));
        metrics.size.set(signed(status.size()));
        metrics.lag.clear();
        let mut progress = Vec::new();
        if self.is_leader() {
            let last = self.raw.raft.raft_log.last_index();
            for (id, one) in self.raw.raft.prs().iter() {
                let lag = last.saturating_sub(one.matched);
                metrics.lag.get_or_create(&vec![("member", format!("{id:x}"))]).set(signed(lag));
                let is_gone = self.is_silent(*id, GONE_TICKS);
                progress.push((*id, lag, !is_gone));
            }
        }
        status.set_progress(progress);
    }

    fn end_leases(&mut self, now: Instant) {
        let expired = self.leases().expire(now);
        let term = self.raw.raft.term;
        for id in expired {
            self.propose_own(Command::LeaseExpire { id, term }, now);
        }
    }

    /// Adds a mark that is half due to a write, so that it needs no sync of its own.
    pub(super) fn mark_early(&mut self) {
        if self.proposals.is_waiting() && std::mem::take(&mut self.may_mark_early) && self.is_leader() {
            self.cut_history(MARKS_PER_WINDOW * 2);
        }
    }

    /// Marks the time, and compacts what is older than the window or beyond the size limit.
    fn cut_history(&mut self, marks_per_window: u32) {
        if self.parts.config.history.is_zero() {
            return;
        }
        let now = self.parts.host.clock.now().as_millisecond().max(0).unsigned_abs();
        let window = self.parts.config.history.as_millis() as u64;
        let revision = self.parts.shared.mvcc.revision();
        let compacted = self.parts.shared.mvcc.compacted();
        let (newest, old) = {
            let marks = self.parts.shared.marks.lock();
            (marks.newest(), marks.revision_at(now.saturating_sub(window)))
        };
        let monotonic = self.now();
        let step = window / u64::from(marks_per_window);
        let is_due =
            newest.is_none_or(|(time, marked)| marked < revision && time.saturating_add(step) <= now);
        if is_due {
            self.propose_own(Command::Mark { unix_millis: now }, monotonic);
        }
        // While there are writes, compaction by age shares the mark's log entry and its sync.
        let has_step_passed = newest.is_none_or(|(time, _)| now.abs_diff(time) >= step);
        let old = old.filter(|_| has_step_passed);
        let oversize =
            self.parts.shared.mvcc.history().compaction_for(self.parts.config.history_max_size, compacted);
        if let Some(revision) = old.max(oversize).filter(|revision| *revision > compacted) {
            self.propose_own(Command::Compact { revision }, monotonic);
        }
    }

    fn propose_own(&mut self, command: Command, now: Instant) {
        let size = command.size();
        self.proposals.add(Proposal { command, size, since: now, reply: None });
    }
}

/// Raft's own log lines, as ours.
pub(super) fn logger(member: u64) -> slog::Logger {
    slog::Logger::root(ToTracing, slog::o!("member" => member))
}

struct ToTracing;

impl slog::Drain for ToTracing {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &slog::Record<'_>, _values: &slog::OwnedKVList) -> Result<Self::Ok, Self::Err> {
        match record.level() {
            slog::Level::Critical | slog::Level::Error => {
                tracing::error!(target: "store::raft", "{}", record.msg());
            }
            slog::Level::Warning => tracing::warn!(target: "store::raft", "{}", record.msg()),
            _ => tracing::trace!(target: "store::raft", "{}", record.msg()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use crate::transport::Alone;
    use crate::{Config, Embedded};
    use std::sync::Arc;

    #[test]
    fn only_an_idle_lone_leader_sleeps_through_ticks() {
        for (tick, pause) in [(100, 500), (1000, 1500)] {
            let (tick, pause) = (Duration::from_millis(tick), Duration::from_millis(pause));
            let dir = tempfile::tempdir().unwrap();
            let config = Config { tick, history: Duration::ZERO, ..Config::new(dir.path()) };
            let host = Host::real(daemon::SystemClock::shared());
            let (_store, mut loops) = Embedded::assemble(config, host, Arc::new(Alone)).unwrap();
            let driver = &mut loops.driver;
            let now = driver.next_tick;
            driver.tick(now).unwrap();
            assert_eq!(driver.next_wakeup(), now + tick, "before the log is replayed");
            driver.parts.status.set_alone(true);
            assert_eq!(driver.next_wakeup(), now + pause, "idle");
            driver.closing = Some(now);
            assert_eq!(driver.next_wakeup(), now + tick, "closing");
            driver.closing = None;
            driver.propose_own(Command::Mark { unix_millis: 1 }, now);
            assert_eq!(driver.next_wakeup(), now + tick, "with a proposal");
        }
    }
}
