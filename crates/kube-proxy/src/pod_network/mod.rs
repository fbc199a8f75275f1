//! The pod network between nodes: VXLAN, WireGuard or direct routes, and the host rules around it.

pub mod backend;
mod claims;
pub(crate) mod controller;
mod device;
pub(crate) mod firewall;
pub mod iptables;
pub mod masquerade;
pub mod peer;
mod probe;
pub mod routes;
pub mod source_check;
mod vxlan;
mod wireguard;
