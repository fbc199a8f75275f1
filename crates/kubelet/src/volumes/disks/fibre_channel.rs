//! Disks behind Fibre Channel adapters: the machine's firmware and switches have
//! connected them, so they need only be found.

use std::io;
use std::path::PathBuf;

use api::types::core::v1::FCVolumeSource;
use serde::{Deserialize, Serialize};

use super::scsi::Devices;

/// A disk, by the ports and the number that it has there, or by its own names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Unit {
    ports: Vec<String>,
    number: i32,
    names: Vec<String>,
}

impl Unit {
    pub(super) fn of(source: &FCVolumeSource) -> Self {
        Self {
            ports: source.target_wwns.clone().unwrap_or_default(),
            number: source.lun.unwrap_or_default(),
            names: source.wwids.clone().unwrap_or_default(),
        }
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        let share = |own: &[String], others: &[String]| own.iter().any(|one| others.contains(one));
        (self.number == other.number && share(&self.ports, &other.ports)) || share(&self.names, &other.names)
    }
}

/// The kernel's names of a disk, one for each path to it.
pub(super) fn links(devices: &Devices, unit: &Unit) -> Vec<String> {
    if unit.ports.is_empty() {
        let is_named = |link: &str| unit.names.iter().any(|name| link == format!("scsi-{name}"));
        return devices.linked("dev/disk/by-id", is_named);
    }
    let is_at = |link: &str| {
        let port = |port: &String| format!("fc-0x{port}-lun-{}", unit.number);
        unit.ports.iter().map(port).any(|end| {
            link.strip_suffix(&end)
                .is_some_and(|start| start.is_empty() || (start.starts_with("pci-") && start.ends_with('-')))
        })
    };
    devices.linked("dev/disk/by-path", is_at)
}

/// The device of a disk. Unless several paths to it were put together already, the
/// adapters look again first.
pub(super) fn find(devices: &Devices, unit: &Unit) -> io::Result<PathBuf> {
    if let Some((device, true)) = devices.best(&links(devices, unit)) {
        return Ok(device);
    }
    for host in devices.names("sys/class/scsi_host") {
        if let Err(error) = devices.scan(&host, "- - -") {
            tracing::warn!(host, %error, "cannot rescan a Fibre Channel adapter");
        }
    }
    let found = devices.best(&links(devices, unit));
    found.map(|(device, _)| device).ok_or_else(|| io::Error::other("no fc disk found"))
}
