//! Builds the requests to a CSI driver.

use std::collections::{BTreeMap, HashMap};

use api::types::core::v1::{CSIPersistentVolumeSource, CSIVolumeSource, Pod};
use api::types::storage::v1::CSIDriver;
use container_runtime::pod::{self, hex};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use wire::csi as pb;
use wire::csi::volume_capability::access_mode::Mode;
use wire::csi::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};

use crate::volumes::claims::Claimed;

/// What a driver's node service can do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// A volume is staged once for the node before it is published to pods.
    pub stages: bool,
    /// It says how full a volume is.
    pub counts: bool,
    /// It grows the file system.
    pub expands: bool,
    /// It knows access modes for one pod or several.
    pub tells_pods_apart: bool,
    /// It gives files to the pod's group by itself.
    pub sets_group: bool,
}

impl Capabilities {
    /// From the driver's answer.
    #[must_use]
    pub fn of(list: &[pb::NodeServiceCapability]) -> Self {
        use pb::node_service_capability::rpc::Type;
        let has = |wanted: Type| {
            list.iter().any(|one| {
                let Some(pb::node_service_capability::Type::Rpc(rpc)) = &one.r#type else { return false };
                rpc.r#type() == wanted
            })
        };
        Self {
            stages: has(Type::StageUnstageVolume),
            counts: has(Type::GetVolumeStats),
            expands: has(Type::ExpandVolume),
            tells_pods_apart: has(Type::SingleNodeMultiWriter),
            sets_group: has(Type::VolumeMountGroup),
        }
    }
}

/// A volume of a driver, whether a claim or the pod itself names it.
#[derive(Clone, Debug, PartialEq)]
pub struct MountRequest {
    /// The driver.
    pub driver: String,
    /// The driver's name for the volume.
    pub handle: String,
    /// The persistent volume, or the pod's name for the volume.
    pub name: String,
    /// It lives as long as the pod.
    pub is_inline: bool,
    /// Containers get the device itself.
    pub is_block: bool,
    /// The pod only reads.
    pub is_read_only: bool,
    /// File system.
    pub fs_type: String,
    /// Attributes for the driver.
    pub attributes: BTreeMap<String, String>,
    /// Mount options.
    pub options: Vec<String>,
    /// Access modes of the volume.
    pub access_modes: Vec<String>,
    /// Secret for publishing: namespace and name.
    pub publish_secret: Option<(String, String)>,
    /// Secret for staging.
    pub stage_secret: Option<(String, String)>,
    /// Secret for growing.
    pub expand_secret: Option<(String, String)>,
    /// The label that all its files can be mounted with, where SELinux is on.
    pub label: Option<String>,
}

impl MountRequest {
    /// The volume behind a claim.
    #[must_use]
    pub fn claimed(claimed: &Claimed, source: &CSIPersistentVolumeSource) -> Self {
        let spec = claimed.spec();
        let secret = |reference: &Option<api::types::core::v1::SecretReference>| {
            let reference = reference.as_ref()?;
            Some((
                reference.namespace.clone().unwrap_or_default(),
                reference.name.clone().unwrap_or_default(),
            ))
        };
        Self {
            driver: source.driver.clone(),
            handle: source.volume_handle.clone(),
            name: claimed.name(),
            is_inline: false,
            is_block: claimed.is_block(),
            is_read_only: claimed.is_read_only || source.read_only == Some(true),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            options: spec.mount_options.unwrap_or_default(),
            access_modes: spec.access_modes.unwrap_or_default(),
            publish_secret: secret(&source.node_publish_secret_ref),
            stage_secret: secret(&source.node_stage_secret_ref),
            expand_secret: secret(&source.node_expand_secret_ref),
            label: None,
        }
    }

    /// A volume that a pod describes itself.
    #[must_use]
    pub fn inline(pod: &Pod, name: &str, source: &CSIVolumeSource) -> Self {
        let id = pod::id(pod);
        let handle = Sha256::digest(format!("{}{name}", id.uid).as_bytes());
        let secret =
            source.node_publish_secret_ref.as_ref().map(|secret| (id.namespace, secret.name.clone()));
        Self {
            driver: source.driver.clone(),
            handle: format!("csi-{}", hex(&handle)),
            name: name.to_owned(),
            is_inline: true,
            is_block: false,
            is_read_only: source.read_only == Some(true),
            fs_type: source.fs_type.clone().unwrap_or_default(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
            options: Vec::new(),
            access_modes: vec!["ReadWriteOnce".to_owned()],
            publish_secret: secret,
            stage_secret: None,
            expand_secret: None,
            label: None,
        }
    }

    /// The name under which node statuses and attachments know the volume.
    #[must_use]
    pub fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver, self.handle)
    }

    /// The object that says whether the volume is attached to a node.
    #[must_use]
    pub fn attachment(&self, node: &str) -> String {
        let digest = Sha256::digest(format!("{}{}{node}", self.handle, self.driver).as_bytes());
        format!("csi-{}", hex(&digest))
    }

    /// The volume as a driver is to mount it: with a label for all files, if it can do that.
    #[must_use]
    pub fn labelled(&self, driver: Option<&CSIDriver>) -> Self {
        let can_label = driver.is_some_and(|driver| driver.spec.se_linux_mount == Some(true));
        let context = self.label.as_ref().filter(|_| can_label).map(|label| format!("context={label:?}"));
        Self { options: self.options.iter().cloned().chain(context).collect(), ..self.clone() }
    }

    /// How the volume is used. `group` is given to drivers that set it themselves.
    #[must_use]
    pub fn capability(&self, can: Capabilities, group: Option<u32>) -> pb::VolumeCapability {
        let mode = match (self.access_modes.first().map(String::as_str), can.tells_pods_apart) {
            (Some("ReadOnlyMany"), _) => Mode::MultiNodeReaderOnly,
            (Some("ReadWriteMany"), _) => Mode::MultiNodeMultiWriter,
            (Some("ReadWriteOncePod"), true) => Mode::SingleNodeSingleWriter,
            (_, true) => Mode::SingleNodeMultiWriter,
            (_, false) => Mode::SingleNodeWriter,
        };
        let access = if self.is_block {
            AccessType::Block(BlockVolume {})
        } else {
            AccessType::Mount(MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.options.clone(),
                volume_mount_group: group
                    .filter(|_| can.sets_group)
                    .map(|group| group.to_string())
                    .unwrap_or_default(),
            })
        };
        pb::VolumeCapability {
            access_type: Some(access),
            access_mode: Some(AccessMode { mode: mode.into() }),
        }
    }

    /// The attributes that a driver gets when the volume is published to a pod.
    #[must_use]
    pub fn context(&self, pod: &Pod, driver: Option<&CSIDriver>) -> HashMap<String, String> {
        let mut all: HashMap<String, String> = self.attributes.clone().into_iter().collect();
        let wants_pod = driver.is_some_and(|driver| driver.spec.pod_info_on_mount == Some(true));
        if wants_pod {
            let id = pod::id(pod);
            let account = pod::spec(pod).service_account_name.clone().unwrap_or_default();
            let facts = [
                ("pod.name", id.name),
                ("pod.namespace", id.namespace),
                ("pod.uid", id.uid),
                ("serviceAccount.name", account),
                ("ephemeral", self.is_inline.to_string()),
            ];
            all.extend(facts.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value)));
        }
        all
    }

    /// Whether the kubelet gives the files to the pod's group.
    #[must_use]
    pub fn takes_group(&self, can: Capabilities, driver: Option<&CSIDriver>) -> bool {
        if self.is_block || self.is_read_only || can.sets_group {
            return false;
        }
        match driver.and_then(|driver| driver.spec.fs_group_policy.as_deref()) {
            Some("None") => false,
            Some("File") => true,
            _ => {
                let is_alone = |mode: &String| matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod");
                !self.fs_type.is_empty() && self.access_modes.iter().any(is_alone)
            }
        }
    }

    /// Checks that a driver takes such volumes at all.
    ///
    /// # Errors
    /// When it does not, in upstream's words.
    pub fn check(&self, driver: Option<&CSIDriver>) -> Result<(), String> {
        let wanted = if self.is_inline { "Ephemeral" } else { "Persistent" };
        let modes = driver.and_then(|driver| driver.spec.volume_lifecycle_modes.as_ref());
        let modes = modes.filter(|modes| !modes.is_empty());
        let is_fine = modes.map_or(!self.is_inline, |modes| modes.iter().any(|mode| mode == wanted));
        let why = match (driver, modes) {
            _ if is_fine => return Ok(()),
            (None, _) => "no CSIDriver object".to_owned(),
            (_, None) => "only supports [\"Persistent\"]".to_owned(),
            (_, Some(modes)) => {
                let modes: Vec<String> = modes.iter().map(|mode| format!("{mode:?}")).collect();
                format!("only supports [{}]", modes.join(" "))
            }
        };
        Err(format!("volume mode {wanted:?} not supported by driver {} ({why})", self.driver))
    }
}

/// What is kept beside a published volume, to take it down without asking anybody;
/// the file and its fields are upstream's, so that a node can change hands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeRecord {
    /// The driver.
    pub driver_name: String,
    /// Its name for the volume.
    pub volume_handle: String,
    /// The persistent volume, or the pod's name for it.
    #[serde(rename = "specVolID")]
    pub name: String,
    /// This node.
    pub node_name: String,
    /// The attachment.
    #[serde(rename = "attachmentID")]
    pub attachment: String,
    /// `Persistent` or `Ephemeral`.
    pub volume_lifecycle_mode: String,
}

impl VolumeRecord {
    /// What to remember of a volume.
    #[must_use]
    pub fn of(wanted: &MountRequest, node: &str) -> Self {
        Self {
            driver_name: wanted.driver.clone(),
            volume_handle: wanted.handle.clone(),
            name: wanted.name.clone(),
            node_name: node.to_owned(),
            attachment: wanted.attachment(node),
            volume_lifecycle_mode: if wanted.is_inline { "Ephemeral" } else { "Persistent" }.to_owned(),
        }
    }

    /// The name under which a node's status has the volume.
    #[must_use]
    pub fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver_name, self.volume_handle)
    }
}

/// The directory of a volume's staging, below the plugins' directory.
#[must_use]
pub fn staging(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}/{}", hex(&Sha256::digest(handle.as_bytes())))
}

#[doc(hidden)]
pub use crate::released::in_volumes_csi_plan::*;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn wanted(change: Value) -> MountRequest {
        let mut volume = json!({"spec": {"accessModes": ["ReadWriteOnce"], "csi":
            {"driver": "d", "volumeHandle": "h", "fsType": "ext4", "volumeAttributes": {"a": "1"}}}});
        volume["metadata"] = json!({"name": "pv"});
        volume["spec"]
            .as_object_mut()
            .expect("a spec")
            .extend(change.as_object().expect("an object").clone());
        let volume: api::types::core::v1::PersistentVolume =
            serde_json::from_value(volume).expect("a volume");
        let source = volume.spec.as_ref().and_then(|spec| spec.csi.clone()).expect("csi");
        MountRequest::claimed(&Claimed { claim: Default::default(), volume, is_read_only: false }, &source)
    }

    fn driver(spec: Value) -> CSIDriver {
        serde_json::from_value(json!({"metadata": {"name": "d"}, "spec": spec})).expect("a driver")
    }

    #[test]
    fn capabilities_of_volumes() {
        let plain = Capabilities::default();
        let modern = Capabilities { tells_pods_apart: true, sets_group: true, ..plain };
        let mode = |modes: &str, can| {
            wanted(json!({"accessModes": [modes]})).capability(can, None).access_mode.expect("a mode").mode()
        };
        assert_eq!(mode("ReadWriteOnce", plain), Mode::SingleNodeWriter);
        assert_eq!(mode("ReadWriteOnce", modern), Mode::SingleNodeMultiWriter);
        assert_eq!(mode("ReadWriteOncePod", modern), Mode::SingleNodeSingleWriter);
        assert_eq!(mode("ReadWriteMany", plain), Mode::MultiNodeMultiWriter);
        let group = |can| match wanted(json!({})).capability(can, Some(5)).access_type {
            Some(AccessType::Mount(mount)) => mount.volume_mount_group,
            other => panic!("{other:?}"),
        };
        assert_eq!((group(plain), group(modern)), (String::new(), "5".to_owned()));
        let block = wanted(json!({"volumeMode": "Block"})).capability(plain, None);
        assert_eq!(block.access_type, Some(AccessType::Block(BlockVolume {})));
    }

    #[test]
    fn drivers_that_can_label_whole_volumes_do() {
        let one = MountRequest {
            label: Some("u:r:t:s0:c1,c2".to_owned()),
            ..wanted(json!({"mountOptions": ["ro"]}))
        };
        let options = |spec: Value| one.labelled(Some(&driver(spec))).options;
        assert_eq!(options(json!({"seLinuxMount": true})), ["ro", "context=\"u:r:t:s0:c1,c2\""]);
        assert_eq!(options(json!({})), ["ro"]);
    }

    #[test]
    fn drivers_say_what_they_want() {
        let pod: Pod =
            serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}}))
                .expect("a pod");
        let one = wanted(json!({}));
        assert_eq!(one.context(&pod, None).len(), 1);
        let context = one.context(&pod, Some(&driver(json!({"podInfoOnMount": true}))));
        assert_eq!(
            (
                context["csi.storage.k8s.io/pod.name"].as_str(),
                context["csi.storage.k8s.io/ephemeral"].as_str()
            ),
            ("p", "false")
        );
        let takes = |spec: Value| one.takes_group(Capabilities::default(), Some(&driver(spec)));
        assert!(
            takes(json!({}))
                && takes(json!({"fsGroupPolicy": "File"}))
                && !takes(json!({"fsGroupPolicy": "None"}))
        );
        let alone = |change: Value| wanted(change).takes_group(Capabilities::default(), None);
        assert!(alone(json!({"accessModes": ["ReadWriteOncePod"]})));
        assert!(alone(json!({"accessModes": ["ReadOnlyMany", "ReadWriteOnce"]})));
        assert!(!alone(json!({"accessModes": ["ReadWriteMany"]})) && !alone(json!({"accessModes": null})));
        let inline = MountRequest::inline(
            &pod,
            "v",
            &serde_json::from_value(json!({"driver": "d"})).expect("a source"),
        );
        let modes = |modes: Value| driver(json!({"volumeLifecycleModes": modes}));
        for (volume, driver, expected) in [
            (&one, None, Ok(())),
            (&one, Some(modes(json!([]))), Ok(())),
            (&inline, Some(modes(json!(["Ephemeral"]))), Ok(())),
            (&inline, None, Err("volume mode \"Ephemeral\" not supported by driver d (no CSIDriver object)")),
            (
                &inline,
                Some(modes(json!(["Persistent"]))),
                Err("volume mode \"Ephemeral\" not supported by driver d (only supports [\"Persistent\"])"),
            ),
            (
                &one,
                Some(modes(json!(["Ephemeral"]))),
                Err("volume mode \"Persistent\" not supported by driver d (only supports [\"Ephemeral\"])"),
            ),
        ] {
            assert_eq!(volume.check(driver.as_ref()), expected.map_err(str::to_owned));
        }
        assert_eq!(one.unique_name(), "kubernetes.io/csi/d^h");
    }

    #[test]
    fn notes_are_upstreams() {
        let note = VolumeRecord::of(&wanted(json!({})), "node");
        let text = serde_json::to_value(&note).expect("json");
        assert_eq!((text["specVolID"].as_str(), text["volumeHandle"].as_str()), (Some("pv"), Some("h")));
        assert!(text["attachmentID"].as_str().is_some_and(|id| id.starts_with("csi-") && id.len() == 68));
        assert_eq!(serde_json::from_value::<VolumeRecord>(text).ok(), Some(note));
        assert_eq!(serde_json::from_str::<VolumeRecord>("{}").ok(), Some(VolumeRecord::default()));
    }
}
