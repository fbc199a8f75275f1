//! Resource managers: Pod admission and resize ([`allocation`]), device plugins and DRA ([`devices`]),
//! and the CPU, memory and [`topology_manager`].

pub mod allocation;
pub mod devices;
pub mod topology_manager;
