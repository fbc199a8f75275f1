//! The stop operation of one container: its `preStop` hook, the wait for the containers that must
//! exit before it, the stop signal, and SIGKILL when the grace period expires.

use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Pod;
use container_runtime::containerd::RuntimeError;
use container_runtime::pod::{self, Role};
use container_runtime::runtime::record::{ContainerRecord, Observed};
use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::time::Instant;

use super::context::{PodContext, Task, spawn};
use super::error::{Backoff, SyncError};
use crate::pods::probes::target::Target;

/// The least time between the stop signal and SIGKILL, however long the hook took (upstream's).
const MINIMUM_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The API accepts grace periods that would overflow a deadline.
const MAXIMUM_GRACE_PERIOD: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
const SIGNAL_RETRY: Duration = Duration::from_secs(1);

/// A container to stop.
pub(super) struct StopRequest {
    pub(super) id: String,
    pub(super) name: String,
    /// The message of the `Killing` Event.
    pub(super) message: String,
    /// Counted from now, not from `deletionTimestamp`: the kubelet may have been away.
    pub(super) grace_seconds: i64,
    /// IDs of the containers that must exit first.
    pub(super) after: Vec<String>,
}

/// A running stop operation. The sync loop drops it when the container has exited.
pub(super) struct StopOperation {
    deadline: watch::Sender<Instant>,
    pub(super) task: Task,
}

impl StopOperation {
    pub(super) fn start(context: &Arc<PodContext>, request: StopRequest) -> Self {
        let (deadline, receiver) = watch::channel(deadline_after(request.grace_seconds));
        context.normal("Killing", request.message.clone(), Some(&request.name));
        context.state.send_modify(|state| _ = state.stopping.insert(request.id.clone()));
        let context = Arc::clone(context);
        let task = spawn("stop-container", async move {
            let stopped = context.contain(context.stop_container(&request, receiver).boxed()).await;
            if let Err(error) = stopped.map_err(SyncError::from).and_then(|stopped| Ok(stopped?)) {
                context.record_kill_failure(&request.name, &error);
                tokio::time::sleep(SIGNAL_RETRY).await;
                // The sync loop starts over once containerd answers, with a whole grace period.
                context.state.send_modify(|state| _ = state.stopping.remove(&request.id));
            }
            context.resync.notify_one();
        });
        Self { deadline, task }
    }

    /// Moves the deadline forward, if a grace period that starts now ends before it.
    pub(super) fn shorten(&self, grace_seconds: i64) {
        self.deadline.send_modify(|deadline| *deadline = deadline_after(grace_seconds).min(*deadline));
    }
}

/// The containers that must exit before `record` is stopped. A sidecar outlives the main containers,
/// and the sidecars that come after it.
pub(super) fn predecessors(pod: &Pod, observed: &Observed, record: &ContainerRecord) -> Vec<String> {
    let sidecar_index = |record: &ContainerRecord| {
        let index = pod::init_containers(pod).iter().position(|container| container.name == record.name);
        index.filter(|_| record.role == Role::Sidecar)
    };
    let Some(own) = sidecar_index(record) else { return Vec::new() };
    observed
        .running()
        .filter(|other| other.role != Role::Ephemeral && sidecar_index(other).is_none_or(|index| index > own))
        .map(|other| other.id.clone())
        .collect()
}

impl PodContext {
    /// Fails only while the container has not received its stop signal, so it never gets a second.
    async fn stop_container(
        &self,
        request: &StopRequest,
        deadline: watch::Receiver<Instant>,
    ) -> Result<(), RuntimeError> {
        let id = &request.id;
        if request.grace_seconds > 0 && !self.state.borrow().pre_stop_done.contains(id) {
            let is_done = tokio::select! {
                has_succeeded = self.run_pre_stop(request) => has_succeeded,
                () = expired(deadline.clone()) => true,
            };
            if is_done {
                self.state.send_modify(|state| _ = state.pre_stop_done.insert(id.clone()));
            }
        }
        tokio::select! {
            () = self.wait_for(|state| !request.after.iter().any(|other| state.is_running(other))) => {}
            () = expired(deadline.clone()) => {}
        }
        self.tools.runtime.send_stop_signal(id).await?;
        tokio::join!(tokio::time::sleep(MINIMUM_GRACE_PERIOD), expired(deadline));
        let mut backoff = Backoff::new();
        while let Err(error) = self.tools.runtime.force_stop(id).await {
            self.record_kill_failure(&request.name, &error);
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    /// Runs the `preStop` hook, and returns whether it succeeded.
    async fn run_pre_stop(&self, request: &StopRequest) -> bool {
        let pod = self.pod();
        let Some((_, container)) = pod::container(&pod, &request.name) else { return true };
        let hook = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
        let Some(hook) = hook else { return true };
        let host = self.addresses(&pod, &self.state.borrow().observed).first().copied();
        let target = Target { container: &request.id, specification: &container, host };
        let timeout = grace_period(request.grace_seconds) + MINIMUM_GRACE_PERIOD;
        let outcome = super::hooks::run(&self.tools.runtime, hook, &target, timeout, &self.id).await;
        if let Err(error) = &outcome {
            // The hook's output can contain secrets, so the Event omits it.
            tracing::warn!(container = request.name, pod = %self.id, error, "preStop hook failed");
            self.warning("FailedPreStopHook", "PreStopHook failed".to_owned(), Some(&request.name));
        }
        outcome.is_ok()
    }

    fn record_kill_failure(&self, name: &str, error: &dyn std::error::Error) {
        let message = format!("error killing container {name}: {}", api::text::chain(error));
        self.warning("FailedKillPod", message, Some(name));
    }
}

fn grace_period(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0)).min(MAXIMUM_GRACE_PERIOD)
}

fn deadline_after(grace_seconds: i64) -> Instant {
    Instant::now() + grace_period(grace_seconds)
}

/// Waits for a deadline that can move.
async fn expired(mut deadline: watch::Receiver<Instant>) {
    loop {
        let current = *deadline.borrow_and_update();
        tokio::select! {
            () = tokio::time::sleep_until(current) => return,
            Ok(()) = deadline.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::worker::tests::{RUNNING, a_pod, record};

    #[test]
    fn sidecars_stop_last_in_reverse_order() {
        let pod = a_pod(json!({
            "initContainers": [
                {"name": "first", "restartPolicy": "Always"}, {"name": "init"},
                {"name": "second", "restartPolicy": "Always"},
            ],
            "containers": [{"name": "a"}, {"name": "b"}],
            "ephemeralContainers": [{"name": "debugger"}],
        }));
        let containers = ["a", "first", "b", "second", "debugger"].map(|name| record(&pod, name, 0, RUNNING));
        let observed = Observed { containers: containers.to_vec(), ..Observed::default() };
        let ids = |indexes: &[usize]| indexes.iter().map(|index| containers[*index].id.clone()).collect();
        let expected: [Vec<String>; 5] = [vec![], ids(&[0, 2, 3]), vec![], ids(&[0, 2]), vec![]];
        assert_eq!(containers.each_ref().map(|record| predecessors(&pod, &observed, record)), expected);
    }

    #[tokio::test]
    async fn a_grace_period_can_only_be_shortened() {
        let (deadline, receiver) = watch::channel(deadline_after(i64::MAX));
        let operation = StopOperation { deadline, task: spawn("test", async {}) };
        let mut expiry = std::pin::pin!(expired(receiver));
        assert!(futures::poll!(&mut expiry).is_pending());
        operation.shorten(0);
        operation.shorten(3600);
        tokio::time::timeout(Duration::from_secs(60), expiry).await.expect("the shortest grace period");
    }
}
