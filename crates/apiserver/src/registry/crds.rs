//! CRD checks for requests, because this server's view of a CRD may be stale.

use std::time::Duration;

use api::Status;
use store::{Compare, RangeRequest};

use super::{Registry, corrupt};
use crate::request::Address;
use crate::storage::stored::{Stored, store_failed};
use crate::storage::watch_cache;

const GROUP: &str = "apiextensions.k8s.io";
const RESOURCE: &str = "customresourcedefinitions";
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

impl Registry {
    /// Waits until the served kinds and the APIServices reflect every write acknowledged so far,
    /// by any API server. Only then is discovery complete, and an unknown resource unserved.
    pub(crate) async fn sync_kinds(&self) -> Result<(), Status> {
        let synced = async {
            self.cache.refreshed().await.map_err(|error| store_failed(&error))?;
            self.kinds.reached(self.cache.resource(GROUP, RESOURCE).newest_revision()).await;
            Ok::<(), Status>(())
        };
        tokio::time::timeout(LOAD_TIMEOUT, synced)
            .await
            .map_err(|_| Status::unavailable("the CustomResourceDefinitions are not loaded yet"))?
    }

    /// The condition under which a custom resource may be created: its CRD is unchanged since it
    /// was seen not to be terminating. With `is_retry` the CRD is read from the store.
    pub(super) async fn crd_precondition(
        &self,
        address: &Address,
        is_retry: bool,
    ) -> Result<Option<Compare>, Status> {
        let kind = &address.kind;
        if kind.strategy.document().is_none() {
            return Ok(None);
        }
        let crd = self.kinds.crd(kind).ok_or_else(Status::no_such_resource)?;
        let key = watch_cache::key(GROUP, RESOURCE, "", &crd.name);
        if !is_retry && !crd.is_terminating {
            return Ok(Some(Compare::unchanged(key, crd.revision)));
        }
        let found =
            self.store.range(RangeRequest::key(key.clone())).await.map_err(|error| store_failed(&error))?;
        let kv = found.kvs.first().ok_or_else(Status::no_such_resource)?;
        let stored = Stored::read(&kv.key, &kv.value, kv.mod_revision).map_err(|error| corrupt(&error))?;
        if stored.uid() != crd.uid {
            return Err(Status::unavailable("the CustomResourceDefinition was replaced, try again"));
        }
        if stored.object().map_err(|error| corrupt(&error))?.is_terminating() {
            let why = "create not allowed while custom resource definition is terminating";
            return Err(Status::forbidden(&kind.group, &kind.resource, &address.name, why));
        }
        Ok(Some(Compare::unchanged(key, stored.revision)))
    }
}
