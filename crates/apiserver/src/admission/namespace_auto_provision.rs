//! A namespace in which something is created is made where it does not exist
//! (upstream's `NamespaceAutoProvision`; off unless it is asked for).

use std::sync::{Arc, OnceLock, Weak};

use api::{Object, Status};
use futures::future::BoxFuture;
use serde_json::json;

use super::{Operation, Plugin, Request, lookup};
use crate::registry::CreateOptions;
use crate::request::{Address, Caller};
use crate::service::ApiService;
use crate::storage::watch_cache::WatchCache;

/// The way to the registry, which is made after its plugins.
pub type Registrar = Arc<OnceLock<Weak<ApiService>>>;

pub(super) struct NamespaceAutoProvision {
    cache: Arc<WatchCache>,
    registrar: Registrar,
}

impl NamespaceAutoProvision {
    pub(super) const fn new(cache: Arc<WatchCache>, registrar: Registrar) -> Self {
        Self { cache, registrar }
    }

    async fn make(&self, request: &Request<'_>) -> Result<(), Status> {
        let name = request.namespace;
        let is_wanted = request.operation == Operation::Create && !request.dry_run && !name.is_empty();
        if !is_wanted || request.kind.resource == "namespaces" && request.kind.group.is_empty() {
            return Ok(());
        }
        if lookup::namespace(&self.cache, name).await.is_ok() {
            return Ok(());
        }
        let api_service = self.registrar.get().and_then(Weak::upgrade);
        let api_service = api_service.ok_or_else(|| request.forbidden("not yet ready to handle request"))?;
        let registry = api_service.registry();
        let kind = registry.kinds().find("", "v1", "namespaces");
        let kind = kind.ok_or_else(|| Status::internal("the Namespace kind is not served"))?;
        let mut object = Object::from_value(json!({"metadata": {"name": name}})).map_err(Status::internal)?;
        kind.conform(&mut object).map_err(Status::internal)?;
        let address = Address { kind, namespace: String::new(), name: name.to_owned() };
        let (caller, options) = (Caller::server(), CreateOptions::default());
        match registry.create(&caller, address, object, &options, Vec::new()).await {
            // Somebody else was quicker.
            Err(status) if status.reason != api::Reason::AlreadyExists => {
                Err(request.forbidden(&status.message))
            }
            _ => Ok(()),
        }
    }
}

impl Plugin for NamespaceAutoProvision {
    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.make(request))
    }
}
