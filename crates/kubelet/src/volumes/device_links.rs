//! The links in `pods/UID/volumeDevices`, by which agents such as Velero find a Pod's raw block volumes.

use std::io;
use std::path::Path;

use super::claims::Claimed;

pub(super) const DIRECTORY: &str = "volumeDevices";

/// Points `volumeDevices/kubernetes.io~PLUGIN/VOLUME` at the device.
pub(super) fn link(pod_directory: &Path, claimed: &Claimed, device: &Path) -> io::Result<()> {
    let spec = claimed.spec();
    let plugins = [
        ("csi", spec.csi.is_some()),
        ("local-volume", spec.local.is_some()),
        ("iscsi", spec.iscsi.is_some()),
        ("fc", spec.fc.is_some()),
    ];
    let Some((plugin, _)) = plugins.into_iter().find(|(_, is_used)| *is_used) else { return Ok(()) };
    let directory = pod_directory.join(DIRECTORY).join(format!("kubernetes.io~{plugin}"));
    let link = directory.join(claimed.name());
    match std::fs::read_link(&link) {
        Ok(old) if old == device => return Ok(()),
        // A disk may have another name after a reboot.
        Ok(_) => std::fs::remove_file(&link)?,
        Err(_) => std::fs::create_dir_all(&directory)?,
    }
    std::os::unix::fs::symlink(device, link)
}
