//! Workload controllers.

pub(crate) mod batch;
pub mod cronjob;
pub mod daemonset;
pub mod deployment;
pub mod disruption;
pub mod horizontal_autoscaler;
pub mod job;
pub mod replicaset;
pub mod revisions;
pub mod statefulset;
#[cfg(test)]
mod testing;
pub mod ttl_after_finished;
