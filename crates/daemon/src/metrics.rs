//! Process-wide Prometheus metrics, declared where they are measured. A metric appears in `/metrics`
//! from its first use.
//!
//! ```
//! use daemon::metrics::Counters;
//!
//! static PULLS: Counters<1> = Counters::new("pulls", "Image pulls", ["result"]);
//! PULLS.with(["ok"]).inc();
//! assert!(daemon::Health::default().metrics_text().contains(r#"pulls_total{result="ok"} 1"#));
//! ```

use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::EncodeMetric;
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
pub use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The Kubernetes version and the Corten release, as in `kubernetes_build_info`.
pub const GIT_VERSION: &str = concat!("v1.36.0+corten-", env!("CARGO_PKG_VERSION"));

pub(crate) static GLOBAL: LazyLock<Mutex<Registry>> = LazyLock::new(Mutex::default);

/// Counters with `N` labels. The name gets the suffix `_total`.
pub type Counters<const N: usize> = Metric<Counter, N>;
/// Gauges with `N` labels.
pub type Gauges<const N: usize> = Metric<Gauge, N>;
/// Histograms with `N` labels.
pub type Histograms<const N: usize> = Metric<Histogram, N>;

/// A metric with one series per combination of label values, which must be bounded.
pub struct Metric<M, const N: usize> {
    name: &'static str,
    help: &'static str,
    labels: [&'static str; N],
    create: fn() -> M,
    family: OnceLock<Family<Vec<(&'static str, String)>, M>>,
    /// The family's series by their joined label values, which are cheaper to build than its keys.
    series: LazyLock<RwLock<HashMap<String, M>>>,
}

impl<M: Default, const N: usize> Metric<M, N> {
    /// Declares counters or gauges.
    pub const fn new(name: &'static str, help: &'static str, labels: [&'static str; N]) -> Self {
        Self {
            name,
            help,
            labels,
            create: M::default,
            family: OnceLock::new(),
            series: LazyLock::new(RwLock::default),
        }
    }
}

impl<const N: usize> Histograms<N> {
    /// Declares histograms of seconds, with buckets that double from 1 ms to 16 s.
    pub const fn seconds(name: &'static str, help: &'static str, labels: [&'static str; N]) -> Self {
        Self::custom(name, help, labels, || Histogram::new(exponential_buckets(0.001, 2.0, 15)))
    }

    /// Declares histograms with other buckets.
    pub const fn custom(
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        create: fn() -> Histogram,
    ) -> Self {
        Self { name, help, labels, create, family: OnceLock::new(), series: LazyLock::new(RwLock::default) }
    }
}

impl<M: EncodeMetric + TypedMetric + Clone + std::fmt::Debug + Send + Sync + 'static, const N: usize>
    Metric<M, N>
{
    /// The series with these label values. Keep it where a lookup per use is too slow.
    pub fn with(&self, values: [&str; N]) -> M {
        let key = values.join("\n");
        if let Some(series) = self.series.read().get(&key) {
            return series.clone();
        }
        let family = self.family.get_or_init(|| {
            let family = Family::new_with_constructor(self.create);
            GLOBAL.lock().register(self.name, self.help, family.clone());
            family
        });
        let create =
            || family.get_or_create_owned(&self.labels.into_iter().zip(values.map(label_value)).collect());
        self.series.write().entry(key).or_insert_with(create).clone()
    }

    /// Drops all series, such as those of deleted objects.
    pub fn clear(&self) {
        if let Some(family) = self.family.get() {
            let mut series = self.series.write();
            series.clear();
            family.clear();
        }
    }
}

/// A value cannot end its label or its line.
fn label_value(value: &str) -> String {
    value.replace(['"', '\\', '\n'], "_")
}

/// Records a request of this process to the API server; give it to `client::observe_requests`.
pub fn api_request(host: &str, method: &str, code: u16, latency: Duration) {
    static REQUESTS: Counters<3> = Counters::new(
        "rest_client_requests",
        "Requests to the API server, without watches",
        ["code", "method", "host"],
    );
    static LATENCY: Histograms<2> = Histograms::seconds(
        "rest_client_request_duration_seconds",
        "Latency of requests to the API server",
        ["verb", "host"],
    );
    REQUESTS.with([&code.to_string(), method, host]).inc();
    LATENCY.with([method, host]).observe(latency.as_secs_f64());
}

pub(crate) fn record_start(now: jiff::Timestamp) {
    static BUILD: Gauges<4> = Gauges::new(
        "kubernetes_build_info",
        "Version of this program",
        ["major", "minor", "git_version", "compiler"],
    );
    static START: Gauges<0> =
        Gauges::new("process_start_time_seconds", "Unix time at which the process started", []);
    BUILD.with(["1", "36", GIT_VERSION, "rustc"]).set(1);
    START.with([]).set(now.as_second());
}
