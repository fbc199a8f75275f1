//! Protects the `hostPath` volumes that older kubelets mounted, even if no Pod uses them now.
//!
//! A kubelet creates a volume's directory unless the claim has the condition [`DIRECTORY_CREATED`], which
//! older kubelets did not set. Only the node knows whether such a volume was ever mounted, so a helper
//! Pod looks for the directory, once.

use std::sync::Arc;

use api::ObjectKey;
use api::metav1::Time;
use api::types::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use client::{Change, Informer};
use component_rules::local_path::DIRECTORY_CREATED;
use reconcile::{Action, Controller, Plan, Reconciler, SyncContext};
use serde_json::json;

use super::helper_pod::{self, CHECK};
use super::{PROVISIONED_BY, PROVISIONER, provision};
use crate::context::Context;
use crate::objects::trimmed_pod::Pod;
use crate::objects::{owners, pods};
use crate::storage::cleanup_pods::{NAMESPACE, require_unchanged};

struct Checker {
    claims: Arc<Informer<PersistentVolumeClaim>>,
    volumes: Arc<Informer<PersistentVolume>>,
    pods: Arc<Informer<Pod>>,
    nodes: Arc<Informer<Node>>,
    image: String,
}

struct Observed {
    volume: Arc<PersistentVolume>,
    /// The claim, if it lacks the condition and the volume's kubelet can answer.
    unchecked: Option<Arc<PersistentVolumeClaim>>,
    pod: Option<Arc<Pod>>,
}

pub(crate) fn start(context: &Context) -> Controller {
    let (volumes, pods, nodes) = (context.caches.volumes(), context.caches.pods(), context.caches.nodes());
    let claims = context.caches.claims();
    let reconciler = Checker {
        claims: Arc::clone(&claims),
        volumes: Arc::clone(&volumes),
        pods: Arc::clone(&pods),
        nodes: Arc::clone(&nodes),
        image: context.flags.local_path_helper_image.clone(),
    };
    let by_node = Arc::clone(&volumes);
    Controller::new(reconciler, 1)
        .own(&volumes)
        .mapped(&claims, |change| {
            let claim = change.new.or(change.old);
            claim.map(|claim| ObjectKey::new("", provision::volume_name(claim))).into_iter().collect()
        })
        .mapped(&nodes, move |change| {
            let Some(host) = upgraded_host(change) else { return Vec::new() };
            let all = by_node.list();
            let on_node = all.iter().filter(|volume| helper_pod::host(volume) == Some(host.as_str()));
            on_node.map(|volume| ObjectKey::of(&**volume)).collect()
        })
        .mapped(&pods, |change| {
            let pod = change.new.or(change.old).filter(|_| change.key.namespace == NAMESPACE);
            pod.and_then(|pod| helper_pod::volume_of(pod))
                .map(|name| ObjectKey::new("", name))
                .into_iter()
                .collect()
        })
}

/// The host name of a Node whose kubelet has begun to manage directories.
fn upgraded_host(change: &Change<'_, Node>) -> Option<String> {
    let node = change.new.filter(|node| provision::manages_directories(node))?;
    let did_before = change.old.is_some_and(|old| provision::manages_directories(old));
    (!did_before).then(|| provision::host_name(node).to_owned())
}

impl Checker {
    fn unchecked_claim(&self, volume: &PersistentVolume) -> Option<Arc<PersistentVolumeClaim>> {
        let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
        let claim = self.claims.get(reference.namespace.as_deref()?, reference.name.as_deref()?)?;
        let status = claim.status.as_ref()?;
        let host = helper_pod::host(volume)?;
        let is_unchecked = provision::volume_name(&claim) == owners::name(volume)
            && status.phase.as_deref() == Some("Bound")
            && !status.conditions.iter().flatten().any(|one| one.type_ == DIRECTORY_CREATED)
            && self
                .nodes
                .list()
                .iter()
                .any(|node| provision::host_name(node) == host && provision::manages_directories(node));
        is_unchecked.then_some(claim)
    }
}

impl Reconciler for Checker {
    const NAME: &'static str = "local-path-checker";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let volume = self.volumes.get_key(key)?;
        let is_ours = volume.metadata.annotations.as_ref()?.get(PROVISIONED_BY)? == PROVISIONER;
        if !is_ours || volume.spec.as_ref()?.host_path.is_none() {
            return None;
        }
        let pod = self.pods.get(NAMESPACE, &CHECK.name(&volume));
        let pod = pod.filter(|pod| helper_pod::volume_of(pod).as_ref() == Some(&key.name));
        Some(Observed { unchecked: self.unchecked_claim(&volume), volume, pod })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        let actions = match (&observed.unchecked, &observed.pod) {
            (Some(claim), None) => match CHECK.build(&observed.volume, &self.image) {
                Some(pod) => vec![require_unchanged(&**claim), Action::create(&pod)],
                None => Vec::new(),
            },
            (Some(claim), Some(pod)) if pods::has_ended(pod) => {
                vec![record(claim, pods::phase(pod) == "Succeeded", Time(sync_context.now))]
            }
            (None, Some(pod)) if !pods::is_being_deleted(pod) => vec![Action::delete(&**pod)],
            _ => Vec::new(),
        };
        Plan::of(actions)
    }
}

/// Sets the condition, unless the claim has changed: a kubelet may have created the directory meanwhile.
fn record(claim: &PersistentVolumeClaim, exists: bool, now: Time) -> Action {
    let others = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut conditions: Vec<_> = others.map(|one| json!(one)).collect();
    let status = if exists { "True" } else { "False" };
    conditions.push(json!({"type": DIRECTORY_CREATED, "status": status, "lastTransitionTime": now}));
    let metadata = json!({"resourceVersion": claim.metadata.resource_version});
    Action::patch_status(claim, json!({"metadata": metadata, "status": {"conditions": conditions}}))
}
