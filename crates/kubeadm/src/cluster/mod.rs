//! Cluster-wide configuration: daemon flags, features, add-ons, bootstrap tokens and discovery.

pub mod addons;
pub(crate) mod backup;
pub mod bootstrap_token;
pub(crate) mod cert_sans;
pub(crate) mod cluster_info;
pub mod configuration;
pub mod daemons;
pub mod discovery;
pub mod extra_args;
pub mod features;
pub mod ingress;
pub(crate) mod lock;
pub mod network;
