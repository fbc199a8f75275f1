//! The garbage collector: background, foreground and orphan deletion by owner references (upstream:
//! `pkg/controller/garbagecollector`).
//!
//! A key is the UID of an object. No informer proves that an owner or a dependent is absent, so the
//! API server is asked before an object is deleted or an `orphan` finalizer is removed.

mod actions;
mod collect;
mod foreground;
mod orphan;
mod owner_state;
mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::ObjectKey;
use api::metav1::OwnerReference;
use jiff::Timestamp;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::metadata::{Discovery, Entry, Kind, MetadataInformer};

/// The loop's view.
pub struct GarbageCollector {
    inventory: Arc<MetadataInformer>,
    began: Timestamp,
}

/// An owner as the inventory knows it.
pub struct Owner {
    reference: OwnerReference,
    kind: Option<Arc<Kind>>,
    entry: Option<Arc<Entry>>,
    /// Its last state, if a watch or a relist has shown its deletion.
    deleted: Option<Arc<Entry>>,
}

/// The input of a plan.
pub struct Observed {
    item: Arc<Entry>,
    owners: Vec<Owner>,
    dependents: Vec<Arc<Entry>>,
    /// The resources that may hold further dependents; read only for an orphan deletion.
    discovery: Discovery,
    /// Whether the inventory has every kind.
    complete: bool,
    /// Since when it is being made.
    began: Timestamp,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let inventory = context.inventory();
    let reconciler = GarbageCollector { inventory: Arc::clone(&inventory), began: context.clock.now() };
    let control = Controller::new(reconciler, context.flags.concurrent_gc_syncs);
    let waker = control.waker();
    let weak = Arc::downgrade(&inventory);
    let wake = move |uid: &str| waker.wake(ObjectKey::new("", uid));
    inventory.subscribe(move |old, new| {
        // Heartbeats and status updates. A plan that they make conflict is retried anyway.
        if old.zip(new).is_some_and(|(old, new)| !new.deleting && old.owners == new.owners) {
            return;
        }
        let either = [old, new].into_iter().flatten();
        for entry in either.clone() {
            // Most objects have no owner and are not being deleted: nothing to look at.
            if !entry.owners.is_empty() || entry.deleting {
                wake(&entry.uid);
            }
            // An owner may have waited for this.
            let lets_go = |owner: &&OwnerReference| {
                entry.deleting || new.is_none_or(|entry| !entry.owners.contains(owner))
            };
            entry.owners.iter().filter(lets_go).for_each(|owner| wake(&owner.uid));
        }
        let ends = new.is_none_or(|entry| entry.awaits_dependents());
        if let (true, Some(inventory), Some(entry)) = (ends, weak.upgrade(), either.last()) {
            inventory.dependents(&entry.uid).iter().for_each(|dependent| wake(&dependent.uid));
        }
    });
    control
}

impl Reconciler for GarbageCollector {
    const NAME: &'static str = "garbage-collector";
    const SOURCE: &'static str = "garbage-collector-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let item = self.inventory.get(&key.name)?;
        let owner = |reference: &OwnerReference| Owner {
            kind: self.inventory.kind_of_owner(reference),
            entry: self.inventory.get(&reference.uid),
            deleted: self.inventory.deleted_owner(&reference.uid),
            reference: reference.clone(),
        };
        let owners = item.owners.iter().map(owner).collect();
        let dependents = self.inventory.dependents(&key.name);
        let complete = self.inventory.is_complete();
        let discovery =
            if orphan::is_orphaning(&item) { self.inventory.discovery() } else { Discovery::default() };
        Some(Observed { item, owners, dependents, discovery, complete, began: self.began })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, sync_context: &SyncContext) -> ActionGraph {
        plan::plan(observed, sync_context.now)
    }
}
