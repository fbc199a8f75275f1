//! Writes upstream's `cpu_manager_state` for agents such as KubeVirt. The kubelet never reads it.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use super::TopologyManager;
use super::topology::format;

/// Keeps the file current, for ever.
pub(crate) async fn publish(manager: &TopologyManager, root: &Path) {
    let (path, mut shared) = (root.join("cpu_manager_state"), manager.shared());
    loop {
        if let Err(error) =
            container_runtime::fs::durable::write(&path, state(manager).to_string().as_bytes())
        {
            tracing::warn!(file = %path.display(), %error, "cannot write the CPU manager's state");
        }
        if shared.changed().await.is_err() {
            return;
        }
    }
}

/// Upstream's checksum hashes a dump of Go values. Its reader accepts 0 in place of one.
fn state(manager: &TopologyManager) -> Value {
    let policy = if manager.machine.reserved.is_some() { "static" } else { "none" };
    let mut entries = BTreeMap::<String, BTreeMap<String, String>>::new();
    for (uid, assignments) in manager.pods.lock().iter().filter(|_| policy == "static") {
        for own in assignments.iter().filter(|own| !own.cpus.is_empty()) {
            entries.entry(uid.clone()).or_default().insert(own.container.clone(), format(&own.cpus));
        }
    }
    let shared = manager.shared.borrow().clone();
    let mut state = json!({"policyName": policy, "defaultCpuSet": shared, "checksum": 0});
    if !entries.is_empty() {
        state["entries"] = json!(entries);
    }
    state
}
