//! API server failover: keeps the list of a highly available cluster's servers current.
//!
//! A kubeconfig names one server. Ours may add a file with all of them, a URL a line:
//!
//! ```yaml
//! clusters:
//!   - name: kubernetes
//!     cluster:
//!       server: https://10.0.0.1:6443
//!       extensions:
//!         - name: corten.dev/api-servers
//!           extension: {file: /var/lib/kubelet/api-servers}
//! ```
//!
//! Like certificates, the file is read at each new connection. The kubelet keeps it ([`keep`]). Servers
//! that have left the cluster follow after an empty line: one of them may come back with the restored store.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use api::types::discovery::v1::EndpointSlice;
use tokio::sync::watch as latest;

use crate::informer::{Informer, Scope};
pub use crate::server_list::EXTENSION;
use crate::verbs::Client;

/// The service whose endpoints are the API servers, and its namespace.
const SERVICE: (&str, &str) = ("kubernetes", "default");
/// How many servers that have left the cluster stay in the file.
const MAX_FORMER_SERVERS: usize = 8;

/// Watches the URLs of the ready API servers; empty until the first list.
#[must_use]
pub fn follow(client: &Client) -> latest::Receiver<Vec<String>> {
    let (name, namespace) = SERVICE;
    let scope = Scope {
        namespace: namespace.to_owned(),
        fields: format!("metadata.name={name}"),
        ..Scope::default()
    };
    let slices: Arc<Informer<EndpointSlice>> = Informer::start(client, scope);
    let (sender, receiver) = latest::channel(Vec::new());
    let wanted = sender.clone();
    slices.subscribe(move |change| {
        let servers = change.new.map(|slice| ready(slice)).unwrap_or_default();
        sender.send_if_modified(|known| {
            // The EndpointSlice is briefly empty while the first server starts.
            let changed = !servers.is_empty() && *known != servers;
            if changed {
                *known = servers;
            }
            changed
        });
    });
    crate::tasks::spawn_task(async move {
        wanted.closed().await;
        drop(slices);
    });
    receiver
}

/// Keeps `file` up to date with the API servers' URLs.
pub async fn keep(client: &Client, file: &Path) {
    let mut receiver = follow(client);
    while receiver.changed().await.is_ok() {
        let known = std::fs::read_to_string(file).unwrap_or_default();
        let servers = with_former_servers(&receiver.borrow_and_update(), &known);
        if let Err(error) = replace(file, &servers) {
            tracing::warn!(file = %file.display(), %error, "cannot write the API server list");
        }
    }
}

/// The file's text: the `current` servers, then the others of the `known` text, the latest to leave first.
fn with_former_servers(current: &[String], known: &str) -> String {
    let has_left = |line: &&str| line.starts_with("https://") && !current.iter().any(|server| server == line);
    let former: Vec<&str> = known.lines().map(str::trim).filter(has_left).take(MAX_FORMER_SERVERS).collect();
    let separator = (!former.is_empty()).then_some("");
    let lines = current.iter().map(String::as_str).chain(separator).chain(former);
    lines.map(|line| format!("{line}\n")).collect()
}

/// The ready servers of a slice.
fn ready(slice: &EndpointSlice) -> Vec<String> {
    let ports = slice.ports.iter().flatten();
    let port = ports.filter_map(|port| u16::try_from(port.port?).ok()).next().unwrap_or(443);
    let endpoints = slice.endpoints.iter().flatten();
    let ready = endpoints
        .filter(|entry| entry.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true));
    let addresses = ready.flat_map(|entry| &entry.addresses).filter_map(|text| text.parse::<IpAddr>().ok());
    addresses.map(|address| format!("https://{}", SocketAddr::new(address, port))).collect()
}

fn replace(file: &Path, text: &str) -> std::io::Result<()> {
    if std::fs::read_to_string(file).is_ok_and(|known| known == text) {
        return Ok(());
    }
    let temporary = file.with_extension("new");
    std::fs::write(&temporary, text)?;
    std::fs::rename(&temporary, file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_list::{file, read};
    use serde_json::{Value, json};

    #[test]
    fn servers_go_through_their_file() {
        let slice = json!({
            "metadata": {"name": "kubernetes"}, "addressType": "IPv4",
            "endpoints": [
                {"addresses": ["10.0.0.1"], "conditions": {"ready": true}},
                {"addresses": ["10.0.0.2"], "conditions": {"ready": false}},
                {"addresses": ["fd00::3"]},
            ],
            "ports": [{"name": "https", "port": 6443}],
        });
        let found = ready(&serde_json::from_value(slice).expect("a slice"));
        assert_eq!(found, ["https://10.0.0.1:6443", "https://[fd00::3]:6443"]);
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("api-servers");
        assert!(read(&path).is_empty());
        replace(&path, &found.join("\n")).expect("writes");
        let mut servers: Vec<_> = read(&path).iter().map(ToString::to_string).collect();
        servers.sort_unstable();
        assert_eq!(servers, ["https://10.0.0.1:6443/", "https://[fd00::3]:6443/"]);
    }

    #[test]
    fn servers_that_left_are_remembered_and_tried_last() {
        let urls = |hosts: &[u8]| -> Vec<String> {
            hosts.iter().map(|host| format!("https://10.0.0.{host}:6443/")).collect()
        };
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("api-servers");
        let mut text = String::new();
        let mut servers_after = |hosts: &[u8]| -> Vec<String> {
            text = with_former_servers(&urls(hosts), &text);
            replace(&path, &text).expect("writes");
            read(&path).iter().map(ToString::to_string).collect()
        };
        assert_eq!(servers_after(&[1]), urls(&[1]));
        assert_eq!(servers_after(&[2]), urls(&[2, 1]));
        assert_eq!(servers_after(&[3]), urls(&[3, 2, 1]));
        assert_eq!(servers_after(&[1]), urls(&[1, 3, 2]));
        let longest = (4..30).map(|host| servers_after(&[host]).len()).max();
        assert_eq!(longest, Some(1 + MAX_FORMER_SERVERS));
    }

    #[test]
    fn the_extension_of_a_kubeconfig_names_the_file() {
        let named = |extensions: Value| file(Some(&extensions));
        let others = json!({"name": "cluster_info", "extension": {"provider": "minikube.sigs.k8s.io"}});
        let own = json!({"name": EXTENSION, "extension": {"file": "/a/b"}});
        assert_eq!(named(json!([others, own])), Some("/a/b".into()));
        assert_eq!(named(json!([others])), None);
        assert_eq!(file(None), None);
    }
}
