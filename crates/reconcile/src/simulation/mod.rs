//! Runs controllers against an in-memory server, in an order that a seed decides.
//!
//! Plans go through the real executor, one request at a time. Requests of different keys interleave,
//! and are delayed, rejected or lost, before or after the server applies them. Watch events arrive
//! late, watches break, and the process crashes with requests in flight.

mod direct;
mod in_flight;
mod requests;
mod rng;
mod watch;
mod world;

use std::time::Duration;

use api::{ObjectKey, Reason, Status};
use jiff::{SignedDuration, Timestamp};

use self::in_flight::{Execution, PendingRequest};
use crate::execute::{Outcome, Report};
use crate::locks::{LockGuard, Locks};
use crate::request::Request;
use crate::writes::Expectation;
use crate::{Action, Controller};

pub use rng::Rng;
pub use watch::{FakeWatch, WatchSink};
pub use world::{Change, World};

// The names of releases 0.1.0 and 0.2.0.
#[doc(hidden)]
pub use self::{Environment as Surroundings, FakeWatch as Feed, Rng as Dice, WatchSink as Fed};

/// One process: its loops and its caches.
pub struct Replica {
    /// The loops.
    pub loops: Vec<Controller>,
    /// Their caches.
    pub feeds: Vec<FakeWatch>,
}

/// What happens beside the loops: kubelets, users. Returns whether it did something.
pub type Environment = Box<dyn FnMut(&mut World, &mut Rng) -> bool>;

/// A world, a replica that acts in it, and what happens beside.
pub struct Simulation {
    /// The server.
    pub world: World,
    rng: Rng,
    build: Box<dyn Fn() -> Replica>,
    environment: Environment,
    replica: Replica,
    locks: Locks,
    /// Reconciliations with requests in flight.
    executing: Vec<(ActiveKey, Execution)>,
    /// Reconciliations that wait until the informers show their writes.
    waiting: Vec<(ActiveKey, Outcome, Vec<Expectation>)>,
    /// Whether faults include final rejections, as from a quota or a webhook.
    rejects: bool,
    elapsed: Duration,
    clock: Box<dyn Fn(Timestamp)>,
    inspect: fn(&str, &Action),
}

struct ActiveKey {
    /// The index in [`Replica::loops`].
    controller: usize,
    key: ObjectKey,
    _locks: LockGuard,
}

/// No more time passes at once while [`Simulation::live`] goes on.
const TICK: Duration = Duration::from_mins(10);

impl Simulation {
    /// A simulation that a seed decides; `build` makes a replica with empty caches.
    pub fn new(
        seed: u64,
        world: World,
        build: impl Fn() -> Replica + 'static,
        environment: Environment,
    ) -> Self {
        let replica = build();
        let mut simulation = Self {
            world,
            rng: Rng::new(seed),
            build: Box::new(build),
            environment,
            replica,
            locks: Locks::default(),
            executing: Vec::new(),
            waiting: Vec::new(),
            rejects: false,
            elapsed: Duration::ZERO,
            clock: Box::new(|_| {}),
            inspect: |_, _| {},
        };
        simulation.list_all();
        simulation
    }

    /// Shows `inspect` every action that is executed, with the name of its loop.
    #[must_use]
    pub fn inspecting(self, inspect: fn(&str, &Action)) -> Self {
        Self { inspect, ..self }
    }

    /// Lets [`Self::disturb`] also answer writes with 403, as admission does.
    #[must_use]
    pub fn rejecting(self) -> Self {
        Self { rejects: true, ..self }
    }

    /// Tells the world's time to a clock that loops look at by themselves.
    pub fn tell_time(&mut self, clock: impl Fn(Timestamp) + 'static) {
        clock(self.world.now);
        self.clock = Box::new(clock);
    }

    /// Goes on without faults for some of the world's time, however busy it is.
    /// Panics when there is no end of what is to be done at one moment.
    pub fn live(&mut self, time: Duration) {
        let end = self.elapsed + time;
        loop {
            let mut steps = 0;
            while self.step() {
                steps += 1;
                assert!(steps < 100_000, "the loops never come to rest");
            }
            let left = end.saturating_sub(self.elapsed);
            if left.is_zero() {
                return;
            }
            let wakes = self.replica.loops.iter().filter_map(|one| one.shared.queue.lock().next_wake());
            let next = wakes.min().map_or(TICK, |next| next.saturating_sub(self.elapsed));
            self.pass(next.clamp(Duration::from_millis(1), TICK).min(left));
        }
    }

    /// Another replica takes over: what was queued and cached is lost.
    pub fn take_over(&mut self) {
        for (_, execution) in std::mem::take(&mut self.executing) {
            for pending in execution.transport.requests.lock().iter() {
                if pending.result.is_none() && self.rng.chance(50) {
                    // Nobody is left to read the response.
                    let _ = self.world.handle(&pending.request);
                }
            }
        }
        self.waiting.clear();
        self.replica = (self.build)();
        self.list_all();
    }

    fn list_all(&mut self) {
        for feed in &mut self.replica.feeds {
            feed.relist(&self.world);
        }
    }

    /// Some steps in an order that the seed decides, with faults.
    pub fn disturb(&mut self, steps: usize) {
        // One watch is slow for a while, so that informers disagree for longer than a few steps.
        let mut slow = self.rng.below(2 * self.replica.feeds.len());
        for _ in 0..steps {
            match self.rng.below(200) {
                0..80 => drop(self.deliver(Some(slow))),
                80..120 => drop(self.begin_one()),
                120..150 => drop(self.serve_one(true)),
                150..180 => drop((self.environment)(&mut self.world, &mut self.rng)),
                180..190 => self.pass(Duration::from_millis(200)),
                190..194 => slow = self.rng.below(2 * self.replica.feeds.len()),
                194..199 => {
                    // A watch was lost: the list skips what happened between.
                    let index = self.rng.below(self.replica.feeds.len());
                    self.replica.feeds[index].relist(&self.world);
                }
                _ => self.take_over(),
            }
            if self.rng.chance(60) {
                self.serve_one(true);
            }
        }
    }

    /// Goes on without faults until nothing is left to do for `calm` of the
    /// world's time. Panics when that never comes.
    pub fn settle(&mut self, calm: Duration) {
        let mut quiet = Duration::ZERO;
        let tick = Duration::from_secs(1);
        for _ in 0..200_000 {
            if self.step() {
                quiet = Duration::ZERO;
                continue;
            }
            if quiet >= calm {
                return;
            }
            self.pass(tick);
            quiet += tick;
        }
        panic!("the loops never come to rest");
    }

    /// One step without faults; `false` if there is nothing to do.
    fn step(&mut self) -> bool {
        self.deliver_one()
            || self.serve_one(false)
            || self.begin_one()
            || (self.environment)(&mut self.world, &mut self.rng)
    }

    fn pass(&mut self, time: Duration) {
        self.elapsed += time;
        self.world.now += SignedDuration::try_from(time).expect("a simulation is short");
        (self.clock)(self.world.now);
        for one in &self.replica.loops {
            one.shared.queue.lock().take_due(self.elapsed);
        }
    }

    fn deliver_one(&mut self) -> bool {
        self.deliver(None)
    }

    /// Delivers one watch event, of any watch but `slow`.
    fn deliver(&mut self, slow: Option<usize>) -> bool {
        let feeds = self.replica.feeds.iter().enumerate().filter(|(index, _)| Some(*index) != slow);
        let (behind, current): (Vec<_>, Vec<_>) =
            feeds.partition(|(_, feed)| self.world.after(&feed.name, feed.position).is_some());
        if behind.is_empty() {
            current.iter().for_each(|(_, feed)| feed.cache.advance(self.world.revision()));
            return self.release();
        }
        let (index, _) = behind[self.rng.below(behind.len())];
        let feed = &mut self.replica.feeds[index];
        if let Some((position, change)) = self.world.after(&feed.name, feed.position) {
            feed.cache.take(change);
            feed.position = position + 1;
        }
        self.release();
        true
    }

    /// Ends the reconciliations whose writes the informers show.
    fn release(&mut self) -> bool {
        let loops = &self.replica.loops;
        let shown = self.waiting.extract_if(.., |(active, _, written)| {
            written.iter().all(|write| loops[active.controller].shows(write))
        });
        let mut is_any = false;
        for (active, outcome, _) in shown {
            loops[active.controller].end_sync(&active.key, Some(&outcome), self.elapsed);
            is_any = true;
        }
        is_any
    }

    /// Plans for one queued key of a controller that has a free worker.
    fn begin_one(&mut self) -> bool {
        let is_ready = |(index, control): &(usize, &Controller)| {
            let busy = self.executing.iter().filter(|(active, _)| active.controller == *index).count();
            busy < control.workers && !control.shared.queue.lock().is_empty()
        };
        let ready: Vec<_> = self.replica.loops.iter().enumerate().filter(is_ready).collect();
        if ready.is_empty() {
            return false;
        }
        let (controller, control) = ready[self.rng.below(ready.len())];
        let key = {
            let mut queue = control.shared.queue.lock();
            let turn = self.rng.below(queue.len());
            queue.pop_at(turn).expect("the queue is not empty")
        };
        match control.begin_sync(&key, &self.locks, self.world.now, self.elapsed) {
            Some((graph, locks)) => {
                let execution = Execution::new(control.name, self.inspect, graph);
                self.resume(ActiveKey { controller, key, _locks: locks }, execution);
            }
            None => drop(control.end_sync(&key, None, self.elapsed)),
        }
        true
    }

    /// Lets the server handle one request in flight, or delivers the response to one.
    fn serve_one(&mut self, with_faults: bool) -> bool {
        if self.executing.is_empty() {
            return false;
        }
        let (active, execution) = self.executing.remove(self.rng.below(self.executing.len()));
        let mut requests = execution.transport.requests.lock();
        let turn = self.rng.below(requests.len());
        let PendingRequest { request, result, respond } = requests.remove(turn);
        let result = result.unwrap_or_else(|| {
            let timeout = || Err(Status::new(Reason::Timeout, "the request or its response was lost"));
            let is_write = !matches!(request, Request::Get(_) | Request::List(..) | Request::Discover);
            match if with_faults { self.rng.below(100) } else { 100 } {
                0..3 => timeout(),
                3..7 => self.world.handle(&request).and_then(|_| timeout()),
                7..9 => Err(Status::too_many_requests("the server is busy", 1)),
                9..16 if self.rejects && is_write => {
                    Err(Status::new(Reason::Forbidden, "denied by admission"))
                }
                _ => self.world.handle(&request),
            }
        });
        if with_faults && self.rng.chance(25) {
            requests.push(PendingRequest { request, result: Some(result), respond });
        } else {
            respond.send(result).expect("the executor awaits every request");
        }
        drop(requests);
        self.resume(active, execution);
        true
    }

    fn resume(&mut self, active: ActiveKey, mut execution: Execution) {
        let report = execution.poll();
        self.world.events.append(&mut execution.transport.events.lock());
        let Some(report) = report else { return self.executing.push((active, execution)) };
        self.replica.loops[active.controller].requeue_creator(&active.key, &report);
        let Report { outcome, mut written, uncertain, .. } = report;
        written.extend(uncertain.iter().filter_map(|write| self.world.resolve(write)));
        self.waiting.push((active, outcome, written));
        self.release();
    }
}
