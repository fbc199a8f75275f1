//! Resource managers: Pod admission and resize ([`allocation`]), device plugins and DRA ([`devices`]),
//! and the CPU, memory and [`topology_manager`].

pub mod allocation;
pub mod devices;
mod extended_resources;
pub mod topology_manager;
