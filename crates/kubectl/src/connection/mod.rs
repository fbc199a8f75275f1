//! The connection to the API server: kubeconfig, credentials, discovery, gRPC and REST.
//!
//! Start reading in [`transport`], the interface that both protocols implement. [`negotiate`] picks
//! one, and both send their requests through [`http_client`].

pub(crate) mod config_flags;
pub(crate) mod credentials;
pub(crate) mod discovery;
mod exec_plugin;
mod failover;
pub(crate) mod grpc;
pub(crate) mod http_client;
pub(crate) mod kubeconfig_file;
pub(crate) mod negotiate;
mod oidc;
pub(crate) mod pool;
pub(crate) mod request_log;
pub(crate) mod rest;
pub(crate) mod transport;
mod upgrade;
