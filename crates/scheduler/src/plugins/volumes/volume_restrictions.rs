//! VolumeRestrictions (Filter): exclusive disks and ReadWriteOncePod claims.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ObjectKey;

use super::uses;
use crate::cache::pod::{Pod, Volume};
use crate::cache::pod_info::PodInfo;
use crate::cache::snapshot::{NodeInfo, Snapshot};
use crate::interface::cluster_events::{Event, Kinds};
use crate::interface::reason_code::ReasonCode;
use crate::interface::rejection::{Reason, Rejection};
use crate::interface::{FilterPlugin, NoArgs, Plugin, PodDelta, PreFilterResult, Roles};

/// Only nodes where nobody has a disk that the pod wants for itself, and nobody
/// anywhere has a claim that only one pod may use.
pub(in crate::plugins) struct VolumeRestrictions;

/// What PreFilter computes for Filter.
#[derive(Clone)]
pub(in crate::plugins) struct PreFilterState {
    disks: Arc<Vec<Volume>>,
    /// Claims that only one pod may use.
    exclusive: Arc<BTreeSet<String>>,
    namespace: Arc<str>,
    /// How many pods have one of them.
    users: i64,
}

impl Plugin for VolumeRestrictions {
    const NAME: &'static str = "VolumeRestrictions";
    const HEEDS: Kinds = Kinds::NODE_ADDED.with(Kinds::POD_REMOVED).with(Kinds::CLAIM);
    type Args = NoArgs;

    fn new(_: NoArgs) -> Result<Self, String> {
        Ok(Self)
    }

    fn roles(self: Arc<Self>) -> Roles {
        Roles::default().filtering(&self)
    }

    fn is_helped_by(&self, pod: &PodInfo, event: &Event<'_>) -> bool {
        match event {
            Event::NodeAdded(_) => true,
            Event::Claim { key, is_new } => *is_new && uses(pod, key),
            Event::PodRemoved(gone) | Event::MadeWay { gone, .. } if gone.namespace() == pod.namespace() => {
                let same = gone.claims().any(|(name, _)| pod.claims().any(|(own, _)| own == name));
                same || disks(&pod.pod).any(|disk| conflicts(disk, &gone.pod))
            }
            _ => false,
        }
    }
}

impl FilterPlugin for VolumeRestrictions {
    type State = PreFilterState;
    const IS_LOCAL: bool = false;
    const DEPENDS_ON_PODS: bool = true;

    fn pre_filter(&self, pod: &PodInfo, snapshot: &Snapshot) -> PreFilterResult<PreFilterState> {
        let mut exclusive = BTreeSet::new();
        for (name, _) in pod.claims().filter(|(_, is_ephemeral)| !is_ephemeral) {
            let Some(claim) = snapshot.volumes.claim(&ObjectKey::new(pod.namespace(), name.as_str())) else {
                let text = ReasonCode::PvcNotFound.quoted_message(&name).into();
                return PreFilterResult::Unschedulable(Rejection::lasting(Reason { text, shortage: None }));
            };
            let modes = claim.spec.as_ref().and_then(|spec| spec.access_modes.as_ref());
            if modes.is_some_and(|modes| modes.iter().any(|mode| mode == "ReadWriteOncePod")) {
                exclusive.insert(name);
            }
        }
        let is_used =
            |name: &&String| snapshot.volumes.is_used(&ObjectKey::new(pod.namespace(), name.as_str()));
        let users = i64::try_from(exclusive.iter().filter(is_used).count()).unwrap_or(i64::MAX);
        let disks: Vec<Volume> = disks(&pod.pod).cloned().collect();
        if disks.is_empty() && users == 0 {
            return PreFilterResult::Skip;
        }
        let namespace = pod.namespace().into();
        PreFilterResult::Success(PreFilterState {
            disks: Arc::new(disks),
            exclusive: Arc::new(exclusive),
            namespace,
            users,
        })
    }

    fn filter(&self, state: &PreFilterState, node: &NodeInfo) -> Result<(), Rejection> {
        if state.disks.iter().any(|disk| node.pods.iter().any(|pod| conflicts(disk, &pod.pod))) {
            return Err(Rejection::passing("node(s) had no available disk"));
        }
        if state.users > 0 {
            return Err(Rejection::passing(ReasonCode::ReadWriteOncePodConflict));
        }
        Ok(())
    }

    fn update_with_pod(&self, state: &mut PreFilterState, delta: &PodDelta<'_>) {
        if delta.pod.namespace() == &*state.namespace {
            let own = delta.pod.claims().filter(|(name, _)| state.exclusive.contains(name)).count();
            state.users += delta.by * i64::try_from(own).unwrap_or(i64::MAX);
        }
    }
}

/// The volumes of a pod that may conflict with those of others on the node.
fn disks(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter(|volume| {
        volume.gce_persistent_disk.is_some()
            || volume.aws_elastic_block_store.is_some()
            || volume.rbd.is_some()
            || volume.iscsi.is_some()
    })
}

/// Whether a pod has a disk that another cannot have too. Reading together is
/// possible, but for disks of AWS.
fn conflicts(disk: &Volume, pod: &Pod) -> bool {
    let both_read = |one: Option<bool>, other: Option<bool>| one == Some(true) && other == Some(true);
    disks(pod).any(|other| {
        let gce = disk.gce_persistent_disk.as_ref().zip(other.gce_persistent_disk.as_ref());
        let aws = disk.aws_elastic_block_store.as_ref().zip(other.aws_elastic_block_store.as_ref());
        let iscsi = disk.iscsi.as_ref().zip(other.iscsi.as_ref());
        let rbd = disk.rbd.as_ref().zip(other.rbd.as_ref());
        gce.is_some_and(|(a, b)| a.pd_name == b.pd_name && !both_read(a.read_only, b.read_only))
            || aws.is_some_and(|(a, b)| a.volume_id == b.volume_id)
            || iscsi.is_some_and(|(a, b)| a.iqn == b.iqn && !both_read(a.read_only, b.read_only))
            || rbd.is_some_and(|(a, b)| {
                a.monitors.iter().any(|monitor| b.monitors.contains(monitor))
                    && a.pool == b.pool
                    && a.image == b.image
                    && !both_read(a.read_only, b.read_only)
            })
    })
}
