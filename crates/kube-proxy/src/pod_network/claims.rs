//! The addresses that other nodes may have given to Pods, for the kubelet, which cannot list Nodes.
//!
//! Calico takes the cluster's pod CIDR as its pool, and ignores how that is divided among the nodes.
//! While it runs beside the built-in network, the two must stay out of each other's ranges.

use std::sync::Arc;

use api::types::core::v1::Node;
use ipnet::IpNet;

use super::peer::Peer;

/// The Node annotation in which a kubelet lists the ranges of its Pod IPs outside its pod CIDRs.
const POOLS_ANNOTATION: &str = "corten.dev/pod-ip-ranges";

/// The pod CIDRs of the peers that use the built-in network, as their MTU annotation shows. Of every
/// other pod CIDR, the addresses of the tunnel and of the bridge.
pub(super) fn built_in(own: &Peer, peers: &[Peer]) -> Vec<String> {
    let mut cidrs = Vec::new();
    for (node, has_pods) in peers.iter().map(|peer| (peer, peer.mtu.is_some())).chain([(own, false)]) {
        for cidr in &node.pod_cidrs {
            let length = if has_pods { cidr.prefix_len() } else { cidr.max_prefix_len() - 1 };
            cidrs.extend(IpNet::new(cidr.network(), length).ok());
        }
    }
    IpNet::aggregate(&cidrs).iter().map(IpNet::to_string).collect()
}

/// The ranges of other nodes' Pod IPs that overlap this node's pod CIDRs, and the names of those nodes.
pub(super) fn foreign(own: &Peer, nodes: &[Arc<Node>]) -> (Vec<String>, Vec<String>) {
    let (mut ranges, mut names) = (Vec::new(), Vec::new());
    for node in nodes.iter().filter(|node| node.metadata.name.as_ref() != Some(&own.name)) {
        let mut pools = foreign_pools(node);
        pools.retain(|range| own.pod_cidrs.iter().any(|cidr| cidr.contains(range) || range.contains(cidr)));
        names.extend(node.metadata.name.clone().filter(|_| !pools.is_empty()));
        ranges.append(&mut pools);
    }
    names.sort();
    (IpNet::aggregate(&ranges).iter().map(IpNet::to_string).collect(), names)
}

/// The ranges in a Node's annotation. Kubelets publish none wider than /24 or /64.
pub(super) fn foreign_pools(node: &Node) -> Vec<IpNet> {
    let listed = node.metadata.annotations.as_ref().and_then(|all| all.get(POOLS_ANNOTATION));
    let ranges =
        listed.into_iter().flat_map(|list| list.split(',')).filter_map(|text| text.parse::<IpNet>().ok());
    ranges.filter(|range| range.prefix_len() >= if range.addr().is_ipv4() { 24 } else { 64 }).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_side_learns_the_ranges_of_the_other() {
        let node = |number: u8, annotations: Value| {
            let metadata = json!({"name": number.to_string(), "annotations": annotations});
            let spec = json!({"podCIDRs": [format!("10.244.{number}.0/24")]});
            Arc::new(
                serde_json::from_value::<Node>(json!({"metadata": metadata, "spec": spec})).expect("a Node"),
            )
        };
        let nodes = [
            node(1, json!({POOLS_ANNOTATION: "10.244.3.0/24,10.244.77.0/24,10.0.0.0/8,nonsense"})),
            node(3, json!({"corten.dev/pod-mtu": "1450"})),
            node(5, json!({})),
        ];
        let peers = Vec::from_iter(nodes.iter().map(|node| Peer::of(node)));
        assert_eq!(built_in(&peers[0], &peers[1..]), ["10.244.1.0/31", "10.244.3.0/24", "10.244.5.0/31"]);
        assert_eq!(foreign(&peers[1], &nodes), (vec!["10.244.3.0/24".to_owned()], vec!["1".to_owned()]));
        assert_eq!(foreign(&peers[2], &nodes), Default::default());
    }
}
