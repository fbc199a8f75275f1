//! The pod network between nodes: VXLAN, WireGuard or direct routes, and the host rules around it.

pub mod iptables;
pub mod masquerade;
pub mod routes;
