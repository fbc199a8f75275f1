//! The Container Device Interface: files on the node that say what a container needs to
//! use a device, by the device's qualified name (`vendor.com/class=name`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use container_runtime::oci::host_mount::{Access, HostMount};
use container_runtime::oci::{ContainerEdits, Device};
use serde::Deserialize;
use serde_json::{Value, json};

/// Where the files are; what is in the later directory counts.
pub const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    kind: String,
    #[serde(default)]
    devices: Vec<Described>,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Described {
    name: String,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Edits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeviceNode {
    path: String,
    host_path: String,
    permissions: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Mount {
    host_path: PathBuf,
    container_path: String,
    options: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Hook {
    hook_name: String,
    path: String,
    args: Vec<String>,
    env: Vec<String>,
    timeout: Option<i64>,
}

impl Edits {
    fn apply(&self, extras: &mut ContainerEdits) {
        let pair = |entry: &String| {
            let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
            (name.to_owned(), value.to_owned())
        };
        extras.environment.extend(self.env.iter().map(pair));
        extras.devices.extend(self.device_nodes.iter().map(|node| Device {
            source: if node.host_path.is_empty() {
                PathBuf::from(&node.path)
            } else {
                PathBuf::from(&node.host_path)
            },
            target: node.path.clone(),
            permissions: node.permissions.clone(),
        }));
        extras.mounts.extend(self.mounts.iter().map(|mount| HostMount {
            target: mount.container_path.clone(),
            source: mount.host_path.clone(),
            access: if mount.options.iter().any(|option| option == "ro") {
                Access::ReadOnly
            } else {
                Access::ReadWrite
            },
            propagation: "rprivate",
            takes_label: false,
        }));
        for hook in &self.hooks {
            let mut value = json!({"path": hook.path, "args": hook.args, "env": hook.env});
            if let Some(timeout) = hook.timeout {
                value["timeout"] = timeout.into();
            }
            extras.hooks.entry(hook.hook_name.clone()).or_default().push(value);
        }
    }
}

/// Adds what containers need for these devices.
///
/// # Errors
/// When a device is in none of the files.
pub fn inject(directories: &[&Path], names: &[String], extras: &mut ContainerEdits) -> Result<(), String> {
    if names.is_empty() {
        return Ok(());
    }
    let all = read(directories);
    let mut kinds: Vec<&str> = Vec::new();
    for name in names {
        let (kind, device) = name.split_once('=').ok_or_else(|| format!("{name:?} is not KIND=NAME"))?;
        let found = all.iter().rev().filter(|one| one.kind == kind);
        let found =
            found.into_iter().find_map(|one| Some((one, one.devices.iter().find(|own| own.name == device)?)));
        let (specification, device) = found.ok_or_else(|| format!("unresolvable CDI device {name}"))?;
        // What all devices of a kind need is needed once.
        if !kinds.contains(&kind) {
            specification.container_edits.apply(extras);
            kinds.push(kind);
        }
        device.container_edits.apply(extras);
    }
    Ok(())
}

/// All files, those that count more at the end. One that cannot be read costs its
/// devices only.
fn read(directories: &[&Path]) -> Vec<Specification> {
    let mut all = Vec::new();
    for directory in directories {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let files: BTreeMap<PathBuf, ()> = entries.map(|entry| (entry.path(), ())).collect();
        for path in files.into_keys() {
            let parsed = match path.extension().and_then(|extension| extension.to_str()) {
                Some("json") => read_json(&path),
                Some("yaml" | "yml") => std::fs::read_to_string(&path)
                    .map_err(|error| error.to_string())
                    .and_then(|text| api::yaml::parse(&text).map_err(|error| error.to_string())),
                _ => continue,
            };
            let parsed =
                parsed.and_then(|value| serde_json::from_value(value).map_err(|error| error.to_string()));
            match parsed {
                Ok(specification) => all.push(specification),
                Err(error) => tracing::warn!(file = %path.display(), error, "invalid CDI spec"),
            }
        }
    }
    all
}

fn read_json(path: &Path) -> Result<Value, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    serde_json::from_slice(&bytes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_bring_what_they_need() {
        let dir = tempfile::tempdir().expect("temp dir");
        let specification = json!({
            "cdiVersion": "0.6.0", "kind": "example.com/gpu",
            "containerEdits": {"env": ["ALL=1"], "hooks": [{"hookName": "createContainer", "path": "/bin/hook", "args": ["hook"]}]},
            "devices": [
                {"name": "a", "containerEdits": {"deviceNodes": [{"path": "/dev/gpu0", "hostPath": "/dev/null"}]}},
                {"name": "b", "containerEdits": {"mounts": [{"hostPath": "/lib/b", "containerPath": "/b", "options": ["ro", "bind"]}]}},
            ],
        });
        std::fs::write(dir.path().join("gpu.json"), specification.to_string()).expect("write");
        std::fs::write(dir.path().join("broken.json"), "{").expect("write");
        let inject = |names: &[&str]| {
            let mut extras = ContainerEdits::default();
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            super::inject(&[dir.path()], &names, &mut extras).map(|()| extras)
        };
        let extras = inject(&["example.com/gpu=a", "example.com/gpu=b"]).expect("both");
        assert_eq!(extras.environment, [("ALL".to_owned(), "1".to_owned())]);
        assert_eq!(
            (extras.devices[0].target.as_str(), extras.devices[0].source.as_path()),
            ("/dev/gpu0", Path::new("/dev/null"))
        );
        assert_eq!((extras.mounts[0].target.as_str(), extras.mounts[0].access), ("/b", Access::ReadOnly));
        assert_eq!(extras.hooks["createContainer"].len(), 1);
        assert!(inject(&["example.com/gpu=c"]).is_err() && inject(&["nonsense"]).is_err());
    }
}
