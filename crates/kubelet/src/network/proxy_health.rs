//! Decides when a fault of kube-proxy makes the Node NotReady.
//!
//! A Ready node gets a grace period, because its Pods would lose their traffic although the old rules
//! are still in force. Any other node becomes Ready only without a fault, so a restart of either
//! daemon does not make it flap.

use std::time::{Duration, Instant};

use api::types::core::v1::Node;
use parking_lot::Mutex;

use super::proxy_sync::ProxyFault;

const FAILED_GRACE: Duration = Duration::from_secs(30);
const DOWN_GRACE: Duration = Duration::from_secs(120);
/// Long, because a slow API server delays the kube-proxy of every node.
const STARTING_GRACE: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct ProxyHealth {
    faulty_since: Mutex<Option<Instant>>,
}

impl ProxyHealth {
    /// Records the current fault, and returns it if the Node must not be Ready.
    pub(super) fn observe(&self, fault: Option<ProxyFault>, node: &Node, now: Instant) -> Option<ProxyFault> {
        let mut since = self.faulty_since.lock();
        *since = fault.is_some().then_some(since.unwrap_or(now));
        let lasted = now.duration_since((*since)?);
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
        fault.filter(|fault| match fault {
            ProxyFault::Starting => !is_ready || lasted >= STARTING_GRACE,
            ProxyFault::Down => !is_ready || lasted >= DOWN_GRACE,
            ProxyFault::Failed(_) => !is_ready || lasted >= FAILED_GRACE,
        })
    }

    /// Lets the grace period begin again at the next fault.
    pub(super) fn reset(&self) {
        *self.faulty_since.lock() = None;
    }

    /// Whether there is a fault that may well end at any moment.
    pub(super) fn has_recent_fault(&self, now: Instant) -> bool {
        self.faulty_since.lock().is_some_and(|since| now.duration_since(since) < FAILED_GRACE)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_lasting_fault_takes_a_ready_node_down() {
        let (health, start) = (ProxyHealth::default(), container_runtime::time::monotonic());
        let failed = || Some(ProxyFault::Failed("nft failed".to_owned()));
        for (second, fault, ready, is_reported) in [
            (0, Some(ProxyFault::Starting), "Unknown", true),
            (1, None, "False", false),
            (10, failed(), "True", false),
            (30, None, "True", false),
            (40, failed(), "True", false),
            (70, failed(), "True", true),
            (80, Some(ProxyFault::Down), "False", true),
            (90, None, "False", false),
            (100, Some(ProxyFault::Down), "True", false),
            (210, Some(ProxyFault::Down), "True", false),
            (390, Some(ProxyFault::Starting), "True", false),
            (395, Some(ProxyFault::Down), "True", true),
            (400, Some(ProxyFault::Starting), "True", true),
        ] {
            let node = json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}});
            let node = serde_json::from_value(node).expect("a Node");
            let reported = health.observe(fault, &node, start + Duration::from_secs(second));
            assert_eq!(reported.is_some(), is_reported, "at {second} s");
        }
    }

    #[test]
    fn an_outage_of_the_api_server_does_not_use_up_the_grace_period() {
        let (health, start) = (ProxyHealth::default(), container_runtime::time::monotonic());
        let node = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let node: Node = serde_json::from_value(node).expect("a Node");
        let is_reported = |now: Instant| health.observe(Some(ProxyFault::Starting), &node, now).is_some();
        assert!(!is_reported(start));
        health.reset();
        assert!(!is_reported(start + STARTING_GRACE));
        assert!(is_reported(start + STARTING_GRACE * 2));
    }
}
