//! Controllers of Nodes, taints and devices.

pub mod device_taint_eviction;
pub mod node_lifecycle;
pub mod node_ttl;
pub mod resource_claim;
pub mod taint_eviction;

#[doc(hidden)]
pub use crate::released::in_nodes::*;
