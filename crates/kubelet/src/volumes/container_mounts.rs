//! The mounts of one container, which are prepared anew before each of its starts.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::types::core::v1::{Container, HostPathVolumeSource, Pod, VolumeMount};
use container_runtime::oci::host_mount::{Access, HostMount};
use container_runtime::pod;
use container_runtime::pod::expansion::Budget;

use super::{Ready, VolumeError, VolumeManager, blocking, host_path, local_path, projected, subpath};

/// How long a container start waits for the current contents of a volume.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// A mount, and the work that its source needs.
struct PlannedMount<'a> {
    name: &'a str,
    volume_path: PathBuf,
    /// Set if the volume is a path of the host.
    host_path: Option<HostPathVolumeSource>,
    /// The directory of a local-path volume.
    local_path: Option<PathBuf>,
    sub_path: Option<String>,
    mount: HostMount,
}

impl PlannedMount<'_> {
    fn error(&self, source: io::Error) -> VolumeError {
        VolumeError::Io { volume: self.name.to_owned(), source }
    }
}

impl VolumeManager {
    /// Prepares the mounts of one container on the calling thread, which a hung file system blocks.
    ///
    /// # Errors
    /// When a sub-path leads out of its volume, or the Pod has no such volume.
    pub fn mounts(
        &self,
        pod: &Pod,
        container: &Container,
        ready: &HashMap<String, Ready>,
        environment: &[(String, String)],
    ) -> Result<Vec<HostMount>, VolumeError> {
        let planned = self.plan_mounts(pod, container, ready, environment)?;
        for one in &planned {
            if let Some(source) = &one.host_path {
                ensure_host_path(source).map_err(|error| one.error(error))?;
            }
            if let Some(directory) = &one.local_path {
                check_local_path(directory, &one.volume_path).map_err(|error| one.error(error))?;
            }
            if let Some(sub_path) = &one.sub_path {
                subpath::bind(&one.volume_path, sub_path, &one.mount.source)
                    .map_err(|error| one.error(sub_path_error(&error)))?;
            }
        }
        Ok(planned.into_iter().map(|one| one.mount).collect())
    }

    /// Like [`Self::mounts`], off the event loop.
    pub(crate) async fn prepare_mounts(
        &self,
        pod: &Pod,
        container: &Container,
        ready: &HashMap<String, Ready>,
        environment: &[(String, String)],
    ) -> Result<Vec<HostMount>, VolumeError> {
        let planned = self.plan_mounts(pod, container, ready, environment)?;
        // A container's exit triggers a refresh, which would delete a file that was bound just before.
        for volume in pod::spec(pod).volumes.iter().flatten() {
            if planned.iter().any(|one| one.name == volume.name && one.sub_path.is_some())
                && let Some((kind, source)) = projected::source(volume)
            {
                let refresh = self.project(pod, &volume.name, kind, &source);
                let _old_contents_will_do = tokio::time::timeout(REFRESH_TIMEOUT, refresh).await;
            }
        }
        for one in &planned {
            prepare_source(one).await.map_err(|error| one.error(error))?;
        }
        Ok(planned.into_iter().map(|one| one.mount).collect())
    }

    fn plan_mounts<'a>(
        &self,
        pod: &Pod,
        container: &'a Container,
        ready: &HashMap<String, Ready>,
        environment: &[(String, String)],
    ) -> Result<Vec<PlannedMount<'a>>, VolumeError> {
        let uid = pod::id(pod).uid;
        let pod_directory = self.pod_directory(&uid);
        let mut planned = Vec::new();
        for (index, wanted) in container.volume_mounts.iter().flatten().enumerate() {
            let name = wanted.name.as_str();
            let unfit = |why: String| VolumeError::Unfit { volume: name.to_owned(), why };
            let volume = ready.get(name).ok_or_else(|| unfit("the pod has no such volume".to_owned()))?;
            let sub_path = sub_path(wanted, environment).map_err(unfit)?;
            let source = match sub_path {
                None => volume.path.clone(),
                Some(_) => pod_directory.join(format!("volume-subpaths/{name}/{}/{index}", container.name)),
            };
            let spec = pod::spec(pod).volumes.iter().flatten().find(|one| one.name == name);
            let local_path = self.local_paths.lock().get(&(uid.clone(), name.to_owned())).cloned();
            // Only a hostPath, in the Pod or behind a claim, is outside the Pod's directory.
            let is_host_path = local_path.is_none() && !volume.path.starts_with(&pod_directory);
            let host_path = is_host_path.then(|| HostPathVolumeSource {
                path: volume.path.display().to_string(),
                type_: spec.and_then(|spec| spec.host_path.as_ref()?.type_.clone()),
            });
            let mount = HostMount {
                target: wanted.mount_path.clone(),
                source,
                access: access(wanted, volume),
                propagation: match wanted.mount_propagation.as_deref() {
                    Some("HostToContainer") => "rslave",
                    Some("Bidirectional") => "rshared",
                    _ => "rprivate",
                },
                takes_label: volume.takes_label,
            };
            planned.push(PlannedMount {
                name,
                volume_path: volume.path.clone(),
                host_path,
                local_path,
                sub_path,
                mount,
            });
        }
        Ok(planned)
    }
}

async fn prepare_source(planned: &PlannedMount<'_>) -> io::Result<()> {
    if let Some(source) = planned.host_path.clone() {
        blocking::with_timeout(&planned.volume_path, move || ensure_host_path(&source)).await?;
    }
    if let Some(directory) = planned.local_path.clone() {
        let mounted = planned.volume_path.clone();
        blocking::with_timeout(&planned.volume_path, move || check_local_path(&directory, &mounted)).await?;
    }
    let Some(sub_path) = planned.sub_path.clone() else { return Ok(()) };
    let (base, target) = (planned.volume_path.clone(), planned.mount.source.clone());
    let path = base.join(&sub_path);
    // Two steps, so that a lookup that returns after its timeout mounts nothing.
    let source = blocking::with_timeout(&path, move || subpath::resolve(&base, &sub_path)).await;
    let source = source.map_err(|error| sub_path_error(&error))?;
    let attached =
        blocking::with_timeout(&planned.mount.source, move || subpath::attach(&source, &target)).await;
    attached.map_err(|error| sub_path_error(&error))
}

/// Names the `subPath`, as upstream's message does. A container's symbolic link can point anywhere, so the
/// message does not tell whether its target exists on the host.
fn sub_path_error(error: &io::Error) -> io::Error {
    let cause = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::InvalidInput => {
            "it leads outside the volume, or cannot be resolved".to_owned()
        }
        _ => error.to_string(),
    };
    io::Error::other(format!("failed to prepare subPath: {cause}"))
}

fn ensure_host_path(source: &HostPathVolumeSource) -> io::Result<()> {
    host_path::create_if_missing(&host_path::prepare(source)?)
}

/// The directory can be lost or replaced while the Pod runs.
fn check_local_path(directory: &Path, mounted: &Path) -> io::Result<()> {
    if local_path::is_current(directory, mounted)? {
        return Ok(());
    }
    Err(io::Error::other(format!("{} was replaced, and is not mounted again yet", directory.display())))
}

fn access(wanted: &VolumeMount, volume: &Ready) -> Access {
    let is_read_only = volume.is_read_only || wanted.read_only == Some(true);
    match (wanted.recursive_read_only.as_deref(), is_read_only) {
        (_, false) => Access::ReadWrite,
        (Some("Enabled" | "IfPossible"), true) => Access::RecursiveReadOnly,
        _ => Access::ReadOnly,
    }
}

/// The part of a volume that a container asks for, by its environment. An expression
/// must come out whole: what cannot be replaced is an error here.
fn sub_path(wanted: &VolumeMount, environment: &[(String, String)]) -> Result<Option<String>, String> {
    let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let path = match (given(&wanted.sub_path_expr), given(&wanted.sub_path)) {
        (Some(expression), _) => {
            let missing = std::cell::RefCell::new(Vec::new());
            let find = |name: &str| {
                let value = environment.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
                // An empty part would lead to the volume itself.
                value.filter(|value| !value.is_empty()).or_else(|| {
                    missing.borrow_mut().push(name.to_owned());
                    None
                })
            };
            let path = Budget::default().expand(&expression, find)?;
            if let Some(name) = missing.borrow().first() {
                return Err(format!("missing value for {name:?}"));
            }
            path
        }
        (None, Some(path)) => path,
        (None, None) => return Ok(None),
    };
    // The expansion may hold a Secret's value.
    let written = given(&wanted.sub_path_expr).unwrap_or_else(|| path.clone());
    if path.starts_with('/') {
        return Err(format!("error SubPath `{written}` must not be an absolute path"));
    }
    if path.split('/').any(|part| part == "..") {
        return Err(format!("unable to provision SubPath `{written}`: must not contain '..'"));
    }
    Ok(Some(path))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::fake::Objects;
    use crate::resource_managers::allocation::Allocations;
    use crate::volumes::csi::Csi;
    use crate::volumes::csi::drivers::Drivers;

    fn manager(root: &Path, cluster: &Arc<Objects>) -> VolumeManager {
        let drivers = Drivers::new(Arc::<Objects>::clone(cluster), "node");
        let csi = Csi::new(root.to_owned(), "node", Arc::<Objects>::clone(cluster), drivers);
        VolumeManager::new(
            root.to_owned(),
            Arc::<Objects>::clone(cluster),
            Arc::<Allocations>::default(),
            csi,
        )
    }

    fn pod_with(mut volume: Value, sub_path: &str) -> Pod {
        volume["name"] = json!("v");
        let mount = json!({"name": "v", "mountPath": "/v", "subPath": sub_path});
        let spec = json!({"volumes": [volume], "containers": [{"name": "c", "volumeMounts": [mount]}]});
        serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": spec}))
            .expect("a Pod")
    }

    #[tokio::test]
    async fn a_config_map_is_refreshed_before_its_key_is_bound() {
        let (dir, cluster) = (tempfile::tempdir().expect("temp dir"), Arc::new(Objects::default()));
        let volumes = manager(dir.path(), &cluster);
        let put = |value: &str| {
            cluster.put(
                "configmaps",
                json!({"metadata": {"name": "m", "namespace": "n"}, "data": {"key": value}}),
            );
        };
        // This path cannot be bound, so the call stops where it would need root.
        let pod = pod_with(json!({"configMap": {"name": "m"}}), "key/below");
        put("old");
        let ready = volumes.prepare(&pod).await.expect("ready");
        put("new");
        assert!(volumes.prepare_mounts(&pod, &pod::spec(&pod).containers[0], &ready, &[]).await.is_err());
        assert_eq!(std::fs::read_to_string(ready["v"].path.join("key")).expect("read"), "new");
    }

    #[tokio::test]
    async fn a_host_path_without_a_type_is_created_only_at_a_container_start() {
        let (dir, cluster) = (tempfile::tempdir().expect("temp dir"), Arc::new(Objects::default()));
        let (volumes, path) = (manager(&dir.path().join("kubelet"), &cluster), dir.path().join("missing"));
        let pod = pod_with(json!({"hostPath": {"path": path}}), "");
        let ready = volumes.prepare(&pod).await.expect("ready");
        assert!(!path.exists());
        let typed = pod_with(json!({"hostPath": {"path": path, "type": "Socket"}}), "");
        let container = &pod::spec(&pod).containers[0];
        assert!(volumes.prepare_mounts(&typed, container, &ready, &[]).await.is_err() && !path.exists());
        volumes.prepare_mounts(&pod, container, &ready, &[]).await.expect("prepared");
        assert!(path.is_dir());
    }

    #[tokio::test]
    async fn links_out_of_a_volume_fail_alike_and_name_the_sub_path() {
        let (dir, cluster) = (tempfile::tempdir().expect("temp dir"), Arc::new(Objects::default()));
        let (volumes, path) = (manager(&dir.path().join("kubelet"), &cluster), dir.path().join("volume"));
        std::fs::create_dir(&path).expect("created");
        std::fs::write(dir.path().join("file"), "").expect("written");
        for (link, target) in [("existing", "file"), ("missing", "missing"), ("below", "file/below")] {
            std::os::unix::fs::symlink(dir.path().join(target), path.join(link)).expect("linked");
            let pod = pod_with(json!({"hostPath": {"path": path}}), link);
            let ready = volumes.prepare(&pod).await.expect("ready");
            let mounts = volumes.prepare_mounts(&pod, &pod::spec(&pod).containers[0], &ready, &[]).await;
            let message = mounts.map(drop).expect_err("refused").to_string();
            let wanted = "failed to prepare subPath: it leads outside the volume, or cannot be resolved";
            assert!(message.ends_with(wanted), "{link}: {message}");
        }
    }

    #[test]
    fn parts_of_volumes() {
        let environment = [("A", "x"), ("UP", ".."), ("ROOT", "/tmp"), ("EMPTY", "")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let of = |mount: Value| sub_path(&serde_json::from_value(mount).expect("a mount"), &environment);
        let expr = |text: &str| of(json!({"name": "v", "mountPath": "/m", "subPathExpr": text}));
        let plain = |text: &str| of(json!({"name": "v", "mountPath": "/m", "subPath": text}));
        assert_eq!(expr(""), Ok(None));
        assert_eq!(expr("$(A)/y"), Ok(Some("x/y".to_owned())));
        assert_eq!(plain("$(A)"), Ok(Some("$(A)".to_owned())));
        for bad in ["$(UP)", "$(ROOT)", "$(EMPTY)/x", "$(NOBODY)"] {
            assert!(expr(bad).is_err(), "{bad}");
        }
        assert_eq!(expr("$(ROOT)"), Err("error SubPath `$(ROOT)` must not be an absolute path".to_owned()));
        assert!(plain("../x").is_err() && plain("a/../../x").is_err() && plain("/x").is_err());
    }

    #[test]
    fn who_may_write() {
        let of = |mount: Value, is_read_only| {
            let mut whole = json!({"name": "v", "mountPath": "/m"});
            whole.as_object_mut().expect("an object").extend(mount.as_object().expect("an object").clone());
            access(
                &serde_json::from_value(whole).expect("a mount"),
                &Ready::own(PathBuf::new(), is_read_only),
            )
        };
        assert_eq!(of(json!({}), false), Access::ReadWrite);
        assert_eq!(of(json!({}), true), Access::ReadOnly);
        assert_eq!(
            of(json!({"readOnly": true, "recursiveReadOnly": "Enabled"}), false),
            Access::RecursiveReadOnly
        );
        assert_eq!(of(json!({"readOnly": true, "recursiveReadOnly": "Disabled"}), false), Access::ReadOnly);
    }
}
