//! Batches the Lease renewals of a large cluster's nodes.
//!
//! Renewals arrive evenly spread, so each would pay for its own disk sync and wake every thread and
//! watcher on its way. Held until a common tick, they share all that.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

use crate::request::RequestAttributes;
use crate::storage::watch_cache::WatchCache;

/// The longest delay, a hundredth of the kubelet's renewal interval.
const TICK: Duration = Duration::from_millis(100);
/// With fewer nodes, a tick would rarely gather two renewals.
const MIN_NODES: usize = 200;

/// Waits for the next tick if `request` is a node heartbeat.
pub(super) async fn align(request: &RequestAttributes, cache: &WatchCache) {
    static FIRST_TICK: LazyLock<Instant> = LazyLock::new(Instant::now);
    let is_heartbeat = request.namespace == "kube-node-lease"
        && request.resource == "leases"
        && matches!(request.verb.as_str(), "update" | "patch");
    if is_heartbeat && cache.resource("", "nodes").len() >= MIN_NODES {
        let ticks = FIRST_TICK.elapsed().div_duration_f64(TICK).ceil();
        tokio::time::sleep_until(*FIRST_TICK + TICK.mul_f64(ticks)).await;
    }
}
