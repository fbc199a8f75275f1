//! kube-proxy: the traffic of services on a node, and the routes to the pods of
//! other nodes.
//!
//! [`services::rules::compute`] turns a service and its endpoints into a value;
//! [`nftables::ruleset::difference`] says in nft's language what to change; [`nftables::command`] sends
//! it in one transaction. Names of chains are hashes of their content, so what
//! is in the kernel can be compared with what should be there by name alone.
//! [`pod_network::routes`] does the same for routes. Start reading in [`proxier`].
//!
//! It does not know who makes endpoints, and changes no table but its own, apart from two
//! chains in iptables ([`pod_network::iptables`]).

pub mod app;
mod cidr;
pub mod flags;
pub mod metrics;
pub mod network_policy;
pub mod nftables;
pub mod pod_network;
pub mod proxier;
pub mod services;

pub use app::assemble;

mod released;

#[doc(hidden)]
pub use released::*;
