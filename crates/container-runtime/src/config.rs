//! The CRI plugin's settings in containerd's `config.toml` and the files that it imports.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Deserialize;
use serde_json::{Map, Value};
use toml_edit::{DocumentMut, Item};

/// The plugin's sections in versions 1 to 3 of the file.
const SECTIONS: [&str; 4] =
    ["cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime", "io.containerd.cri.v1.images"];
/// Settings without effect. Setting one causes a warning.
const UNSUPPORTED: [&str; 5] =
    ["/registry/mirrors", "/registry/configs", "/registry/auths", "/registry/headers", "/disable_proc_mount"];

/// Settings of containerd's CRI plugin, under their names in `config.toml`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct CriConfig {
    pub(crate) containerd: RuntimesSection,
    pub(crate) enable_unprivileged_ports: Option<bool>,
    pub(crate) enable_unprivileged_icmp: Option<bool>,
    pub(crate) ignore_image_defined_volumes: bool,
    pub(crate) device_ownership_from_security_context: bool,
    enable_selinux: bool,
    disable_apparmor: bool,
    pub(crate) cdi_spec_dirs: Vec<PathBuf>,
    snapshotter: Option<String>,
    registry: RegistrySection,
    /// Settings in the files that have no effect on this runtime.
    #[serde(skip)]
    pub ignored: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct RuntimesSection {
    pub(crate) default_runtime_name: String,
    pub(crate) runtimes: BTreeMap<String, RuntimeConfig>,
    snapshotter: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct RegistrySection {
    config_path: String,
}

/// Settings of one runtime handler.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct RuntimeConfig {
    pub(crate) runtime_type: String,
    pub(crate) runtime_path: String,
    pub(crate) options: Map<String, Value>,
    pub(crate) base_runtime_spec: String,
    pub(crate) pod_annotations: Vec<String>,
    pub(crate) container_annotations: Vec<String>,
    pub(crate) privileged_without_host_devices: bool,
    pub(crate) privileged_without_host_devices_all_devices_allowed: bool,
    pub(crate) cgroup_writable: bool,
    snapshotter: String,
    cni_conf_dir: String,
}

impl CriConfig {
    /// Reads a file and its imports, by default `conf.d/*.toml` beside it. Later files override
    /// earlier ones key by key. A missing file counts as empty.
    pub(crate) fn read(file: &Path) -> anyhow::Result<Self> {
        let (mut merged, mut seen) = (Value::Object(Map::new()), HashSet::new());
        let mut pending = VecDeque::from([file.to_owned()]);
        while let Some(path) = pending.pop_front() {
            if !seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())) {
                continue;
            }
            let document = read_toml(&path).with_context(|| format!("cannot read {}", path.display()))?;
            for section in SECTIONS.iter().filter_map(|name| document.get("plugins")?.get(name)) {
                merge(&mut merged, section);
            }
            let imports: Vec<&str> = match document.get("imports").and_then(Item::as_array) {
                Some(imports) => imports.iter().filter_map(|import| import.as_str()).collect(),
                None if path == file => vec!["conf.d/*.toml"],
                None => Vec::new(),
            };
            pending.extend(imports.into_iter().flat_map(|pattern| glob(&path.with_file_name(pattern))));
        }
        let config = Self::deserialize(&merged)
            .with_context(|| format!("invalid CRI settings in {} or its imports", file.display()))?;
        Ok(Self { ignored: config.find_ignored(&merged), ..config })
    }

    /// The snapshotter; empty for the default.
    #[must_use]
    pub fn snapshotter(&self) -> &str {
        self.snapshotter.as_deref().unwrap_or(&self.containerd.snapshotter)
    }

    /// Directories of `hosts.toml` files, separated by colons.
    #[must_use]
    pub fn registry_config_path(&self) -> &str {
        &self.registry.config_path
    }

    /// Whether containers get SELinux labels on a host that has SELinux.
    #[must_use]
    pub const fn enables_selinux(&self) -> bool {
        self.enable_selinux
    }

    /// Whether `disable_apparmor` is set.
    #[must_use]
    pub const fn disables_apparmor(&self) -> bool {
        self.disable_apparmor
    }

    /// Whether a runtime sets `SystemdCgroup`.
    #[must_use]
    pub fn wants_systemd_cgroup(&self) -> bool {
        self.containerd
            .runtimes
            .values()
            .any(|runtime| runtime.options.get("SystemdCgroup") == Some(&Value::Bool(true)))
    }

    fn find_ignored(&self, merged: &Value) -> Vec<String> {
        let is_set =
            |value: &Value| *value == true || value.as_object().is_some_and(|table| !table.is_empty());
        let set = UNSUPPORTED.iter().filter(|key| merged.pointer(key).is_some_and(is_set));
        let mut ignored: Vec<String> = set.map(|key| key[1..].replace('/', ".")).collect();
        for (name, runtime) in &self.containerd.runtimes {
            let settings = [("snapshotter", &runtime.snapshotter), ("cni_conf_dir", &runtime.cni_conf_dir)];
            let set = settings.into_iter().filter(|(_, value)| !value.is_empty());
            ignored.extend(set.map(|(key, _)| format!("runtimes.{name}.{key}")));
        }
        ignored
    }
}

fn read_toml(path: &Path) -> anyhow::Result<DocumentMut> {
    match api::yaml::read_text(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(DocumentMut::new()),
        text => Ok(text?.parse()?),
    }
}

fn merge(target: &mut Value, item: &Item) {
    let Some(table) = item.as_table_like() else {
        *target = item.as_value().map(scalar_or_list).unwrap_or_default();
        return;
    };
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    table.iter().for_each(|(key, item)| merge(&mut target[key], item));
}

fn scalar_or_list(value: &toml_edit::Value) -> Value {
    use toml_edit::Value as Toml;
    match value {
        Toml::String(text) => text.value().as_str().into(),
        Toml::Integer(number) => (*number.value()).into(),
        Toml::Float(number) => (*number.value()).into(),
        Toml::Boolean(flag) => (*flag.value()).into(),
        Toml::Array(list) => list.iter().map(scalar_or_list).collect(),
        Toml::Datetime(_) | Toml::InlineTable(_) => Value::Null,
    }
}

/// The paths that match a pattern, sorted. A path without `*` stands for itself.
pub(crate) fn glob(pattern: &Path) -> Vec<PathBuf> {
    let has_wildcard = pattern.to_string_lossy().contains('*');
    let (true, Some(parent), Some(name)) = (has_wildcard, pattern.parent(), pattern.file_name()) else {
        return vec![pattern.to_owned()];
    };
    let entries = glob(parent).into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let matching = entries.filter(|entry| {
        crate::wildcard::matches(&name.to_string_lossy(), &entry.file_name().to_string_lossy())
    });
    let mut paths: Vec<PathBuf> = matching.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selinux_is_off_unless_enabled() {
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("config.toml");
        assert!(!CriConfig::read(&file).expect("no file").enables_selinux());
        for section in ["io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime"] {
            std::fs::write(&file, format!("[plugins.'{section}']\nenable_selinux = true")).expect("write");
            assert!(CriConfig::read(&file).expect("valid").enables_selinux(), "{section}");
        }
    }

    #[test]
    fn disable_apparmor_is_read() {
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("config.toml");
        assert!(!CriConfig::read(&file).expect("no file").disables_apparmor());
        std::fs::write(&file, "[plugins.'io.containerd.grpc.v1.cri']\ndisable_apparmor = true")
            .expect("write");
        let config = CriConfig::read(&file).expect("valid");
        assert!(config.disables_apparmor() && config.ignored.is_empty(), "{config:?}");
    }

    #[test]
    fn imports_are_merged_in_order() {
        let dir = tempfile::tempdir().expect("temp dir");
        std::fs::create_dir(dir.path().join("conf.d")).expect("mkdir");
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("write");
        let read = || CriConfig::read(&dir.path().join("config.toml"));
        write(
            "conf.d/99-nvidia.toml",
            "\u{feff}imports = ['../config.toml']\r\n[plugins.'io.containerd.cri.v1.runtime'.containerd]\r\n\
             default_runtime_name = 'nvidia'\r\nruntimes.nvidia.options.BinaryName = 'nvidia-container-runtime'\r\n",
        );
        assert_eq!(read().expect("no main file").containerd.default_runtime_name, "nvidia");
        let main = "[plugins.'io.containerd.grpc.v1.cri']\nregistry.mirrors.a.endpoint = ['b']\n\
                    containerd = { default_runtime_name = 'runc', snapshotter = 'zfs' }";
        write("config.toml", main);
        let config = read().expect("valid");
        assert_eq!(
            (config.containerd.default_runtime_name.as_str(), config.snapshotter()),
            ("nvidia", "zfs")
        );
        assert_eq!(config.ignored, ["registry.mirrors"]);
        write("config.toml", &format!("imports = ['other*.toml']\n{main}"));
        assert_eq!(read().expect("valid").containerd.default_runtime_name, "runc");
        write("other.toml", "not toml");
        assert!(read().expect_err("invalid").to_string().contains("other.toml"));
    }
}
