//! A node as a member of the pod network.

use std::net::IpAddr;

use api::types::core::v1::Node;
use ipnet::IpNet;

use crate::objects;

/// The Node annotation in which each kubelet publishes its node's key.
const PUBLIC_KEY_ANNOTATION: &str = "corten.dev/wireguard-public-key";
/// The Node annotation in which each kubelet publishes the MTU of its Pods.
const MTU_ANNOTATION: &str = "corten.dev/pod-mtu";
/// The Node condition of kubelets that use the built-in network.
const CONDITION: &str = "PodNetworkDegraded";

/// The fields of a Node that the pod network depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The Node's name.
    pub name: String,
    /// Its IP of each family. Tunnels use the first.
    pub addresses: Vec<IpAddr>,
    /// Its pod CIDRs.
    pub pod_cidrs: Vec<IpNet>,
    /// Its WireGuard public key, not validated.
    pub public_key: Option<String>,
    /// The MTU of its Pods.
    pub mtu: Option<u32>,
    /// Whether it is Ready and has the built-in bridge, and so should answer probes.
    pub answers_probes: bool,
}

impl Peer {
    /// Reads a Node.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        let is_ready = objects::condition(node, "Ready").is_some_and(|ready| ready.status == "True");
        let annotation = |name| node.metadata.annotations.as_ref()?.get(name);
        Self {
            name: node.metadata.name.clone().unwrap_or_default(),
            addresses: objects::node_ips(node),
            pod_cidrs: objects::pod_cidrs(node),
            public_key: annotation(PUBLIC_KEY_ANNOTATION).cloned(),
            mtu: annotation(MTU_ANNOTATION).and_then(|text| text.parse().ok()),
            answers_probes: is_ready && objects::condition(node, CONDITION).is_some(),
        }
    }

    /// Its IP of the same family as `other`.
    pub(super) fn address_like(&self, other: IpAddr) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|address| address.is_ipv4() == other.is_ipv4())
    }

    /// The MTU of routes to it, if it is smaller than this node's. Path MTU discovery is not enough:
    /// br_netfilter reassembles a Pod's IPv6 fragments, and splits them again by the route's MTU.
    pub(super) fn route_mtu(&self, own: &Self) -> Option<u32> {
        self.mtu.filter(|mtu| *mtu >= 1280 && Some(*mtu) < own.mtu)
    }

    /// Each pod CIDR with the node's IP of that family.
    pub(super) fn direct_routes(&self) -> impl Iterator<Item = (IpNet, IpAddr)> {
        self.pod_cidrs.iter().filter_map(|cidr| Some((*cidr, self.address_like(cidr.addr())?)))
    }

    /// The addresses of its bridge: the first host of each pod CIDR.
    pub(super) fn gateways(&self) -> impl Iterator<Item = IpAddr> {
        self.pod_cidrs.iter().filter_map(|cidr| cidr.hosts().find(|host| *host != cidr.network()))
    }
}
