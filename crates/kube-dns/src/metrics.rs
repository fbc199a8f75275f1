//! kube-dns's Prometheus metrics.

use hickory_proto::rr::RecordType;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The labels of a response.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Outcome {
    /// The response code, by number.
    pub rcode: u16,
    /// `cluster` or `forwarded`.
    pub source: &'static str,
}

/// Response counters. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Responses.
    pub responses: Family<Outcome, Counter>,
}

impl Metrics {
    /// Registers the counters.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "kube_dns_responses",
            "Responses by numeric response code and source",
            self.responses.clone(),
        );
    }
}

/// All metrics of a server.
#[derive(Default)]
pub(crate) struct ServerMetrics {
    pub(crate) totals: Metrics,
    pub(crate) queries: Family<[(&'static str, &'static str); 2], Counter>,
    pub(crate) refused: Counter,
    pub(crate) config_invalid: Gauge,
    pub(crate) forwarding: ForwardMetrics,
}

#[derive(Clone)]
pub(crate) struct ForwardMetrics {
    pub(crate) cache_hits: Counter,
    pub(crate) failures: Counter,
    pub(crate) duration: Histogram,
    pub(crate) healthy: Family<[(&'static str, String); 1], Gauge>,
}

impl Default for ForwardMetrics {
    fn default() -> Self {
        let duration = Histogram::new(exponential_buckets(0.000_25, 2.0, 16));
        Self {
            cache_hits: Counter::default(),
            failures: Counter::default(),
            duration,
            healthy: Family::default(),
        }
    }
}

impl ServerMetrics {
    pub(crate) fn count_query(&self, kind: RecordType, is_tcp: bool) {
        self.queries
            .get_or_create(&[("type", kind.into()), ("proto", if is_tcp { "tcp" } else { "udp" })])
            .inc();
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.totals.register(registry);
        let ForwardMetrics { cache_hits, failures, duration, healthy } = self.forwarding.clone();
        let registry = registry.sub_registry_with_prefix("kube_dns");
        registry.register("queries", "Queries by record type and transport", self.queries.clone());
        registry.register(
            "refused",
            "Queries and connections refused by client address",
            self.refused.clone(),
        );
        registry.register(
            "config_invalid",
            "1 if the kube-dns ConfigMap is invalid",
            self.config_invalid.clone(),
        );
        registry.register("cache_hits", "Queries answered from the cache of upstream responses", cache_hits);
        registry.register("upstream_failures", "Failed exchanges with upstream servers", failures);
        registry.register("upstream_duration_seconds", "Latency of queries answered upstream", duration);
        registry.register("upstream_healthy", "1 if the upstream server is healthy", healthy);
    }
}
