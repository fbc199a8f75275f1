//! VolumeZone (Filter): zone and region labels of bound volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::PersistentVolume;

use super::uses;
use crate::binding::volumes::WAITS;
use crate::cache::pod_info::PodInfo;
use crate::cache::snapshot::{NodeInfo, Snapshot, class_of_claim};
use crate::interface::cluster_events::{Event, Kinds};
use crate::interface::reason_code::ReasonCode;
use crate::interface::rejection::{Reason, Rejection};
use crate::interface::{FilterPlugin, NoArgs, Plugin, PreFilterResult, Roles};

/// Labels of volumes and nodes that say where they are; the older name of each
/// beside the one that nodes have today.
const LABELS: [(&str, &str); 4] = [
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("topology.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("topology.kubernetes.io/region", "topology.kubernetes.io/region"),
];

/// Only nodes in the zones of the pod's volumes.
pub(in crate::plugins) struct VolumeZone;

/// A label that a node must have, with one of some values.
type Demand = (&'static str, &'static str, BTreeSet<String>);

impl Plugin for VolumeZone {
    const NAME: &'static str = "VolumeZone";
    const HEEDS: Kinds = Kinds::NODE_MADE.with(Kinds::CLAIM).with(Kinds::STORAGE);
    type Args = NoArgs;

    fn new(_: NoArgs) -> Result<Self, String> {
        Ok(Self)
    }

    fn roles(self: Arc<Self>) -> Roles {
        Roles::default().filtering(&self)
    }

    fn is_helped_by(&self, pod: &PodInfo, event: &Event<'_>) -> bool {
        match event {
            Event::Claim { key, .. } => uses(pod, key),
            Event::NodeChanged { old, new } => old.node.metadata.labels != new.node.metadata.labels,
            Event::Volume { old, new } => old.is_none_or(|old| !demands_of(old).eq(demands_of(new))),
            Event::Class { old: None, new } => new.volume_binding_mode.as_deref() == Some(WAITS),
            Event::NodeAdded(_) => true,
            _ => false,
        }
    }
}

impl FilterPlugin for VolumeZone {
    type State = Arc<Vec<Demand>>;
    const IS_LOCAL: bool = false;
    const DEPENDS_ON_PODS: bool = false;

    fn pre_filter(&self, pod: &PodInfo, snapshot: &Snapshot) -> PreFilterResult<Self::State> {
        match demands(pod, snapshot) {
            Ok(demands) if demands.is_empty() => PreFilterResult::Skip,
            Ok(demands) => PreFilterResult::Success(Arc::new(demands)),
            Err(text) => PreFilterResult::Unschedulable(Rejection::lasting(Reason {
                text: text.into(),
                shortage: None,
            })),
        }
    }

    fn filter(&self, demands: &Self::State, node: &NodeInfo) -> Result<(), Rejection> {
        // A cluster of one zone may have no labels at all.
        if !LABELS.iter().any(|(key, _)| node.label(key).is_some()) {
            return Ok(());
        }
        let fits = |(key, today, values): &Demand| {
            node.label(key).or_else(|| node.label(today)).is_some_and(|value| values.contains(value))
        };
        if demands.iter().all(fits) {
            return Ok(());
        }
        Err(Rejection::lasting("node(s) had no available volume zone"))
    }
}

fn demands(pod: &PodInfo, snapshot: &Snapshot) -> Result<Vec<Demand>, String> {
    let volumes = &snapshot.volumes;
    let mut demands = Vec::new();
    for (name, _) in pod.claims().filter(|(_, is_ephemeral)| !is_ephemeral) {
        let claim = volumes.claim(&ObjectKey::new(pod.namespace(), name.as_str()));
        let claim = claim.ok_or_else(|| ReasonCode::PvcNotFound.quoted_message(&name))?;
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        let Some(volume) = volume.filter(|volume| !volume.is_empty()) else {
            let class = class_of_claim(claim);
            if class.is_empty() {
                return Err("PersistentVolumeClaim had no pv name and storageClass name".to_owned());
            }
            let known = volumes.class(&class);
            let known = known.ok_or_else(|| format!("storageclass.storage.k8s.io {class:?} not found"))?;
            match known.volume_binding_mode.as_deref() {
                Some(WAITS) => continue,
                Some(_) => return Err("PersistentVolume had no name".to_owned()),
                None => return Err(format!("VolumeBindingMode not set for StorageClass {class:?}")),
            }
        };
        let volume =
            volumes.volume(volume).ok_or_else(|| format!("persistentvolume {volume:?} not found"))?;
        demands.extend(demands_of(volume));
    }
    Ok(demands)
}

/// Several zones of one volume are written as one label, with two underscores between.
fn demands_of(volume: &PersistentVolume) -> impl Iterator<Item = Demand> {
    LABELS.into_iter().filter_map(|(key, today)| {
        let value = volume.metadata.labels.as_ref()?.get(key)?;
        let values: BTreeSet<String> = value.split("__").map(|one| one.trim().to_owned()).collect();
        // One that names nothing is not understood, and says nothing.
        (!values.contains("")).then_some((key, today, values))
    })
}
