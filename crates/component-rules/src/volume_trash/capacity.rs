//! Whether the trash of a node can keep a volume.

use std::path::Path;
use std::time::Duration;

use api::types::core::v1::{Node, PersistentVolume};

use crate::local_path;
use crate::typed::lookup;

/// An entry is erased sooner only if its node would otherwise evict Pods.
pub const MINIMUM_AGE: Duration = Duration::from_hours(24);
/// The declared feature of a kubelet that honours [`MINIMUM_AGE`], and reports [`SHORT`].
pub const MINIMUM_AGE_FEATURE: &str = "CortenVolumeTrashMinimumAge";
/// The annotation in which a Node lists, as JSON, the directories of volumes whose disk is near eviction.
pub const SHORT: &str = "corten.dev/trash-short";

/// Whether a Node reports that the disk of a local-path volume is nearly full.
#[must_use]
pub fn is_short(node: &Node, volume: &PersistentVolume) -> bool {
    let root = local_path::directory(volume).and_then(Path::parent);
    let listed = lookup(node.metadata.annotations.as_ref(), SHORT);
    let listed: Vec<String> = listed.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    listed.iter().any(|directory| Some(Path::new(directory)) == root)
}

/// Whether a volume would stay in the trash of its Node for [`MINIMUM_AGE`], as far as is known now.
#[must_use]
pub fn can_keep(node: &Node, volume: &PersistentVolume) -> bool {
    let Some(status) = &node.status else { return false };
    status.declared_features.iter().flatten().any(|feature| feature == MINIMUM_AGE_FEATURE)
        && !status.conditions.iter().flatten().any(|one| one.type_ == "DiskPressure" && one.status == "True")
        && !is_short(node, volume)
}
