//! The Namespace controller: deletes a terminating Namespace's content, then its finalizer (upstream:
//! `pkg/controller/namespace`).

mod conditions;
mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::Namespace;
use client::Informer;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::metadata::{Discovery, Entry, MetadataInformer};
use crate::objects::namespaces::is_active;

/// The controller's informers.
pub struct Namespaces {
    namespaces: Arc<Informer<Namespace>>,
    inventory: Arc<MetadataInformer>,
}

/// The input of a plan.
pub struct Observed {
    namespace: Arc<Namespace>,
    /// What is known to be in it.
    content: Vec<Arc<Entry>>,
    /// What could be in it.
    discovery: Discovery,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let (namespaces, inventory) = (context.caches.namespaces(), context.inventory());
    let reconciler = Namespaces { namespaces: Arc::clone(&namespaces), inventory: Arc::clone(&inventory) };
    let control = Controller::new(reconciler, context.flags.concurrent_namespace_syncs).own(&namespaces);
    let waker = control.waker();
    inventory.subscribe(move |old, new| {
        let Some(gone) = old.filter(|entry| new.is_none() && !entry.namespace.is_empty()) else { return };
        if namespaces.get("", &gone.namespace).is_some_and(|namespace| !is_active(&namespace)) {
            waker.wake(ObjectKey::new("", gone.namespace.clone()));
        }
    });
    control
}

impl Reconciler for Namespaces {
    const NAME: &'static str = "namespace";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let namespace = self.namespaces.get_key(key)?;
        namespace.metadata.deletion_timestamp.as_ref()?;
        let content = self.inventory.in_namespace(&key.name);
        Some(Observed { namespace, content, discovery: self.inventory.discovery() })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, sync_context: &SyncContext) -> ActionGraph {
        plan::plan(observed, sync_context)
    }
}
