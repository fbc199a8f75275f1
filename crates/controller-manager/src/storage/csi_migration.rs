//! CSI migration: in-tree volume plugins and the drivers that replaced them (upstream:
//! `k8s.io/csi-translation-lib`).

use api::types::core::v1::{PersistentVolume, PersistentVolumeSpec};

/// Says of a claim or a volume that a driver serves it in the place of what was built in.
pub const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";

/// A kind of volumes and its driver.
pub struct MigratedPlugin {
    /// The name under which it was built in.
    pub name: &'static str,
    /// The driver.
    pub driver: &'static str,
    has: fn(&PersistentVolumeSpec) -> bool,
}

const ALL: [MigratedPlugin; 7] = [
    MigratedPlugin {
        name: "kubernetes.io/aws-ebs",
        driver: "ebs.csi.aws.com",
        has: |spec| spec.aws_elastic_block_store.is_some(),
    },
    MigratedPlugin {
        name: "kubernetes.io/azure-disk",
        driver: "disk.csi.azure.com",
        has: |spec| spec.azure_disk.is_some(),
    },
    MigratedPlugin {
        name: "kubernetes.io/azure-file",
        driver: "file.csi.azure.com",
        has: |spec| spec.azure_file.is_some(),
    },
    MigratedPlugin {
        name: "kubernetes.io/cinder",
        driver: "cinder.csi.openstack.org",
        has: |spec| spec.cinder.is_some(),
    },
    MigratedPlugin {
        name: "kubernetes.io/gce-pd",
        driver: "pd.csi.storage.gke.io",
        has: |spec| spec.gce_persistent_disk.is_some(),
    },
    MigratedPlugin {
        name: "kubernetes.io/portworx-volume",
        driver: "pxd.portworx.com",
        has: |spec| spec.portworx_volume.is_some(),
    },
    MigratedPlugin {
        name: "kubernetes.io/vsphere-volume",
        driver: "csi.vsphere.vmware.com",
        has: |spec| spec.vsphere_volume.is_some(),
    },
];

/// The driver that serves what a name once meant.
#[must_use]
pub fn driver_of(name: &str) -> Option<&'static str> {
    ALL.iter().find(|one| one.name == name).map(|one| one.driver)
}

/// Who took over a volume's kind.
#[must_use]
pub fn of_volume(volume: &PersistentVolume) -> Option<&'static MigratedPlugin> {
    let spec = volume.spec.as_ref()?;
    ALL.iter().find(|one| (one.has)(spec))
}

/// What [`MIGRATED_TO`] is to say of something with this provisioner, if it says something else.
#[must_use]
pub fn correction(provisioner: Option<&str>, said: Option<&str>) -> Option<Option<&'static str>> {
    let driver = driver_of(provisioner?);
    (driver != said.filter(|said| !said.is_empty())).then_some(driver)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn what_was_built_in_has_a_driver() {
        assert_eq!(driver_of("kubernetes.io/gce-pd"), Some("pd.csi.storage.gke.io"));
        assert_eq!(driver_of("example.com/own"), None);
        let volume = |spec| object::<PersistentVolume>(json!({"metadata": {"name": "v"}, "spec": spec}));
        let sources = [
            (json!({"awsElasticBlockStore": {"volumeID": "x"}}), Some("ebs.csi.aws.com")),
            (json!({"azureDisk": {"diskName": "x", "diskURI": "y"}}), Some("disk.csi.azure.com")),
            (json!({"azureFile": {"secretName": "x", "shareName": "y"}}), Some("file.csi.azure.com")),
            (json!({"cinder": {"volumeID": "x"}}), Some("cinder.csi.openstack.org")),
            (json!({"gcePersistentDisk": {"pdName": "x"}}), Some("pd.csi.storage.gke.io")),
            (json!({"portworxVolume": {"volumeID": "x"}}), Some("pxd.portworx.com")),
            (json!({"vsphereVolume": {"volumePath": "x"}}), Some("csi.vsphere.vmware.com")),
            (json!({"csi": {"driver": "d", "volumeHandle": "x"}}), None),
        ];
        for (spec, driver) in sources {
            assert_eq!(of_volume(&volume(spec.clone())).map(|one| one.driver), driver, "{spec}");
        }
    }

    #[test]
    fn only_what_is_said_wrongly_is_corrected() {
        let ebs = Some("ebs.csi.aws.com");
        assert_eq!(correction(Some("kubernetes.io/aws-ebs"), None), Some(ebs));
        assert_eq!(correction(Some("kubernetes.io/aws-ebs"), ebs), None);
        assert_eq!(correction(Some("example.com/own"), ebs), Some(None));
        assert_eq!(correction(Some("example.com/own"), None), None);
        assert_eq!(correction(None, ebs), None);
    }
}
