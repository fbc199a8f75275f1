//! Volume binding: matches or provisions `WaitForFirstConsumer` claims for a Node.
//!
//! [`PodClaims`] is what a pod needs, worked out once per decision; [`PodClaims::plan`]
//! is pure and says what is to be done on one node. `bind` does it.

pub(crate) mod bind;
mod matching;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::StorageClass;
use api::{LabelSelector, ObjectKey};

pub(crate) use self::matching::limit;
use self::matching::{Suitable, allows, nodes_of, room_for, suitable};
use crate::cache::pod_info::PodInfo;
use crate::cache::snapshot::{NodeInfo, Volumes, class_of_claim};
use crate::interface::reason_code::ReasonCode;
use crate::interface::rejection::{Reason, Rejection};
use component_rules::node_affinity::NodeTerms;

/// Set by the scheduler on a claim whose volume is to be made for a node.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Set on a claim when its binding is complete.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The mode of classes whose volumes wait for the node to be chosen.
pub(crate) const WAITS: &str = "WaitForFirstConsumer";
/// The provisioner of classes whose volumes nobody makes.
const NOBODY: &str = "kubernetes.io/no-provisioner";

/// What a pod needs of volumes.
#[derive(Clone, Debug, Default)]
pub struct PodClaims {
    /// Where the volumes of claims that are bound can be used.
    bound: Vec<NodeTerms>,
    /// Whether one of those does not exist.
    lacks_volume: bool,
    /// Claims that wait for the node to be chosen, those that ask for the least first.
    waiting: Vec<Waiting>,
}

/// A claim that waits.
#[derive(Clone, Debug)]
struct Waiting {
    claim: Arc<PersistentVolumeClaim>,
    class: Arc<StorageClass>,
    volumes: Vec<Suitable>,
    /// The nodes for which the driver has room; `None`: it does not tell.
    room: Option<Vec<LabelSelector>>,
}

/// What is to be done for the volumes of a pod.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Volumes that become those of claims.
    pub bindings: Vec<(Arc<PersistentVolume>, Arc<PersistentVolumeClaim>)>,
    /// Claims for which volumes are to be made.
    pub provisions: Vec<Arc<PersistentVolumeClaim>>,
}

impl Plan {
    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bindings.is_empty() && self.provisions.is_empty()
    }
}

impl PodClaims {
    /// What a pod needs; `None`: nothing.
    ///
    /// # Errors
    /// Why the pod cannot run anywhere yet.
    pub fn of(pod: &PodInfo, volumes: &Volumes) -> Result<Option<Self>, Rejection> {
        let claims = pod.claims().map(|(name, is_ephemeral)| usable(pod, &name, is_ephemeral, volumes));
        let claims = claims.collect::<Result<Vec<_>, _>>()?;
        let mut pod_claims = Self::default();
        for claim in claims {
            let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
            let volume = volume.filter(|volume| !volume.is_empty());
            if let Some(volume) = volume.filter(|_| is_complete(claim)) {
                // The first that is missing is trouble enough.
                match volumes.volume(volume).filter(|_| !pod_claims.lacks_volume) {
                    Some(volume) => pod_claims.bound.extend(nodes_of(volume)),
                    None => pod_claims.lacks_volume = true,
                }
                continue;
            }
            let class = class_of_claim(claim);
            let waits = |class: &&Arc<StorageClass>| class.volume_binding_mode.as_deref() == Some(WAITS);
            let Some(class) = volumes.class(&class).filter(waits).filter(|_| volume.is_none()) else {
                return Err(lasting("pod has unbound immediate PersistentVolumeClaims"));
            };
            pod_claims.waiting.push(Waiting::new(claim, class, volumes));
        }
        pod_claims.waiting.sort_by_cached_key(|waiting| matching::asked(&waiting.claim));
        let is_empty =
            pod_claims.bound.is_empty() && !pod_claims.lacks_volume && pod_claims.waiting.is_empty();
        Ok((!is_empty).then_some(pod_claims))
    }

    /// What is to be done for the pod on a node.
    ///
    /// # Errors
    /// Why the volumes cannot be had there.
    pub fn plan(&self, node: &NodeInfo) -> Result<Plan, Rejection> {
        let is_far = self.bound.iter().any(|nodes| !nodes.matches(node));
        let outcome = self.plan_waiting(node);
        let reasons = [
            is_far.then_some(ReasonCode::VolumeNodeConflict.text()),
            outcome.as_ref().err().copied(),
            (self.lacks_volume && !is_far).then_some(ReasonCode::VolumeNotFound.text()),
        ];
        let reasons: Vec<Reason> = reasons.into_iter().flatten().map(Reason::from).collect();
        match outcome {
            Ok(plan) if reasons.is_empty() => Ok(plan),
            _ => Err(Rejection { reasons, can_be_evicted_away: false, is_the_pods_fault: false }),
        }
    }

    fn plan_waiting(&self, node: &NodeInfo) -> Result<Plan, &'static str> {
        const NOTHING_FOUND: &str = "node(s) didn't find available persistent volumes to bind";
        let mut plan = Plan::default();
        let mut to_make: Vec<&Waiting> = Vec::new();
        for waiting in &self.waiting {
            match annotation(&waiting.claim, SELECTED_NODE) {
                Some(selected) if *selected != *node.name => return Err(NOTHING_FOUND),
                Some(_) => to_make.push(waiting),
                None => match waiting.find(node, &plan) {
                    Some(volume) => plan.bindings.push((Arc::clone(volume), Arc::clone(&waiting.claim))),
                    None => to_make.push(waiting),
                },
            }
        }
        for waiting in to_make {
            let provisioner = waiting.class.provisioner.as_str();
            if provisioner.is_empty() || provisioner == NOBODY || !allows(&waiting.class, node) {
                return Err(NOTHING_FOUND);
            }
            let is_near = |room: &LabelSelector| room.matches(&node.node.metadata.labels);
            if waiting.room.as_ref().is_some_and(|room| !room.iter().any(is_near)) {
                return Err(ReasonCode::NotEnoughStorage.text());
            }
            plan.provisions.push(Arc::clone(&waiting.claim));
        }
        Ok(plan)
    }
}

impl Waiting {
    fn new(claim: &Arc<PersistentVolumeClaim>, class: &Arc<StorageClass>, volumes: &Volumes) -> Self {
        let name = class.metadata.name.as_deref().unwrap_or_default();
        let tells = volumes.tells_capacity(&class.provisioner) && matching::asked(claim).is_some();
        let room = || volumes.capacities(name).filter_map(|room| room_for(room, claim)).collect();
        Self {
            claim: Arc::clone(claim),
            class: Arc::clone(class),
            volumes: suitable(claim, volumes.of_class(name)),
            room: tells.then(room),
        }
    }

    /// The best volume for a node that the plan does not give away yet.
    fn find(&self, node: &NodeInfo, plan: &Plan) -> Option<&Arc<PersistentVolume>> {
        let is_taken =
            |one: &Suitable| plan.bindings.iter().any(|(taken, _)| Arc::ptr_eq(taken, &one.volume));
        let mut volumes = self.volumes.iter().filter(|one| one.is_reachable(node) && !is_taken(one));
        volumes.next().map(|one| &one.volume)
    }
}

/// A claim that the pod can use, one day.
fn usable<'a>(
    pod: &PodInfo,
    name: &str,
    is_ephemeral: bool,
    volumes: &'a Volumes,
) -> Result<&'a Arc<PersistentVolumeClaim>, Rejection> {
    let Some(claim) = volumes.claim(&ObjectKey::new(pod.namespace(), name)) else {
        return Err(lasting(if is_ephemeral {
            ReasonCode::EphemeralPvcNotCreated.quoted_message(name)
        } else {
            ReasonCode::PvcNotFound.quoted_message(name)
        }));
    };
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    if phase == Some("Lost") {
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
        let text =
            format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}");
        return Err(lasting(text));
    }
    if claim.metadata.deletion_timestamp.is_some() {
        return Err(lasting(format!("persistentvolumeclaim {name:?} is being deleted")));
    }
    let owners = claim.metadata.owner_references.iter().flatten();
    let is_owner =
        |owner: &api::metav1::OwnerReference| owner.controller == Some(true) && owner.uid == pod.uid;
    if is_ephemeral && !owners.into_iter().any(is_owner) {
        let text =
            format!("PVC {}/{name} was not created for pod {} (pod is not owner)", pod.namespace(), pod.key);
        return Err(lasting(text));
    }
    Ok(claim)
}

/// Whether a claim is bound for good.
fn is_complete(claim: &PersistentVolumeClaim) -> bool {
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    volume.is_some_and(|volume| !volume.is_empty()) && annotation(claim, BIND_COMPLETED).is_some()
}

fn annotation<'a>(claim: &'a PersistentVolumeClaim, key: &str) -> Option<&'a str> {
    claim.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn lasting(text: impl Into<std::borrow::Cow<'static, str>>) -> Rejection {
    Rejection::lasting(Reason { text: text.into(), shortage: None })
}
