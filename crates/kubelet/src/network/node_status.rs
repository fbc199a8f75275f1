//! Publishes the state of the pod network on the Node, as conditions and annotations. The kubelet
//! does that for kube-proxy too, because it may write only its own Node.

use std::collections::BTreeSet;

use api::types::core::v1::{Node, NodeCondition};
use ipnet::IpNet;
use serde_json::json;

use super::bridge::Bridge;
use super::cni::Connection;
use super::coexistence;
use super::configuration::NetworkList;
use super::proxy_sync::ProxyStatus;
use crate::cluster::{Cluster, ClusterError, EventMessage};

const DEGRADED: &str = "PodNetworkDegraded";
const CHANGED: &str = "PodNetworkChanged";
/// Also tells other nodes that the built-in network uses this node's pod CIDRs.
const MTU_ANNOTATION: &str = "corten.dev/pod-mtu";
const PUBLIC_KEY_ANNOTATION: &str = "corten.dev/wireguard-public-key";
/// The ranges of the Pod IPs outside the node's pod CIDRs, for kube-dns and kube-proxy.
const RANGES_ANNOTATION: &str = "corten.dev/pod-ip-ranges";
const MAX_NAMED_PODS: usize = 5;

/// The pod network of this node, as it is now.
pub(super) struct Observed<'a> {
    pub(super) configuration: Option<NetworkList>,
    pub(super) connections: Vec<Connection>,
    pub(super) proxy: Option<ProxyStatus>,
    pub(super) bridge_name: &'a str,
}

/// The status, reason and message of a condition.
type ConditionState = (&'static str, &'static str, String);

/// Patches what differs.
pub(super) async fn publish(
    cluster: &dyn Cluster,
    node: &Node,
    observed: &Observed<'_>,
) -> Result<(), ClusterError> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    for (key, value) in observed.annotations(node) {
        if annotation(node, key) != value {
            cluster.patch_node(name, &json!({"metadata": {"annotations": {key: value}}})).await?;
        }
    }
    set_condition(cluster, node, DEGRADED, observed.degraded()).await?;
    let changed = observed.changed(node);
    set_condition(cluster, node, CHANGED, changed.clone()).await?;
    if let Some((.., message)) = changed.filter(|_| condition(node, CHANGED).is_none()) {
        cluster.tell_node(name, EventMessage::warning(CHANGED, message));
    }
    Ok(())
}

impl Observed<'_> {
    fn bridge(&self) -> Option<Bridge> {
        let network = self.configuration.as_ref()?;
        Bridge::of(network, network.plugins.first()?)
    }

    fn annotations(&self, node: &Node) -> [(&'static str, Option<String>); 3] {
        let mut networks =
            self.connections.iter().map(|connection| &connection.network).chain(&self.configuration);
        let kept_mtu = annotation(node, MTU_ANNOTATION).filter(|_| networks.any(coexistence::is_built_in));
        let cidrs = pod_cidrs(node);
        let addresses = self.connections.iter().flat_map(|connection| connection.addresses.iter().copied());
        let outside = addresses.filter(|address| !cidrs.iter().any(|cidr| cidr.contains(address)));
        let ranges = BTreeSet::from_iter(outside.map(coexistence::range_of));
        let ranges = Vec::from_iter(ranges.iter().map(IpNet::to_string)).join(",");
        [
            (PUBLIC_KEY_ANNOTATION, self.proxy.as_ref().and_then(|proxy| proxy.wireguard_public_key.clone())),
            (MTU_ANNOTATION, self.bridge().map(|bridge| bridge.mtu.to_string()).or(kept_mtu)),
            (RANGES_ANNOTATION, Some(ranges).filter(|list| !list.is_empty())),
        ]
    }

    /// Only nodes with the built-in bridge get this condition: others probe them.
    fn degraded(&self) -> Option<ConditionState> {
        let proxy = self.proxy.as_ref().filter(|_| self.bridge().is_some())?;
        Some(match proxy.problems.as_slice() {
            [] => (
                "False",
                "PeersReachable",
                "no node is known to be unreachable over the pod network".to_owned(),
            ),
            problems => ("True", "PeersUnreachable", problems.join("; ")),
        })
    }

    fn changed(&self, node: &Node) -> Option<ConditionState> {
        let (current, name) = (self.configuration.as_ref()?, node.metadata.name.as_deref()?);
        let mut pods = coexistence::stranded_pods(current, &self.connections, self.bridge_name);
        pods.extend(coexistence::pods_outside(&pod_cidrs(node), &self.connections));
        let mut named = Vec::from_iter(pods.iter().copied().take(MAX_NAMED_PODS)).join(", ");
        if pods.len() > MAX_NAMED_PODS {
            named = format!("{named} and {} more", pods.len() - MAX_NAMED_PODS);
        }
        let message = format!(
            "new Pods use the CNI network {}, but these are still on the previous one: {named}; recreate them: \
             kubectl delete pods -A --field-selector spec.nodeName={name},spec.hostNetwork=false,\
             status.phase!=Succeeded,status.phase!=Failed",
            current.name
        );
        (!pods.is_empty()).then_some(("True", "PodsOnPreviousNetwork", message))
    }
}

fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    let cidrs = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
    cidrs.filter_map(|text| text.parse().ok()).collect()
}

fn annotation(node: &Node, key: &str) -> Option<String> {
    node.metadata.annotations.as_ref()?.get(key).cloned()
}

fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// Writes or removes a condition, unless its message is up to date.
async fn set_condition(
    cluster: &dyn Cluster,
    node: &Node,
    kind: &str,
    wanted: Option<ConditionState>,
) -> Result<(), ClusterError> {
    let present = condition(node, kind);
    if present.and_then(|condition| condition.message.as_ref())
        == wanted.as_ref().map(|(.., message)| message)
    {
        return Ok(());
    }
    let condition = wanted.map_or(json!({"type": kind, "$patch": "delete"}), |(status, reason, message)| {
        let now = api::metav1::Time(container_runtime::time::now());
        let since =
            present.filter(|old| old.status == status).and_then(|old| old.last_transition_time.as_ref());
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "lastHeartbeatTime": now, "lastTransitionTime": since.unwrap_or(&now),
        })
    });
    let name = node.metadata.name.as_deref().unwrap_or_default();
    cluster.patch_node_status(name, &json!({"status": {"conditions": [condition]}})).await
}
