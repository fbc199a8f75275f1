//! Metrics of the scheduler, under upstream's names.

use std::time::Instant;

use daemon::metrics::Histograms;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::queue::{Attempts, Depths};

static ATTEMPT: Histograms<2> = Histograms::seconds(
    "scheduler_scheduling_attempt_duration_seconds",
    "Latency of a scheduling attempt, including binding",
    ["result", "profile"],
);
static POD_LATENCY: Histograms<1> = Histograms::custom(
    "scheduler_pod_scheduling_sli_duration_seconds",
    "Time from a Pod's first attempt to its binding",
    ["attempts"],
    || Histogram::new(exponential_buckets(0.01, 2.0, 20)),
);
static POD_ATTEMPTS: Histograms<0> =
    Histograms::custom("scheduler_pod_scheduling_attempts", "Attempts until a Pod was scheduled", [], || {
        Histogram::new(exponential_buckets(1.0, 2.0, 5))
    });

/// Records the latency of a Pod's latest attempt.
pub(crate) fn attempt_ended(result: &str, profile: &str, attempts: Attempts, now: Instant) {
    ATTEMPT.with([result, profile]).observe((now - attempts.latest).as_secs_f64());
    if result == "scheduled" {
        let count = if attempts.count < 15 { attempts.count.to_string() } else { "15+".to_owned() };
        POD_LATENCY.with([&count]).observe((now - attempts.first).as_secs_f64());
        POD_ATTEMPTS.with([]).observe(attempts.count.into());
    }
}

/// The outcome of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Outcome {
    /// `scheduled`, `unschedulable` or `error`.
    pub result: &'static str,
    /// The scheduler.
    pub profile: String,
}

/// The part of the queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Part {
    /// `active`, `backoff`, `unschedulable` or `gated`.
    pub queue: &'static str,
}

/// The counters.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Attempts.
    pub attempts: Family<Outcome, Counter>,
    /// Pods that wait.
    pub pending: Family<Part, Gauge>,
    /// Time of a decision, seconds.
    pub decision: Histogram,
    /// Searches for room to make.
    pub preemptions: Counter,
    /// Pods that had to go, for each time that room was made.
    pub victims: Histogram,
}

impl Metrics {
    /// Counters in a registry.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            attempts: Family::default(),
            pending: Family::default(),
            decision: Histogram::new(exponential_buckets(0.0001, 2.0, 14)),
            preemptions: Counter::default(),
            victims: Histogram::new(exponential_buckets(1.0, 2.0, 7)),
        };
        registry.register(
            "scheduler_schedule_attempts",
            "Attempts to schedule pods",
            metrics.attempts.clone(),
        );
        registry.register("scheduler_pending_pods", "Pending Pods, by queue", metrics.pending.clone());
        registry.register(
            "scheduler_scheduling_algorithm_duration_seconds",
            "Latency of the scheduling algorithm",
            metrics.decision.clone(),
        );
        registry.register(
            "scheduler_preemption_attempts",
            "Preemption attempts",
            metrics.preemptions.clone(),
        );
        registry.register("scheduler_preemption_victims", "Victims per preemption", metrics.victims.clone());
        metrics
    }

    /// Takes how many pods had to go.
    pub fn preempted(&self, victims: usize) {
        self.victims.observe(f64::from(u32::try_from(victims).unwrap_or(u32::MAX)));
    }

    /// Counts an attempt.
    pub fn attempt(&self, result: &'static str, profile: &str) {
        self.attempts.get_or_create(&Outcome { result, profile: profile.to_owned() }).inc();
    }

    /// Takes the depths of the queue.
    pub fn depths(&self, depths: Depths) {
        let parts = [
            ("active", depths.active),
            ("backoff", depths.backoff),
            ("unschedulable", depths.unschedulable),
            ("gated", depths.gated),
        ];
        for (queue, depth) in parts {
            self.pending.get_or_create(&Part { queue }).set(i64::try_from(depth).unwrap_or(i64::MAX));
        }
    }
}
