//! The fields that kube-proxy reads of Nodes and Pods.

use std::net::IpAddr;

use api::types::core::v1::{Node, NodeCondition};
use ipnet::IpNet;
use network_policy::cidr;
pub(crate) use network_policy::pods::{container_ports, pod_ips};

/// A Node's first InternalIP of each family, the primary one first.
pub(crate) fn node_ips(node: &Node) -> Vec<IpAddr> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let internal = addresses.filter(|address| address.type_ == "InternalIP");
    let mut ips: Vec<IpAddr> = internal.filter_map(|address| address.address.parse().ok()).collect();
    ips.dedup_by_key(|address| address.is_ipv4());
    ips.truncate(2);
    ips
}

pub(crate) fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    let texts = node.spec.iter().flat_map(|spec| spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten()));
    let mut cidrs: Vec<IpNet> = texts.filter_map(|text| cidr::parse(text)).collect();
    cidrs.dedup();
    cidrs
}

pub(crate) fn zone(node: &Node) -> Option<String> {
    node.metadata.labels.as_ref()?.get("topology.kubernetes.io/zone").cloned()
}

pub(crate) fn condition<'a>(node: &'a Node, name: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == name)
}
