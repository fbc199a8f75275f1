//! The node's part of the local-path provisioner: it creates a volume's directory once, sets its modes,
//! and deletes it or hands it to the trash.
//!
//! A condition of the claim records that the directory was created. It is in the API and not on the
//! node, because the node's disk may be what was lost.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod};
use client::verbs::{Patch, target};
use component_rules::local_path::{
    CHECK_DIRECTORY, DELETE_DIRECTORY, DIRECTORY_CREATED, PREFIX, TRASH_DIRECTORY,
};
use component_rules::volume_trash::{TASK, Task};
use container_runtime::pod;
use serde_json::json;
use wire::objects::Target;

use super::claims::Claimed;
use super::trash::Trash;
use super::{blocking, fs_group, host_path};
use crate::cluster::{Cluster, api_time};

/// How long a Pod that has run before waits for the API server to store the condition.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the directory at the volume's first use, and otherwise requires that it exists.
pub(super) async fn ensure_directory(
    cluster: &dyn Cluster,
    pod: &Pod,
    volume: &str,
    claimed: &Claimed,
    directory: &Path,
) -> io::Result<()> {
    let (may_be_new, has_run) = (may_be_new(claimed), has_run_with(pod, volume));
    if may_be_new && has_run {
        // An older kubelet mounted it. Restarts must not need the API server, and the next refresh retries.
        let recorded = tokio::time::timeout(RECORD_TIMEOUT, record_creation(cluster, &claimed.claim)).await;
        if let Ok(Err(error)) = recorded {
            tracing::warn!(volume = %claimed.name(), %error, "cannot protect a local-path volume yet");
        }
    }
    let is_new = may_be_new && !has_run;
    let (path, pod) = (directory.to_owned(), pod.clone());
    blocking::with_timeout(directory, move || {
        if is_new {
            create(&path)?;
        }
        stat_existing(&path)?;
        set_permissions(&path, &pod)
    })
    .await?;
    if is_new {
        // Before any container can write to it.
        record_creation(cluster, &claimed.claim).await?;
    }
    Ok(())
}

/// Whether the volume is bound to the claim that it was provisioned for, and no use of it is recorded.
/// Another claim is bound to a retained volume for the sake of its data.
fn may_be_new(claimed: &Claimed) -> bool {
    let claim = &claimed.claim;
    let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    claimed.name().strip_prefix(PREFIX) == claim.metadata.uid.as_deref()
        && !conditions.any(|one| one.type_ == DIRECTORY_CREATED && one.status == "True")
}

/// Whether the Pod's status shows that a container has run, which it does only with the volume mounted.
fn has_run_with(pod: &Pod, volume: &str) -> bool {
    let has_run = |status: &ContainerStatus| {
        status.restart_count > 0 || status.container_id.as_ref().is_some_and(|id| !id.is_empty())
    };
    let mut statuses = pod
        .status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses))
        .flatten();
    statuses.any(has_run)
        && pod::containers(pod).any(|(_, container)| pod::volume_names(container).any(|name| name == volume))
}

async fn record_creation(cluster: &dyn Cluster, claim: &PersistentVolumeClaim) -> io::Result<()> {
    let metadata = &claim.metadata;
    let (namespace, name) =
        (metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default());
    let status =
        Target { subresource: "status".to_owned(), ..target::<PersistentVolumeClaim>(namespace, name) };
    let condition = json!({
        "type": DIRECTORY_CREATED,
        "status": "True",
        "lastTransitionTime": api_time(container_runtime::time::now()),
    });
    let patch = json!({"metadata": {"uid": metadata.uid}, "status": {"conditions": [condition]}});
    let patched = cluster.change(status, Patch::Strategic(patch)).await;
    patched
        .map(drop)
        .map_err(|error| io::Error::other(format!("set the condition {DIRECTORY_CREATED}: {error}")))
}

/// Creates a directory so that it survives a power cut, as the claim's condition will.
fn create(directory: &Path) -> io::Result<()> {
    host_path::create_if_missing(directory)?;
    for parent in directory.ancestors().skip(1).take(2) {
        // Some file systems cannot sync a directory.
        let _ = fs::File::open(parent).and_then(|parent| parent.sync_all());
    }
    Ok(())
}

/// The metadata of a volume's path. If that is missing, the error says what to do; `kubectl why` parses it.
pub(super) fn stat_existing(path: &Path) -> io::Result<fs::Metadata> {
    fs::metadata(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other(format!(
            "path \"{}\" does not exist; mount its disk or restore its data, or create the directory to \
             start with an empty volume",
            path.display()
        )),
        _ => error,
    })
}

/// Whether a Pod's bind mount still shows the volume's directory, which a restore may have replaced.
pub(super) fn is_current(directory: &Path, mounted: &Path) -> io::Result<bool> {
    let (current, mounted) = (stat_existing(directory)?, fs::metadata(mounted)?);
    Ok((current.dev(), current.ino()) == (mounted.dev(), mounted.ino()))
}

/// Whether a volume's files keep their modes: they are the `fsGroup`'s already, and the Pod names no
/// `fsGroupChangePolicy`. `Always` makes them writable for the group, which PostgreSQL refuses.
pub(super) fn keeps_modes(directory: &Path, pod: &Pod) -> io::Result<bool> {
    let context = pod::spec(pod).security_context.as_ref();
    let has_policy = context.is_some_and(|context| context.fs_group_change_policy.is_some());
    let Some((group, _)) = fs_group::group_of(pod).filter(|_| !has_policy) else { return Ok(false) };
    Ok(fs::metadata(directory)?.gid() == group && fs::read_dir(directory)?.next().is_some())
}

/// Opens an unused volume to every user of the Pod, and closes its parent to the host's users.
/// A parent that also holds other files keeps its mode; there the volume is opened only to the
/// Pod's `runAsUser` and `fsGroup`.
fn set_permissions(directory: &Path, pod: &Pod) -> io::Result<()> {
    let Some(parent) = directory.parent() else { return Ok(()) };
    let is_private = close_parent(parent)?;
    let metadata = fs::metadata(directory)?;
    // What an application has set stays: PostgreSQL refuses a data directory that others may write.
    let is_unused =
        metadata.uid() == 0 && metadata.mode() & 0o777 == 0o755 && fs::read_dir(directory)?.next().is_none();
    if !is_unused {
        return Ok(());
    }
    if !is_private {
        let spec = pod::spec(pod);
        let context = spec.security_context.clone().unwrap_or_default();
        let user = spec.containers.iter().find_map(|one| one.security_context.as_ref()?.run_as_user);
        let id = |id: Option<i64>| u32::try_from(id?).ok();
        std::os::unix::fs::chown(directory, id(user.or(context.run_as_user)), id(context.fs_group))?;
    }
    fs::set_permissions(directory, Permissions::from_mode(if is_private { 0o777 } else { 0o770 }))
}

/// Closes a directory that holds only volumes. Returns whether other users are kept out.
fn close_parent(parent: &Path) -> io::Result<bool> {
    if fs::metadata(parent)?.mode() & 0o001 == 0 {
        return Ok(true);
    }
    let mut names = fs::read_dir(parent)?.flatten().map(|entry| entry.file_name());
    let is_dedicated = names.all(|name| {
        name == "lost+found" || name == TRASH_DIRECTORY || name.to_string_lossy().starts_with(PREFIX)
    });
    if is_dedicated {
        fs::set_permissions(parent, Permissions::from_mode(0o700))?;
    }
    Ok(is_dedicated)
}

/// Does the work of one of the provisioner's helper Pods, which then needs no image. Returns `None` for
/// any other Pod, and otherwise the Pod's message: why the work failed, or the bytes that went into the trash.
pub(crate) async fn run_helper(pod: &Pod, trash: &Arc<Trash>) -> Option<Result<Option<u64>, String>> {
    if let (Some(task), Some(root)) = (pod::annotation(pod, TASK), helper_root(pod)) {
        return Some(match Task::read(task) {
            Ok(task) => trash.perform(root.to_owned(), task).await,
            Err(why) => Err(format!("cannot read the annotation {TASK}: {why}")),
        });
    }
    if let Some(directory) = helper_target(pod, CHECK_DIRECTORY) {
        // A failure lets the directory be created. A broken disk, or a link to a disk that is not mounted,
        // does not show that the volume was never used.
        return Some(match tokio::fs::symlink_metadata(&directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(format!("stat {}: {error}", directory.display()))
            }
            _ => Ok(None),
        });
    }
    let directory = helper_target(pod, DELETE_DIRECTORY)?;
    Some(match tokio::fs::remove_dir_all(&directory).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("delete {}: {error}", directory.display()))
        }
        _ => Ok(None),
    })
}

/// The directory that a helper Pod's annotation names.
fn helper_target(pod: &Pod, annotation: &str) -> Option<PathBuf> {
    let (name, root) = (pod::annotation(pod, annotation)?, helper_root(pod)?);
    let is_owned = pod
        .metadata
        .owner_references
        .iter()
        .flatten()
        .any(|owner| owner.kind == "PersistentVolume" && name.starts_with(&format!("{}_", owner.name)));
    (is_owned && name.starts_with(PREFIX) && !name.contains('/')).then(|| root.join(name))
}

/// The directory in which a helper Pod acts. It is a hostPath volume that the Pod mounts writable, so an
/// annotation gives nothing that admission has not allowed.
fn helper_root(pod: &Pod) -> Option<&Path> {
    let spec = pod::spec(pod);
    let ([volume], [container]) = (spec.volumes.as_deref()?, spec.containers.as_slice()) else { return None };
    let is_writable = container.volume_mounts.iter().flatten().any(|mount| mount.read_only != Some(true));
    let is_helper = pod.metadata.namespace.as_deref() == Some("kube-system") && is_writable;
    volume.host_path.as_ref().filter(|_| is_helper).map(|source| Path::new(&source.path))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn only_a_cleanup_pod_names_a_directory() {
        let target = |namespace: &str, name: &str, read_only: bool| {
            let owner = json!({"apiVersion": "v1", "kind": "PersistentVolume", "name": "pvc-1", "uid": "u"});
            let mount = json!({"name": "v", "mountPath": "/v", "readOnly": read_only});
            let pod = json!({
                "metadata": {"namespace": namespace, "annotations": {DELETE_DIRECTORY: name}, "ownerReferences": [owner]},
                "spec": {"volumes": [{"name": "v", "hostPath": {"path": "/volumes"}}],
                    "containers": [{"name": "c", "volumeMounts": [mount]}]},
            });
            helper_target(&serde_json::from_value(pod).expect("a pod"), DELETE_DIRECTORY)
        };
        assert_eq!(target("kube-system", "pvc-1_ns_data", false), Some("/volumes/pvc-1_ns_data".into()));
        assert_eq!(target("default", "pvc-1_ns_data", false), None);
        assert_eq!(target("kube-system", "pvc-1_ns_data", true), None);
        for name in ["", "..", "pvc-1_/../..", "pvc-2_ns_data"] {
            assert_eq!(target("kube-system", name, false), None, "{name}");
        }
    }

    #[tokio::test]
    async fn a_check_pod_fails_only_without_the_directory_and_changes_nothing() {
        let root = tempfile::tempdir().expect("temp dir");
        let (parent, directory) = (root.path().join("volumes"), root.path().join("volumes/pvc-1_ns_data"));
        let owner = json!({"apiVersion": "v1", "kind": "PersistentVolume", "name": "pvc-1", "uid": "u"});
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"namespace": "kube-system", "annotations": {CHECK_DIRECTORY: "pvc-1_ns_data"}, "ownerReferences": [owner]},
            "spec": {"volumes": [{"name": "v", "hostPath": {"path": parent}}],
                "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]},
        }))
        .expect("a pod");
        let trash = Trash::new(root.path(), Arc::new(crate::cluster::standalone::Standalone));
        assert!(matches!(run_helper(&pod, &trash).await, Some(Err(_))));
        std::os::unix::fs::symlink("volumes", &parent).expect("it did not exist");
        assert_eq!(run_helper(&pod, &trash).await, Some(Ok(None)), "the parent cannot be read");
        fs::remove_file(&parent).expect("unlink");
        fs::create_dir(&parent).expect("mkdir");
        std::os::unix::fs::symlink("unmounted", &directory).expect("link");
        assert_eq!(run_helper(&pod, &trash).await, Some(Ok(None)), "the volume was moved to another disk");
        fs::remove_file(&directory).expect("unlink");
        fs::create_dir(&directory).expect("mkdir");
        assert_eq!(run_helper(&pod, &trash).await, Some(Ok(None)));
        assert!(directory.exists());
    }

    #[test]
    fn only_a_container_that_has_run_proves_a_mount() {
        let proves = |status: Value, volume: &str| {
            let pod = json!({
                "spec": {"containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]},
                "status": {"initContainerStatuses": [status]},
            });
            has_run_with(&serde_json::from_value(pod).expect("a pod"), volume)
        };
        let status = |id: &str, restarts: i32| json!({"name": "i", "image": "", "imageID": "", "ready": false, "containerID": id, "restartCount": restarts});
        assert!(proves(status("containerd://1", 0), "v") && proves(status("", 1), "v"));
        assert!(!proves(status("", 0), "v"));
        assert!(!proves(status("containerd://1", 0), "unused"));
    }
}
