//! The deprecated ComponentStatus API, from the leader election Leases and a read of the store.

use std::sync::Arc;
use std::time::Duration;

use api::{Object, Status};
use daemon::Clock;
use futures::future::BoxFuture;
use jiff::Timestamp;
use resources::Descriptor;
use serde_json::json;
use store::Store;

use crate::registry::VirtualResource;
use crate::storage::watch_cache::{Selected, WatchCache};

/// How long the store may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// The names that upstream has for them, and whose leases are looked at.
const LEADERS: [(&str, &str); 2] =
    [("controller-manager", "kube-controller-manager"), ("scheduler", "kube-scheduler")];

pub(crate) struct ComponentStatuses {
    cache: Arc<WatchCache>,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
}

impl ComponentStatuses {
    pub(crate) fn new(cache: Arc<WatchCache>, store: Arc<dyn Store>, clock: &Arc<dyn Clock>) -> Self {
        Self { cache, store, clock: Arc::clone(clock) }
    }

    /// Whether somebody leads.
    fn leader(&self, lease: &str) -> Result<(), String> {
        let found = self.cache.resource("coordination.k8s.io", "leases").get("kube-system", lease);
        let found = found.ok_or_else(|| format!("Lease kube-system/{lease} not found"))?;
        is_renewed(&found.object().map_err(|error| error.to_string())?, self.clock.now())
    }

    async fn store(&self) -> Result<(), String> {
        match tokio::time::timeout(PATIENCE, self.store.read_revision()).await {
            Ok(answer) => answer.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err(format!("timed out after {PATIENCE:?}")),
        }
    }
}

/// Whether the holder of a lease still renews it.
fn is_renewed(lease: &Object, now: Timestamp) -> Result<(), String> {
    let spec = &lease.as_map()["spec"];
    let holder = spec["holderIdentity"].as_str().filter(|name| !name.is_empty()).ok_or("nobody leads")?;
    let renewed: Option<Timestamp> = spec["renewTime"].as_str().and_then(|time| time.parse().ok());
    let kept = Duration::from_secs(spec["leaseDurationSeconds"].as_u64().unwrap_or_default());
    match renewed {
        Some(at) if now.duration_since(at).unsigned_abs() <= kept => Ok(()),
        _ => Err(format!("{holder} has not renewed its lease for {kept:?}")),
    }
}

fn status(name: &str, health: &Result<(), String>) -> Option<Object> {
    let (healthy, message) = match health {
        Ok(()) => ("True", "ok"),
        Err(why) => ("False", why.as_str()),
    };
    let object = json!({
        "kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": name},
        "conditions": [{"type": "Healthy", "status": healthy, "message": message}],
    });
    Object::from_value(object).ok()
}

impl VirtualResource for ComponentStatuses {
    fn makes(&self, kind: &Descriptor) -> bool {
        kind.group.is_empty() && kind.resource == "componentstatuses"
    }

    fn make<'a>(&'a self, _: &'a Descriptor, _: &'a Selected) -> BoxFuture<'a, Result<Vec<Object>, Status>> {
        Box::pin(async move {
            let leaders = LEADERS.iter().filter_map(|(name, lease)| status(name, &self.leader(lease)));
            Ok(leaders.chain(status("etcd-0", &self.store().await)).collect())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_renew_their_leases() {
        let now: Timestamp = "2026-01-01T00:00:20Z".parse().expect("a time");
        for (spec, wanted) in [
            (json!({}), Err("nobody leads")),
            (
                json!({"holderIdentity": "a", "renewTime": "2026-01-01T00:00:10.5Z", "leaseDurationSeconds": 15}),
                Ok(()),
            ),
            (
                json!({"holderIdentity": "a", "renewTime": "2026-01-01T00:00:00Z", "leaseDurationSeconds": 15}),
                Err("a has not renewed its lease for 15s"),
            ),
        ] {
            let lease =
                Object::from_value(json!({"metadata": {"name": "l"}, "spec": spec})).expect("an object");
            assert_eq!(is_renewed(&lease, now), wanted.map_err(str::to_owned), "{spec}");
        }
    }
}
