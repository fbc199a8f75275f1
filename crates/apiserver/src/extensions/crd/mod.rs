//! The CustomResourceDefinition (CRD) controller: accepts names, serves the kinds, and deletes custom
//! resources with their CRD.
//!
//! [`loader`] follows the CRDs in the watch cache and serves their kinds. [`Controller`] writes
//! their status and finalizes them. It decides from all CRDs as they are, so it may miss a change
//! or restart at any time, and it runs on every API server.

mod loader;
mod names;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::{Object, Reason, Status};
use daemon::panics::contain_future;
use daemon::{Shutdown, tasks};
use resources::kinds::custom_resource_definition::CLEANUP;
use resources::{Descriptor, Part};
use serde_json::Value;
use tokio::sync::watch as latest;

use crate::registry::{DeleteOptions, FieldManagement, ListQuery, UpdateOptions};
use crate::request::{Address, Caller};
use crate::service::ApiService;
use loader::{Crd, Snapshot};

const GROUP: &str = "apiextensions.k8s.io";
const RESOURCE: &str = "customresourcedefinitions";
/// How soon something that failed is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// Serves the kinds that are defined now, and follows the CRDs from then on.
pub(crate) fn start(api_service: &Arc<ApiService>, shutdown: Shutdown) {
    let (sender, snapshots) = latest::channel(Snapshot::default());
    // What was established before is served before the first request.
    loader::load(api_service, &sender);
    tasks::spawn("crd-loader", loader::run(Arc::clone(api_service), sender, shutdown.clone()));
    let controller = Controller { api_service: Arc::clone(api_service), snapshots, synced: HashSet::new() };
    tasks::spawn("crd-controller", controller.run(shutdown));
}

struct Controller {
    api_service: Arc<ApiService>,
    snapshots: latest::Receiver<Snapshot>,
    /// The names and revisions of CRDs that need nothing.
    synced: HashSet<(String, u64)>,
}

impl Controller {
    async fn run(mut self, shutdown: Shutdown) {
        loop {
            let has_succeeded = self.sync_all().await;
            tokio::select! {
                () = shutdown.begun() => return,
                changed = self.snapshots.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = tokio::time::sleep(RETRY), if !has_succeeded => {}
            }
        }
    }

    /// Returns whether every CRD was synced.
    async fn sync_all(&mut self) -> bool {
        // The names that the previous round accepted must be visible to this one.
        let is_current = self.api_service.registry().sync_kinds().await.is_ok();
        let crds: Snapshot = self.snapshots.borrow_and_update().clone();
        if !is_current {
            return false;
        }
        let previous = std::mem::take(&mut self.synced);
        let (mut updated, mut has_succeeded) = (Vec::new(), true);
        for (name, crd) in crds.iter() {
            let version = (name.clone(), crd.state.revision);
            // Accepted names stay accepted, whatever other CRDs do.
            if previous.contains(&version) && names::is_true(&crd.definition, "NamesAccepted") {
                self.synced.insert(version);
                continue;
            }
            let synced = contain_future("crd", self.sync(crd, &crds, &mut updated)).await;
            match synced.unwrap_or_else(|panicked| Err(Status::internal(panicked))) {
                Ok(()) => {
                    self.synced.insert(version);
                }
                Err(error) => {
                    tracing::warn!(name, %error, "cannot reconcile a CRD");
                    has_succeeded = false;
                }
            }
        }
        has_succeeded
    }

    /// Updates a CRD's status, or else finalizes it. `updated` collects the CRDs whose status was
    /// written since the snapshot, so that no name is accepted twice.
    async fn sync(&self, crd: &Crd, crds: &Snapshot, updated: &mut Vec<Object>) -> Result<(), Status> {
        let (registry, definition) = (self.api_service.registry(), &crd.definition);
        let kind = registry.kinds().find(GROUP, "v1", RESOURCE).ok_or_else(Status::no_such_resource)?;
        let address = Address { kind, namespace: String::new(), name: definition.name().to_owned() };
        let now = api::time::format(registry.clock().now());
        let reported = {
            let all = crds.values().map(|other| &other.definition).chain(updated.iter());
            names::reported(definition, all.filter(|other| other.uid() != definition.uid()), &now)
        };
        let result = if reported.get("status") != definition.get("status") {
            let result = self.update_status(&address, &reported).await;
            updated.push(reported);
            result
        } else if definition.is_terminating() && definition.finalizers().any(|one| one == CLEANUP) {
            self.finalize(&address, definition.uid()).await
        } else {
            Ok(())
        };
        match result {
            // The CRD has changed, which wakes this task again.
            Err(status) if status == address.not_found() || status == address.conflict(Status::MODIFIED) => {
                Ok(())
            }
            other => other,
        }
    }

    async fn update_status(&self, address: &Address, reported: &Object) -> Result<(), Status> {
        let transform = |current: &Object| {
            let mut new = current.clone();
            new.set("status", reported.get("status").cloned().unwrap_or_default());
            new.set_at(&["metadata", "resourceVersion"], reported.resource_version());
            Ok((new, Vec::new()))
        };
        let options = UpdateOptions { owners: FieldManagement::Track, ..UpdateOptions::default() };
        let registry = self.api_service.registry();
        registry.change(&Caller::server(), address, Part::Status, &options, &transform).await.map(drop)
    }

    /// Deletes the objects of a terminating CRD, and removes its finalizer when none is left.
    async fn finalize(&self, address: &Address, uid: &str) -> Result<(), Status> {
        let registry = self.api_service.registry();
        let definition = self.get(address, uid).await?;
        if loader::has_own_storage(&definition, registry.kinds())
            && let Some(kind) = storage_version(&definition)
        {
            let collection = Address { kind, namespace: String::new(), name: String::new() };
            let query = ListQuery::default();
            let listed = registry.list(&collection, &query).await?;
            // Another API server may have finished, and a new CRD of this name may own the objects.
            self.get(address, uid).await?;
            for object in &listed.objects {
                let (namespace, name) = (object.namespace().to_owned(), object.name().to_owned());
                let one = Address { kind: Arc::clone(&collection.kind), namespace, name };
                let options = DeleteOptions::default().with_uid(object.uid());
                // Without admission: the webhooks of an operator often go before its CRDs do.
                match registry.delete_admitted(&Caller::server(), &one, &options).await {
                    Err(status) if !matches!(status.reason, Reason::NotFound | Reason::Conflict) => {
                        return Err(status);
                    }
                    _ => {}
                }
            }
            let left = registry.list(&collection, &query).await?.objects.len();
            if left > 0 {
                return Err(Status::unavailable(format!("{left} custom resources still have finalizers")));
            }
        }
        let transform = |current: &Object| {
            if current.uid() != uid {
                return Err(address.not_found());
            }
            let mut new = current.clone();
            let kept: Vec<Value> =
                current.finalizers().filter(|one| *one != CLEANUP).map(Value::from).collect();
            if kept.is_empty() {
                new.remove_at(&["metadata", "finalizers"]);
            } else {
                new.set_at(&["metadata", "finalizers"], kept);
            }
            Ok((new, Vec::new()))
        };
        let options = UpdateOptions { owners: FieldManagement::Keep, ..UpdateOptions::default() };
        registry.change(&Caller::server(), address, Part::Main, &options, &transform).await.map(drop)
    }

    /// A consistent read of the CRD with this UID.
    async fn get(&self, address: &Address, uid: &str) -> Result<Object, Status> {
        let stored = self.api_service.registry().get(address, "").await?;
        if stored.uid() != uid {
            return Err(address.not_found());
        }
        stored.object().map_err(Status::internal)
    }
}

/// The kind in which a CRD's objects are stored, whether that version is served or not.
fn storage_version(definition: &Object) -> Option<Arc<Descriptor>> {
    let versions = loader::versions(definition);
    versions
        .served
        .into_iter()
        .chain(versions.unserved)
        .find(|kind| kind.api_version() == kind.stored_version)
        .map(Arc::new)
}
