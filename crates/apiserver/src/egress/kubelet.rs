//! Channels to the kubelets, with the API server's client certificate.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::{Object, Status};
use client::failover::tunnel;
use client::{ClientFiles, Stream};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::Uri;
use parking_lot::Mutex;
use serde_json::Value;
use tonic::transport::Channel;

use super::reverse_tunnel::ReverseTunnels;
use crate::storage::watch_cache::WatchCache;

/// The node service of one kubelet.
pub type NodeClient = wire::node::node_client::NodeClient<Channel>;

/// The order in which a node's addresses are tried.
const PREFERRED: [&str; 5] = ["InternalIP", "ExternalIP", "Hostname", "InternalDNS", "ExternalDNS"];
/// Where a kubelet listens if its node does not say.
const DEFAULT_PORT: i64 = 10_250;
/// A kubelet that cannot be dialled within this time needs a tunnel.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node's tunnel is tried alone, before the node is dialled too.
const TUNNEL_HEAD_START: Duration = Duration::from_millis(500);

/// The ways to the nodes. Channels are opened when wanted and kept.
pub struct Kubelets {
    files: ClientFiles,
    channels: Mutex<HashMap<String, Channel>>,
    tunnels: Arc<ReverseTunnels>,
}

impl Kubelets {
    /// Ways to kubelets whose certificates the CA in `files` signed.
    #[must_use]
    pub fn new(files: ClientFiles) -> Self {
        Self { files, channels: Mutex::default(), tunnels: Arc::default() }
    }

    /// The way to a node by name.
    ///
    /// # Errors
    /// The node does not exist or has no address.
    pub fn node(&self, cache: &WatchCache, name: &str) -> Result<NodeClient, Status> {
        let uri = uri_of(cache, name)?;
        let key = format!("{name} {uri}");
        if let Some(channel) = self.channels.lock().get(&key) {
            return Ok(client_over(channel.clone()));
        }
        let channel = self.channel(name, &uri)?;
        self.channels.lock().insert(key, channel.clone());
        Ok(client_over(channel))
    }

    /// Like [`Kubelets::node`], on a connection of its own, for streams whose pace a user sets.
    ///
    /// The streams of a connection share one HTTP/2 flow-control window, so a few stalled ones would
    /// block every other session and webhook call to the node.
    pub(crate) fn dedicated(&self, cache: &WatchCache, name: &str) -> Result<NodeClient, Status> {
        self.new_channel(cache, name).map(client_over)
    }

    /// A channel to a node that is not kept.
    pub(crate) fn new_channel(&self, cache: &WatchCache, name: &str) -> Result<Channel, Status> {
        self.channel(name, &uri_of(cache, name)?)
    }

    pub(crate) fn tunnels(&self) -> &ReverseTunnels {
        &self.tunnels
    }

    /// Whether a node's kubelet answers at the node's address. If it does, its tunnel is closed.
    pub(crate) async fn can_dial(&self, cache: &WatchCache, name: &str) -> Result<bool, Status> {
        let uri: Uri = uri_of(cache, name)?.parse().map_err(Status::internal)?;
        let files = self.files_for(name);
        let dialled = tokio::time::timeout(PROBE_TIMEOUT, tunnel::dial(&uri, &files)).await;
        let answers = matches!(dialled, Ok(Ok(_)));
        if answers {
            self.tunnels.forget(name);
        }
        Ok(answers)
    }

    fn channel(&self, name: &str, uri: &str) -> Result<Channel, Status> {
        let uri: Uri = uri.parse().map_err(Status::internal)?;
        let (tunnels, name, files) = (Arc::clone(&self.tunnels), name.to_owned(), self.files_for(name));
        Ok(tunnel::channel(uri.clone(), move || {
            connect(Arc::clone(&tunnels), name.clone(), uri.clone(), files.clone())
        }))
    }

    /// A kubelet's certificate is for its node's name, whatever the address.
    fn files_for(&self, name: &str) -> ClientFiles {
        ClientFiles { server_name: Some(name.to_owned()), ..self.files.clone() }
    }
}

/// A node with a tunnel is dialled too: it may have left the NAT, or run an earlier release again.
async fn connect(
    tunnels: Arc<ReverseTunnels>,
    node: String,
    uri: Uri,
    files: ClientFiles,
) -> io::Result<Box<dyn Stream>> {
    if !tunnels.is_used_by(&node) {
        return tunnel::dial(&uri, &files).await;
    }
    let reversed = tunnels.connect(&node, &uri, &files);
    let dialled = async {
        tokio::time::sleep(TUNNEL_HEAD_START).await;
        tunnel::dial(&uri, &files).await
    };
    let mut attempts: FuturesUnordered<_> = [reversed.boxed(), dialled.boxed()].into_iter().collect();
    let mut errors = Vec::new();
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(stream) => return Ok(stream),
            Err(error) => errors.push(error.to_string()),
        }
    }
    Err(io::Error::other(format!(
        "neither its address nor its tunnel leads to the kubelet: {}",
        errors.join("; ")
    )))
}

fn uri_of(cache: &WatchCache, name: &str) -> Result<String, Status> {
    let found = cache.resource("", "nodes").get("", name);
    let node = found.ok_or_else(|| Status::not_found("", "nodes", name))?;
    let node = node.object().map_err(Status::internal)?;
    let (host, port) = endpoint(&node).ok_or_else(|| {
        Status::internal(format!("node {name:?} has no address, so its kubelet cannot be reached"))
    })?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    Ok(format!("https://{host}:{port}"))
}

fn client_over(channel: Channel) -> NodeClient {
    NodeClient::new(channel).max_decoding_message_size(16 << 20)
}

fn endpoint(node: &Object) -> Option<(String, i64)> {
    let addresses = node.at(&["status", "addresses"])?.as_array()?;
    let of_type = |wanted: &&str| addresses.iter().find(|one| one["type"] == **wanted);
    let address = PREFERRED.iter().find_map(of_type)?["address"].as_str()?.to_owned();
    let port = node.at(&["status", "daemonEndpoints", "kubeletEndpoint", "Port"]).and_then(Value::as_i64);
    Some((address, port.filter(|port| *port > 0).unwrap_or(DEFAULT_PORT)))
}
