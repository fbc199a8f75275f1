//! The client's version.

/// The Kubernetes release that this client follows.
pub(crate) const API_LEVEL: &str = "v1.36.0";
pub(crate) const GIT_VERSION: &str = concat!("v1.36.0+corten-", env!("CARGO_PKG_VERSION"));
