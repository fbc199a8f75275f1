//! A claim that asks for the data of a deleted claim of the same name.

use api::types::core::v1::{ConfigMap, PersistentVolume};
use serde_json::Value;

use super::entry::Entry;
use crate::local_path;

/// The annotation of a new claim that names the UID of the deleted one.
pub const RESTORE_FROM: &str = "corten.dev/restore-from";
/// The annotation by which the API server grants the request: the UID of the PersistentVolume.
pub const RESTORE_GRANT: &str = "corten.dev/restore-grant";
/// The condition of a claim whose data cannot be restored.
pub const RESTORE_FAILED: &str = "corten.dev/RestoreFailed";
/// Precedes the cause in the API server's refusal.
pub const REFUSAL: &str = "cannot restore the claim's data: ";

/// What controllers wrote about the deleted claim's binding.
const BINDING_ANNOTATIONS: [&str; 7] = [
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
    RESTORE_FROM,
    RESTORE_GRANT,
];

/// Turns the last state of a deleted claim, with its UID, into a request for its data. Returns false if
/// the claim never had a volume. The request keeps `volumeName`, so no provisioner gives it an empty one.
pub fn request_restore(claim: &mut Value) -> bool {
    let annotations = &claim["metadata"]["annotations"];
    let is_bound = annotations[BINDING_ANNOTATIONS[0]].is_string();
    // A request that was deleted before it was served still stands for the claim before it.
    let earlier = annotations[RESTORE_FROM].as_str().filter(|_| !is_bound);
    let uid = earlier.or_else(|| claim["metadata"]["uid"].as_str()).unwrap_or_default().to_owned();
    let has_volume = claim["spec"]["volumeName"].as_str().is_some_and(|name| !name.is_empty());
    remove_binding_annotations(claim);
    if uid.is_empty() || !has_volume {
        return false;
    }
    let Some(metadata) = claim.get_mut("metadata").and_then(Value::as_object_mut) else { return false };
    let annotations = metadata.entry("annotations").or_insert(Value::Null);
    if !annotations.is_object() {
        *annotations = Value::Object(serde_json::Map::new());
    }
    annotations[RESTORE_FROM] = uid.into();
    true
}

/// Turns the last state of a deleted claim into a request for a new, empty volume.
pub fn request_empty(claim: &mut Value) {
    remove_binding_annotations(claim);
    if let Some(spec) = claim.get_mut("spec").and_then(Value::as_object_mut) {
        spec.remove("volumeName");
    }
}

fn remove_binding_annotations(claim: &mut Value) {
    if let Some(annotations) = claim.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.retain(|name, _| !BINDING_ANNOTATIONS.contains(&name.as_str()));
    }
}

/// Whether the API server granted the request. An older one stores it without an answer.
#[must_use]
pub fn is_granted(created: &Value) -> bool {
    created["metadata"]["annotations"][RESTORE_GRANT].is_string()
}

/// The cause, if the message of a status says that the data cannot be restored.
#[must_use]
pub fn refusal(message: &str) -> Option<&str> {
    message.split_once(REFUSAL).map(|(_, cause)| cause)
}

/// How far a granted request is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The controller manager or the node has yet to act.
    Waiting,
    /// The claim is bound to its former volume.
    Restored,
    /// The data cannot be restored, for this cause. The claim stays Pending.
    Failed(String),
}

/// Reads the status of a claim that was created from [`request_restore`].
#[must_use]
pub fn progress(claim: &Value) -> Progress {
    if claim["status"]["phase"] == "Bound" {
        return Progress::Restored;
    }
    let mut conditions = claim["status"]["conditions"].as_array().into_iter().flatten();
    let failure = conditions.find(|one| one["type"] == RESTORE_FAILED && one["status"] == "True");
    failure.map_or(Progress::Waiting, |one| {
        Progress::Failed(one["message"].as_str().unwrap_or_default().to_owned())
    })
}

/// A deleted claim.
#[derive(Clone, Copy, Debug)]
pub struct FormerClaim<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Its UID.
    pub uid: &'a str,
    /// Its `spec.volumeName`.
    pub volume: &'a str,
}

/// What holds a deleted claim's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A PersistentVolume with the policy `Retain`.
    Retained,
    /// The trash.
    Trash,
    /// A local-path volume that is about to be deleted: into the trash, if that is on.
    Releasing,
    /// A PersistentVolume that an administrator has reserved for any claim of that name, or made Available.
    Reserved,
}

/// Where a deleted claim's data is.
#[derive(Clone, Debug)]
pub struct Located {
    /// What holds it.
    pub source: Source,
    /// The PersistentVolume; in the trash, its last state.
    pub volume: PersistentVolume,
    /// Its entry, if it is in the trash; see [`Entry::node_objection`].
    pub entry: Option<Entry>,
}

/// Finds a deleted claim's data, given the PersistentVolume and the trash entry that its `volumeName`
/// leads to. Read them in that order: an entry is created before its volume is deleted.
///
/// # Errors
/// Why the data cannot be restored. The text says nothing about other claims.
pub fn locate(
    claim: &FormerClaim<'_>,
    volume: Option<&PersistentVolume>,
    entry: Option<&ConfigMap>,
) -> Result<Located, String> {
    let name = claim.volume;
    let located = match (volume, entry) {
        (Some(volume), _) => Located { source: Source::Retained, volume: volume.clone(), entry: None },
        (None, Some(map)) if map.metadata.deletion_timestamp.is_none() => {
            let entry = Entry::read(map)?;
            Located { source: Source::Trash, volume: entry.volume.clone(), entry: Some(entry) }
        }
        (None, _) => return Err(format!("the volume {name} was deleted, and is not in the trash")),
    };
    let (metadata, spec) = (&located.volume.metadata, located.volume.spec.clone().unwrap_or_default());
    let is_available = volume.is_some() && spec.claim_ref.is_none();
    let reference = spec.claim_ref.unwrap_or_default();
    let uid = reference.uid.as_deref().unwrap_or_default();
    let is_named = reference.namespace.as_deref() == Some(claim.namespace)
        && reference.name.as_deref() == Some(claim.name);
    let is_reserved = uid.is_empty() && volume.is_some();
    if !is_available && (!is_named || (uid != claim.uid && !is_reserved)) {
        return Err(format!("the volume {name} no longer belongs to the deleted claim"));
    }
    let is_local_path = local_path::is_provisioned(&located.volume);
    let source = match spec.persistent_volume_reclaim_policy.as_deref().unwrap_or("Retain") {
        _ if volume.is_none() => Source::Trash,
        "Delete" if is_local_path && !is_reserved => Source::Releasing,
        _ if metadata.deletion_timestamp.is_some() => {
            return Err(format!("the volume {name} is being deleted"));
        }
        // Recycling empties a volume, and leaves it reserved.
        "Recycle" => return Err(format!("the volume {name} has the reclaim policy Recycle")),
        _ if is_reserved => Source::Reserved,
        "Retain" => Source::Retained,
        policy => return Err(format!("the volume {name} has the reclaim policy {policy}")),
    };
    Ok(Located { source, ..located })
}
