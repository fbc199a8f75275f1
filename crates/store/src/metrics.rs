//! Metrics of the store, also under etcd's names where the meaning is the same.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// Counters and latencies of one member.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) proposals: Counter,
    pub(crate) proposals_failed: Counter,
    pub(crate) batches: Counter,
    pub(crate) leader_changes: Counter,
    /// From the arrival of a change to its answer.
    pub(crate) commit_seconds: Histogram,
    /// One write and sync of the raft log.
    pub(crate) flush_seconds: Histogram,
    pub(crate) checkpoint_seconds: Histogram,
    /// 1 on the member that leads.
    pub(crate) is_leader: Gauge,
    pub(crate) has_leader: Gauge,
    pub(crate) committed: Gauge,
    pub(crate) applied: Gauge,
    /// Bytes of the state on disk.
    pub(crate) size: Gauge,
    /// The raft entries that each member lacks, as the leader sees it.
    pub(crate) lag: Family<Vec<(&'static str, String)>, Gauge>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let latency = || Histogram::new(exponential_buckets(0.0001, 2.0, 16));
        Self {
            proposals: Counter::default(),
            proposals_failed: Counter::default(),
            batches: Counter::default(),
            leader_changes: Counter::default(),
            commit_seconds: latency(),
            flush_seconds: latency(),
            checkpoint_seconds: latency(),
            is_leader: Gauge::default(),
            has_leader: Gauge::default(),
            committed: Gauge::default(),
            applied: Gauge::default(),
            size: Gauge::default(),
            lag: Family::default(),
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.register_standard_names(registry);
        let registry = registry.sub_registry_with_prefix("store");
        registry.register("proposals", "Changes submitted", self.proposals.clone());
        registry.register(
            "proposals_failed",
            "Proposals that failed or whose outcome is unknown",
            self.proposals_failed.clone(),
        );
        registry.register("batches", "Raft entries proposed", self.batches.clone());
        registry.register(
            "leader_changes",
            "Leader changes seen by this member",
            self.leader_changes.clone(),
        );
        registry.register(
            "commit_duration_seconds",
            "Latency of a proposal, from arrival to response",
            self.commit_seconds.clone(),
        );
        registry.register(
            "log_flush_duration_seconds",
            "Latency of one write and fdatasync of the Raft write-ahead log",
            self.flush_seconds.clone(),
        );
        registry.register(
            "checkpoint_duration_seconds",
            "Duration of a checkpoint of the state machine",
            self.checkpoint_seconds.clone(),
        );
        registry.register("is_leader", "Whether this member is the leader", self.is_leader.clone());
        registry.register(
            "committed_index",
            "Index of the last committed Raft entry",
            self.committed.clone(),
        );
        registry.register("applied_index", "Index of the last applied Raft entry", self.applied.clone());
        registry.register("size_bytes", "Size of the state on disk", self.size.clone());
        registry.register(
            "member_lag",
            "Replication lag of a member in Raft entries, reported by the leader",
            self.lag.clone(),
        );
    }

    fn register_standard_names(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            ("etcd_server_has_leader", "Whether this member knows a leader", &self.has_leader),
            ("etcd_server_is_leader", "Same as store_is_leader", &self.is_leader),
            ("etcd_server_proposals_committed_total", "Same as store_committed_index", &self.committed),
            ("etcd_server_proposals_applied_total", "Same as store_applied_index", &self.applied),
            ("etcd_mvcc_db_total_size_in_bytes", "Same as store_size_bytes", &self.size),
            ("apiserver_storage_size_bytes", "Same as store_size_bytes", &self.size),
        ] {
            registry.register(name, help, gauge.clone());
        }
        registry.register(
            "etcd_server_leader_changes_seen",
            "Same as store_leader_changes_total",
            self.leader_changes.clone(),
        );
        registry.register(
            "etcd_server_proposals_failed",
            "Same as store_proposals_failed_total",
            self.proposals_failed.clone(),
        );
        registry.register(
            "etcd_disk_wal_fsync_duration_seconds",
            "Same as store_log_flush_duration_seconds",
            self.flush_seconds.clone(),
        );
        registry.register(
            "etcd_disk_backend_commit_duration_seconds",
            "Same as store_checkpoint_duration_seconds",
            self.checkpoint_seconds.clone(),
        );
    }
}
