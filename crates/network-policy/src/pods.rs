//! The addresses and ports of a Pod.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::types::core::v1::{ContainerPort, Pod};

/// The IPs in a Pod's status.
pub fn pod_ips(pod: &Pod) -> BTreeSet<IpAddr> {
    let texts = pod
        .status
        .iter()
        .flat_map(|status| status.pod_ips.iter().flatten().map(|entry| &entry.ip).chain(&status.pod_ip));
    texts.filter_map(|text| text.parse().ok()).collect()
}

/// The declared ports of all containers, sidecars included.
pub fn container_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    let containers =
        pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    containers.flat_map(|container| container.ports.iter().flatten())
}
