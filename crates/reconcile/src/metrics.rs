//! Work queue metrics, under upstream's names.

use daemon::metrics::{Counters, Histograms};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

static ADDS: Counters<1> = Counters::new("workqueue_adds", "Keys added to the work queue", ["name"]);
static WAIT: Histograms<1> = Histograms::seconds(
    "workqueue_queue_duration_seconds",
    "Time that keys wait in the work queue",
    ["name"],
);

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Name {
    name: &'static str,
}

/// The metrics of all loops of a process. Clones share the values.
#[derive(Clone, Debug)]
pub struct Metrics {
    depth: Family<Name, Gauge>,
    runs: Family<Name, Counter>,
    retries: Family<Name, Counter>,
    errors: Family<Name, Counter>,
    duration: Family<Name, Histogram>,
}

/// The metrics of one loop.
#[derive(Clone, Debug)]
pub(crate) struct LoopMetrics {
    pub(crate) adds: Counter,
    pub(crate) wait: Histogram,
    pub(crate) depth: Gauge,
    pub(crate) runs: Counter,
    pub(crate) retries: Counter,
    pub(crate) errors: Counter,
    pub(crate) duration: Histogram,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            depth: Family::default(),
            runs: Family::default(),
            retries: Family::default(),
            errors: Family::default(),
            duration: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.0001, 4.0, 10))),
        }
    }
}

impl Metrics {
    /// Makes the metrics visible.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("workqueue_depth", "Keys waiting in the work queue", self.depth.clone());
        registry.register("reconcile_runs", "Completed reconciliations", self.runs.clone());
        registry.register("workqueue_retries", "Retries after a conflict or an error", self.retries.clone());
        registry.register(
            "reconcile_errors",
            "Reconciliations that failed with an API error",
            self.errors.clone(),
        );
        registry.register(
            "workqueue_work_duration_seconds",
            "Duration of a reconciliation",
            self.duration.clone(),
        );
    }

    pub(crate) fn of(&self, name: &'static str) -> LoopMetrics {
        let label = Name { name };
        LoopMetrics {
            adds: ADDS.with([name]),
            wait: WAIT.with([name]),
            depth: self.depth.get_or_create(&label).clone(),
            runs: self.runs.get_or_create(&label).clone(),
            retries: self.retries.get_or_create(&label).clone(),
            errors: self.errors.get_or_create(&label).clone(),
            duration: self.duration.get_or_create(&label).clone(),
        }
    }
}
