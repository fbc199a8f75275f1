//! The start and the end of one key's reconciliation, which the runtime and the simulation share.

use std::time::Duration;

use api::ObjectKey;
use jiff::Timestamp;

use crate::execute::{Outcome, Report};
use crate::locks::{LockGuard, Locks};
use crate::writes::Expectation;
use crate::{ActionGraph, Controller, SyncContext};

impl Controller {
    /// Plans for a key, holding the locks that the plan names. `None` if another key holds one.
    /// `elapsed` is the time of the work queue.
    pub(crate) fn begin_sync(
        &self,
        key: &ObjectKey,
        locks: &Locks,
        now: Timestamp,
        elapsed: Duration,
    ) -> Option<(ActionGraph, LockGuard)> {
        let context = SyncContext { now, failure: self.shared.failures.lock().get(key).cloned() };
        let mut guard = locks.guard();
        let graph = loop {
            let graph = self.planner.plan_key(key, &context).unwrap_or_default();
            if guard.holds(&graph.locks) {
                break graph;
            }
            // The previous holder may have written after this plan read the informers: plan again.
            if !guard.try_acquire(&graph.locks, self.waker(), key) {
                return None;
            }
        };
        let mut queue = self.shared.queue.lock();
        match graph.wake_after() {
            Some(after) => queue.wake_at(key.clone(), elapsed + after.min(api::time::LONGEST_WAIT)),
            None => queue.forget_wake(key),
        }
        Some((graph, guard))
    }

    /// Whether the informers show a write. One of a resource that is not cached needs no wait.
    pub(crate) fn shows(&self, write: &Expectation) -> bool {
        self.caches.get(&write.resource).is_none_or(|cache| write.is_met_by(&**cache))
    }

    /// Runs a key once more after a create. If the object is deleted at once and the informer
    /// relists, no event would ever tell.
    pub(crate) fn requeue_creator(&self, key: &ObjectKey, report: &Report) {
        if matches!(report.outcome, Outcome::Succeeded)
            && report.created.iter().any(|resource| self.caches.contains_key(resource))
        {
            self.waker().wake(key.clone());
        }
    }

    /// Lets the key run again, and returns its backoff if it failed. Without an outcome it only
    /// waited for a lock.
    pub(crate) fn end_sync(
        &self,
        key: &ObjectKey,
        outcome: Option<&Outcome>,
        elapsed: Duration,
    ) -> Option<Duration> {
        match outcome {
            Some(Outcome::Succeeded) => drop(self.shared.failures.lock().remove(key)),
            Some(Outcome::Failed(failure)) => {
                self.shared.failures.lock().insert(key.clone(), failure.clone());
            }
            Some(Outcome::Conflict(_)) | None => {}
        }
        let mut queue = self.shared.queue.lock();
        let backoff = match outcome {
            Some(Outcome::Succeeded) => {
                queue.forget_failures(key);
                None
            }
            Some(_) => Some(queue.backoff(key)),
            None => None,
        };
        if let Some(backoff) = backoff {
            // A long backoff must not postpone a deadline or a schedule.
            queue.retry(key, elapsed, backoff);
        }
        queue.done(key);
        drop(queue);
        self.shared.changed.notify_one();
        backoff
    }
}
