//! kube-proxy: the traffic of services on a node, and the routes to the pods of
//! other nodes.
//!
//! [`rules::compute`] turns a service and its endpoints into a value;
//! [`rules::difference`] says in nft's language what to change; [`kernel`] sends
//! it in one transaction. Names of chains are hashes of their content, so what
//! is in the kernel can be compared with what should be there by name alone.
//! [`routes`] does the same for routes. Start reading in [`run`].
//!
//! It does not know who makes endpoints, and changes no table but its own, apart from two
//! chains in iptables ([`forward`]).

pub mod assemble;
pub mod base;
mod cidr;
pub mod config;
pub mod conntrack;
pub mod forward;
pub mod health;
pub mod kernel;
pub mod masquerade;
pub mod metrics;
pub mod policies;
pub mod policy;
pub mod programmer;
mod quarantine;
pub mod routes;
pub mod rules;
pub mod run;
pub mod service;

pub use assemble::assemble;
