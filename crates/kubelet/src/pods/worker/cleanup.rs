//! Tears down and removes a terminated Pod, and completes the local-path provisioner's helper Pods.

use api::types::core::v1::{Pod, PodStatus};
use container_runtime::pod;
use container_runtime::runtime::record::Observed;

use super::context::PodContext;
use super::error::SyncError;
use crate::volumes::local_path;

impl PodContext {
    /// Releases the Pod's network, volumes, ResourceClaims and cgroup. Exited containers and logs stay,
    /// except those of an evicted Pod, whose disk space the node needs.
    pub(super) async fn tear_down(&self, pod: &Pod, observed: &Observed) -> Result<(), SyncError> {
        let (runtime, uid) = (&self.tools.runtime, &self.id.uid);
        if self.is_evicted(pod) {
            for record in observed.containers.iter().filter(|record| record.exit().is_some()) {
                runtime.prune_container(&record.id).await?;
            }
        }
        for sandbox in &observed.sandboxes {
            runtime.release_sandbox(&self.id, &sandbox.id).await?;
        }
        runtime.cgroups().kill_pod_processes(uid);
        let removed = self.tools.volumes.remove(uid).await;
        removed.inspect_err(|error| self.warning("FailedUnmount", error.teardown_message(), None))?;
        if pod::may_mount_images(pod) {
            runtime.remove_image_views(uid).await?;
        }
        self.tools.claims.release(uid).await.map_err(SyncError::ResourceClaims)?;
        runtime.cgroups().remove_pod(uid).map_err(SyncError::Cgroup)
    }

    fn is_evicted(&self, pod: &Pod) -> bool {
        let stored = pod.status.as_ref().and_then(|status| status.reason.as_deref());
        let state = self.state.borrow();
        state.stage.verdict().map(|verdict| verdict.reason.as_str()).or(stored) == Some("Evicted")
    }

    /// Removes the Pod's containers, directory and logs.
    pub(super) async fn remove(&self, observed: &Observed) -> Result<(), SyncError> {
        let runtime = &self.tools.runtime;
        for record in &observed.containers {
            runtime.remove_container(&record.id).await?;
        }
        for sandbox in &observed.sandboxes {
            runtime.remove_sandbox(&self.id, &sandbox.id).await?;
        }
        self.tools.volumes.remove_pod(&self.id.uid).await?;
        let path = runtime.settings().logs.join(pod::log_directory(&self.id));
        match tokio::fs::remove_dir_all(&path).await {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(SyncError::Logs { path, source })
            }
            _ => Ok(()),
        }
    }

    /// Does a helper Pod's work and reports its final phase. Returns false for any other Pod, and
    /// once the API server has that phase. Admission is not asked: a full disk must be freed.
    pub(super) async fn run_local_path_helper(&self, pod: &Pod) -> bool {
        if pod::is_over(pod) || pod.metadata.deletion_timestamp.is_some() {
            return false;
        }
        let (phase, message) = match local_path::run_helper(pod, self.tools.volumes.trash()).await {
            None => return false,
            Some(Ok(bytes)) => ("Succeeded", bytes.map(|bytes| bytes.to_string())),
            Some(Err(message)) => ("Failed", Some(message)),
        };
        let status =
            PodStatus { phase: Some(phase.to_owned()), message, ..pod.status.clone().unwrap_or_default() };
        self.shown.send_modify(|shown| shown.status = status.clone());
        self.tools.writer.set(&self.id, status);
        true
    }
}
