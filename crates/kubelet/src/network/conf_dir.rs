//! The CNI configuration directory: which file applies, and the file of the built-in network.

use std::fs;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use serde_json::{Value, json};

use super::Settings;
use super::configuration::{CniError, NetworkList};

pub(super) const OWN_CONFIGURATION: &str = "10-corten.conflist";
pub(super) const OWN_NAME: &str = "corten";
const OWN_PLUGINS: [&str; 3] = ["bridge", "portmap", "bandwidth"];

/// The first configuration by name that is not ours. It wins, whatever its name.
pub(super) fn foreign(directory: &Path) -> Option<PathBuf> {
    files(directory).filter(|path| !path.ends_with(OWN_CONFIGURATION) && is_pod_network(path)).min()
}

/// All valid pod networks, in force or not.
pub(super) fn all(directory: &Path) -> Vec<NetworkList> {
    files(directory)
        .filter(|path| is_pod_network(path))
        .filter_map(|path| NetworkList::read(&path).ok())
        .collect()
}

fn files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Podman and nerdctl keep their networks in the same directory. A malformed file counts, so that
/// the fault is reported instead of Pods landing on the wrong network.
fn is_pod_network(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_loopback =
        |network: NetworkList| network.plugins.iter().all(|plugin| plugin["type"] == "loopback");
    [".conflist", ".conf", ".json"].iter().any(|extension| name.ends_with(extension))
        && !name.contains("podman")
        && !name.starts_with("nerdctl-")
        && !NetworkList::read(path).is_ok_and(is_loopback)
}

/// Whether a plugin is one that our own configuration lists.
pub(super) fn is_own_plugin(plugin: &Value) -> bool {
    OWN_PLUGINS.iter().any(|name| plugin["type"] == *name)
}

/// Writes our configuration. Plugins that others have chained to it, such as Istio's, stay.
pub(super) fn write_own(settings: &Settings, ranges: &[IpNet]) -> Result<(), CniError> {
    let path = settings.conf_dir.join(OWN_CONFIGURATION);
    let (present, mut wanted) = (NetworkList::read(&path).ok(), own_configuration(settings, ranges));
    if let Some(plugins) = wanted["plugins"].as_array_mut() {
        plugins.extend(
            present
                .iter()
                .flat_map(|network| &network.plugins)
                .filter(|plugin| !is_own_plugin(plugin))
                .cloned(),
        );
    }
    if present != NetworkList::from_value(&wanted) {
        fs::create_dir_all(&settings.conf_dir)
            .and_then(|()| container_runtime::fs::durable::write(&path, format!("{wanted:#}\n").as_bytes()))
            .map_err(|source| CniError::Io { path: path.clone(), source })?;
        tracing::info!(file = %path.display(), "wrote the CNI configuration");
    }
    Ok(())
}

/// The default route of a CIDR's family.
pub(super) const fn default_route(range: IpNet) -> &'static str {
    match range {
        IpNet::V4(_) => "0.0.0.0/0",
        IpNet::V6(_) => "::/0",
    }
}

pub(super) fn own_configuration(settings: &Settings, ranges: &[IpNet]) -> Value {
    let routes: Vec<Value> = ranges.iter().map(|range| json!({"dst": default_route(*range)})).collect();
    let mut bridge = json!({
        "type": "bridge",
        "bridge": settings.bridge,
        "isGateway": true,
        "ipMasq": false,
        "hairpinMode": true,
        "ipam": {
            "type": "host-local",
            "ranges": ranges.iter().map(|range| json!([{"subnet": range.to_string()}])).collect::<Vec<_>>(),
            "routes": routes,
            "dataDir": settings.cache_dir.join("networks"),
        },
    });
    if settings.mtu > 0 {
        bridge["mtu"] = settings.mtu.into();
    }
    json!({
        "cniVersion": "1.0.0",
        "name": OWN_NAME,
        "plugins": [
            bridge,
            {"type": "portmap", "capabilities": {"portMappings": true}, "snat": true},
            {"type": "bandwidth", "capabilities": {"bandwidth": true}},
        ],
    })
}
