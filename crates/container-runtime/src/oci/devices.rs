//! Devices in a container: nodes, and the rules that let it use them.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::containerd::RuntimeError;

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

/// A device as a node in the container and as a rule of its control group.
pub(super) fn given(list: &[Device]) -> Result<Vec<(Value, Value)>, RuntimeError> {
    let of = |device: &Device| {
        let meta = std::fs::metadata(&device.source)
            .map_err(RuntimeError::io(format!("look at device {}", device.source.display())))?;
        let node = device_node(Path::new(&device.target), &meta)
            .ok_or_else(|| RuntimeError::Unfit(format!("{} is not a device", device.source.display())))?;
        let access = if device.permissions.is_empty() { "rwm" } else { &device.permissions };
        let rule = json!({
            "allow": true, "type": node["type"], "major": node["major"], "minor": node["minor"], "access": access,
        });
        Ok((node, rule))
    };
    list.iter().map(of).collect()
}

fn device_node(path: &Path, meta: &std::fs::Metadata) -> Option<Value> {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
    let kind = meta.file_type();
    if !kind.is_char_device() && !kind.is_block_device() {
        return None;
    }
    let device = meta.rdev();
    Some(json!({
        "path": path, "type": if kind.is_block_device() { "b" } else { "c" },
        "major": nix::sys::stat::major(device), "minor": nix::sys::stat::minor(device),
        "fileMode": meta.mode() & 0o7777, "uid": meta.uid(), "gid": meta.gid(),
    }))
}

/// The machine's devices, for privileged containers.
pub(super) fn of_host() -> Vec<Value> {
    let mut devices = Vec::new();
    let mut directories = vec![PathBuf::from("/dev")];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let Ok(meta) = std::fs::symlink_metadata(&path) else { continue };
            let is_excluded = ["/dev/pts", "/dev/shm", "/dev/fd", "/dev/mqueue", "/dev/console"]
                .iter()
                .any(|excluded| path == Path::new(excluded));
            if is_excluded {
                continue;
            }
            if meta.is_dir() {
                directories.push(path);
            } else {
                devices.extend(device_node(&path, &meta));
            }
        }
    }
    devices
}
