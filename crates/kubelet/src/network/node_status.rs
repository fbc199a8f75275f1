//! Publishes kube-proxy's view of the pod network on the Node: the `PodNetworkDegraded` condition,
//! the WireGuard public key and the MTU. The kubelet does it, because it may write only its own Node.

use api::types::core::v1::Node;
use serde_json::json;

use super::proxy_sync::ProxyStatus;
use crate::cluster::{Cluster, ClusterError};

const CONDITION: &str = "PodNetworkDegraded";
const MTU_ANNOTATION: &str = "corten.dev/pod-mtu";
const PUBLIC_KEY_ANNOTATION: &str = "corten.dev/wireguard-public-key";

/// Patches what differs. Only nodes with the built-in bridge get the condition: others probe them.
pub(super) async fn publish(
    cluster: &dyn Cluster,
    node: &Node,
    status: Option<ProxyStatus>,
    bridge_mtu: Option<u32>,
) -> Result<(), ClusterError> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let (problems, key) = status.map(|status| (status.problems, status.wireguard_public_key)).unzip();
    for (annotation, value) in
        [(PUBLIC_KEY_ANNOTATION, key.flatten()), (MTU_ANNOTATION, bridge_mtu.map(|mtu| mtu.to_string()))]
    {
        if node.metadata.annotations.as_ref().and_then(|all| all.get(annotation)) != value.as_ref() {
            cluster.patch_node(name, &json!({"metadata": {"annotations": {annotation: value}}})).await?;
        }
    }
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let present = conditions.find(|condition| condition.type_ == CONDITION);
    let wanted = problems.filter(|_| bridge_mtu.is_some()).map(|problems| match problems.as_slice() {
        [] => {
            ("False", "PeersReachable", "no node is known to be unreachable over the pod network".to_owned())
        }
        _ => ("True", "PeersUnreachable", problems.join("; ")),
    });
    if present.and_then(|condition| condition.message.as_ref())
        == wanted.as_ref().map(|(.., message)| message)
    {
        return Ok(());
    }
    let condition =
        wanted.map_or(json!({"type": CONDITION, "$patch": "delete"}), |(status, reason, message)| {
            let now = api::metav1::Time(container_runtime::time::now());
            let since =
                present.filter(|old| old.status == status).and_then(|old| old.last_transition_time.as_ref());
            json!({
                "type": CONDITION, "status": status, "reason": reason, "message": message,
                "lastHeartbeatTime": now, "lastTransitionTime": since.unwrap_or(&now),
            })
        });
    cluster.patch_node_status(name, &json!({"status": {"conditions": [condition]}})).await
}
