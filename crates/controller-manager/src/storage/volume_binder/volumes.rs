//! What becomes of a volume: free, bound, or released, and then what its reclaim
//! policy says.

use api::types::core::v1::{PersistentVolume, PersistentVolumeStatus};
use client::events::reference;
use reconcile::{Action, Plan};
use serde_json::json;

use super::matching::{self, annotation};
use super::{ObservedVolume, recycling};
use crate::objects::{owners, status};
use crate::storage::cleanup_pods::require_claim_gone;
use crate::storage::csi_migration::{self, MIGRATED_TO};

/// Who made a volume, and is to delete it.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// Kept a volume until what was built in had deleted it.
const BUILT_IN: &str = "kubernetes.io/pv-controller";

/// The status of a volume in a phase; `None` if it is in that phase already.
pub(super) fn status_in(volume: &PersistentVolume, phase: &str) -> Option<PersistentVolumeStatus> {
    let before = volume.status.clone().unwrap_or_default();
    let differs = before.phase.as_deref() != Some(phase);
    differs.then(|| PersistentVolumeStatus { phase: Some(phase.to_owned()), message: None, ..before })
}

/// Sets a volume's phase, unless it has changed: a stale `Released` would have a bound volume deleted.
pub(super) fn phase(volume: &PersistentVolume, phase: &str) -> Option<Action> {
    status::write_unchanged(volume, volume.status.as_ref(), &status_in(volume, phase)?)
}

pub(super) fn plan(observed: &ObservedVolume) -> Plan {
    let volume = &*observed.volume;
    if let Some(write) = migrate(volume) {
        return Plan::of(vec![write]);
    }
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let uid = reference.and_then(|reference| reference.uid.as_deref()).unwrap_or_default();
    if uid.is_empty() {
        // Free, or meant for a claim that is yet to come.
        return Plan::of(phase(volume, "Available").into_iter().collect());
    }
    let Some(claim) = &observed.claim else {
        let mut actions = reclaim(volume);
        if !actions.is_empty() {
            // Whoever bound it may have seen a claim that we have not, and what is released is deleted.
            actions.insert(0, require_claim_gone(volume));
        }
        return Plan::of(actions);
    };
    let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
    if named.is_empty() {
        return Plan::of(mismatch(observed));
    }
    if named == owners::name(volume) {
        return Plan::of(phase(volume, "Bound").into_iter().collect());
    }
    // The claim has another volume.
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    if annotation(&volume.metadata, PROVISIONED_BY).is_some() && policy == Some("Delete") {
        return Plan::of(reclaim(volume));
    }
    Plan::of(vec![recycling::free(volume)])
}

/// Says which driver a volume has now whose kind was once built in, and lets go what only the
/// old kind needed.
fn migrate(volume: &PersistentVolume) -> Option<Action> {
    let metadata = &volume.metadata;
    let provisioner = annotation(metadata, PROVISIONED_BY);
    let mut patch = json!({"metadata": {}});
    if let Some(driver) = csi_migration::correction(provisioner, annotation(metadata, MIGRATED_TO)) {
        patch["metadata"]["annotations"] = json!({MIGRATED_TO: driver});
    }
    let finalizers = metadata.finalizers.as_deref().unwrap_or_default();
    let is_served = provisioner.and_then(csi_migration::driver_of).is_some();
    if is_served && finalizers.iter().any(|one| one == BUILT_IN) {
        let rest: Vec<&String> = finalizers.iter().filter(|one| *one != BUILT_IN).collect();
        patch["metadata"]["finalizers"] = json!(rest);
    }
    (patch != json!({"metadata": {}})).then(|| Action::patch_unchanged(volume, patch))
}

/// The claim is about to be bound by its own loop, unless it cannot be.
fn mismatch(observed: &ObservedVolume) -> Vec<Action> {
    let volume = &*observed.volume;
    let Some(claim) = observed.claim.as_deref().filter(|claim| matching::modes_differ(volume, claim)) else {
        return Vec::new();
    };
    let (claim_name, volume_name) = (owners::name(claim), owners::name(volume));
    let of_volume = format!(
        "Cannot bind PersistentVolume to requested PersistentVolumeClaim {claim_name:?} due to incompatible volumeMode."
    );
    let of_claim = format!(
        "Cannot bind PersistentVolume {volume_name:?} to requested PersistentVolumeClaim due to incompatible volumeMode."
    );
    vec![
        Action::warning(reference(volume), "VolumeMismatch", of_volume),
        Action::warning(reference(claim), "VolumeMismatch", of_claim),
    ]
}

/// Releases a volume whose claim is gone. The next plan does what its policy says.
fn reclaim(volume: &PersistentVolume) -> Vec<Action> {
    let told = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    let failed = told == Some("Failed");
    // A failure is left to be seen.
    if failed {
        return Vec::new();
    }
    if let Some(release) = phase(volume, "Released") {
        return vec![release];
    }
    if annotation(&volume.metadata, MIGRATED_TO).is_some_and(|driver| !driver.is_empty()) {
        return Vec::new();
    }
    let spec = volume.spec.as_ref();
    let policy = spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain");
    let is_others =
        annotation(&volume.metadata, PROVISIONED_BY).is_some() || spec.is_some_and(|spec| spec.csi.is_some());
    let name = owners::name(volume);
    let (reason, text) = match policy {
        "Retain" => return Vec::new(),
        // Who made it deletes it.
        "Delete" if is_others => return Vec::new(),
        "Delete" => (
            "VolumeFailedDelete",
            format!(
                "error getting deleter volume plugin for volume {name:?}: no deletable volume plugin matched"
            ),
        ),
        // Another loop empties it.
        "Recycle" if recycling::can_be_emptied(volume) => return Vec::new(),
        "Recycle" => ("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned()),
        _ => {
            ("VolumeUnknownReclaimPolicy", "Volume has unrecognized PersistentVolumeReclaimPolicy".to_owned())
        }
    };
    recycling::failed(volume, reason, text)
}
