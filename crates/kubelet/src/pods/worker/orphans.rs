//! Finds Pods that left containers, directories, logs or cgroups behind, and that no source knows.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Pod;
use container_runtime::pod::PodId;

use super::manager::PodManager;

const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(30);

impl PodManager {
    /// containerd can finish a request after the kubelet that made it has died, so one search at
    /// startup is not enough.
    pub(super) async fn run_housekeeping(&self) {
        loop {
            tokio::time::sleep(HOUSEKEEPING_PERIOD).await;
            if let Err(error) = self.tools().runtime.remove_orphans().await {
                tracing::debug!(%error, "cannot remove orphans from containerd");
            }
            self.remove_orphans().await;
        }
    }

    /// Gives each orphan a worker, which retries until everything is removed.
    pub(super) async fn remove_orphans(&self) {
        let tools = self.tools();
        let in_runtime = match tools.runtime.pods().await {
            Ok(pods) => pods,
            Err(error) => return tracing::warn!(%error, "cannot check for orphaned Pods"),
        };
        let logs = std::fs::read_dir(&tools.runtime.settings().logs).into_iter().flatten().flatten();
        let with_logs = logs.filter_map(|entry| parse_log_directory(entry.file_name().to_str()?));
        let uids = tools.volumes.pods().into_iter().chain(tools.runtime.cgroups().pods());
        let unnamed = uids.map(|uid| PodId { uid, namespace: String::new(), name: String::new() });
        // A later entry says more about a Pod, and replaces an earlier one.
        let found: HashMap<String, (PodId, Option<Arc<Pod>>)> =
            (unnamed.chain(with_logs).map(|id| (id, None)))
                .chain(in_runtime)
                .map(|(id, pod)| (id.uid.clone(), (id, pod)))
                .collect();
        for (id, pod) in found.into_values() {
            self.remove_if_orphaned(&id, pod);
        }
    }
}

/// Parses `NAMESPACE_NAME_UID`.
fn parse_log_directory(name: &str) -> Option<PodId> {
    let mut parts = name.splitn(3, '_').map(str::to_owned);
    let (namespace, name, uid) = (parts.next()?, parts.next()?, parts.next()?);
    uid.starts_with(|first: char| first.is_ascii_alphanumeric()).then_some(PodId { namespace, name, uid })
}
