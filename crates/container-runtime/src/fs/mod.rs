//! File system operations shared by the runtime and the kubelet's volumes.

pub mod durable;
pub mod mounts;
pub mod tree;
