//! Keeps a PersistentVolume while no claim protects it.
//!
//! Only the policy `Retain` proves that its data survives, whatever its provisioner and the state of the trash.

use api::json::Fields as _;
use api::{Reason, Status};
use component_rules::undo_keys::{RETAINED, TRASH_WHEN_RELEASED};
use serde_json::Value;

use crate::cluster::{Cluster, UPDATE, Write, core_target, find};
use crate::kinds;

const POLICY: &str = "persistentVolumeReclaimPolicy";

pub(crate) fn is_retained(volume: &Value) -> bool {
    matches!(volume["spec"].text(POLICY), "" | "Retain")
}

/// The volume with the policy `Retain`. One that had `Delete` gets that back from [`release`], or goes to the
/// trash after the claim with the UID `leaving`.
pub(crate) fn retained(volume: &Value, leaving: Option<&str>) -> Value {
    let mut kept = volume.clone();
    if volume["spec"][POLICY] == "Delete" {
        kept["metadata"]["annotations"][RETAINED] = "Delete".into();
    }
    kept["spec"][POLICY] = "Retain".into();
    match leaving.filter(|_| kinds::annotation(&kept, RETAINED).is_some()) {
        Some(uid) => kept["metadata"]["annotations"][TRASH_WHEN_RELEASED] = uid.into(),
        None => kinds::remove(&mut kept, "/metadata/annotations", TRASH_WHEN_RELEASED),
    }
    kept
}

/// Makes sure that the deletion of a claim deletes no data. `is_leaving`: no claim is to get the volume back.
pub(crate) async fn retain(
    cluster: &impl Cluster,
    claim: &Value,
    is_leaving: bool,
    write: Write,
) -> Result<(), Status> {
    let target = core_target("persistentvolumes", "", kinds::volume_of(claim));
    if target.name.is_empty() {
        return Ok(());
    }
    let Some(volume) = find(cluster, &target).await? else { return Ok(()) };
    let holder = volume["spec"]["claimRef"].text("uid");
    if !holder.is_empty() && holder != kinds::uid(claim) {
        return Ok(());
    }
    let kept = retained(&volume, is_leaving.then(|| kinds::uid(claim)));
    if kept != volume {
        cluster.write(&target, &kept, write).await?;
    }
    Ok(())
}

/// As [`retain`], but leaves a volume as it is that has the policy already.
pub(crate) async fn protect(cluster: &impl Cluster, claim: &Value, write: Write) -> Result<(), Status> {
    let target = core_target("persistentvolumes", "", kinds::volume_of(claim));
    if target.name.is_empty() || find(cluster, &target).await?.as_ref().is_none_or(is_retained) {
        return Ok(());
    }
    retain(cluster, claim, false, write).await
}

/// Whether the claim in a volume's `claimRef` exists, and is to stay.
pub(crate) async fn has_claim(cluster: &impl Cluster, volume: &Value) -> Result<bool, Status> {
    let reference = &volume["spec"]["claimRef"];
    let target = core_target("persistentvolumeclaims", reference.text("namespace"), reference.text("name"));
    if target.name.is_empty() {
        return Ok(false);
    }
    let claim = find(cluster, &target).await?;
    Ok(claim
        .is_some_and(|claim| kinds::uid(&claim) == reference.text("uid") && !kinds::is_terminating(&claim)))
}

/// Gives a volume the policy `Delete` back, if undo took it and a claim protects the volume again.
pub(crate) async fn release(cluster: &impl Cluster, name: &str) -> Result<(), Status> {
    let target = core_target("persistentvolumes", "", name);
    let mut volume = match find(cluster, &target).await {
        // Only an administrator's undo retains volumes, and `Retain` loses nothing.
        Err(status) if status.reason == Reason::Forbidden => return Ok(()),
        volume => volume?.unwrap_or_default(),
    };
    if kinds::annotation(&volume, RETAINED).is_none() || !has_claim(cluster, &volume).await? {
        return Ok(());
    }
    volume["spec"][POLICY] = "Delete".into();
    for key in [RETAINED, TRASH_WHEN_RELEASED] {
        kinds::remove(&mut volume, "/metadata/annotations", key);
    }
    match cluster.write(&target, &volume, UPDATE).await {
        Err(status) if status.reason != Reason::Forbidden => Err(status),
        _ => Ok(()),
    }
}
