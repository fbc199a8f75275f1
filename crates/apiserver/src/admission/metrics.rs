//! Latency of admission: per step, per plugin and per webhook.

use std::sync::OnceLock;

use daemon::metrics::{Histogram, Histograms};
use tokio::time::Instant;

use super::Operation;

const LABELS: [&str; 4] = ["name", "type", "operation", "rejected"];
static STEPS: Histograms<3> = Histograms::custom(
    "apiserver_admission_step_admission_duration_seconds",
    "Latency of all mutating or all validating admission",
    ["type", "operation", "rejected"],
    buckets,
);
static PLUGINS: Histograms<4> = Histograms::custom(
    "apiserver_admission_controller_admission_duration_seconds",
    "Latency of an admission plugin",
    LABELS,
    buckets,
);
static WEBHOOKS: Histograms<4> = Histograms::custom(
    "apiserver_admission_webhook_admission_duration_seconds",
    "Latency of an admission webhook",
    LABELS,
    buckets,
);

fn buckets() -> Histogram {
    Histogram::new([0.005, 0.025, 0.1, 0.5, 1.0, 2.5])
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Mutate,
    Validate,
}

/// The series of one plugin, kept because every write passes every plugin.
pub(super) struct PluginMetrics {
    name: &'static str,
    series: [[[OnceLock<Histogram>; 2]; 4]; 2],
}

impl PluginMetrics {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, series: Default::default() }
    }
}

/// A running measurement.
pub(super) struct Timer {
    step: Step,
    operation: Operation,
    started: Instant,
}

impl Timer {
    pub(super) fn start(step: Step, operation: Operation) -> Self {
        Self { step, operation, started: Instant::now() }
    }

    pub(super) fn record_step(self, is_rejected: bool) {
        let [_, labels @ ..] = self.labels("", is_rejected);
        STEPS.with(labels).observe(self.started.elapsed().as_secs_f64());
    }

    /// Returns the timer of the next plugin, which saves a reading of the clock.
    pub(super) fn record_plugin(self, plugin: &PluginMetrics, is_rejected: bool) -> Self {
        let now = Instant::now();
        let series = &plugin.series[self.step as usize][self.operation as usize][usize::from(is_rejected)];
        series
            .get_or_init(|| PLUGINS.with(self.labels(plugin.name, is_rejected)))
            .observe(now.duration_since(self.started).as_secs_f64());
        if plugin.name.ends_with("Webhook") {
            crate::filters::metrics::exclude_from_sli(self.started);
        }
        Self { started: now, ..self }
    }

    pub(super) fn record_webhook(self, name: &str, is_rejected: bool) {
        let mut labels = self.labels(name, is_rejected);
        if self.step == Step::Validate {
            labels[1] = "validating";
        }
        WEBHOOKS.with(labels).observe(self.started.elapsed().as_secs_f64());
    }

    fn labels<'a>(&self, name: &'a str, is_rejected: bool) -> [&'a str; 4] {
        let step = if self.step == Step::Mutate { "admit" } else { "validate" };
        [name, step, super::matching::verb(self.operation), if is_rejected { "true" } else { "false" }]
    }
}
