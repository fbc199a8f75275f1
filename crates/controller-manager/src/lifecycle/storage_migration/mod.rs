//! The StorageVersionMigration controller: rewrites objects in the current storage version and encryption
//! key (upstream: `pkg/controller/storageversionmigrator`).

mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::ObjectKey;
use api::metav1::GroupResource;
use api::types::storagemigration::v1beta1::StorageVersionMigration;
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::metadata::{Entry, Kind, MetadataInformer};
use crate::informers::trimmed_crd::Crd;

/// The controller's informers.
pub struct StorageMigrations {
    migrations: Arc<Informer<StorageVersionMigration>>,
    definitions: Arc<Informer<Crd>>,
    inventory: Arc<MetadataInformer>,
}

/// The input of a plan.
pub struct Observed {
    migration: Arc<StorageVersionMigration>,
    /// Other migrations of the same resource.
    others: Vec<Arc<StorageVersionMigration>>,
    /// The resource; `None`: the server has none of the name.
    kind: Option<Arc<Kind>>,
    /// Up to which revision its objects are known; `None`: they are not yet.
    revision: Option<u64>,
    /// Its objects.
    entries: Vec<Arc<Entry>>,
    /// Its definition, if it is a custom one.
    definition: Option<Arc<Crd>>,
}

/// What a migration is about.
fn resource_of(migration: &StorageVersionMigration) -> Option<&GroupResource> {
    migration.spec.as_ref().map(|spec| &spec.resource)
}

/// Builds the controller. The end of one migration lets the next begin.
pub fn start(context: &Context) -> Controller {
    let (migrations, definitions) = (context.caches.storage_migrations(), context.caches.definitions());
    let all = Arc::clone(&migrations);
    let reconciler = StorageMigrations {
        migrations: Arc::clone(&migrations),
        definitions: Arc::clone(&definitions),
        inventory: context.inventory(),
    };
    let control = Controller::new(reconciler, 1).mapped(&migrations, move |change| {
        let others = all.list();
        others.iter().map(|one| ObjectKey::of(&**one)).chain([change.key.clone()]).collect()
    });
    control.reads(&definitions)
}

impl Reconciler for StorageMigrations {
    const NAME: &'static str = "storage-version-migrator";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let migration = self.migrations.get_key(key)?;
        if !self.inventory.knows_kinds() {
            return None;
        }
        let wanted = migration.spec.as_ref()?.resource.clone();
        let mut others = self.migrations.list();
        others.retain(|one| resource_of(one) == Some(&wanted) && one.metadata.uid != migration.metadata.uid);
        let is_it = |kind: &&Arc<Kind>| kind.group == wanted.group && kind.resource == wanted.resource;
        let kind = self.inventory.kinds().iter().find(is_it).cloned();
        let name = format!("{}.{}", wanted.resource, wanted.group);
        Some(Observed {
            others,
            revision: kind.as_ref().and_then(|kind| self.inventory.revision(kind)),
            entries: kind.as_ref().map(|kind| self.inventory.of_kind(kind)).unwrap_or_default(),
            kind,
            definition: self.definitions.get("", &name),
            migration,
        })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        plan::plan(observed, sync_context)
    }
}
