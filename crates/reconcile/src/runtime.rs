//! Runs loops until told to stop.
//!
//! A key's run is: look and plan (on a worker), carry the plan out (same
//! worker), then, off the workers, wait until the caches show what was written.
//! Only then may the key run again, so that no plan is made from a past that the
//! loop itself has changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::time::LONGEST_WAIT;
use client::{Client, Recorder};
use daemon::panics::{Panicked, contain_future};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::execute::{Executed, Executor, Outcome};
use crate::metrics::{LoopMetrics, Metrics};
use crate::wiring::{Followed, Loop, ResourceName};
use crate::{Failure, Moment, Plan};

/// How long a key waits for caches that do not show its writes, before that is
/// reported; it goes on waiting, as a plan from the past would do harm.
const CACHE_PATIENCE: Duration = Duration::from_secs(30);

/// What all loops of a process share.
#[derive(Clone)]
pub struct Runtime {
    client: Client,
    recorder: Arc<dyn Fn(&'static str) -> Recorder + Send + Sync>,
    now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    metrics: Metrics,
}

impl Runtime {
    /// A runtime that acts through `client`, and tells people through what `recorder` makes
    /// for each source of events.
    pub fn new(
        client: Client,
        recorder: impl Fn(&'static str) -> Recorder + Send + Sync + 'static,
        now: impl Fn() -> Timestamp + Send + Sync + 'static,
        metrics: Metrics,
    ) -> Self {
        Self { client, recorder: Arc::new(recorder), now: Arc::new(now), metrics }
    }

    /// Runs loops until `stop` ends, then lets plans under way come to an end.
    pub async fn run(&self, loops: Vec<Loop>, stop: impl Future<Output = ()>) {
        let (stopping, _) = tokio::sync::watch::channel(false);
        let mut running = JoinSet::new();
        for one in loops {
            let mut stopped = stopping.subscribe();
            let active = Active::new(self.clone(), one);
            running.spawn(async move {
                let stopped = async move {
                    // A sender that is gone has stopped as well.
                    let _ = stopped.wait_for(|stop| *stop).await;
                };
                active.run(stopped).await;
            });
        }
        stop.await;
        stopping.send_replace(true);
        while let Some(ended) = running.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a controller failed");
            }
        }
    }
}

/// A loop that runs.
struct Active {
    runtime: Runtime,
    executor: Executor,
    control: Loop,
    metrics: LoopMetrics,
    failures: Mutex<HashMap<ObjectKey, Failure>>,
    started: Instant,
}

impl Active {
    fn new(runtime: Runtime, control: Loop) -> Arc<Self> {
        let metrics = runtime.metrics.of(control.name);
        let recorder = (runtime.recorder)(control.source);
        let client = control.client.as_ref().unwrap_or(&runtime.client).clone();
        let executor = Executor { client, recorder };
        let (failures, started) = (Mutex::default(), Instant::now());
        Arc::new(Self { runtime, executor, control, metrics, failures, started })
    }

    async fn run(self: Arc<Self>, stopped: impl Future<Output = ()>) {
        let mut stopped = std::pin::pin!(stopped);
        for cache in self.control.caches.values() {
            tokio::select! {
                () = &mut stopped => return,
                () = cache.reached(1) => {}
            }
        }
        tracing::info!(controller = self.control.name, "informer caches are synced");
        let workers = Arc::new(Semaphore::new(self.control.workers));
        let mut runs = JoinSet::new();
        loop {
            let permit = tokio::select! {
                () = &mut stopped => break,
                permit = Arc::clone(&workers).acquire_owned() => permit,
            };
            let Ok(permit) = permit else { break };
            let key = tokio::select! {
                () = &mut stopped => break,
                key = self.next_key() => key,
            };
            while runs.try_join_next().is_some() {}
            let this = Arc::clone(&self);
            runs.spawn(async move {
                let executed = contain_future("reconcile", this.run_key(&key)).await.unwrap_or_else(failed);
                drop(permit);
                if !executed.written.is_empty() {
                    this.see(&key, &executed.written).await;
                }
                this.conclude(&key, executed.outcome);
            });
        }
        // Plans end; waits for caches need not.
        let all = u32::try_from(self.control.workers).unwrap_or(u32::MAX);
        let drained = tokio::time::timeout(Duration::from_secs(5), workers.acquire_many(all)).await;
        if drained.is_err() {
            tracing::warn!(controller = self.control.name, "timed out waiting for running reconciliations");
        }
        runs.shutdown().await;
    }

    async fn next_key(&self) -> ObjectKey {
        self.control.shared.started.get_or_init(|| self.started);
        loop {
            let (key, next) = {
                let mut queue = self.control.shared.queue.lock();
                let key = queue.pop(self.started.elapsed());
                self.metrics.depth.set(i64::try_from(queue.len()).unwrap_or(i64::MAX));
                self.metrics.adds.inc_by(std::mem::take(&mut queue.adds));
                if key.is_some() {
                    self.metrics.wait.observe(queue.last_wait.as_secs_f64());
                }
                (key, queue.next_wake())
            };
            if let Some(key) = key {
                return key;
            }
            let news = self.control.shared.news.notified();
            match next {
                Some(at) => {
                    tokio::select! {
                        () = news => {}
                        () = tokio::time::sleep_until(self.started + at) => {}
                    }
                }
                None => news.await,
            }
        }
    }

    async fn run_key(&self, key: &ObjectKey) -> Executed {
        let began = Instant::now();
        let failure = self.failures.lock().get(key).cloned();
        let plan = self.decide(key, failure);
        self.metrics.runs.inc();
        // The newest plan says when to look again; older wishes are void.
        {
            let mut queue = self.control.shared.queue.lock();
            match plan.wake_after {
                Some(after) => queue.wake_at(key.clone(), self.started.elapsed() + after.min(LONGEST_WAIT)),
                None => queue.forget_wake(key),
            }
        }
        if !plan.actions.is_empty() {
            tracing::debug!(controller = self.control.name, %key, actions = plan.actions.len(), "applying a plan");
        }
        let executed = if plan.actions.is_empty() {
            Executed { written: Vec::new(), outcome: Outcome::Done }
        } else {
            Box::pin(self.executor.carry_out(&plan.actions)).await
        };
        self.metrics.duration.observe(began.elapsed().as_secs_f64());
        executed
    }

    fn decide(&self, key: &ObjectKey, failure: Option<Failure>) -> Plan {
        let moment = Moment { now: (self.runtime.now)(), failure };
        self.control.decide.decide(key, &moment).unwrap_or_default()
    }

    /// Waits until the caches show what was written.
    async fn see(&self, key: &ObjectKey, written: &[(ResourceName, u64)]) {
        for (cache, revision) in newest(&self.control.caches, written) {
            while tokio::time::timeout(CACHE_PATIENCE, cache.reached(revision)).await.is_err() {
                tracing::warn!(
                    controller = self.control.name, %key, revision, shown = cache.revision(),
                    "timed out waiting for the informer to observe a write"
                );
            }
        }
    }

    fn conclude(&self, key: &ObjectKey, outcome: Outcome) {
        let mut queue = self.control.shared.queue.lock();
        let mut retry = |failure: Option<Failure>| {
            let delay = queue.backoff(key);
            self.metrics.retries.inc();
            queue.wake_at(key.clone(), self.started.elapsed() + delay);
            if let Some(failure) = failure {
                self.failures.lock().insert(key.clone(), failure);
            }
            delay
        };
        match outcome {
            Outcome::Done => {
                queue.forget_failures(key);
                self.failures.lock().remove(key);
            }
            Outcome::Again(why) => {
                let delay = retry(None);
                tracing::debug!(controller = self.control.name, %key, why, retry_in = ?delay, "planning again");
            }
            Outcome::Failed(failure) => {
                self.metrics.errors.inc();
                let message = failure.message.clone();
                let verb = failure.verb;
                let delay = retry(Some(failure));
                tracing::warn!(
                    controller = self.control.name, %key, verb, error = message, retry_in = ?delay, "reconciliation failed"
                );
            }
        }
        queue.done(key);
        drop(queue);
        self.control.shared.news.notify_one();
    }
}

/// A key that panicked is retried with backoff, like any other failure.
fn failed(panicked: Panicked) -> Executed {
    let failure = Failure { verb: panicked.unit, message: panicked.message, is_final: false };
    Executed { written: Vec::new(), outcome: Outcome::Failed(failure) }
}

/// The caches that have writes to show, each with the newest revision.
fn newest<'a>(
    caches: &'a HashMap<ResourceName, Arc<dyn Followed>>,
    written: &[(ResourceName, u64)],
) -> Vec<(&'a Arc<dyn Followed>, u64)> {
    let mut revisions: HashMap<&ResourceName, u64> = HashMap::new();
    for (name, revision) in written {
        let newest = revisions.entry(name).or_default();
        *newest = (*newest).max(*revision);
    }
    revisions.into_iter().filter_map(|(name, revision)| Some((caches.get(name)?, revision))).collect()
}

#[cfg(test)]
mod tests {
    use client::{Route, Session, Trust};
    use tokio::sync::mpsc;

    use super::*;
    use crate::Reconciler;

    /// Panics at a key's first run; reports that failure at the second, and sleeps for ever.
    struct Flaky(mpsc::UnboundedSender<String>);

    impl Reconciler for Flaky {
        const NAME: &'static str = "flaky";
        type Observed = ObjectKey;

        fn observe(&self, key: &ObjectKey) -> Option<ObjectKey> {
            Some(key.clone())
        }

        fn plan(&self, key: &ObjectKey, moment: &Moment) -> Plan {
            let failure = moment.failure.as_ref().expect(&key.name);
            self.0.send(failure.message.clone()).expect("the test listens");
            Plan { actions: Vec::new(), wake_after: Some(Duration::MAX) }
        }
    }

    #[tokio::test]
    async fn a_loop_survives_a_panic_and_an_endless_timer() {
        let unused = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let session = Session {
            server: format!("http://{}", unused.local_addr().expect("an address")),
            servers_file: None,
            route: Route::Straight,
            trust: Trust::System,
            server_name: None,
            identity: None,
            token: None,
            impersonation: client::kubeconfig::Impersonation::default(),
            namespace: String::new(),
        };
        let (client, now) = (Client::new(&session, "test").expect("a client"), || Timestamp::UNIX_EPOCH);
        let runtime = Runtime::new(
            client.clone(),
            move |source| Recorder::start(&client, source, None, now),
            now,
            Metrics::default(),
        );
        let (sender, mut retried) = mpsc::unbounded_channel();
        let control = Loop::new(Flaky(sender), 1);
        let waker = control.waker();
        let test = async {
            for name in ["first", "second"] {
                waker.wake(ObjectKey::new("", name));
                let failure = tokio::time::timeout(Duration::from_mins(1), retried.recv()).await;
                assert_eq!(failure, Ok(Some(name.to_owned())));
            }
        };
        runtime.run(vec![control], test).await;
        assert_eq!(daemon::panics::contained(), 2);
    }
}
