//! Cleanup Pods of the local-path provisioner, which complete without a container or an image.

use api::types::core::v1::{Pod, PodStatus};
use container_runtime::pod;

use super::task::Worker;
use crate::volumes::local_path;

impl Worker {
    /// Deletes the volume and reports the Pod's final phase. Returns false for any other Pod, and
    /// once the API server has that phase. Admission is not asked: a full disk must be freed.
    pub(super) async fn delete_local_path(&self, pod: &Pod) -> bool {
        let is_pending = !pod::is_over(pod) && pod.metadata.deletion_timestamp.is_none();
        let Some(directory) = local_path::cleanup_target(pod).filter(|_| is_pending) else { return false };
        let (phase, message) = match tokio::fs::remove_dir_all(&directory).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                ("Failed", Some(format!("delete {}: {error}", directory.display())))
            }
            _ => ("Succeeded", None),
        };
        let status =
            PodStatus { phase: Some(phase.to_owned()), message, ..pod.status.clone().unwrap_or_default() };
        self.shown.send_modify(|shown| shown.status = status.clone());
        self.tools.writer.set(&self.id, status);
        true
    }
}
