//! The format of a CDI spec file, versions 0.1.0 to 1.1.0, and its validation.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use anyhow::{Context as _, ensure};
use oci_spec::runtime::LinuxDeviceType;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The released versions, oldest first.
const VERSIONS: [&str; 10] =
    ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0"];
const HOOK_NAMES: [&str; 6] =
    ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"];
const MAX_ANNOTATIONS_SIZE: usize = 256 << 10;
/// Fields whose names have capitals.
const CAMEL_CASE_FIELDS: &str = "cdiVersion containerEdits deviceNodes netDevices intelRdt additionalGids \
    hostPath fileMode containerPath hookName hostInterfaceName closID l3CacheSchema memBwSchema \
    enableMonitoring enableCMT enableMBM";
/// Fields that hold numbers or booleans. All other scalars are strings.
const NON_STRING_FIELDS: &str =
    "major minor fileMode uid gid timeout additionalGids enableMonitoring enableCMT enableMBM";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct CdiSpec {
    cdi_version: String,
    pub(super) kind: String,
    annotations: BTreeMap<String, String>,
    pub(super) devices: Vec<Device>,
    pub(super) container_edits: Edits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct Device {
    pub(super) name: String,
    annotations: BTreeMap<String, String>,
    pub(super) container_edits: Edits,
}

/// Changes to a container's OCI spec.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct Edits {
    pub(crate) env: Vec<String>,
    pub(crate) device_nodes: Vec<DeviceNode>,
    pub(crate) net_devices: Vec<NetDevice>,
    pub(crate) hooks: Vec<Hook>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) intel_rdt: Option<IntelRdt>,
    pub(crate) additional_gids: Vec<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct DeviceNode {
    pub(crate) path: String,
    host_path: String,
    r#type: String,
    pub(crate) major: i64,
    pub(crate) minor: i64,
    pub(crate) file_mode: Option<u32>,
    pub(crate) permissions: String,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct NetDevice {
    pub(crate) host_interface_name: String,
    pub(crate) name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct Mount {
    pub(crate) host_path: String,
    pub(crate) container_path: String,
    pub(crate) options: Vec<String>,
    pub(crate) r#type: String,
}

/// Serializes as an OCI hook. Empty lists are left out: without `env` a hook inherits the runtime's
/// environment, and with `[]` it gets none.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Hook {
    #[serde(rename = "hookName", skip_serializing)]
    pub(crate) stage: String,
    path: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    env: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<i64>,
}

/// Serializes as OCI's `intelRdt`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct IntelRdt {
    #[serde(rename = "closID")]
    clos_id: Option<String>,
    l3_cache_schema: Option<String>,
    mem_bw_schema: Option<String>,
    schemata: Option<Vec<String>>,
    enable_monitoring: Option<bool>,
    /// These two are in versions 0.7.0 to 1.0.0.
    #[serde(rename(deserialize = "enableCMT"))]
    enable_cmt: Option<bool>,
    #[serde(rename(deserialize = "enableMBM"))]
    enable_mbm: Option<bool>,
}

impl CdiSpec {
    /// Reads and validates a YAML or JSON file.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = api::yaml::read_text(path)?;
        let value = match serde_json::from_str::<Value>(&text) {
            Ok(value) => value,
            Err(_) => api::yaml::parse(&text)?,
        };
        let spec: Self = serde_json::from_value(normalize("", value))?;
        spec.validate()?;
        Ok(spec)
    }

    fn validate(&self) -> anyhow::Result<()> {
        let rank = |version: &str| VERSIONS.iter().position(|known| *known == version);
        let version = rank(self.cdi_version.trim_start_matches('v'))
            .with_context(|| format!("unknown cdiVersion {:?}", self.cdi_version))?;
        let required = self.required_version();
        ensure!(Some(version) >= rank(required), "the spec needs cdiVersion {required} or later");
        ensure!(is_kind(&self.kind), "kind {:?} is not VENDOR/CLASS", self.kind);
        validate_annotations(&self.annotations)?;
        self.container_edits.validate()?;
        ensure!(!self.devices.is_empty(), "the spec has no devices");
        ensure!(are_distinct(self.devices.iter().map(|device| &device.name)), "a device name is repeated");
        for Device { name, annotations, container_edits } in &self.devices {
            ensure!(is_device_name(name), "invalid device name {name:?}");
            ensure!(*container_edits != Edits::default(), "device {name:?} has no containerEdits");
            validate_annotations(annotations)
                .and_then(|()| container_edits.validate())
                .with_context(|| format!("device {name:?}"))?;
        }
        Ok(())
    }

    /// The oldest version that has every feature in use.
    fn required_version(&self) -> &'static str {
        let edits =
            || self.devices.iter().map(|device| &device.container_edits).chain([&self.container_edits]);
        let has_new_rdt = |rdt: &IntelRdt| rdt.schemata.is_some() || rdt.enable_monitoring == Some(true);
        if edits().any(|one| !one.net_devices.is_empty() || one.intel_rdt.as_ref().is_some_and(has_new_rdt)) {
            "1.1.0"
        } else if edits().any(|one| one.intel_rdt.is_some() || !one.additional_gids.is_empty()) {
            "0.7.0"
        } else if !self.annotations.is_empty()
            || self.devices.iter().any(|device| !device.annotations.is_empty())
            || self.kind.split_once('/').is_some_and(|(_, class)| class.contains('.'))
        {
            "0.6.0"
        } else if self.devices.iter().any(|device| device.name.starts_with(|c: char| c.is_ascii_digit()))
            || edits().flat_map(|one| &one.device_nodes).any(|node| !node.host_path.is_empty())
        {
            "0.5.0"
        } else if edits().flat_map(|one| &one.mounts).any(|mount| !mount.r#type.is_empty()) {
            "0.4.0"
        } else {
            "0.3.0"
        }
    }
}

impl Edits {
    /// Adds edits that are applied after these.
    pub(super) fn append(&mut self, later: &Self) {
        self.env.extend_from_slice(&later.env);
        self.device_nodes.extend_from_slice(&later.device_nodes);
        self.net_devices.extend_from_slice(&later.net_devices);
        self.hooks.extend_from_slice(&later.hooks);
        self.mounts.extend_from_slice(&later.mounts);
        self.additional_gids.extend_from_slice(&later.additional_gids);
        if later.intel_rdt.is_some() {
            self.intel_rdt.clone_from(&later.intel_rdt);
        }
    }

    fn validate(&self) -> anyhow::Result<()> {
        for entry in self.env.iter().chain(self.hooks.iter().flat_map(|hook| &hook.env)) {
            ensure!(entry.find('=').is_some_and(|at| at > 0), "variable {entry:?} is not NAME=VALUE");
        }
        for node @ DeviceNode { path, permissions, .. } in &self.device_nodes {
            ensure!(!path.is_empty(), "a device node has no path");
            ensure!(
                node.r#type.is_empty() || node.kind().is_some(),
                "device node {path} has an invalid type"
            );
            let is_valid = permissions == "none" || permissions.chars().all(|letter| "rwm".contains(letter));
            ensure!(is_valid, "device node {path} has the invalid permissions {permissions:?}");
        }
        for Hook { stage, path, .. } in &self.hooks {
            ensure!(HOOK_NAMES.contains(&stage.as_str()), "invalid hookName {stage:?}");
            ensure!(!path.is_empty(), "a {stage} hook has no path");
        }
        let is_complete = |mount: &Mount| !mount.host_path.is_empty() && !mount.container_path.is_empty();
        ensure!(self.mounts.iter().all(is_complete), "a mount has no hostPath or no containerPath");
        if let Some(id) = self.intel_rdt.as_ref().and_then(|rdt| rdt.clos_id.as_deref()) {
            let is_file_name = id.len() < 4096 && !matches!(id, "." | "..") && !id.contains(['/', '\n']);
            ensure!(is_file_name || id == "/", "invalid closID {id:?}");
        }
        let is_named = |device: &NetDevice| !device.host_interface_name.is_empty() && !device.name.is_empty();
        ensure!(
            self.net_devices.iter().all(is_named),
            "a network device has no hostInterfaceName or no name"
        );
        ensure!(
            are_distinct(self.net_devices.iter().map(|device| &device.host_interface_name))
                && are_distinct(self.net_devices.iter().map(|device| &device.name)),
            "the name of a network device is repeated"
        );
        Ok(())
    }
}

impl DeviceNode {
    pub(crate) fn source(&self) -> &str {
        if self.host_path.is_empty() { &self.path } else { &self.host_path }
    }

    /// `None` if the spec leaves the type to the host's node.
    pub(super) fn kind(&self) -> Option<LinuxDeviceType> {
        match self.r#type.as_str() {
            "b" => Some(LinuxDeviceType::B),
            "c" | "u" => Some(LinuxDeviceType::C),
            "p" => Some(LinuxDeviceType::P),
            _ => None,
        }
    }
}

/// Whether a name has the form `VENDOR/CLASS=NAME`.
pub(super) fn is_qualified_name(name: &str) -> bool {
    name.split_once('=').is_some_and(|(kind, device)| is_kind(kind) && is_device_name(device))
}

fn is_kind(kind: &str) -> bool {
    let is_part = |part: &str| part.starts_with(|c: char| c.is_ascii_alphabetic()) && is_name(part, "_-.");
    kind.split_once('/').is_some_and(|(vendor, class)| is_part(vendor) && is_part(class))
}

fn is_device_name(name: &str) -> bool {
    is_name(name, "_-.:")
}

/// Letters and digits, with `punctuation` allowed between them.
fn is_name(name: &str, punctuation: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || punctuation.contains(c))
}

fn are_distinct<'a>(mut names: impl Iterator<Item = &'a String>) -> bool {
    let mut seen = HashSet::new();
    names.all(|name| seen.insert(name))
}

fn validate_annotations(annotations: &BTreeMap<String, String>) -> anyhow::Result<()> {
    for key in annotations.keys() {
        ensure!(api::names::qualified(&key.to_lowercase()).is_empty(), "invalid annotation key {key:?}");
    }
    let size: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    ensure!(size <= MAX_ANNOTATIONS_SIZE, "the annotations are larger than 256 KiB");
    Ok(())
}

/// Accepts what the CDI library's Go decoder accepts: field names in any case, null for an unset field,
/// and unquoted strings such as `name: 0`.
fn normalize(field: &str, value: Value) -> Value {
    match value {
        Value::Object(entries) => {
            let set = entries.into_iter().filter(|(_, value)| !value.is_null());
            let entries = set.map(|(key, value)| {
                if field == "annotations" {
                    return (key, normalize("", value));
                }
                let known = CAMEL_CASE_FIELDS.split(' ').find(|known| known.eq_ignore_ascii_case(&key));
                let key = known.map_or_else(|| key.to_lowercase(), str::to_owned);
                let value = normalize(&key, value);
                (key, value)
            });
            Value::Object(entries.collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(|item| normalize(field, item)).collect()),
        Value::Number(_) | Value::Bool(_) if !NON_STRING_FIELDS.split(' ').any(|known| known == field) => {
            Value::String(value.to_string())
        }
        other => other,
    }
}
