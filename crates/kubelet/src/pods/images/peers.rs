//! Finds other nodes that have an image (`--share-images`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::types::core::v1::Node;
use client::ClientFiles;
use container_runtime::images::peer::Peer;
use container_runtime::time::monotonic;
use oci_client::Reference;
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;

use crate::cluster::{self, Cluster};

/// How many nodes are asked for an image.
const MOST: usize = 3;
/// So long other nodes are asked before a registry that did not answer: to wait for it each
/// time would cost some ten seconds a pull.
const SILENCE: Duration = Duration::from_secs(60);

/// The way to other nodes.
pub struct Peers {
    cluster: Arc<dyn Cluster>,
    node: String,
    files: ClientFiles,
    /// They may also say what a name means.
    give_names: bool,
    /// Until when a registry counts as silent.
    silent: Mutex<HashMap<String, Instant>>,
}

impl Peers {
    /// The nodes of a cluster but our own, reached with a node's certificate.
    #[must_use]
    pub fn new(cluster: Arc<dyn Cluster>, node: &str, files: ClientFiles, give_names: bool) -> Self {
        Self { cluster, node: node.to_owned(), files, give_names, silent: Mutex::default() }
    }

    /// Whether they may say what a name of a registry means, now that it does not answer.
    pub(super) fn name_for(&self, registry: &str) -> bool {
        self.silent.lock().insert(registry.to_owned(), monotonic() + SILENCE);
        self.give_names
    }

    /// Whether a registry did not answer a short time ago, and they may speak for it.
    pub(super) fn name_before(&self, registry: &str) -> bool {
        self.give_names && self.silent.lock().get(registry).is_some_and(|until| monotonic() < *until)
    }

    /// A few nodes whose status says that they have an image, any of them first.
    pub(super) async fn having(&self, reference: &Reference) -> Vec<Peer> {
        let nodes = match cluster::list::<Node>(self.cluster.as_ref(), "", "").await {
            Ok(nodes) => nodes,
            Err(error) => {
                tracing::warn!(%error, "cannot list Nodes for image sharing");
                return Vec::new();
            }
        };
        let others = nodes.iter().filter(|node| node.metadata.name.as_ref() != Some(&self.node));
        let mut found: Vec<Peer> = others.filter_map(|node| self.peer(node, reference)).collect();
        found.shuffle(&mut rand::rng());
        found.truncate(MOST);
        found
    }

    fn peer(&self, node: &Node, reference: &Reference) -> Option<Peer> {
        let (name, image) = (node.metadata.name.clone()?, image_of(node, reference)?);
        // A kubelet's certificate is for its node's name, whatever the address.
        let files = ClientFiles { server_name: Some(name.clone()), ..self.files.clone() };
        let channel = client::grpc_channel(&address(node)?, files).ok()?;
        Some(Peer::new(name, image, channel))
    }
}

/// The name under which a ready node has an image.
fn image_of(node: &Node, reference: &Reference) -> Option<String> {
    let status = node.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == "Ready" && condition.status == "True")?;
    let whole = reference.whole();
    let digest = reference.digest().map(|digest| format!("@{digest}"));
    let is_meant =
        |name: &&String| **name == whole || digest.as_ref().is_some_and(|digest| name.ends_with(digest));
    status.images.iter().flatten().flat_map(|image| image.names.iter().flatten()).find(is_meant).cloned()
}

fn address(node: &Node) -> Option<String> {
    let status = node.status.as_ref()?;
    let addresses = status.addresses.as_deref().unwrap_or_default();
    let internal = addresses.iter().find(|address| address.type_ == "InternalIP");
    let host = &internal.or_else(|| addresses.first())?.address;
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(format!("https://{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::standalone::Standalone;

    #[test]
    fn a_silent_registry_is_asked_last() {
        let files = ClientFiles { trust: client::Trust::System, identity: None, server_name: None };
        for give_names in [true, false] {
            let peers = Peers::new(Arc::new(Standalone), "n", files.clone(), give_names);
            assert!(!peers.name_before("a"));
            assert_eq!(peers.name_for("a"), give_names);
            assert_eq!((peers.name_before("a"), peers.name_before("b")), (give_names, false));
        }
    }

    #[test]
    fn who_has_an_image() {
        let node = |ready: &str, names: &[&str]| -> Node {
            serde_json::from_value(json!({"metadata": {"name": "n"}, "status": {
                "addresses": [{"type": "Hostname", "address": "n"}, {"type": "InternalIP", "address": "fd00::1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
                "conditions": [{"type": "Ready", "status": ready}],
                "images": [{"names": ["other/x:1"]}, {"names": names}]}}))
            .expect("a node")
        };
        let digest = format!("sha256:{}", "0".repeat(64));
        let by_digest = format!("docker.io/library/a@{digest}");
        let cases = [
            ("a:1", "True", "docker.io/library/a:1", true),
            ("a:1", "False", "docker.io/library/a:1", false),
            ("a:2", "True", "docker.io/library/a:1", false),
            (by_digest.as_str(), "True", by_digest.as_str(), true),
            (by_digest.as_str(), "True", "docker.io/library/a:1", false),
        ];
        for (wanted, ready, has, expected) in cases {
            let found = image_of(&node(ready, &[has]), &wanted.parse().expect("a reference"));
            assert_eq!(found.as_deref(), expected.then_some(has), "{wanted} of {has}");
        }
        assert_eq!(address(&node("True", &[])).as_deref(), Some("https://[fd00::1]:10250"));
    }
}
