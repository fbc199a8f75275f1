//! The inputs of NetworkPolicy evaluation.

pub use super::rules::{ClusterState, PolicyPod};
