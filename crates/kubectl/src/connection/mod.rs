//! The connection to the API server: kubeconfig, credentials, discovery, gRPC and REST.

pub(crate) mod discovery;
pub(crate) mod exec_plugin;
pub(crate) mod request_log;
