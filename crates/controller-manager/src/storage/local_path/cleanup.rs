//! The end of a volume: a pod on its node takes the directory away, then the
//! volume goes.

use api::types::core::v1::PersistentVolume;
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, Plan};

use super::helper_pod::CLEAN;
use super::{PROVISIONED_BY, PROVISIONER, Released};
use crate::objects::pods;
use crate::storage::cleanup_pods::{NAMESPACE, PAUSE, require_claim_gone, require_unchanged};

/// Whether a volume of ours is to be taken away.
pub(super) fn is_due(volume: &PersistentVolume) -> bool {
    let made_by = volume.metadata.annotations.as_ref().and_then(|all| all.get(PROVISIONED_BY));
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    // Removing the `claimRef` or its UID makes a volume available again before its phase says so.
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    made_by.is_some_and(|by| by == PROVISIONER)
        && phase == Some("Released")
        && policy == Some("Delete")
        && claim.is_some_and(|claim| claim.uid.as_ref().is_some_and(|uid| !uid.is_empty()))
        && volume.metadata.deletion_timestamp.is_none()
}

pub(super) fn plan(released: &Released, now: Timestamp) -> Plan {
    let volume = &*released.volume;
    if !is_due(volume) {
        // A Pod that still waits for its Node would delete data that is now to be kept.
        let obsolete = released.pod.iter().filter(|pod| !pods::is_being_deleted(pod));
        return Plan::of(obsolete.map(|pod| Action::delete(&**pod)).collect());
    }
    let if_still_released = |action: Action| {
        let claim_gone = (!released.is_claim_bound_elsewhere).then(|| require_claim_gone(volume));
        Plan::of(claim_gone.into_iter().chain([require_unchanged(volume), action]).collect())
    };
    if !released.has_node {
        // The directory went with its node.
        return if_still_released(Action::delete(volume));
    }
    let Some(pod) = &released.pod else {
        let pod = CLEAN.build(volume, &released.image);
        return pod.map(|pod| if_still_released(Action::create(&pod))).unwrap_or_default();
    };
    match pods::phase(pod) {
        "Succeeded" => Plan::of(vec![Action::delete(volume)]),
        "Failed" if !pods::is_being_deleted(pod) => {
            if let Some(left) = pods::rest(pod, PAUSE, now) {
                return Plan { actions: Vec::new(), wake_after: Some(left) };
            }
            let text = format!("pod {NAMESPACE}/{} could not delete the directory", pods::name(pod));
            let news = Action::warning(reference(volume), "VolumeFailedDelete", text);
            Plan::of(vec![news, Action::delete(&**pod)])
        }
        _ => Plan::default(),
    }
}
