//! Serves claims that ask for the data of a deleted claim: it binds a retained volume again, and says
//! when the data cannot be restored. `local_path::trash` brings volumes back from the trash.
//!
//! Such a claim names its volume, so it stays Pending rather than get an empty one.

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use client::Informer;
use client::events::reference;
use client::verbs::target;
use component_rules::volume_trash::{
    self, Entry, FormerClaim, NAMESPACE, RESTORE_FAILED, RESTORE_FROM, RESTORE_GRANT, Source, entry_name,
};
use jiff::Timestamp;
use reconcile::{Action, Controller, Plan, Precondition, Reconciler, SyncContext};
use serde_json::{Value, json};

use crate::context::Context;
use crate::informers::shared::TIED_TO;
use crate::objects::{owners, status};
use crate::storage::cleanup_pods::{require_claim_gone, require_unchanged};

#[cfg(test)]
mod tests;

struct Restorer {
    claims: Arc<Informer<PersistentVolumeClaim>>,
    volumes: Arc<Informer<PersistentVolume>>,
    entries: Arc<Informer<ConfigMap>>,
    nodes: Arc<Informer<Node>>,
}

struct Observed {
    claim: Arc<PersistentVolumeClaim>,
    volume: Option<Arc<PersistentVolume>>,
    entry: Option<Arc<ConfigMap>>,
    /// The Node of `entry`.
    node: Option<Arc<Node>>,
}

pub(crate) fn start(context: &Context) -> Controller {
    let caches = &context.caches;
    let (claims, volumes) = (caches.claims(), caches.volumes());
    let (entries, nodes) = (caches.volume_trash(), caches.nodes());
    let reconciler = Restorer {
        claims: Arc::clone(&claims),
        volumes: Arc::clone(&volumes),
        entries: Arc::clone(&entries),
        nodes: Arc::clone(&nodes),
    };
    let (by_volume, by_entry) = (Arc::clone(&claims), Arc::clone(&claims));
    let (by_node, on_node) = (Arc::clone(&claims), Arc::clone(&entries));
    Controller::new(reconciler, 1)
        .own(&claims)
        .mapped_updates(&volumes, move |change| claims_of_volume(&by_volume, &change.key.name))
        .mapped_updates(&entries, move |change| {
            change.new.or(change.old).map(|map| claims_of_entry(&by_entry, map)).unwrap_or_default()
        })
        .mapped_updates(&nodes, move |change| {
            let is_update = change.old.is_some() && change.new.is_some();
            let all = if is_update { Vec::new() } else { on_node.indexed(TIED_TO, &change.key.name) };
            all.iter().flat_map(|map| claims_of_entry(&by_node, map)).collect()
        })
}

fn claims_of_volume(claims: &Informer<PersistentVolumeClaim>, volume: &str) -> Vec<ObjectKey> {
    claims.indexed(TIED_TO, volume).iter().map(|claim| ObjectKey::of(&**claim)).collect()
}

fn claims_of_entry(claims: &Informer<PersistentVolumeClaim>, map: &ConfigMap) -> Vec<ObjectKey> {
    Entry::read(map).map(|entry| claims_of_volume(claims, entry.name())).unwrap_or_default()
}

fn annotation<'a>(claim: &'a PersistentVolumeClaim, name: &str) -> Option<&'a str> {
    claim.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

fn volume_name(claim: &PersistentVolumeClaim) -> &str {
    claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default()
}

impl Reconciler for Restorer {
    const NAME: &'static str = "persistentvolume-restorer";
    const SOURCE: &'static str = "persistentvolume-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let claim = self.claims.get_key(key).filter(|claim| {
            annotation(claim, RESTORE_FROM).is_some()
                && !volume_name(claim).is_empty()
                && claim.metadata.deletion_timestamp.is_none()
        })?;
        let volume = self.volumes.get("", volume_name(&claim));
        let entry = self.entries.get(NAMESPACE, &entry_name(volume_name(&claim)));
        let node = entry.as_deref().and_then(|map| self.nodes.get("", &Entry::read(map).ok()?.node));
        Some(Observed { claim, volume, entry, node })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        Plan::of(plan(observed, sync_context.now))
    }
}

fn plan(observed: &Observed, now: Timestamp) -> Vec<Action> {
    let (claim, name) = (&*observed.claim, volume_name(&observed.claim));
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound") {
        if let Some(clear) = set_failure(claim, None, now) {
            return vec![clear];
        }
        let patch = json!({"metadata": {"annotations": {RESTORE_FROM: null, RESTORE_GRANT: null}}});
        let text = format!("Bound to volume {name}, which has the data of the deleted claim");
        let is_granted = annotation(claim, RESTORE_GRANT).is_some();
        let event = is_granted.then(|| Action::normal(reference(claim), "VolumeRestored", text));
        return [Action::patch_unchanged(claim, patch)].into_iter().chain(event).collect();
    }
    let holder = observed.volume.as_deref().and_then(|volume| volume.spec.as_ref()?.claim_ref.as_ref());
    if holder.is_some_and(|holder| holder.uid == claim.metadata.uid) {
        return Vec::new();
    }
    match (source(observed), observed.volume.as_deref()) {
        (Ok(Source::Retained), Some(volume)) => {
            let patch = json!({"spec": {"claimRef": reference(claim)}});
            vec![require_claim_gone(volume), Action::patch_unchanged(volume, patch)]
        }
        (Ok(_), _) => set_failure(claim, None, now).into_iter().collect(),
        (Err(why), _) => {
            let Some(write) = set_failure(claim, Some(why.as_str()), now) else { return Vec::new() };
            // A volume and its entry replace each other, and the informers may show neither.
            let volume = confirm(observed.volume.as_deref(), "", name);
            let entry = confirm(observed.entry.as_deref(), NAMESPACE, &entry_name(name));
            let event = Action::warning(reference(claim), "VolumeRestoreFailed", why);
            vec![volume.clone(), entry, volume, write, event]
        }
    }
}

/// What holds the data, if the API server has granted it to the claim.
fn source(observed: &Observed) -> Result<Source, String> {
    let claim = &*observed.claim;
    let former = FormerClaim {
        namespace: owners::namespace(claim),
        name: owners::name(claim),
        uid: annotation(claim, RESTORE_FROM).unwrap_or_default(),
        volume: volume_name(claim),
    };
    let located = volume_trash::locate(&former, observed.volume.as_deref(), observed.entry.as_deref())?;
    if annotation(claim, RESTORE_GRANT) != Some(owners::uid(&located.volume)) {
        return Err(
            "the API server has not granted this request; delete the claim and restore it again".to_owned()
        );
    }
    let node = observed.node.as_deref();
    let objection = located.entry.and_then(|entry| entry.node_objection(node));
    objection.map_or(Ok(located.source), Err)
}

/// Requires that the API server has the same as the informer.
fn confirm<K: client::informer::Cached>(seen: Option<&K>, namespace: &str, name: &str) -> Action {
    match seen {
        Some(object) => require_unchanged(object),
        None => {
            Action::Require(Precondition::Absent { target: target::<K>(namespace, name), uid: String::new() })
        }
    }
}

/// Sets or removes the condition; `None` if it is so already.
fn set_failure(claim: &PersistentVolumeClaim, why: Option<&str>, now: Timestamp) -> Option<Action> {
    let all = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let (own, others): (Vec<_>, Vec<_>) = all.partition(|one| one.type_ == RESTORE_FAILED);
    if own.first().map(|one| one.message.as_deref().unwrap_or_default()) == why {
        return None;
    }
    let mut conditions: Vec<Value> = others.into_iter().map(|one| json!(one)).collect();
    conditions.extend(why.map(|why| {
        json!({"type": RESTORE_FAILED, "status": "True", "reason": "DataUnavailable", "message": why,
            "lastTransitionTime": status::time(now)})
    }));
    let metadata = json!({"resourceVersion": claim.metadata.resource_version});
    Some(Action::patch_status(claim, json!({"metadata": metadata, "status": {"conditions": conditions}})))
}
