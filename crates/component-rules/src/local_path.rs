//! The names and keys of local-path volumes, which the controller manager provisions, the kubelet keeps, and
//! kubeadm and `kubectl undo` restore.

use std::path::{Path, PathBuf};

use api::types::core::v1::PersistentVolume;

use crate::typed::lookup;

/// The provisioner's name in StorageClasses.
pub const PROVISIONER: &str = "corten.dev/local-path";
/// The annotation of a PersistentVolume that names its provisioner.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// How the names of volumes and of their directories start.
pub const PREFIX: &str = "pvc-";
/// The condition of a claim whose directory must never be created again.
pub const DIRECTORY_CREATED: &str = "corten.dev/DirectoryCreated";
/// The annotation of a cleanup Pod: the directory to delete in the Pod's hostPath volume.
pub const DELETE_DIRECTORY: &str = "corten.dev/delete-local-path";
/// The annotation of a Pod that fails if this directory is known to be absent from its hostPath volume.
pub const CHECK_DIRECTORY: &str = "corten.dev/check-local-path";
/// The annotation of a PersistentVolume that was provisioned for a generic ephemeral volume.
pub const SCRATCH: &str = "corten.dev/scratch";
/// The name of the trash in a directory of volumes.
pub const TRASH_DIRECTORY: &str = ".trash";

/// Whether the local-path provisioner made a PersistentVolume.
#[must_use]
pub fn is_provisioned(volume: &PersistentVolume) -> bool {
    lookup(volume.metadata.annotations.as_ref(), PROVISIONED_BY).is_some_and(|name| name == PROVISIONER)
}

/// Whether the volume lived only as long as one Pod.
#[must_use]
pub fn is_scratch(volume: &PersistentVolume) -> bool {
    lookup(volume.metadata.annotations.as_ref(), SCRATCH).is_some()
}

/// The directory of a PersistentVolume that the provisioner made, either as `local` or as `hostPath`.
#[must_use]
pub fn directory(volume: &PersistentVolume) -> Option<&Path> {
    let spec = volume.spec.as_ref().filter(|_| is_provisioned(volume))?;
    let local = spec.local.as_ref().map(|source| &source.path);
    local.or_else(|| Some(&spec.host_path.as_ref()?.path)).map(Path::new)
}

/// Where the trash keeps the files of a volume whose directory was in `root`.
#[must_use]
pub fn trashed_data(root: &Path, volume: &str) -> PathBuf {
    root.join(TRASH_DIRECTORY).join(volume).join("data")
}
