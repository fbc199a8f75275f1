//! Service proxying: endpoint selection, nftables rules, conntrack cleanup and health check ports.

pub mod conntrack;
pub mod endpoints;
pub mod health_check;
pub(crate) mod host_ports;
pub(crate) mod local_dns;
pub mod rules;
