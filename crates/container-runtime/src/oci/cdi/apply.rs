//! Applies CDI's edits to a finished OCI spec, so that they replace what the Pod and the image set.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

use nix::sys::stat::{major, minor};
use oci_spec::runtime::{
    Linux, LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType, LinuxNetDevice, Mount as OciMount, Process, Spec,
};
use serde_json::{Value, json};

use super::spec::{DeviceNode, Edits, Mount};
use crate::containerd::RuntimeError;
use crate::oci::host_mount::{Access, HostMount, container_path};

/// Applies everything but the hooks, which [`Edits::oci_hooks`] returns.
pub(crate) fn apply(spec: &mut Spec, edits: &Edits) -> Result<(), RuntimeError> {
    let process = spec.process_mut().get_or_insert_default();
    edit_process(process, edits);
    let owner = [process.user().uid(), process.user().gid()].map(|id| (id != 0).then_some(id));
    let linux = spec.linux_mut().get_or_insert_default();
    for node in &edits.device_nodes {
        let mut device = device(node)?;
        device.set_uid(node.uid.or(owner[0])).set_gid(node.gid.or(owner[1]));
        add_device(linux, device, &node.permissions);
    }
    for device in &edits.net_devices {
        let mut renamed = LinuxNetDevice::default();
        renamed.set_name(Some(device.name.clone()));
        linux.net_devices_mut().get_or_insert_default().insert(device.host_interface_name.clone(), renamed);
    }
    if let Some(rdt) = &edits.intel_rdt {
        let invalid = |error: serde_json::Error| RuntimeError::Unfit(format!("invalid intelRdt: {error}"));
        linux.set_intel_rdt(serde_json::from_value(json!(rdt)).map_err(invalid)?);
    }
    if !edits.mounts.is_empty() {
        let mounts = spec.mounts_mut().get_or_insert_default();
        for mount in edits.mounts.iter().map(Mount::to_oci) {
            mounts.retain(|other| other.destination() != mount.destination());
            mounts.push(mount);
        }
        mounts.sort_by_key(|mount| mount.destination().components().count());
    }
    Ok(())
}

impl Edits {
    /// The hooks in OCI's form, by stage.
    pub(crate) fn oci_hooks(&self) -> BTreeMap<String, Vec<Value>> {
        let mut stages = BTreeMap::<String, Vec<Value>>::new();
        for hook in &self.hooks {
            stages.entry(hook.stage.clone()).or_default().push(json!(hook));
        }
        stages
    }
}

impl Mount {
    /// `None` for a file system such as tmpfs.
    pub(crate) fn as_bind(&self) -> Option<HostMount> {
        let is_bind = matches!(self.r#type.as_str(), "" | "bind") || self.has_bind_option();
        let is_read_only = self.options.iter().any(|option| option == "ro" || option == "rro");
        is_bind.then(|| HostMount {
            target: self.container_path.clone(),
            source: self.host_path.as_str().into(),
            access: if is_read_only { Access::ReadOnly } else { Access::ReadWrite },
            propagation: "rprivate",
            takes_label: false,
        })
    }

    fn has_bind_option(&self) -> bool {
        self.options.iter().any(|option| option == "bind" || option == "rbind")
    }

    fn to_oci(&self) -> OciMount {
        let mut options = self.options.clone();
        // runc binds only with one of these options, whatever the type.
        if self.as_bind().is_some() && !self.has_bind_option() {
            options.push("rbind".to_owned());
        }
        let mut mount = OciMount::default();
        mount.set_destination(container_path(&self.container_path));
        mount.set_source(Some(self.host_path.as_str().into())).set_options(Some(options));
        mount.set_typ((!self.r#type.is_empty()).then(|| self.r#type.clone()));
        mount
    }
}

fn edit_process(process: &mut Process, edits: &Edits) {
    for entry in &edits.env {
        let env = process.env_mut().get_or_insert_default();
        match env.iter().position(|old| old.split('=').next() == entry.split('=').next()) {
            Some(index) => env[index].clone_from(entry),
            None => env.push(entry.clone()),
        }
    }
    // The specification ignores group 0.
    for gid in edits.additional_gids.iter().filter(|gid| **gid != 0) {
        let gids = process.user_mut().additional_gids_mut().get_or_insert_default();
        if !gids.contains(gid) {
            gids.push(*gid);
        }
    }
}

/// Takes what the spec leaves out from the host's node. With a type and a major number it needs none.
fn device(node: &DeviceNode) -> Result<LinuxDevice, RuntimeError> {
    let source = node.source();
    let host = std::fs::metadata(source);
    let mode = node.file_mode.or_else(|| host.as_ref().ok().map(|host| host.mode()));
    let mut device = LinuxDevice::default();
    device.set_path(node.path.as_str().into()).set_file_mode(mode.map(|mode| mode & 0o7777));
    device.set_major(node.major).set_minor(node.minor);
    if let Some(kind) = node.kind().filter(|kind| node.major != 0 || *kind == LinuxDeviceType::P) {
        device.set_typ(kind);
        return Ok(device);
    }
    let host = host.map_err(RuntimeError::io(format!("stat CDI device node {source}")))?;
    let kind = match host.file_type() {
        kind if kind.is_block_device() => LinuxDeviceType::B,
        kind if kind.is_char_device() => LinuxDeviceType::C,
        kind if kind.is_fifo() => LinuxDeviceType::P,
        _ => return Err(RuntimeError::Unfit(format!("CDI device node {source} is not a device"))),
    };
    if node.kind().is_some_and(|wanted| wanted != kind) {
        return Err(RuntimeError::Unfit(format!("CDI device node {source} has another type on the host")));
    }
    if node.major == 0 {
        device.set_major(major(host.rdev()).cast_signed()).set_minor(minor(host.rdev()).cast_signed());
    }
    device.set_typ(kind);
    Ok(device)
}

fn add_device(linux: &mut Linux, device: LinuxDevice, permissions: &str) {
    if device.typ() != LinuxDeviceType::P && permissions != "none" {
        let access = if permissions.is_empty() { "rwm" } else { permissions };
        let mut rule = LinuxDeviceCgroup::default();
        rule.set_allow(true).set_access(Some(access.to_owned())).set_typ(Some(device.typ()));
        rule.set_major(Some(device.major())).set_minor(Some(device.minor()));
        linux.resources_mut().get_or_insert_default().devices_mut().get_or_insert_default().push(rule);
    }
    let devices = linux.devices_mut().get_or_insert_default();
    devices.retain(|other| other.path() != device.path());
    devices.push(device);
}
