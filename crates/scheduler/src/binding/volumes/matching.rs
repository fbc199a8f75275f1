//! Which volume suits a claim on a node.

use std::sync::Arc;

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::{CSIStorageCapacity, StorageClass};
use api::{LabelSelector, ObjectKey, Quantity};

use crate::cache::snapshot::{NodeInfo, class_of_claim, class_of_volume};
use component_rules::node_affinity::NodeTerms;

/// How much a claim asks for.
pub(super) fn asked(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    Quantity::try_from(requests.get("storage")?).ok()
}

/// A volume that suits a claim on some nodes.
#[derive(Clone, Debug)]
pub(super) struct Suitable {
    pub(super) volume: Arc<PersistentVolume>,
    nodes: Option<NodeTerms>,
}

impl Suitable {
    /// Whether the volume can be used on a node.
    pub(super) fn is_reachable(&self, node: &NodeInfo) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.matches(node))
    }
}

/// The volumes that a claim can get, the best first: the one that is meant for it, or else the
/// smallest.
pub(super) fn suitable<'a>(
    claim: &PersistentVolumeClaim,
    volumes: impl Iterator<Item = &'a Arc<PersistentVolume>>,
) -> Vec<Suitable> {
    let read =
        |volume: &Arc<PersistentVolume>| Suitable { volume: Arc::clone(volume), nodes: nodes_of(volume) };
    let asked = asked(claim).unwrap_or_default();
    let mut free = Vec::new();
    for volume in volumes.filter(|volume| is_like(volume, claim) && size(volume) >= asked) {
        if is_meant_for(volume, claim) {
            return vec![read(volume)];
        }
        if !has_claim(volume) && is_free_and_wanted(volume, claim) {
            free.push(volume);
        }
    }
    free.sort_by_cached_key(|volume| size(volume));
    free.into_iter().map(read).collect()
}

/// The nodes on which a volume can be used; `None`: all.
pub(super) fn nodes_of(volume: &PersistentVolume) -> Option<NodeTerms> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    affinity.required.as_ref().map(NodeTerms::new)
}

/// Whether volumes of a class may be made for a node.
pub(super) fn allows(class: &StorageClass, node: &NodeInfo) -> bool {
    let Some(terms) = class.allowed_topologies.as_ref().filter(|terms| !terms.is_empty()) else {
        return true;
    };
    let has = |key: &str, values: &[String]| {
        node.label(key).is_some_and(|value| values.iter().any(|other| other == value))
    };
    // A term that says nothing allows nothing.
    let said = terms.iter().filter_map(|term| term.match_label_expressions.as_ref());
    said.filter(|all| !all.is_empty()).any(|all| all.iter().all(|one| has(&one.key, &one.values)))
}

/// The nodes that can reach a driver's room; `None`: there is not enough for a claim's volume.
pub(super) fn room_for(room: &CSIStorageCapacity, claim: &PersistentVolumeClaim) -> Option<LabelSelector> {
    let is_enough = limit(room)?.units() >= asked(claim).unwrap_or_default().units();
    LabelSelector::from_api(Some(room.node_topology.as_ref().filter(|_| is_enough)?)).ok()
}

/// How large a volume may be that a driver makes; `None`: it does not say.
pub(crate) fn limit(room: &CSIStorageCapacity) -> Option<Quantity> {
    Quantity::try_from(room.maximum_volume_size.as_ref().or(room.capacity.as_ref())?).ok()
}

fn size(volume: &PersistentVolume) -> Quantity {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    capacity.and_then(|capacity| Quantity::try_from(capacity).ok()).unwrap_or_default()
}

fn has_claim(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.claim_ref.is_some())
}

/// Whether a volume names a claim as its own.
pub(super) fn is_meant_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let Some(reference) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else { return false };
    let key = ObjectKey::of(claim);
    reference.name.as_deref() == Some(&key.name)
        && reference.namespace.as_deref() == Some(&key.namespace)
        && reference
            .uid
            .as_deref()
            .is_none_or(|uid| uid.is_empty() || Some(uid) == claim.metadata.uid.as_deref())
}

/// Whether volume and claim are of one kind, and the volume stays.
fn is_like(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (Some(has), Some(wants)) = (&volume.spec, &claim.spec) else { return false };
    fn mode(mode: &Option<String>) -> &str {
        mode.as_deref().unwrap_or("Filesystem")
    }
    fn attributes(class: &Option<String>) -> &str {
        class.as_deref().unwrap_or_default()
    }
    mode(&has.volume_mode) == mode(&wants.volume_mode)
        && attributes(&has.volume_attributes_class_name) == attributes(&wants.volume_attributes_class_name)
        && volume.metadata.deletion_timestamp.is_none()
}

fn is_free_and_wanted(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let (Some(has), Some(wants)) = (&volume.spec, &claim.spec) else { return false };
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    let is_selected = wants.selector.as_ref().is_none_or(|selector| {
        LabelSelector::from_api(Some(selector)).is_ok_and(|labels| labels.matches(&volume.metadata.labels))
    });
    let modes = has.access_modes.clone().unwrap_or_default();
    phase == Some("Available")
        && is_selected
        && class_of_volume(volume) == class_of_claim(claim)
        && wants.access_modes.iter().flatten().all(|mode| modes.contains(mode))
}
