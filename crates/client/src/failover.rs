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
//! So do servers that [`announce`] themselves to the kubelet.
//!
//! A kubeconfig that is copied to other machines has `extension: {servers: [URL, ...]}` instead, which
//! only kubectl reads.

pub mod tunnel;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use api::types::discovery::v1::EndpointSlice;
use tokio::sync::watch as latest;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::informer::{Informer, Scope};
pub use crate::server_list::EXTENSION;
use crate::verbs::Client;

/// The service whose endpoints are the API servers, and its namespace.
const SERVICE: (&str, &str) = ("kubernetes", "default");
/// The kubelet's gRPC method for [`announce`]. It has no messages.
pub const ANNOUNCE_PATH: &str = "/corten.node.v1.Failover/Announce";
/// The header of an API server's response to `/version` with the URLs of all ready ones, separated by spaces.
pub const SERVERS_HEADER: &str = "corten-api-servers";
/// The metadata key with the announced `ADDRESS:PORT`.
const ANNOUNCED_SERVER: &str = "corten-api-server";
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
        let servers = receiver.borrow_and_update().clone();
        if let Err(error) = remember(file, &servers) {
            tracing::warn!(file = %file.display(), %error, "cannot write the API server list");
        }
    }
}

/// Records the API server's [cluster ID](crate::cluster_id) in `file`, unless that exists. An API server of
/// release 0.2 or earlier has none.
///
/// # Errors
/// The server does not answer, or the file cannot be read or written.
pub async fn record_cluster(client: &Client, file: &Path) -> std::io::Result<()> {
    if file.try_exists()? {
        return Ok(());
    }
    let request = http::Request::get("/version").body(tonic::body::Body::empty());
    let response = client.service().oneshot(request.map_err(std::io::Error::other)?).await;
    let response = response.map_err(std::io::Error::other)?;
    if !response.status().is_success() {
        return Err(std::io::Error::other(format!("the API server answered {}", response.status())));
    }
    let Some(id) = response.headers().get(crate::cluster_id::HEADER) else { return Ok(()) };
    atomic_file::replace_shared(file, &[id.as_bytes(), b"\n"].concat(), 0o644)
}

/// Writes the `current` servers to `file`, and keeps those that it had as former ones.
///
/// # Errors
/// The file cannot be written.
pub fn remember(file: &Path, current: &[String]) -> std::io::Result<()> {
    let known = std::fs::read_to_string(file).unwrap_or_default();
    replace(file, &with_former_servers(current, &known))
}

/// The URLs in `file`, the former servers last; none if it cannot be read.
#[must_use]
pub fn known_servers(file: &Path) -> Vec<String> {
    std::fs::read_to_string(file).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

/// Like [`known_servers`], without the former ones.
#[must_use]
pub fn current_servers(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().take_while(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// The URLs in the `extensions` of a kubeconfig's cluster, if it has such a list.
#[must_use]
pub fn listed_servers(extensions: &serde_json::Value) -> Option<Vec<String>> {
    let ours = extensions.as_array()?.iter().find(|entry| entry["name"] == EXTENSION)?;
    let servers = ours["extension"]["servers"].as_array()?;
    Some(servers.iter().filter_map(|server| server.as_str()).map(str::to_owned).collect())
}

/// Asks a kubelet to add `server` to its list. One of release 0.2 answers `Unimplemented`.
///
/// # Errors
/// The kubelet cannot be reached, or refuses.
pub async fn announce(kubelet: Channel, server: SocketAddr) -> Result<(), tonic::Status> {
    let request = http::Request::post(ANNOUNCE_PATH)
        .header(http::header::CONTENT_TYPE, "application/grpc")
        .header(ANNOUNCED_SERVER, server.to_string())
        .body(tonic::body::Body::empty())
        .map_err(|error| tonic::Status::internal(error.to_string()))?;
    let response =
        kubelet.oneshot(request).await.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
    let status = tonic::Status::from_header_map(response.headers());
    status.filter(|status| status.code() != tonic::Code::Ok).map_or(Ok(()), Err)
}

/// Adds the server of an [`announce`] request to `file`. The caller has checked that an API server sent it.
///
/// # Errors
/// The request has no valid address, or the file cannot be written.
pub fn accept_announcement(headers: &http::HeaderMap, file: &Path) -> std::io::Result<()> {
    let server =
        headers.get(ANNOUNCED_SERVER).and_then(|value| value.to_str().ok()?.parse::<SocketAddr>().ok());
    let server = server.ok_or_else(|| std::io::Error::other("the request has no valid address"))?;
    let (url, known) = (format!("https://{server}"), std::fs::read_to_string(file).unwrap_or_default());
    if known.lines().any(|line| line == url) {
        return Ok(());
    }
    let (current, former) = known.split_once("\n\n").unwrap_or((known.as_str(), ""));
    let current: Vec<String> = current.split_whitespace().map(str::to_owned).collect();
    replace(file, &with_former_servers(&current, &format!("{url}\n{former}")))
}

/// The file's text: the `current` servers, then the others of the `known` text, the latest to leave first.
fn with_former_servers(current: &[String], known: &str) -> String {
    let has_left = |line: &&str| line.starts_with("https://") && !current.iter().any(|server| server == line);
    let former: Vec<&str> = known.lines().map(str::trim).filter(has_left).take(MAX_FORMER_SERVERS).collect();
    let separator = (!former.is_empty()).then_some("");
    let lines = current.iter().map(String::as_str).chain(separator).chain(former);
    lines.map(|line| format!("{line}\n")).collect()
}

/// The URLs of the ready API servers in the EndpointSlice of the `kubernetes` Service.
#[must_use]
pub fn ready(slice: &EndpointSlice) -> Vec<String> {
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
    atomic_file::replace_shared(file, text.as_bytes(), 0o644)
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
    fn an_announced_server_is_added_once() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("api-servers");
        replace(&path, "https://10.0.0.1:6443\n\nhttps://10.0.0.2:6443\n").expect("writes");
        for (server, is_valid) in [("10.0.0.3:6443", true), ("10.0.0.3:6443", true), ("example.com/a", false)]
        {
            let mut headers = http::HeaderMap::new();
            headers.insert(ANNOUNCED_SERVER, http::HeaderValue::from_static(server));
            assert_eq!(accept_announcement(&headers, &path).is_ok(), is_valid, "{server}");
        }
        let text = std::fs::read_to_string(&path).expect("reads");
        assert_eq!(text, "https://10.0.0.1:6443\n\nhttps://10.0.0.3:6443\nhttps://10.0.0.2:6443\n");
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
