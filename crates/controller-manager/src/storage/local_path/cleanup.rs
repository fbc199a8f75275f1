//! The end of a volume: a pod on its node takes the directory away, or a trash entry takes it over. Then
//! the volume goes.

use std::sync::Arc;

use api::types::core::v1::{ConfigMap, PersistentVolume};
use client::events::reference;
use component_rules::local_path;
use component_rules::typed::lookup;
use component_rules::undo_keys::{RETAINED, TRASH_WHEN_RELEASED};
use component_rules::volume_trash::{self, Entry, MINIMUM_AGE};
use jiff::Timestamp;
use reconcile::{Action, Plan};
use serde_json::json;

use super::helper_pod::CLEAN;
use super::{Disposal, Released, entry_deletion};
use crate::objects::{owners, pods};
use crate::storage::cleanup_pods::{NAMESPACE, PAUSE, require_claim_gone, require_unchanged};

/// Whether a volume of ours is to be taken away.
pub(super) fn is_due(volume: &PersistentVolume) -> bool {
    released_claim(volume, "Delete").is_some()
}

/// Whether `kubectl undo` has swapped a volume out, and leaves it to the trash if that can keep it.
pub(super) fn is_offered(volume: &PersistentVolume) -> bool {
    let wanted = lookup(volume.metadata.annotations.as_ref(), TRASH_WHEN_RELEASED);
    wanted.is_some() && released_claim(volume, "Retain") == wanted
}

/// The UID of the deleted claim of a Released volume of ours that has this reclaim policy.
fn released_claim<'a>(volume: &'a PersistentVolume, policy: &str) -> Option<&'a String> {
    let (spec, status) = (volume.spec.as_ref()?, volume.status.as_ref()?);
    let is_released = local_path::is_provisioned(volume)
        && status.phase.as_deref() == Some("Released")
        && spec.persistent_volume_reclaim_policy.as_deref() == Some(policy)
        && volume.metadata.deletion_timestamp.is_none();
    // Removing the `claimRef` or its UID makes a volume available again before its phase says so.
    spec.claim_ref.as_ref()?.uid.as_ref().filter(|uid| is_released && !uid.is_empty())
}

pub(super) fn plan(released: &Released, now: Timestamp) -> Plan {
    let volume = &*released.volume;
    if is_offered(volume) && released.pod.is_none() {
        return answer_offer(volume, &released.disposal);
    }
    if !is_due(volume) {
        // A Pod that still waits for its Node would delete data that is now to be kept.
        let obsolete = released.pod.iter().filter(|pod| !pods::is_being_deleted(pod));
        return Plan::of(obsolete.map(|pod| Action::delete(&**pod)).collect());
    }
    let if_still_released = |actions: Vec<Action>| {
        let claim_gone = (!released.is_claim_bound_elsewhere).then(|| require_claim_gone(volume));
        Plan::of(claim_gone.into_iter().chain([require_unchanged(volume)]).chain(actions).collect())
    };
    match &released.disposal {
        Disposal::Wait => return Plan::default(),
        Disposal::Trashed(entry) => {
            return if_still_released(vec![require_unchanged(&**entry), Action::delete(volume)]);
        }
        // A cleanup that began before the trash was turned on has deleted part of the data.
        Disposal::Trash { node, retention, crowd } if released.pod.is_none() => {
            let expiry = now.checked_add(*retention).unwrap_or(Timestamp::MAX);
            let entry = Entry::new(volume, owners::name(&**node), now, expiry);
            if entry.directory().is_some() {
                let mut actions = vec![Action::create(&entry.to_config_map())];
                if let Some(oldest) = displaced(crowd, now) {
                    let text = format!("The namespace's trash is full; erasing {}", owners::name(oldest));
                    let event = Action::warning(entry.claim(), "TrashExpired", text);
                    actions.extend([entry_deletion::erase(oldest), event]);
                }
                return if_still_released(actions);
            }
        }
        _ => {}
    }
    if !released.has_node {
        // The directory went with its node.
        return if_still_released(vec![Action::delete(volume)]);
    }
    let Some(pod) = &released.pod else {
        let Some(pod) = CLEAN.build(volume, &released.image) else { return Plan::default() };
        let mut actions = vec![Action::create(&pod)];
        if matches!(released.disposal, Disposal::DeleteWithoutTrash) {
            let text = "The data is deleted for good: the Node's kubelet is too old to have a trash";
            actions.push(Action::warning(reference(volume), "TrashUnsupported", text));
        }
        return if_still_released(actions);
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

/// The decision is made once, so that a volume that was left Released does not expire later.
fn answer_offer(volume: &PersistentVolume, disposal: &Disposal) -> Plan {
    match disposal {
        // The entry from which the volume was restored is about to go.
        Disposal::Wait => Plan::default(),
        Disposal::Trash { node, .. } if volume_trash::can_keep(node, volume) => {
            let annotations = json!({TRASH_WHEN_RELEASED: null, RETAINED: null});
            let spec = json!({"persistentVolumeReclaimPolicy": "Delete"});
            let patch = json!({"metadata": {"annotations": annotations}, "spec": spec});
            Plan::of(vec![Action::patch_unchanged(volume, patch)])
        }
        _ => {
            let patch = json!({"metadata": {"annotations": {TRASH_WHEN_RELEASED: null}}});
            let text = "The volume stays Released, because the trash is off or cannot keep it";
            let event = Action::warning(reference(volume), "VolumeRetained", text);
            Plan::of(vec![Action::patch_unchanged(volume, patch), event])
        }
    }
}

/// The oldest scratch volume, or else the oldest volume that has its minimum age.
fn displaced(crowd: &[Arc<ConfigMap>], now: Timestamp) -> Option<&ConfigMap> {
    let ranked = crowd.iter().filter_map(|map| {
        let entry = Entry::read(map).ok()?;
        let is_scratch = local_path::is_scratch(&entry.volume);
        let is_old = entry.deleted_at.checked_add(MINIMUM_AGE).is_ok_and(|time| time <= now);
        (is_scratch || is_old).then_some(((!is_scratch, entry.deleted_at), &**map))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, map)| map)
}
