//! Runs controllers until shutdown.
//!
//! A worker plans for a key and executes the plan. Then, off the workers, the key waits until the
//! informers show its writes. Only then are its locks released and may it run again, so that no plan
//! is made from a state that the controller itself has changed.

use std::sync::Arc;
use std::time::Duration;

use api::{ObjectKey, Reason, Status};
use client::{Client, Recorder};
use daemon::panics::{Panicked, contain_future};
use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Failure;
use crate::execute::{Outcome, Report, execute};
use crate::locks::{LockGuard, Locks};
use crate::metrics::{LoopMetrics, Metrics};
use crate::request::{GrpcTransport, is_rejection};
use crate::wiring::Controller;
use crate::writes::{Expectation, UncertainWrite};

/// A key that waits this long for an informer logs a warning, and goes on waiting.
const SLOW_INFORMER: Duration = Duration::from_secs(30);
/// The delay between attempts to find out whether a write was applied.
const RESOLVE_RETRY: Duration = Duration::from_secs(1);
/// Rejected attempts after which that stays unknown. A starting API server may reject a few.
const RESOLVE_REJECTIONS: u32 = 30;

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
    pub async fn run(&self, loops: Vec<Controller>, stop: impl Future<Output = ()>) {
        let (stopping, _) = tokio::sync::watch::channel(false);
        let (mut running, locks) = (JoinSet::new(), Locks::default());
        for one in loops {
            let mut stopped = stopping.subscribe();
            let active = Active::new(self.clone(), one, locks.clone());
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

/// A running controller.
struct Active {
    runtime: Runtime,
    /// Sends the plans' requests with the controller's identity.
    transport: GrpcTransport,
    control: Controller,
    metrics: LoopMetrics,
    locks: Locks,
    started: Instant,
}

impl Active {
    fn new(runtime: Runtime, control: Controller, locks: Locks) -> Arc<Self> {
        let metrics = runtime.metrics.of(control.name);
        let recorder = (runtime.recorder)(control.source);
        let client = control.client.as_ref().unwrap_or(&runtime.client).clone();
        let transport = GrpcTransport { client, recorder };
        Arc::new(Self { runtime, transport, control, metrics, locks, started: Instant::now() })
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
                let synced = contain_future("reconcile", this.sync(&key)).await;
                drop(permit);
                let outcome = match synced {
                    Ok(Some((report, locks))) => {
                        this.await_writes(&key, report.written, &report.uncertain).await;
                        drop(locks);
                        Some(report.outcome)
                    }
                    Ok(None) => None,
                    Err(panicked) => Some(failed(panicked)),
                };
                this.finish(&key, outcome.as_ref());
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
            let changed = self.control.shared.changed.notified();
            match next {
                Some(at) => {
                    tokio::select! {
                        () = changed => {}
                        () = tokio::time::sleep_until(self.started + at) => {}
                    }
                }
                None => changed.await,
            }
        }
    }

    /// `None` if the key waits for a lock.
    async fn sync(&self, key: &ObjectKey) -> Option<(Report, LockGuard)> {
        let (began, now) = (Instant::now(), (self.runtime.now)());
        let (graph, locks) = self.control.begin_sync(key, &self.locks, now, self.started.elapsed())?;
        self.metrics.runs.inc();
        let report = Box::pin(execute(&self.transport, &graph)).await;
        self.control.requeue_creator(key, &report);
        if !report.written.is_empty() {
            tracing::debug!(controller = self.control.name, %key, writes = report.written.len(), "applied a plan");
        }
        self.metrics.duration.observe(began.elapsed().as_secs_f64());
        Some((report, locks))
    }

    async fn await_writes(
        &self,
        key: &ObjectKey,
        mut written: Vec<Expectation>,
        uncertain: &[UncertainWrite],
    ) {
        for write in uncertain.iter().filter(|write| self.control.caches.contains_key(&write.resource())) {
            written.extend(Box::pin(self.resolve(key, write)).await);
        }
        // The last write usually covers the earlier ones.
        for write in written.iter().rev() {
            let Some(cache) = self.control.caches.get(&write.resource) else { continue };
            loop {
                let shown = cache.revision();
                if self.control.shows(write) {
                    break;
                }
                if tokio::time::timeout(SLOW_INFORMER, cache.reached(shown + 1)).await.is_err() {
                    tracing::warn!(
                        controller = self.control.name, %key, revision = write.revision, shown,
                        "timed out waiting for the informer to observe a write"
                    );
                }
            }
        }
    }

    /// Retries while the API server is unavailable. The list uses the identity of the informers,
    /// because a controller's own role may lack it.
    async fn resolve(&self, key: &ObjectKey, write: &UncertainWrite) -> Option<Expectation> {
        let (client, recorder) = (self.runtime.client.clone(), self.transport.recorder.clone());
        let transport = GrpcTransport { client, recorder };
        let mut rejections = 0;
        loop {
            match write.resolve(&transport).await {
                Ok(expectation) => return Some(expectation),
                Err(status) if gives_up(&status, &mut rejections) => {
                    tracing::warn!(controller = self.control.name, %key, error = %status, "cannot confirm a write");
                    return None;
                }
                Err(_) => {}
            }
            tokio::time::sleep(RESOLVE_RETRY).await;
        }
    }

    fn finish(&self, key: &ObjectKey, outcome: Option<&Outcome>) {
        let controller = self.control.name;
        let Some(retry_in) = self.control.end_sync(key, outcome, self.started.elapsed()) else { return };
        self.metrics.retries.inc();
        match outcome {
            Some(Outcome::Failed(Failure { verb, message, .. })) => {
                self.metrics.errors.inc();
                tracing::warn!(controller, %key, verb, error = message, ?retry_in, "reconciliation failed");
            }
            Some(Outcome::Conflict(why)) => {
                tracing::debug!(controller, %key, %why, ?retry_in, "planning again")
            }
            Some(Outcome::Succeeded) | None => {}
        }
    }
}

/// Counts a failed attempt to resolve a write, and returns whether to stop. A resource that is no
/// longer served, or may not be listed, must not hold a key and its locks for ever.
fn gives_up(status: &Status, rejections: &mut u32) -> bool {
    *rejections += u32::from(is_rejection(status) && status.reason != Reason::TooManyRequests);
    // No retry makes an invalid selector valid, and its object was not created either.
    status.reason == Reason::BadRequest || *rejections >= RESOLVE_REJECTIONS
}

/// A key that panicked is retried with backoff, like any other failure.
fn failed(panicked: Panicked) -> Outcome {
    Outcome::Failed(Failure { verb: panicked.unit, message: panicked.message, is_final: false })
}

#[cfg(test)]
mod tests {
    use client::{Route, Session, Trust};
    use tokio::sync::mpsc;

    use super::*;
    use crate::{Plan, Reconciler, SyncContext};

    /// Panics at a key's first run; reports that failure at the second, and sleeps for ever.
    struct Flaky(mpsc::UnboundedSender<String>);

    impl Reconciler for Flaky {
        const NAME: &'static str = "flaky";
        type Observed = ObjectKey;

        fn observe(&self, key: &ObjectKey) -> Option<ObjectKey> {
            Some(key.clone())
        }

        fn plan(&self, key: &ObjectKey, moment: &SyncContext) -> Plan {
            let failure = moment.failure.as_ref().expect(&key.name);
            self.0.send(failure.message.clone()).expect("the test listens");
            Plan { actions: Vec::new(), wake_after: Some(Duration::MAX) }
        }
    }

    #[test]
    fn a_write_stays_unresolved_only_after_repeated_rejections() {
        for (reason, expected) in [
            (Reason::BadRequest, Some(1)),
            (Reason::NotFound, Some(RESOLVE_REJECTIONS)),
            (Reason::Forbidden, Some(RESOLVE_REJECTIONS)),
            (Reason::TooManyRequests, None),
            (Reason::ServiceUnavailable, None),
        ] {
            let (status, mut rejections) = (Status::new(reason, "failed"), 0);
            assert_eq!((1..100).find(|_| gives_up(&status, &mut rejections)), expected, "{status:?}");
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
        let control = Controller::new(Flaky(sender), 1);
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
