//! Device nodes of a container, and their device cgroup rules.

use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};
use oci_spec::runtime::{Linux, LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType};

use super::{SpecInputs, SpecOptions};
use crate::containerd::RuntimeError;

/// Entries of `/dev` that every container has for itself.
const NOT_SHARED: [&str; 8] = ["pts", "shm", "fd", "mqueue", "console", ".lxc", ".lxd-mounts", ".udev"];

/// A device of the machine that a container gets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Device {
    /// Path on the host.
    pub source: PathBuf,
    /// Path in the container.
    pub target: String,
    /// Letters of `rwm`.
    pub permissions: String,
}

pub(super) fn configure(
    linux: &mut Linux,
    inputs: &SpecInputs<'_>,
    is_privileged: bool,
    options: &SpecOptions,
) -> Result<(), RuntimeError> {
    let has_host_devices = is_privileged && !options.runtime.privileged_without_host_devices;
    let allows_all = has_host_devices
        || (is_privileged && options.runtime.privileged_without_host_devices_all_devices_allowed);
    let (mut nodes, mut rules) = (Vec::new(), vec![rule(allows_all, "rwm")]);
    for device in &inputs.extras.devices {
        let source = device.source.display();
        let metadata =
            std::fs::metadata(&device.source).map_err(RuntimeError::io(format!("stat device {source}")))?;
        let found = find(&device.source, device.target.as_ref(), &metadata);
        if found.is_empty() {
            return Err(RuntimeError::Unfit(format!("{source} is not a device")));
        }
        for mut node in found {
            let mut allow =
                rule(true, if device.permissions.is_empty() { "rwm" } else { &device.permissions });
            allow.set_typ(Some(node.typ())).set_major(Some(node.major())).set_minor(Some(node.minor()));
            if options.chowns_devices && inputs.user.uid != 0 {
                node.set_uid(Some(inputs.user.uid)).set_gid(Some(inputs.user.gid));
            }
            rules.push(allow);
            nodes.push(node);
        }
    }
    if has_host_devices && let Ok(metadata) = std::fs::metadata("/dev") {
        nodes.extend(find("/dev".as_ref(), "/dev".as_ref(), &metadata));
    }
    linux.devices_mut().get_or_insert_default().extend(nodes);
    let base = linux.resources_mut().get_or_insert_default().devices_mut().get_or_insert_default();
    rules.extend(base.drain(..).filter(LinuxDeviceCgroup::allow));
    *base = rules;
    Ok(())
}

fn rule(allow: bool, access: &str) -> LinuxDeviceCgroup {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(allow).set_access(Some(access.to_owned()));
    rule
}

/// The device at a host path, or all devices below it.
fn find(source: &Path, target: &Path, metadata: &Metadata) -> Vec<LinuxDevice> {
    let kind = match metadata.file_type() {
        kind if kind.is_block_device() => LinuxDeviceType::B,
        kind if kind.is_char_device() => LinuxDeviceType::C,
        kind if kind.is_dir() => {
            let entries = std::fs::read_dir(source).into_iter().flatten().flatten();
            let shared = entries.filter(|entry| NOT_SHARED.iter().all(|name| entry.file_name() != *name));
            let found = shared.filter_map(|entry| {
                Some(find(&entry.path(), &target.join(entry.file_name()), &entry.metadata().ok()?))
            });
            return found.flatten().collect();
        }
        _ => return Vec::new(),
    };
    let mut node = LinuxDevice::default();
    node.set_path(target.to_owned()).set_typ(kind).set_file_mode(Some(metadata.mode() & 0o7777));
    node.set_major(major(metadata.rdev()).cast_signed()).set_minor(minor(metadata.rdev()).cast_signed());
    node.set_uid(Some(metadata.uid())).set_gid(Some(metadata.gid()));
    vec![node]
}
