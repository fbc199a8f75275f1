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
//! Like certificates, the file is read at each new connection. The kubelet keeps it ([`keep`]).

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
        let servers: String =
            receiver.borrow_and_update().iter().map(|server| format!("{server}\n")).collect();
        if let Err(error) = replace(file, &servers) {
            tracing::warn!(file = %file.display(), %error, "cannot write the API server list");
        }
    }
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
    fn the_extension_of_a_kubeconfig_names_the_file() {
        let named = |extensions: Value| file(Some(&extensions));
        let others = json!({"name": "cluster_info", "extension": {"provider": "minikube.sigs.k8s.io"}});
        let own = json!({"name": EXTENSION, "extension": {"file": "/a/b"}});
        assert_eq!(named(json!([others, own])), Some("/a/b".into()));
        assert_eq!(named(json!([others])), None);
        assert_eq!(file(None), None);
    }
}
