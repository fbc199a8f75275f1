//! kube-proxy's Prometheus metrics.

use daemon::metrics::Histograms;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

pub(crate) static NETWORK_PROGRAMMING: Histograms<0> = Histograms::custom(
    "kubeproxy_network_programming_duration_seconds",
    "Time from a change of a Pod or Service to its rules on this node",
    [],
    || Histogram::new(exponential_buckets(0.25, 2.0, 12)),
);

/// The counters. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Time from a change to its rules in the kernel, seconds.
    pub duration: Histogram,
    /// Commands sent to nft.
    pub lines: Counter,
    /// Failed updates.
    pub failures: Counter,
}

impl Metrics {
    /// Creates and registers the metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            duration: Histogram::new(exponential_buckets(0.001, 2.0, 14)),
            lines: Counter::default(),
            failures: Counter::default(),
        };
        registry.register(
            "kubeproxy_sync_proxy_rules_duration_seconds",
            "Time to compute and apply one update of the nftables rules",
            metrics.duration.clone(),
        );
        registry.register("kubeproxy_nft_lines", "Commands sent to nft", metrics.lines.clone());
        registry.register(
            "kubeproxy_sync_failures",
            "Failed updates of the nftables rules",
            metrics.failures.clone(),
        );
        metrics
    }
}
