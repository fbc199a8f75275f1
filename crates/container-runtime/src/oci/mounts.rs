//! The `mounts` of the OCI spec.

use std::path::Path;

use api::types::core::v1::SecurityContext;
use oci_spec::runtime::Mount;

use super::host_mount::{HostMount, container_path, locked_options};
use super::{SpecInputs, SpecOptions};

pub(super) fn defaults() -> Vec<Mount> {
    vec![
        kernel_mount("/proc", "proc", "nosuid,noexec,nodev"),
        kernel_mount("/dev", "tmpfs", "nosuid,strictatime,mode=755,size=65536k"),
        kernel_mount("/dev/pts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
        kernel_mount("/dev/mqueue", "mqueue", "nosuid,noexec,nodev"),
        kernel_mount("/sys", "sysfs", "nosuid,noexec,nodev,ro"),
    ]
}

/// Adds the cgroup file system and the volumes to the base spec's mounts. Volumes replace those at their paths.
pub(super) fn configure(
    mounts: &mut Vec<Mount>,
    inputs: &SpecInputs<'_>,
    security: &SecurityContext,
    options: &SpecOptions,
) {
    let is_privileged = security.privileged == Some(true);
    let mut cgroup_options = "nosuid,noexec,nodev,relatime,ro".to_owned();
    if is_privileged {
        // A mount in the host's cgroup namespace would otherwise clear these for the whole host.
        let of_host =
            crate::fs::mounts::containing("/sys/fs/cgroup".as_ref()).map(|mount| mount.super_options);
        let kept = of_host
            .iter()
            .flat_map(|options| options.split(','))
            .filter(|option| matches!(*option, "nsdelegate" | "memory_recursiveprot"));
        cgroup_options.extend(kept.flat_map(|option| [",", option]));
    }
    mounts.push(kernel_mount("/sys/fs/cgroup", "cgroup", &cgroup_options));
    for mount in mounts.iter_mut() {
        let is_writable = match mount.typ().as_deref() {
            Some("sysfs") => is_privileged,
            Some("cgroup") => is_privileged || options.runtime.cgroup_writable,
            _ => false,
        };
        for option in mount.options_mut().iter_mut().flatten().filter(|option| is_writable && *option == "ro")
        {
            "rw".clone_into(option);
        }
    }
    let volumes = inputs.mounts.iter().chain(&inputs.extras.mounts);
    let mut volumes: Vec<Mount> =
        volumes.map(|volume| bind_mount(volume, inputs.namespaces.users.is_some())).collect();
    let has_volume = |path: &Path| volumes.iter().any(|volume| volume.destination() == path);
    mounts.retain(|mount| {
        let path = mount.destination();
        !(has_volume(path)
            || path == Path::new("/run")
            || (path.starts_with("/dev") && has_volume("/dev".as_ref())))
    });
    volumes.sort_by_key(|volume| volume.destination().components().count());
    mounts.extend(volumes);
}

fn kernel_mount(destination: &str, kind: &str, options: &str) -> Mount {
    let mut mount = Mount::default();
    mount.set_destination(destination.into()).set_typ(Some(kind.to_owned())).set_source(Some(kind.into()));
    mount.set_options(Some(options.split(',').map(str::to_owned).collect()));
    mount
}

fn bind_mount(volume: &HostMount, has_user_namespace: bool) -> Mount {
    let mut options = vec!["rbind", volume.propagation, volume.access.option()];
    if has_user_namespace {
        options.extend(locked_options(&volume.source));
    }
    let mut mount = Mount::default();
    mount
        .set_destination(container_path(&volume.target))
        .set_typ(Some("bind".to_owned()))
        .set_source(Some(volume.source.clone()));
    mount.set_options(Some(options.into_iter().map(str::to_owned).collect()));
    mount
}
