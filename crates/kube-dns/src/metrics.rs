//! kube-dns's Prometheus metrics. Most have CoreDNS's names, so that its dashboards work.

use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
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

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// All metrics of a server.
pub(crate) struct ServerMetrics {
    pub(crate) totals: Metrics,
    pub(crate) refused: Counter,
    pub(crate) config_invalid: Gauge,
    pub(crate) forwarding: ForwardMetrics,
    pub(crate) cache_entries: Family<Labels<1>, Gauge>,
    requests: Family<Labels<3>, Counter>,
    dnssec_requests: Counter,
    responses: Family<Labels<1>, Counter>,
    duration: Histogram,
    request_size: Family<Labels<1>, Histogram>,
    response_size: Family<Labels<1>, Histogram>,
}

#[derive(Clone, Default)]
pub(crate) struct ForwardMetrics {
    pub(crate) cache_hits: Family<Labels<1>, Counter>,
    pub(crate) cache_misses: Counter,
    pub(crate) failures: Counter,
    pub(crate) healthy: Family<[(&'static str, String); 1], Gauge>,
}

/// One answered query.
pub(crate) struct Exchange<'a> {
    pub(crate) request: &'a Message,
    pub(crate) code: ResponseCode,
    pub(crate) is_tcp: bool,
    pub(crate) is_ipv6: bool,
    pub(crate) request_size: usize,
    pub(crate) response_size: usize,
    pub(crate) duration: Duration,
}

impl ServerMetrics {
    pub(crate) fn new(totals: Metrics, forwarding: ForwardMetrics) -> Self {
        let sizes: fn() -> Histogram = || Histogram::new(exponential_buckets(32.0, 2.0, 12));
        Self {
            totals,
            refused: Counter::default(),
            config_invalid: Gauge::default(),
            forwarding,
            cache_entries: Family::default(),
            requests: Family::default(),
            dnssec_requests: Counter::default(),
            responses: Family::default(),
            duration: Histogram::new(exponential_buckets(0.000_25, 2.0, 16)),
            request_size: Family::new_with_constructor(sizes),
            response_size: Family::new_with_constructor(sizes),
        }
    }

    /// Records a query. kube-proxy's probes have no question, and are left out.
    pub(crate) fn observe(&self, exchange: &Exchange<'_>) {
        let Some(query) = exchange.request.queries.first() else { return };
        let proto = ("proto", if exchange.is_tcp { "tcp" } else { "udp" });
        let family = ("family", if exchange.is_ipv6 { "2" } else { "1" });
        let rcode = match exchange.code {
            ResponseCode::NoError => "NOERROR",
            ResponseCode::FormErr => "FORMERR",
            ResponseCode::ServFail => "SERVFAIL",
            ResponseCode::NXDomain => "NXDOMAIN",
            ResponseCode::NotImp => "NOTIMP",
            ResponseCode::Refused => "REFUSED",
            _ => "other",
        };
        self.requests.get_or_create(&[family, proto, ("type", query.query_type().into())]).inc();
        self.dnssec_requests
            .inc_by(exchange.request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok).into());
        self.responses.get_or_create(&[("rcode", rcode)]).inc();
        self.duration.observe(exchange.duration.as_secs_f64());
        self.request_size.get_or_create(&[proto]).observe(exchange.request_size as f64);
        self.response_size.get_or_create(&[proto]).observe(exchange.response_size as f64);
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.totals.register(registry);
        let ForwardMetrics { cache_hits, cache_misses, failures, healthy } = self.forwarding.clone();
        registry.register(
            "kube_dns_refused",
            "Queries and connections refused by client address",
            self.refused.clone(),
        );
        registry.register(
            "kube_dns_config_invalid",
            "1 if the kube-dns ConfigMap is invalid",
            self.config_invalid.clone(),
        );
        registry.register("kube_dns_upstream_failures", "Failed exchanges with upstream servers", failures);
        registry.register("kube_dns_upstream_healthy", "1 if the upstream server is healthy", healthy);
        let registry = registry.sub_registry_with_label(("server".into(), "dns://:53".into()));
        registry.register(
            "coredns_cache_hits",
            "Queries answered from the cache of upstream responses",
            cache_hits,
        );
        registry.register("coredns_cache_misses", "Queries sent upstream", cache_misses);
        registry.register("coredns_cache_entries", "Cached upstream responses", self.cache_entries.clone());
        let registry = registry.sub_registry_with_label(("zone".into(), ".".into()));
        registry.register(
            "coredns_dns_requests",
            "Queries by IP family, transport and record type",
            self.requests.clone(),
        );
        registry.register(
            "coredns_dns_do_requests",
            "Queries with the DNSSEC OK bit",
            self.dnssec_requests.clone(),
        );
        registry.register("coredns_dns_responses", "Responses by response code", self.responses.clone());
        registry.register(
            "coredns_dns_request_duration_seconds",
            "Time to answer a query",
            self.duration.clone(),
        );
        registry.register("coredns_dns_request_size_bytes", "Size of queries", self.request_size.clone());
        registry.register("coredns_dns_response_size_bytes", "Size of responses", self.response_size.clone());
        self.register_former_names(registry);
    }

    /// The names before CoreDNS 1.7, which many dashboards still query.
    fn register_former_names(&self, registry: &mut Registry) {
        let help = "Name before CoreDNS 1.7";
        registry.register("coredns_cache_size", help, self.cache_entries.clone());
        registry.register("coredns_dns_request_count", help, self.requests.clone());
        registry.register("coredns_dns_request_type_count", help, self.requests.clone());
        registry.register("coredns_dns_request_do_count", help, self.dnssec_requests.clone());
        registry.register("coredns_dns_response_rcode_count", help, self.responses.clone());
    }
}
