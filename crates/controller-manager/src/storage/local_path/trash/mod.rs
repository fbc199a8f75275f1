//! The entries of the volume trash. Helper Pods move an entry's directory into the trash, back, or erase it.
//!
//! One loop makes every decision about an entry and stores it before the node acts, so a restore and an
//! expiry cannot both win. The entries are created in `cleanup.rs`.

mod expiry;
mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use client::{Change, Informer};
use component_rules::volume_trash::{ERASED, Entry, FEATURE, NAMESPACE, RESTORE_GRANT, entry_name};
use reconcile::{Action, Controller, Plan, Reconciler, SyncContext};

use super::{helper_pod, provision};
use crate::context::Context;
use crate::informers::shared::TIED_TO;
use crate::objects::trimmed_pod::Pod;

struct TrashKeeper {
    entries: Arc<Informer<ConfigMap>>,
    claims: Arc<Informer<PersistentVolumeClaim>>,
    volumes: Arc<Informer<PersistentVolume>>,
    pods: Arc<Informer<Pod>>,
    nodes: Arc<Informer<Node>>,
    image: String,
    expiries: expiry::Expiries,
}

pub(crate) fn start(context: &Context) -> Controller {
    let caches = &context.caches;
    let (entries, claims, volumes) = (caches.volume_trash(), caches.claims(), caches.volumes());
    let (pods, nodes) = (caches.pods(), caches.nodes());
    let reconciler = TrashKeeper {
        entries: Arc::clone(&entries),
        claims: Arc::clone(&claims),
        volumes: Arc::clone(&volumes),
        pods: Arc::clone(&pods),
        nodes: Arc::clone(&nodes),
        image: context.flags.local_path_helper_image.clone(),
        expiries: expiry::Expiries::default(),
    };
    let by_node = Arc::clone(&entries);
    Controller::new(reconciler, 1)
        .own(&entries)
        .mapped_updates(&volumes, |change| vec![key_of(&change.key.name)])
        .mapped_updates(&claims, |change| {
            let claim = change.new.or(change.old).filter(|claim| grant(claim).is_some());
            claim
                .and_then(|claim| claim.spec.as_ref()?.volume_name.as_deref())
                .map(key_of)
                .into_iter()
                .collect()
        })
        .mapped_updates(&pods, |change| {
            let pod = change.new.or(change.old).filter(|_| change.key.namespace == NAMESPACE);
            pod.and_then(|pod| helper_pod::volume_of(pod)).map(|name| key_of(&name)).into_iter().collect()
        })
        .mapped_updates(&nodes, move |change| {
            let all =
                if affects_trash(change) { by_node.indexed(TIED_TO, &change.key.name) } else { Vec::new() };
            all.iter().map(|map| ObjectKey::of(&**map)).collect()
        })
}

fn key_of(volume: &str) -> ObjectKey {
    ObjectKey::new(NAMESPACE, entry_name(volume))
}

fn grant(claim: &PersistentVolumeClaim) -> Option<&String> {
    claim.metadata.annotations.as_ref()?.get(RESTORE_GRANT)
}

fn affects_trash(change: &Change<'_, Node>) -> bool {
    let facts = |node: &Node| {
        let erased = node.metadata.annotations.as_ref().and_then(|all| all.get(ERASED).cloned());
        (provision::declares(node, FEATURE), erased)
    };
    change.old.map(|node| facts(node)) != change.new.map(|node| facts(node))
}

impl TrashKeeper {
    /// The claim to which the API server has granted the entry's data.
    fn granted_claim(&self, entry: &Entry) -> Option<Arc<PersistentVolumeClaim>> {
        let former = entry.claim();
        let claim = self.claims.get(former.namespace.as_deref()?, former.name.as_deref()?)?;
        let is_granted = Some(grant(&claim)?) == entry.volume.metadata.uid.as_ref()
            && claim.spec.as_ref()?.volume_name.as_deref() == Some(entry.name())
            && claim.metadata.deletion_timestamp.is_none();
        is_granted.then_some(claim)
    }
}

impl Reconciler for TrashKeeper {
    const NAME: &'static str = "local-path-trash";
    /// The Event for an entry that cannot be read, which is left alone.
    type Observed = Result<plan::Observed, Action>;

    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed> {
        let Some(map) = self.entries.get_key(key) else {
            self.expiries.forget(&key.name);
            return None;
        };
        let entry = match Entry::read(&map) {
            Ok(entry) => entry,
            Err(why) => {
                return Some(Err(Action::warning(
                    client::events::reference(&*map),
                    "InvalidTrashEntry",
                    why,
                )));
            }
        };
        Some(Ok(plan::Observed {
            volume: self.volumes.get("", entry.name()),
            claim: self.granted_claim(&entry),
            node: self.nodes.get("", &entry.node),
            pod: self.pods.get(NAMESPACE, &plan::pod_name(&map, &entry)),
            image: self.image.clone(),
            map,
            entry,
        }))
    }

    fn plan(&self, observed: &Self::Observed, sync_context: &SyncContext) -> Plan {
        match observed {
            Ok(observed @ plan::Observed { map, entry, node, .. }) => {
                let clocks = (sync_context.now, tokio::time::Instant::now());
                let judged = self.expiries.time_for((map, entry), node.as_deref(), clocks);
                plan::plan(observed, sync_context.now, judged)
            }
            Err(event) => Plan::of(vec![event.clone()]),
        }
    }
}
