//! The cluster's Nodes: their names, and the addresses that may send queries (RFC 5358). Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::types::core::v1::Node;
use hickory_proto::rr::Name;
use ipnet::IpNet;

use crate::config_map::parse_name;

/// The Node annotation in which a kubelet lists the ranges of its Pod IPs outside its pod CIDRs.
const POD_IP_RANGES: &str = "corten.dev/pod-ip-ranges";

/// Node names and allowed clients.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NodeIndex {
    pub(crate) names: BTreeMap<Name, Vec<IpAddr>>,
    /// Sorted and disjoint.
    allowed: Vec<IpNet>,
}

impl NodeIndex {
    /// Allows the Nodes' addresses, pod CIDRs and other Pod IPs besides `allowed`.
    #[must_use]
    pub fn new(nodes: &[Arc<Node>], mut allowed: Vec<IpNet>) -> Self {
        let mut names = BTreeMap::<Name, Vec<IpAddr>>::new();
        for node in nodes {
            let cidrs =
                node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
            allowed.extend(cidrs.filter_map(|text| text.parse::<IpNet>().ok()));
            let listed = node.metadata.annotations.as_ref().and_then(|all| all.get(POD_IP_RANGES));
            let ranges = listed
                .into_iter()
                .flat_map(|list| list.split(','))
                .filter_map(|text| text.parse::<IpNet>().ok());
            // Kubelets publish nothing wider, and one Node must not open the resolver to everyone.
            allowed.extend(
                ranges.filter(|range| range.prefix_len() >= if range.addr().is_ipv4() { 24 } else { 64 }),
            );
            for entry in node.status.iter().flat_map(|status| status.addresses.iter().flatten()) {
                let Ok(address) = entry.address.parse::<IpAddr>() else { continue };
                allowed.push(address.into());
                if entry.type_ == "InternalIP"
                    && let Some(Ok(name)) = node.metadata.name.as_deref().map(parse_name)
                {
                    names.entry(name).or_default().push(address);
                }
            }
        }
        Self { names, allowed: IpNet::aggregate(&allowed) }
    }

    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        let after = self.allowed.partition_point(|cidr| cidr.network() <= client);
        client.is_loopback() || self.allowed[..after].last().is_some_and(|cidr| cidr.contains(&client))
    }
}
