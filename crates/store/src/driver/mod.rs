//! The raft loop, on its own thread: the only one that touches raft and its log.
//!
//! A step of the loop ([`Driver::step`]), always in this order:
//!
//! 1. take everything that waits: proposals, questions, messages of other members, ticks;
//! 2. give raft all of it; the proposals become a few entries in one message;
//! 3. while raft has something to do ([`Driver::turn`], fixed order):
//!    a. send the messages that may leave before anything is persisted (a leader's);
//!    b. hand over what was committed before;
//!    c. take note of a snapshot that is on disk;
//!    d. write entries and hard state: one write, one sync;
//!    e. send the messages that promise what was just persisted;
//!    f. tell raft, and hand over what this committed;
//!    g. tell raft what has really been applied by now;
//!    h. hand over questions that raft confirmed.
//!
//! A step never waits: the thread that runs it does, and a simulation calls it as it likes.
//!
//! Nothing is acknowledged here: the applier answers, after the change is visible (on its own
//! thread; on this one for an entry so small that waking the other would take longer). When the
//! leader or the term changes, what was on its way is proposed again, under its old number, so that
//! it takes effect once.

mod commit;
pub(crate) mod divergence;
mod housekeeping;
mod leadership;
mod membership;
mod pace;
mod proposals;
mod questions;
mod reverted;

use crate::apply::snapshot_maker::SnapshotMaker;
use crate::apply::{Applier, Shared, Work};
use crate::host::Host;
use crate::inbox::Inbox;
use crate::input::Input;
use crate::lease::LeaseTable;
use crate::log::Log;
use crate::members::Members;
use crate::metrics::Metrics;
use crate::peer_message::PeerMessage;
use crate::snapshot::{self, Descriptor};
use crate::status::Status;
use crate::transport::Transport;
use crate::{Config, MemberId, StoreError};
use divergence::Divergence;
use membership::Changes;
use pace::Pace;
use parking_lot::Mutex;
pub(crate) use proposals::Proposals;
use questions::Questions;
use raft::eraftpb::{ConfChangeV2, Entry, Message, MessageType, Snapshot};
use raft::{RawNode, Ready, SnapshotStatus, StateRole};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause after which a full disk is tried again.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(100);
/// A sync or a pause of the loop that takes this long is logged.
const STALL: Duration = Duration::from_secs(1);

/// The raft thread's own.
pub(crate) struct Driver {
    raw: RawNode<Log>,
    parts: Parts,
    members: Members,
    proposals: Proposals,
    questions: Questions,
    changes: Changes,
    /// Changes of the members that raft has yet to be told of.
    conf_changes: Vec<ConfChangeV2>,
    /// What could not be written yet, for want of room.
    unwritten: Option<Unfinished>,
    pace: Pace,
    /// When a member that needs a snapshot was last heard asking for it.
    receivers: BTreeMap<MemberId, Instant>,
    /// Term and leader as last seen.
    view: (u64, MemberId),
    /// The first entry of this member's own term as leader.
    own_term_from: u64,
    next_tick: Instant,
    next_housekeeping: Instant,
    /// Whether the next proposals may take a time mark along; once between housekeepings.
    may_mark_early: bool,
    closing: Option<Instant>,
    /// When leadership was last handed over for want of room.
    made_way: Option<Instant>,
    /// Since when the leader is known to refuse changes, because no disk has room.
    full: Option<Instant>,
    /// How often raft's time has moved on.
    ticks: u64,
    /// When the others were last heard, in ticks: a pause of this process is nobody's silence.
    heard: BTreeMap<MemberId, u64>,
    /// Whether it has been logged that this member's log lacks acknowledged entries.
    has_logged_revert: bool,
    divergence: Divergence,
}

/// A turn that has begun.
struct Unfinished {
    ready: Ready,
    snapshot: Option<Snapshot>,
    entries: Vec<Entry>,
}

/// What a driver is made of.
pub(crate) struct Parts {
    pub(crate) config: Config,
    pub(crate) host: Host,
    pub(crate) inbox: Arc<Inbox<Input>>,
    pub(crate) apply: Arc<Inbox<Work>>,
    pub(crate) applier: Arc<Mutex<Applier>>,
    pub(crate) saver: Arc<Inbox<crate::apply::saver::Save>>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) status: Arc<Status>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) snapshots: Arc<SnapshotMaker>,
}

impl Driver {
    /// Starts raft on a log whose state machine has applied `applied` and knows `members`.
    pub(crate) fn new(
        mut log: Log,
        applied: u64,
        members: Members,
        parts: Parts,
    ) -> Result<Self, StoreError> {
        log.raise_commit(applied);
        log.set_snapshot_source(parts.snapshots.clone());
        log.set_members(members.conf_state());
        let member = parts.config.member;
        let raft_config = raft::Config {
            id: member,
            election_tick: leadership::ELECTION_TICKS,
            heartbeat_tick: 1,
            applied,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: 64 << 20,
            max_committed_size_per_ready: 16 << 20,
            ..raft::Config::default()
        };
        let failed = |error| StoreError::Unavailable(format!("raft cannot start: {error}"));
        let mut raw = RawNode::new(&raft_config, log, &housekeeping::logger(member)).map_err(failed)?;
        if members.voters().map(|member| member.id).eq([member]) {
            raw.campaign().map_err(failed)?;
        }
        let now = parts.host.clock.monotonic();
        let random = &parts.host.random;
        let driver = Self {
            raw,
            proposals: Proposals::new(random()),
            questions: Questions::new(random()),
            changes: Changes::default(),
            conf_changes: Vec::new(),
            unwritten: None,
            pace: Pace::default(),
            receivers: BTreeMap::new(),
            view: (0, 0),
            own_term_from: 0,
            next_tick: now + parts.config.tick,
            next_housekeeping: now,
            may_mark_early: false,
            closing: None,
            made_way: None,
            full: None,
            ticks: 0,
            heard: BTreeMap::new(),
            has_logged_revert: false,
            divergence: Divergence::default(),
            members,
            parts,
        };
        driver.tell_transport();
        Ok(driver)
    }

    /// Runs until closed, or until the disk fails.
    pub(crate) fn run(mut self) -> Result<(), StoreError> {
        let inbox = self.parts.inbox.clone();
        let mut inputs = Vec::new();
        let result = loop {
            match self.step(&mut inputs) {
                Ok(true) => {}
                Ok(false) => break Ok(()),
                Err(error) => break Err(error),
            }
            if !inbox.take(&mut inputs, Some(self.wait())) {
                break Ok(());
            }
        };
        self.end(result.clone().err().unwrap_or(StoreError::Closed));
        result
    }

    /// Tells everybody who waits that it is over.
    pub(crate) fn end(&mut self, reason: StoreError) {
        let inbox = self.parts.inbox.clone();
        inbox.close();
        self.parts.apply.close();
        self.proposals.fail_all(&reason, &self.parts.metrics);
        let mut left = Vec::new();
        inbox.take(&mut left, Some(Duration::ZERO));
        for input in left {
            match input {
                Input::Propose(proposal) => proposals::fail(proposal, reason.clone()),
                Input::Ask(asked) => asked.fail(reason.clone()),
                Input::Change { reply, .. } => drop(reply.send(Err(reason.clone()))),
                _ => {}
            }
        }
        self.questions.fail_all(&reason);
        self.changes.fail_all(&reason);
    }

    /// How long there is nothing to do if nothing arrives.
    pub(crate) fn wait(&self) -> Duration {
        if self.unwritten.is_some() {
            // Time stands still for raft.
            return FULL_DISK_PAUSE;
        }
        let until_tick = self.next_wakeup().saturating_duration_since(self.now());
        if self.proposals.is_waiting() && self.knows_leader() {
            // The apply thread is behind: look again soon.
            return until_tick.min(Duration::from_millis(1));
        }
        until_tick
    }

    /// Takes what arrived, and does all that can be done now; false when closed.
    pub(crate) fn step(&mut self, inputs: &mut Vec<Input>) -> Result<bool, StoreError> {
        self.parts.status.set_steps(self.parts.status.steps() + 1);
        if self.unwritten.is_some() && !self.turn()? {
            self.wait_for_room(inputs);
            return Ok(!self.is_closed(self.now()));
        }
        let now = self.now();
        for input in inputs.drain(..) {
            self.take(input, now)?;
        }
        self.stop_if_diverged()?;
        if now >= self.next_tick {
            self.tick(now)?;
        }
        self.mark_early();
        self.propose(now);
        self.ask(now);
        while self.raw.has_ready() {
            if !self.turn()? {
                break;
            }
        }
        Ok(!self.is_closed(now))
    }

    fn now(&self) -> Instant {
        self.parts.host.clock.monotonic()
    }

    fn take(&mut self, input: Input, now: Instant) -> Result<(), StoreError> {
        match input {
            Input::Propose(proposal) => {
                self.parts.inbox.finished(proposal.size);
                self.parts.metrics.proposals.inc();
                self.proposals.add(proposal);
            }
            Input::Ask(asked) => self.questions.add(asked, now),
            Input::Change { change, reply } => {
                let ticket = (self.parts.host.random)();
                self.changes.add(change, (ticket, reply), now);
            }
            Input::Yield => {
                if self.is_leader() {
                    self.hand_leadership_over();
                }
            }
            Input::MoveLeader { to, reply } => {
                let result = self.move_leader(to);
                // Whoever asked may have stopped waiting.
                let _ = reply.send(result);
            }
            Input::PeerMessage { from, letter, weight } => {
                self.parts.inbox.finished(weight);
                self.open(from, letter, weight, now);
            }
            Input::Fetched(message) => self.step_raft(*message),
            Input::SnapshotLost(member) => {
                self.receivers.remove(&member);
                self.raw.report_snapshot(member, SnapshotStatus::Failure);
            }
            Input::Unreachable(member) => self.raw.report_unreachable(member),
            Input::Lost(member) => self.doubt_leader(member),
            Input::Close => {
                self.closing.get_or_insert(now);
            }
        }
        Ok(())
    }

    fn open(&mut self, from: MemberId, letter: PeerMessage, weight: usize, now: Instant) {
        self.heard.insert(from, self.ticks);
        let mut message = match letter {
            PeerMessage::Raft(message) => message,
            PeerMessage::Full => {
                if from == self.raw.raft.leader_id {
                    self.full = Some(now);
                }
                return;
            }
            PeerMessage::Resigned => return self.doubt_leader(from),
            PeerMessage::Reverted { last } => return self.replicate_again(from, last),
            PeerMessage::Diverged { index } => return self.note_divergence(index),
            letter => {
                if let PeerMessage::Ask { .. } = letter {
                    self.receivers.insert(from, now);
                }
                // A closed saver has failed; its own error is what is reported.
                let _ = self.parts.saver.push(crate::apply::saver::Save::PeerMessage { from, letter }, 0);
                return;
            }
        };
        if !self.compare_logs(&mut message) {
            return;
        }
        match message.get_msg_type() {
            MessageType::MsgPropose if self.is_leader() => {
                if message.entries.iter().any(|entry| self.removes_leader(entry)) {
                    // The next leader does it, when it is asked again.
                    self.hand_leadership_over();
                    return;
                }
                if self.raw.mut_store().reserve(weight).is_err() {
                    // The member that forwarded it does so again, to the next leader if there is one
                    // with room. It cannot be told that this never happens: another copy may be on its way.
                    if !self.make_way(now) {
                        self.full = Some(now);
                    }
                    return;
                }
            }
            MessageType::MsgSnapshot => {
                let is_news = message.term >= self.raw.raft.term
                    && message.get_snapshot().get_metadata().index > self.raw.raft.raft_log.committed;
                if is_news {
                    // Raft hears of it when the state is here.
                    let _ = self.parts.saver.push(crate::apply::saver::Save::Fetch { message }, 0);
                    return;
                }
            }
            MessageType::MsgReadIndex => self.renew_leases(&message, now),
            MessageType::MsgHeartbeat => self.check_for_lost_entries(&mut message),
            _ => {}
        }
        self.step_raft(*message);
    }

    fn step_raft(&mut self, message: Message) {
        if let Err(error) = self.raw.step(message) {
            tracing::debug!(%error, "raft dropped a message");
        }
    }

    fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    fn knows_leader(&self) -> bool {
        self.raw.raft.leader_id != 0
    }

    /// Does what raft wants done, in the order that the module documentation gives. False if the
    /// disk has no room: then the rest is done by the next turn, and raft must not be touched before.
    fn turn(&mut self) -> Result<bool, StoreError> {
        let mut turn = match self.unwritten.take() {
            Some(turn) => turn,
            None => {
                let mut ready = self.raw.ready();
                self.notice_leader();
                self.send(ready.take_messages());
                self.hand_over(ready.take_committed_entries())?;
                let snapshot = Some(ready.snapshot()).filter(|snapshot| !snapshot.is_empty()).cloned();
                let entries = ready.take_entries();
                Unfinished { ready, snapshot, entries }
            }
        };
        if !self.persist(&mut turn)? {
            self.unwritten = Some(turn);
            return Ok(false);
        }
        let mut ready = turn.ready;
        let snapshot = ready.snapshot().get_metadata().index;
        self.send(ready.take_persisted_messages());
        let read_states = ready.take_read_states();
        let mut light = self.raw.advance_append(ready);
        if snapshot > self.raw.raft.raft_log.applied() {
            // The entries before it are gone from the log: raft must not look for them again.
            self.raw.advance_apply_to(snapshot);
        }
        if let Some(commit) = light.commit_index() {
            self.raw.mut_store().note_commit(commit);
        }
        self.send(light.take_messages());
        self.hand_over(light.take_committed_entries())?;
        self.change_members();
        self.advance_applied();
        for state in read_states {
            self.confirm(&state.request_ctx, state.index)?;
        }
        Ok(true)
    }

    /// Makes durable what raft wants to rely on; false if there is no room for it.
    fn persist(&mut self, turn: &mut Unfinished) -> Result<bool, StoreError> {
        let hard = turn.ready.hs().cloned();
        if let Some(snapshot) = &turn.snapshot {
            let metadata = snapshot.get_metadata().clone();
            let descriptor = Descriptor::decode(&snapshot.data);
            let file = snapshot::file(&self.parts.config.data_dir, metadata.index);
            let log = self.raw.mut_store();
            let hard = hard.clone().unwrap_or_else(|| log.hard_state().clone());
            match log.install(metadata, hard) {
                Err(StoreError::DiskFull { .. }) => return Ok(false),
                result => result?,
            }
            self.members = descriptor.map(|descriptor| descriptor.members).unwrap_or_default();
            self.tell_transport();
            self.give(Work::Restore { file })?;
            // Should the entries not fit, the snapshot is not installed again.
            turn.snapshot = None;
        }
        if turn.entries.is_empty() && !turn.ready.must_sync() {
            if let Some(hard) = hard {
                self.raw.mut_store().note_hard_state(hard);
            }
            return Ok(true);
        }
        let start = self.now();
        // raft-rs omits a commit index that it reported in a light ready. It must reach the disk all the
        // same: it keeps a restarted member from campaigning with an outdated membership.
        let hard = hard.unwrap_or_else(|| self.raw.store().hard_state().clone());
        match self.raw.mut_store().append(&mut turn.entries, Some(&hard)) {
            Err(StoreError::DiskFull { path }) => {
                tracing::error!(path = %path.display(), "the disk is full, waiting for free space");
                return Ok(false);
            }
            result => result?,
        }
        let took = self.now().saturating_duration_since(start);
        self.parts.metrics.flush_seconds.observe(took.as_secs_f64());
        if took >= STALL {
            tracing::warn!(?took, "writes stalled: slow fdatasync of the raft log");
        }
        self.pace.note(took, self.parts.config.tick);
        Ok(true)
    }

    fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            match message.get_msg_type() {
                MessageType::MsgSnapshot => {
                    let now = self.now();
                    self.receivers.insert(message.to, now);
                }
                MessageType::MsgReadIndexResp => self.answer_leases(&mut message),
                _ => self.attach_fingerprint(&mut message),
            }
            let to = message.to;
            self.parts.transport.send(to, PeerMessage::Raft(Box::new(message)).encode());
        }
    }

    /// The leader's table of leases, renewed when leadership begins.
    fn leases(&self) -> parking_lot::MutexGuard<'_, LeaseTable> {
        self.parts.shared.leases.lock()
    }
}
