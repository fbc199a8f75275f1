//! Invokes CNI plugins, following version 1.0 of the specification. The bridge of our own
//! configuration runs in-process ([`super::bridge`]).

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use super::bridge::Bridge;
use super::configuration::{Attachment, CniError, NetworkList};

/// The timeout of one plugin invocation.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Connects; gives the last plugin's result, which is kept for [`delete`].
///
/// # Errors
/// When a plugin fails. The plugins called so far are undone by [`delete`].
pub async fn add(network: &NetworkList, attachment: &Attachment) -> Result<Value, CniError> {
    // A plugin that is missing could not be undone either.
    for plugin in network.plugins.iter().filter(|plugin| Bridge::of(network, plugin).is_none()) {
        find_plugin(plugin["type"].as_str().unwrap_or_default(), attachment)?;
    }
    // Kept before the first call, so that a crash half-way can be undone.
    write_cache(network, attachment, &Value::Null)?;
    let mut result = Value::Null;
    for plugin in &network.plugins {
        result = call(network, plugin, "ADD", attachment, &result).await?;
    }
    write_cache(network, attachment, &result)?;
    Ok(result)
}

/// Disconnects, in reverse order, with the configuration that was used to
/// connect. Harmless if no cached result for the attachment.
///
/// # Errors
/// When a plugin fails.
pub async fn delete(attachment: &Attachment) -> Result<(), CniError> {
    // A result that a power cut tore is only removed.
    if let Some((network, kept, result)) = read_cache(attachment) {
        for plugin in network.plugins.iter().rev() {
            call(&network, plugin, "DEL", &kept, &result).await?;
        }
    }
    forget(attachment)
}

/// Removes the cached result.
pub(super) fn forget(attachment: &Attachment) -> Result<(), CniError> {
    let file = attachment.cache_file();
    match std::fs::remove_file(&file) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(CniError::Io { path: file, source })
        }
        _ => Ok(()),
    }
}

/// Runs CHECK.
///
/// # Errors
/// A plugin reports a fault.
pub async fn check(attachment: &Attachment) -> Result<(), CniError> {
    let Some((network, kept, result)) = read_cache(attachment) else {
        return Err(CniError::Result(format!("nothing is known of {}", attachment.container_id)));
    };
    // Plugins know CHECK since version 0.4.
    if network.is_check_disabled || network.version.starts_with("0.1") || network.version.starts_with("0.3") {
        return Ok(());
    }
    for plugin in &network.plugins {
        call(&network, plugin, "CHECK", &kept, &result).await?;
    }
    Ok(())
}

/// The name of a Pod's primary interface.
pub(super) const POD_INTERFACE: &str = "eth0";

/// The parts of a result that are read here. `ip4` and `ip6` are from versions before 0.3.
#[derive(Default, Deserialize)]
struct CniResult {
    interfaces: Option<Vec<Interface>>,
    ips: Option<Vec<IpConfig>>,
    ip4: Option<IpConfig>,
    ip6: Option<IpConfig>,
}

#[derive(Deserialize)]
struct Interface {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct IpConfig {
    #[serde(alias = "ip")]
    address: String,
    interface: Option<i64>,
}

/// The Pod's IPs in a result: the first of each family on `eth0`. As in containerd, an address
/// without an interface belongs to `eth0`.
#[must_use]
pub fn addresses(result: &Value) -> Vec<IpAddr> {
    let CniResult { interfaces, ips, ip4, ip6 } = CniResult::deserialize(result).unwrap_or_default();
    let interface_of = |ip: &IpConfig| interfaces.as_ref()?.get(usize::try_from(ip.interface?).ok()?);
    let all = ips.iter().flatten().chain(&ip4).chain(&ip6);
    let primary = all.filter(|ip| interface_of(ip).is_none_or(|interface| interface.name == POD_INTERFACE));
    let mut addresses: Vec<IpAddr> =
        primary.filter_map(|ip| ip.address.split('/').next()?.parse().ok()).collect();
    addresses.dedup_by_key(|address| address.is_ipv4());
    addresses.truncate(2);
    addresses
}

/// The sandboxes with a kept result.
#[must_use]
pub fn cached(cache_dir: &Path) -> Vec<String> {
    std::fs::read_dir(cache_dir.join("results"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| Some(entry.file_name().to_str()?.rsplit_once('-')?.0.to_owned()))
        .collect()
}

/// A sandbox that is connected to a network.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) sandbox: String,
    /// `NAMESPACE/NAME`.
    pub(super) pod: String,
    pub(super) network: NetworkList,
    pub(super) addresses: Vec<IpAddr>,
}

/// The sandboxes with a cached result whose network namespace still exists.
pub(super) fn connections(cache_dir: &Path) -> Vec<Connection> {
    #[derive(Deserialize)]
    struct Cached {
        network: Value,
        result: Value,
        namespace: PathBuf,
        arguments: Vec<(String, String)>,
    }
    let read = |sandbox: String| {
        let json = std::fs::read(cache_dir.join(format!("results/{sandbox}-{POD_INTERFACE}"))).ok()?;
        let entry = serde_json::from_slice::<Cached>(&json).ok().filter(|entry| entry.namespace.exists())?;
        let argument = |name: &str| {
            entry
                .arguments
                .iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.clone())
                .unwrap_or_default()
        };
        Some(Connection {
            sandbox,
            pod: format!("{}/{}", argument("K8S_POD_NAMESPACE"), argument("K8S_POD_NAME")),
            network: NetworkList::from_value(&entry.network)?,
            addresses: addresses(&entry.result),
        })
    };
    cached(cache_dir).into_iter().filter_map(read).collect()
}

/// The configuration with which a sandbox was connected.
pub(super) fn cached_network(attachment: &Attachment) -> Option<NetworkList> {
    read_cache(attachment).map(|(network, ..)| network)
}

/// The result of the last plugin that connected a sandbox, or null.
pub(super) fn cached_result(attachment: &Attachment) -> Value {
    read_cache(attachment).map(|(.., result)| result).unwrap_or_default()
}

fn write_cache(network: &NetworkList, attachment: &Attachment, result: &Value) -> Result<(), CniError> {
    let file = attachment.cache_file();
    let io = |source| CniError::Io { path: file.clone(), source };
    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory).map_err(io)?;
    }
    let document = json!({
        "network": network.to_value(), "result": result,
        "namespace": attachment.namespace, "arguments": attachment.arguments,
        "capabilities": attachment.capabilities,
    });
    std::fs::write(&file, document.to_string()).map_err(io)
}

fn read_cache(attachment: &Attachment) -> Option<(NetworkList, Attachment, Value)> {
    let text = std::fs::read(attachment.cache_file()).ok()?;
    let document: Value = serde_json::from_slice(&text).ok()?;
    let kept = Attachment {
        arguments: serde_json::from_value(document["arguments"].clone()).ok()?,
        capabilities: serde_json::from_value(document["capabilities"].clone()).ok()?,
        ..attachment.clone()
    };
    Some((NetworkList::from_value(&document["network"])?, kept, document["result"].clone()))
}

/// The configuration that one plugin gets.
fn input(network: &NetworkList, plugin: &Value, attachment: &Attachment, previous: &Value) -> Value {
    let mut input = plugin.clone();
    input["name"] = network.name.clone().into();
    input["cniVersion"] = network.version.clone().into();
    let declared = plugin["capabilities"].as_object().into_iter().flatten();
    let runtime: serde_json::Map<String, Value> = declared
        .filter(|(_, is_wanted)| **is_wanted == true)
        .filter_map(|(name, _)| Some((name.clone(), attachment.capabilities.get(name)?.clone())))
        .collect();
    if !runtime.is_empty() {
        input["runtimeConfig"] = Value::Object(runtime);
    }
    if let Some(object) = input.as_object_mut() {
        object.remove("capabilities");
    }
    if !previous.is_null() {
        input["prevResult"] = previous.clone();
    }
    input
}

fn find_plugin(name: &str, attachment: &Attachment) -> Result<PathBuf, CniError> {
    let mut paths = attachment.bin_dirs.iter().map(|directory| directory.join(name));
    paths.find(|path| path.is_file()).ok_or_else(|| CniError::NoPlugin(name.to_owned()))
}

async fn call(
    network: &NetworkList,
    plugin: &Value,
    operation: &'static str,
    attachment: &Attachment,
    previous: &Value,
) -> Result<Value, CniError> {
    let name = plugin["type"].as_str().unwrap_or_default();
    let failed = |why: String| CniError::Plugin { plugin: name.to_owned(), operation, why };
    if let Some(bridge) = Bridge::of(network, plugin) {
        let (version, attachment) = (network.version.clone(), attachment.clone());
        let called = tokio::task::spawn_blocking(move || bridge.call(operation, &version, &attachment));
        return called.await.map_err(io::Error::other).flatten().map_err(|error| failed(error.to_string()));
    }
    let path = find_plugin(name, attachment)?;
    let arguments: Vec<String> =
        attachment.arguments.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let search = std::env::join_paths(&attachment.bin_dirs).unwrap_or_default();
    let mut child = tokio::process::Command::new(&path)
        .env("CNI_COMMAND", operation)
        .env("CNI_CONTAINERID", &attachment.container_id)
        .env("CNI_NETNS", &attachment.namespace)
        .env("CNI_IFNAME", &attachment.interface)
        .env("CNI_ARGS", arguments.join(";"))
        .env("CNI_PATH", search)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    let text = input(network, plugin, attachment, previous).to_string();
    if let Some(mut stdin) = child.stdin.take() {
        // A plugin that does not read its input says why by itself.
        let _ignored = stdin.write_all(text.as_bytes()).await;
    }
    let output = tokio::time::timeout(PLUGIN_TIMEOUT, child.wait_with_output())
        .await
        .map_err(|_| failed(format!("timed out after {PLUGIN_TIMEOUT:?}")))?
        .map_err(|error| failed(error.to_string()))?;
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    if !output.status.success() {
        let message = answer["msg"].as_str().unwrap_or_default();
        let details = answer["details"].as_str().unwrap_or_default();
        let raw = String::from_utf8_lossy(&output.stderr);
        let parts = [message, details, raw.trim()];
        return Err(failed(parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")));
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn attachment(dir: &Path) -> Attachment {
        Attachment {
            container_id: "box".to_owned(),
            namespace: "/ns".into(),
            interface: "eth0".to_owned(),
            arguments: vec![("A".to_owned(), "1".to_owned())],
            capabilities: BTreeMap::from([("portMappings".to_owned(), json!([1]))]),
            bin_dirs: vec![dir.to_owned()],
            cache_dir: dir.join("cache"),
        }
    }

    fn plugin(dir: &Path, name: &str, script: &str) {
        crate::testing::write_program(&dir.join(name), script);
    }

    #[test]
    fn pod_ips_are_those_of_eth0() {
        let ip = |interface: Value, address: &str| json!({"interface": interface, "address": address});
        let ips = [
            ip(json!(0), "192.0.2.5/24"),
            ip(json!(1), "10.0.0.5/24"),
            ip(json!(1), "10.0.0.6/24"),
            ip(Value::Null, "fd00::5/64"),
        ];
        for result in [
            json!({"interfaces": [{"name": "net1"}, {"name": "eth0"}], "ips": ips}),
            json!({"ip4": {"ip": "10.0.0.5/24"}, "ip6": {"ip": "fd00::5/64"}}),
        ] {
            assert_eq!(json!(addresses(&result)), json!(["10.0.0.5", "fd00::5"]));
        }
    }

    #[tokio::test]
    async fn plugins_are_chained_and_undone_in_reverse() {
        let dir = tempfile::tempdir().expect("temp dir");
        let log = dir.path().join("log");
        let record = format!("cat >> {0}; echo \" $CNI_COMMAND $CNI_ARGS\" >> {0};", log.display());
        plugin(
            dir.path(),
            "first",
            &format!("{record} echo '{{\"ips\":[{{\"address\":\"10.0.0.5/24\"}}]}}'"),
        );
        plugin(
            dir.path(),
            "second",
            &format!("{record} echo '{{\"ips\":[{{\"address\":\"10.0.0.5/24\"}}],\"x\":1}}'"),
        );
        let network = NetworkList::from_value(&json!({"name": "n", "cniVersion": "1.0.0", "plugins": [
            {"type": "first"}, {"type": "second", "capabilities": {"portMappings": true}}
        ]}))
        .expect("a network");
        let attachment = attachment(dir.path());
        let result = add(&network, &attachment).await.expect("add");
        assert_eq!(addresses(&result), ["10.0.0.5".parse::<IpAddr>().expect("an address")]);
        assert_eq!(cached(&attachment.cache_dir), ["box"]);
        delete(&attachment).await.expect("delete");
        delete(&attachment).await.expect("delete again");
        assert!(cached(&attachment.cache_dir).is_empty());
        let text = std::fs::read_to_string(log).expect("read");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert!(lines[1].contains("prevResult") && lines[1].contains("runtimeConfig"), "{}", lines[1]);
        assert!(!lines[0].contains("prevResult") && lines[0].ends_with("ADD A=1"));
        assert!(lines[2].contains("second") && lines[2].ends_with("DEL A=1") && lines[3].contains("first"));
    }

    #[tokio::test]
    async fn a_plugins_error_is_reported() {
        let dir = tempfile::tempdir().expect("temp dir");
        plugin(dir.path(), "bad", "echo '{\"code\":11,\"msg\":\"no addresses left\"}'; exit 1");
        let network = NetworkList::from_value(&json!({"name": "n", "type": "bad"})).expect("a network");
        let error = add(&network, &attachment(dir.path())).await.expect_err("fails");
        assert!(error.to_string().contains("no addresses left"), "{error}");
    }

    #[tokio::test]
    async fn a_missing_plugin_does_not_block_the_teardown() {
        let dir = tempfile::tempdir().expect("temp dir");
        let absent = NetworkList::from_value(&json!({"name": "n", "type": "absent"})).expect("a network");
        assert!(matches!(add(&absent, &attachment(dir.path())).await, Err(CniError::NoPlugin(_))));
        delete(&attachment(dir.path())).await.expect("nothing to undo");
    }
}
