//! Metrics of runtime operations.

use std::time::Duration;

use daemon::metrics::Counters;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::time::monotonic;

static TOTAL: Counters<1> =
    Counters::new("kubelet_runtime_operations", "Container runtime operations", ["operation_type"]);
static ERRORS: Counters<1> = Counters::new(
    "kubelet_runtime_operations_errors",
    "Failed container runtime operations",
    ["operation_type"],
);

type Durations = Family<[(&'static str, &'static str); 1], Histogram>;

/// The durations; clones share them.
#[derive(Clone, Debug)]
pub struct OperationMetrics {
    durations: Durations,
}

impl Default for OperationMetrics {
    fn default() -> Self {
        let new: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 2.0, 16));
        Self { durations: Durations::new_with_constructor(new) }
    }
}

impl OperationMetrics {
    /// Shows the durations in a registry.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Duration of container runtime operations in seconds";
        registry.register("kubelet_runtime_operations_duration_seconds", help, self.durations.clone());
    }

    /// Does something, and takes note of how long it took.
    pub(crate) async fn timed<T, E>(
        &self,
        what: &'static str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let begun = monotonic();
        let done = work.await;
        self.took(what, begun.elapsed());
        TOTAL.with([what]).inc();
        ERRORS.with([what]).inc_by(done.is_err().into());
        done
    }

    fn took(&self, what: &'static str, time: Duration) {
        self.durations.get_or_create(&[("operation_type", what)]).observe(time.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[tokio::test]
    async fn what_took_time_is_told() {
        let operations = OperationMetrics::default();
        assert_eq!(operations.timed("create_container", async { Err::<(), _>(7) }).await, Err(7));
        assert_eq!(ERRORS.with(["create_container"]).get(), 1);
        let mut registry = Registry::default();
        operations.register(&mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).expect("encode");
        let line = "kubelet_runtime_operations_duration_seconds_count{operation_type=\"create_container\"} 1";
        assert!(text.lines().any(|one| one == line), "{text}");
    }
}
