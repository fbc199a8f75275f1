//! The identity of a volume. Several PersistentVolumes may name one volume, and a
//! PersistentVolume may be gone while its volume is attached.

use api::types::core::v1::PersistentVolume;
use api::types::storage::v1::VolumeAttachment;
use sha2::{Digest as _, Sha256};

use crate::objects::owners;

const PLUGIN_PREFIX: &str = "kubernetes.io/csi/";

/// A driver and its `volumeHandle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VolumeId<'a> {
    pub(super) driver: &'a str,
    pub(super) handle: &'a str,
}

impl<'a> VolumeId<'a> {
    pub(super) fn of(volume: &'a PersistentVolume) -> Option<Self> {
        let source = volume.spec.as_ref()?.csi.as_ref()?;
        Some(Self { driver: &source.driver, handle: &source.volume_handle })
    }

    /// The inverse of [`Self::unique_name`].
    pub(super) fn parse(unique_name: &'a str) -> Option<Self> {
        let (driver, handle) = unique_name.strip_prefix(PLUGIN_PREFIX)?.split_once('^')?;
        Some(Self { driver, handle })
    }

    /// The name in a Node's `volumesAttached` and `volumesInUse`.
    pub(super) fn unique_name(self) -> String {
        format!("{PLUGIN_PREFIX}{}^{}", self.driver, self.handle)
    }

    /// The name of the VolumeAttachment to a Node, by which the kubelet finds it.
    pub(super) fn attachment_name(self, node: &str) -> String {
        let digest = Sha256::new().chain_update(self.handle).chain_update(self.driver).chain_update(node);
        let digest = digest.finalize();
        let digits = digest.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        "csi-".chars().chain(digits.filter_map(|digit| char::from_digit(digit.into(), 16))).collect()
    }

    pub(super) fn is_attached_by(self, attachment: &VolumeAttachment) -> bool {
        attachment.spec.attacher == self.driver
            && owners::name(attachment) == self.attachment_name(&attachment.spec.node_name)
    }
}

/// The name of an attachable volume in a Node's `volumesAttached` and `volumesInUse`.
pub(super) fn unique_name(volume: &PersistentVolume) -> Option<String> {
    VolumeId::of(volume).map(VolumeId::unique_name).or_else(|| disk_name(volume))
}

/// The unique name of an iSCSI or Fibre Channel disk. Such a disk has no VolumeAttachment: it is
/// attached to the Nodes whose `volumesAttached` lists it.
pub(super) fn disk_name(volume: &PersistentVolume) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    if let Some(iscsi) = &spec.iscsi {
        return Some(format!("kubernetes.io/iscsi/{}:{}:{}", iscsi.target_portal, iscsi.iqn, iscsi.lun));
    }
    let fc = spec.fc.as_ref()?;
    Some(match (fc.target_wwns.as_deref().unwrap_or_default(), fc.lun) {
        (targets @ [_, ..], Some(lun)) => format!("kubernetes.io/fc/[{}]:{lun}", targets.join(" ")),
        _ => format!("kubernetes.io/fc/[{}]", fc.wwids.as_deref().unwrap_or_default().join(" ")),
    })
}

/// The name of a volume's VolumeAttachment to a Node, or the unique name of a disk.
pub(super) fn attachment_key(volume: &PersistentVolume, node: &str) -> Option<String> {
    VolumeId::of(volume).map(|id| id.attachment_name(node)).or_else(|| disk_name(volume))
}

/// Whether this controller may have created a VolumeAttachment. Others are left to their creators.
pub(super) fn is_managed(attachment: &VolumeAttachment) -> bool {
    let digest = owners::name(attachment).strip_prefix("csi-").unwrap_or_default();
    attachment.spec.source.persistent_volume_name.is_some()
        && digest.len() == 64
        && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a VolumeAttachment, whoever created it, is for a PersistentVolume's volume.
pub(super) fn attaches(attachment: &VolumeAttachment, volume: &PersistentVolume) -> bool {
    VolumeId::of(volume).is_some_and(|id| id.is_attached_by(attachment))
        || attachment.spec.source.persistent_volume_name.as_deref() == Some(owners::name(volume))
            && !is_managed(attachment)
}
