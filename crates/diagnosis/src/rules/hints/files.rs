//! Errors about files: missing, read-only, not permitted, or on a full disk.

use api::types::core::v1::{
    Container, PersistentVolume, PersistentVolumeClaim, PodSpec, Volume, VolumeMount,
};
use component_rules::typed::{at, is_true, items, text};
use serde_json::{Value, json};

use super::{Hint, SEPARATORS};
use crate::object_ref::Kind as _;
use crate::report::abridged;
use crate::rules::MAX_LINKS;
use crate::rules::configuration::{self, MAX_REFERENCES};
use crate::rules::log_lines::Line;
use crate::rules::parse::{closest, containers};
use crate::rules::template::PodContainer;
use crate::snapshot::Snapshot;

type Mount<'a> = (&'a VolumeMount, &'a Volume);

const MISSING_FILE: &[&str] = &[
    "no such file",
    "enoent",
    "filenotfound",
    "not found",
    "nonexistent",
    "not exist",
    "a directory",
    "missing",
];
/// EACCES: the mode of a file denies access.
const ACCESS_DENIED: &[&str] = &["permission denied", "eacces", "accessdenied"];
/// EPERM: only the file's owner, or a capability, allows the operation.
const NOT_PERMITTED: &[&str] = &["not permitted"];

pub(super) fn file_error(snapshot: &Snapshot, container: &PodContainer<'_>, line: &Line) -> Option<Hint> {
    let (own, spec) = (container.spec, container.pod.spec.as_ref()?);
    let paths: Vec<&str> = line
        .text
        .rsplit(SEPARATORS)
        .filter(|word| word.starts_with('/') && !word.starts_with("//"))
        .take(MAX_LINKS)
        .collect();
    let (path, mounts) = (paths.first().copied(), configuration::mounts(spec, own));
    let covering = path.and_then(|path| covering_mount(&mounts, path));
    let mut details = Vec::from_iter(covering.map(|(mount, volume)| describe_mount(mount, volume)));
    if line.mentions(&["read-only file system", "erofs"]) {
        if let Some(hint) = covering.and_then(|(mount, volume)| read_only_mount(mount, volume)) {
            return Some(Hint { details, ..hint });
        }
        if covering.is_some() || !is_true(at!(own.security_context.read_only_root_filesystem)) {
            let remedy = "write elsewhere: ConfigMap, Secret and readOnly mounts cannot be written";
            return Some(Hint::new(remedy, details));
        }
        let remedy = "readOnlyRootFilesystem is set: mount an emptyDir at that path, or turn it off";
        let patch = Some(json!({"securityContext": {"readOnlyRootFilesystem": false}}));
        let pod_patch = path.and_then(|path| scratch_volume(container, path));
        Some(Hint { patch, pod_patch, ..Hint::new(remedy, details) })
    } else if line.mentions(&["no space left", "enospc", "disk full", "quota exceeded"]) {
        Some(full_disk(spec, line, &mounts, covering))
    } else if (line.mentions(ACCESS_DENIED) || line.mentions(NOT_PERMITTED))
        && (path.is_some() || !line.mentions(&["denied for", "user"]))
    {
        details.push(identity(container, spec));
        let hint = match covering {
            _ if line.mentions(&["bind", "listen"]) => {
                Hint::new("listen on a port above 1023, or add NET_BIND_SERVICE", Vec::new())
            }
            Some((mount, volume)) if !line.mentions(ACCESS_DENIED) && !is_projected(volume) => {
                not_owner(mount, path)
            }
            Some((_, volume)) => denied_volume(snapshot, container, spec, volume),
            None => Hint::new(
                "check runAsUser, fsGroup and capabilities against what the program accesses",
                Vec::new(),
            ),
        };
        Some(Hint { details, ..hint })
    } else {
        // "Not found" may be about a URL.
        let is_file = covering.is_some() || line.mentions(&["file", "enoent", "director", "open", "config"]);
        let last = path.filter(|_| is_file && line.mentions(MISSING_FILE))?;
        // An error may also name the file that refers to the missing one.
        let path = paths
            .into_iter()
            .find(|path| !is_projected_file(snapshot, container, covering_mount(&mounts, path), path))
            .unwrap_or(last);
        Some(missing_file(snapshot, container, spec, path, covering_mount(&mounts, path)))
    }
}

fn covering_mount<'a>(mounts: &[Mount<'a>], path: &str) -> Option<Mount<'a>> {
    let covering = mounts.iter().filter(|(mount, _)| is_below(path, &mount.mount_path));
    covering.max_by_key(|(mount, _)| mount.mount_path.len()).copied()
}

/// Whether a ConfigMap or Secret puts a file at this path.
fn is_projected_file(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    covering: Option<Mount<'_>>,
    path: &str,
) -> bool {
    let Some((mount, volume)) = covering else { return false };
    let inner = path.strip_prefix(mount.mount_path.trim_end_matches('/')).unwrap_or_default();
    let name =
        mount.sub_path.as_deref().filter(|_| inner.is_empty()).unwrap_or(inner.trim_start_matches('/'));
    let sources = configuration::projections(container.pod.namespace(), volume);
    sources
        .iter()
        .take(MAX_LINKS)
        .filter_map(|source| source.files(snapshot))
        .flatten()
        .any(|file| file == name)
}

/// A volume is blamed only if the error names a path in it.
fn full_disk(spec: &PodSpec, line: &Line, mounts: &[Mount<'_>], covering: Option<Mount<'_>>) -> Hint {
    if let Some((mount, volume)) = covering {
        let pod_patch = at!(volume.empty_dir.size_limit)
            .map(|_| json!({"volumes": [{"name": volume.name, "emptyDir": {"sizeLimit": "<size>"}}]}));
        let details = vec![describe_mount(mount, volume)];
        return Hint {
            pod_patch,
            ..Hint::new("the volume is full: free space on it, or enlarge it", details)
        };
    }
    let has_default_shm = !is_true(at!(spec.host_ipc)) && covering_mount(mounts, "/dev/shm").is_none();
    if has_default_shm && line.mentions(&["/dev/shm", "shared memory"]) {
        return Hint::new("/dev/shm has 64 MiB: mount an emptyDir with medium Memory there", Vec::new());
    }
    let writable = mounts.iter().filter(|(_, volume)| !is_projected(volume)).take(MAX_LINKS);
    let mut details = Vec::from_iter(writable.map(|(mount, volume)| describe_mount(mount, volume)));
    details.extend(has_default_shm.then(|| "/dev/shm has 64 MiB".to_owned()));
    details.push("the container's other files are on its Node's disk".to_owned());
    Hint::new("the error names no volume: find out which of these file systems is full", details)
}

/// fsGroup changes the group of a volume's files, but never their owner.
fn not_owner(mount: &VolumeMount, path: Option<&str>) -> Hint {
    let root = mount.mount_path.trim_end_matches('/');
    let remedy = match path.is_some_and(|path| path.trim_end_matches('/') == root) {
        true => format!(
            "only its owner may change the volume's root: point the program at a subdirectory, such as {root}/data"
        ),
        false => "only a file's owner may do this: change its owner, or runAsUser".to_owned(),
    };
    Hint::new(remedy, Vec::new())
}

/// Whether a claim is bound to a kind of volume to which the kubelet applies no fsGroup.
fn ignores_fs_group(snapshot: &Snapshot, namespace: &str, volume: &Volume) -> bool {
    let name = text(at!(volume.persistent_volume_claim.claim_name));
    let claim =
        snapshot.if_permitted(|| snapshot.get::<PersistentVolumeClaim>(namespace, name)).ok().flatten();
    let bound = snapshot
        .if_permitted(|| snapshot.get::<PersistentVolume>("", text(at!(claim.spec.volume_name))))
        .ok()
        .flatten();
    at!(bound.spec.host_path).is_some() || at!(bound.spec.nfs).is_some()
}

/// Whether the kubelet writes the volume's files. Such a volume is always read-only.
fn is_projected(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
}

/// The kubelet applies fsGroup when it mounts a volume: not to a hostPath, nor to later files.
fn denied_volume(snapshot: &Snapshot, container: &PodContainer<'_>, spec: &PodSpec, volume: &Volume) -> Hint {
    let user_of = |own: &Container| {
        at!(own.security_context.run_as_user).or(at!(spec.security_context.run_as_user)).copied()
    };
    let user = user_of(container.spec);
    let mut earlier = items(at!(spec.init_containers)).take_while(|init| init.name != container.spec.name);
    let writer = earlier.find(|&init| {
        user_of(init) != user
            && items(at!(init.volume_mounts))
                .any(|mount| mount.name == volume.name && mount.read_only != Some(true))
    });
    let can_help = volume.host_path.is_none()
        && volume.empty_dir.is_none()
        && volume.nfs.is_none()
        && at!(spec.security_context.fs_group).is_none()
        && !ignores_fs_group(snapshot, container.pod.namespace(), volume);
    let remedy = match writer {
        _ if is_projected(volume) => {
            "set fsGroup or the volume's defaultMode so that this user has access".to_owned()
        }
        Some(init) => format!(
            "init container {} has another runAsUser, and owns what it creates in the volume: run it as this \
             user, or make it chown those files{}",
            init.name,
            if can_help { "; fsGroup helps only with files that exist before it runs" } else { "" }
        ),
        None if can_help => "set fsGroup so that this user has access".to_owned(),
        None => "give this user access to the path: change its owner or mode, or runAsUser".to_owned(),
    };
    let pod_patch = user.filter(|_| can_help).map(|group| json!({"securityContext": {"fsGroup": group}}));
    Hint { pod_patch, ..Hint::new(remedy, Vec::new()) }
}

/// A volume for the Pod's own data that only `readOnly` keeps from being written.
fn read_only_mount(mount: &VolumeMount, volume: &Volume) -> Option<Hint> {
    let holds_data =
        volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() || volume.empty_dir.is_some();
    let patch = is_true(at!(mount.read_only)).then(
        || json!({"volumeMounts": [{"mountPath": mount.mount_path, "name": mount.name, "readOnly": false}]}),
    );
    let place = match (patch.is_some(), is_true(at!(volume.persistent_volume_claim.read_only))) {
        (true, true) => "volumeMount and the persistentVolumeClaim",
        (true, false) => "volumeMount",
        (false, true) => "persistentVolumeClaim",
        (false, false) => return None,
    };
    let remedy = format!(
        "remove readOnly from the {place} of volume {}, if the program is meant to write there",
        volume.name
    );
    let patch = patch.filter(|_| !is_true(at!(volume.persistent_volume_claim.read_only)));
    holds_data.then(|| Hint { patch, ..Hint::new(remedy, Vec::new()) })
}

fn missing_file(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    spec: &PodSpec,
    path: &str,
    covering: Option<(&VolumeMount, &Volume)>,
) -> Hint {
    let name = path.rsplit('/').next().unwrap_or_default();
    let remedy = match covering {
        // The files themselves are examined in `origins`.
        _ if is_projected_file(snapshot, container, covering, path) => {
            format!("{path} exists, so something that it refers to is missing")
        }
        Some((mount, _)) if mount.mount_path == path => {
            format!("the mount at {path} is not what the program expects: for a file, set subPath to its key")
        }
        Some((mount, _)) => format!(
            "the volume at {} lacks {path}, and hides the image's files there: correct the path, the key or \
             the mount; subPath mounts a single file",
            mount.mount_path
        ),
        None => format!(
            "no volume is mounted at {path}, and the image lacks it: correct the path or the mountPath"
        ),
    };
    let mut hint = Hint::new(remedy, Vec::new());
    for (mount, volume) in configuration::mounts(spec, container.spec).into_iter().take(MAX_LINKS) {
        let is_covering = covering.is_some_and(|(own, _)| own.mount_path == mount.mount_path);
        let sources = configuration::projections(container.pod.namespace(), volume);
        let read =
            sources.iter().filter(|source| is_covering || source.object.kind != "Secret").take(MAX_LINKS);
        let files: Vec<String> = read.filter_map(|source| source.files(snapshot)).flatten().collect();
        let names: Vec<&str> = files.iter().map(String::as_str).collect();
        hint.is_confirmed |=
            if is_covering { closest(name, &names).is_some() } else { names.contains(&name) };
        let content =
            if names.is_empty() { String::new() } else { format!(", with the files {}", abridged(&names)) };
        hint.details.push(format!("{}{content}", describe_mount(mount, volume)));
    }
    // The file may be one that another container writes.
    for other in containers(container.pod).filter(|other| other.name != container.spec.name).take(MAX_LINKS) {
        let mounts = configuration::mounts(spec, other).into_iter().take(2);
        hint.details.extend(
            mounts.map(|(mount, volume)| format!("in {}, {}", other.name, describe_mount(mount, volume))),
        );
    }
    let is_mounted = |volume: &Volume| {
        containers(container.pod)
            .any(|any| items(at!(any.volume_mounts)).any(|mount| mount.name == volume.name))
    };
    let unused = items(at!(spec.volumes)).take(MAX_REFERENCES).filter(|volume| !is_mounted(volume));
    hint.details
        .extend(unused.take(MAX_LINKS).map(|volume| format!("no container mounts volume {}", volume.name)));
    hint
}

pub(super) fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn describe_mount(mount: &VolumeMount, volume: &Volume) -> String {
    let mode = at!(volume.config_map.default_mode).or(at!(volume.secret.default_mode));
    let traits = [
        at!(volume.config_map.name).map(|name| format!("ConfigMap {name}")),
        at!(volume.secret.secret_name).map(|name| format!("Secret {name}")),
        at!(volume.persistent_volume_claim.claim_name).map(|name| format!("PersistentVolumeClaim {name}")),
        at!(volume.host_path.path).map(|path| format!("hostPath {path}")),
        at!(volume.projected).map(|_| "projected".to_owned()),
        at!(volume.empty_dir).map(|_| "emptyDir".to_owned()),
        at!(volume.empty_dir.size_limit).map(|limit| format!("sizeLimit {}", limit.0)),
        mode.filter(|mode| **mode != 0o644).map(|mode| format!("defaultMode {mode:04o}")),
        at!(mount.sub_path).map(|path| format!("subPath {path}")),
        (is_true(at!(mount.read_only)) || is_true(at!(volume.persistent_volume_claim.read_only)))
            .then(|| "readOnly".to_owned()),
    ];
    let traits: Vec<String> = traits.into_iter().flatten().collect();
    format!("volume {} ({}) is mounted at {}", volume.name, traits.join(", "), mount.mount_path)
}

fn identity(container: &PodContainer<'_>, spec: &PodSpec) -> String {
    let own = container.spec;
    let shown = |id: Option<&i64>| id.map_or("unset".to_owned(), i64::to_string);
    format!(
        "runAsUser is {}, fsGroup is {}; dropped capabilities: {}",
        shown(at!(own.security_context.run_as_user).or(at!(spec.security_context.run_as_user))),
        shown(at!(spec.security_context.fs_group)),
        abridged(items(at!(own.security_context.capabilities.drop))),
    )
}

/// Mounts an emptyDir at the directory of a path, if that is one in which images keep no programs.
fn scratch_volume(container: &PodContainer<'_>, path: &str) -> Option<Value> {
    let (directory, _) = path.rsplit_once('/')?;
    let roots = ["/tmp", "/run", "/var/cache", "/var/log", "/var/run", "/var/tmp"];
    let name = format!("scratch-{}", container.spec.name.chars().take(50).collect::<String>());
    let pod = container.pod;
    let is_init = items(at!(pod.spec.init_containers)).any(|init| init.name == container.spec.name);
    let list = if is_init { "initContainers" } else { "containers" };
    let own = json!({"name": container.spec.name, "volumeMounts": [{"name": name, "mountPath": directory}]});
    roots
        .iter()
        .any(|root| is_below(directory, root))
        .then(|| json!({"volumes": [{"name": name, "emptyDir": {}}], list: [own]}))
}
