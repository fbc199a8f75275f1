//! The node agent: keeps the pods bound to this node running through containerd.
//!
//! Start reading in [`worker`]: one task per pod, deciding by pure functions
//! ([`worker::stage`], [`worker::plan`]) over what [`runtime`] observes.
//! [`sources`] says which pods there are, [`allocation`] which of them the node takes on and what
//! each was promised, [`placement`] what of the machine each has alone; [`status`] tells the API
//! server. [`images`], [`network`], [`volumes`], [`devices`], [`cgroups`], [`probes`] and [`logs`]
//! each own one concern of a pod; [`plugins`] finds drivers of volumes and devices.
//! [`node`] speaks for the machine, [`stats`] counts what is used, [`eviction`] acts when it is
//! too much, [`shutdown`] when it goes down; [`server`] answers the API server and who measures.
//! [`build`] wires them together.

pub mod allocation;
pub mod api_server;
pub mod build;
pub mod cgroups;
pub mod cluster;
pub mod config;
pub mod devices;
mod durable;
pub mod environment;
pub mod eviction;
pub mod images;
mod kernel;
pub mod logs;
pub mod metrics;
pub mod network;
pub mod node;
#[cfg(test)]
mod objects;
pub mod placement;
pub mod plugins;
pub mod pod;
pub mod probes;
pub mod runtime;
pub mod server;
pub mod shutdown;
pub mod sources;
pub mod standalone;
pub mod stats;
pub mod status;
#[cfg(test)]
mod testing;
pub mod time;
pub mod volumes;
pub mod worker;
