//! Dependencies that admission plugins are built from.

use std::sync::Arc;

use super::configuration::Configuration;
use super::namespace_auto_provision::Registrar;
use crate::egress::EgressClient;
use crate::extensions::conversion::Converter;
use crate::filters::authz::Authorizer;
use crate::registry::kinds::Kinds;
use crate::storage::watch_cache::WatchCache;

/// Dependencies of admission plugins.
pub struct Parts {
    /// The watch cache.
    pub cache: Arc<WatchCache>,
    /// The kinds.
    pub kinds: Arc<Kinds>,
    /// The authorizer.
    pub authorizer: Arc<Authorizer>,
    /// Client for webhooks.
    pub outward: Arc<EgressClient>,
    /// Conversion between the versions of a CRD.
    pub converter: Arc<Converter>,
    /// Handle of the registry, which is built after the plugins.
    pub registrar: Registrar,
    /// The AdmissionConfiguration.
    pub configuration: Configuration,
}

impl Parts {
    pub(super) fn cache(&self) -> Arc<WatchCache> {
        Arc::clone(&self.cache)
    }

    pub(super) fn authorizer(&self) -> Arc<Authorizer> {
        Arc::clone(&self.authorizer)
    }
}
