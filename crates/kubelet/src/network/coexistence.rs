//! Two pod networks on one node: the built-in one, and that of an add-on which was installed or
//! removed while Pods ran. Pods are never restarted for it, and no two get the same IP.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;

use super::cni::Connection;
use super::conf_dir::{OWN_CONFIGURATION, OWN_NAME};
use super::configuration::NetworkList;
use super::ipam::HostLocalIpam;
use super::proxy_sync::ProxyStatus;

/// The defaults of the plugins `host-local` and `bridge`.
const HOST_LOCAL_DIRECTORY: &str = "/var/lib/cni/networks";
const DEFAULT_BRIDGE: &str = "cni0";
const MAX_NAMED_NODES: usize = 3;

/// An address that a CNI plugin must not give to a new Pod.
#[derive(Debug, thiserror::Error)]
pub(super) enum AddressConflict {
    #[error(
        "CNI network {network} assigned {address}, which Pod {pod} has; the next attempt asks for another"
    )]
    Pod { network: String, address: IpAddr, pod: String },
    #[error(
        "CNI network {network} assigned {address}, but the previous pod network still uses {range}{nodes}"
    )]
    Range { network: String, address: IpAddr, range: IpNet, nodes: String },
}

/// Whether a configuration is ours, or that of Multus in front of ours.
pub(super) fn is_built_in(network: &NetworkList) -> bool {
    network.name == OWN_NAME
        || network.plugins.first().is_some_and(|main| {
            main["delegates"][0]["name"] == OWN_NAME
                || main["clusterNetwork"].as_str().is_some_and(|path| path.ends_with(OWN_CONFIGURATION))
        })
}

/// Marks the addresses of other networks' Pods as taken in each network that uses `host-local`.
/// Rejecting a duplicate afterwards is not enough: its ARP announcement diverts the other Pod's traffic.
pub(super) fn reserve_addresses(
    networks: &[NetworkList],
    connections: &[Connection],
    cache_dir: &Path,
) -> io::Result<()> {
    // The nodes of a development cluster share one file system.
    let owner = format!("reserved for a sandbox in {}", cache_dir.display());
    for network in networks {
        let Some(directory) = host_local_directory(network) else { continue };
        let others = connections.iter().filter(|other| other.network.name != network.name);
        let addresses: HashSet<IpAddr> = others.flat_map(|other| other.addresses.iter().copied()).collect();
        HostLocalIpam::new(&directory).reserve(&owner, &addresses)?;
    }
    Ok(())
}

fn host_local_directory(network: &NetworkList) -> Option<PathBuf> {
    let main = network.plugins.first()?;
    let ipam = main["ipam"]["type"].as_str().or((main["type"] == "flannel").then_some("host-local"));
    let directory = main["ipam"]["dataDir"].as_str().unwrap_or(HOST_LOCAL_DIRECTORY);
    (ipam == Some("host-local")).then(|| Path::new(directory).join(&network.name))
}

/// Checks a new Pod's addresses against the other Pods of this node, and the ranges of other nodes.
pub(super) fn check_addresses(
    network: &NetworkList,
    addresses: &[IpAddr],
    others: &[Connection],
    status: &ProxyStatus,
) -> Result<(), AddressConflict> {
    let taken = if is_built_in(network) { &status.foreign_cidrs } else { &status.built_in_cidrs };
    let claimants = status.foreign_nodes.iter().filter(|_| is_built_in(network)).take(MAX_NAMED_NODES);
    for address in addresses.iter().copied() {
        let network = network.name.clone();
        if let Some(other) = others.iter().find(|other| other.addresses.contains(&address)) {
            return Err(AddressConflict::Pod { network, address, pod: other.pod.clone() });
        }
        let mut ranges = taken.iter().filter_map(|text| text.parse::<IpNet>().ok());
        if let Some(range) = ranges.find(|range| range.contains(&address)) {
            let nodes = Vec::from_iter(claimants.map(|name| format!(", says the Node {name}"))).concat();
            return Err(AddressConflict::Range { network, address, range, nodes });
        }
    }
    Ok(())
}

/// The Pods that a change to or from the built-in network left behind. Flannel's Pods share its
/// bridge and its addresses, so they mix with ours.
pub(super) fn stranded_pods<'a>(
    current: &NetworkList,
    connections: &'a [Connection],
    bridge: &str,
) -> BTreeSet<&'a str> {
    let is_on_bridge = |network: &NetworkList| {
        network.plugins.first().is_some_and(|main| match main["type"].as_str() {
            Some("flannel") => main["delegate"]["bridge"].as_str().unwrap_or(DEFAULT_BRIDGE) == bridge,
            Some("bridge") => main["bridge"].as_str().unwrap_or(DEFAULT_BRIDGE) == bridge,
            _ => false,
        })
    };
    let stranded = connections.iter().filter(|connection| {
        let foreign = if is_built_in(current) { &connection.network } else { current };
        is_built_in(&connection.network) != is_built_in(current) && !is_on_bridge(foreign)
    });
    stranded.map(|connection| connection.pod.as_str()).collect()
}

/// The built-in network's Pods from an earlier pod CIDR: a Node that is deleted and registers again may
/// get another. No node routes to them, and they keep the next owner of that CIDR from starting Pods.
pub(super) fn pods_outside<'a>(pod_cidrs: &[IpNet], connections: &'a [Connection]) -> Vec<&'a str> {
    let is_outside =
        |address: &IpAddr| !pod_cidrs.is_empty() && !pod_cidrs.iter().any(|cidr| cidr.contains(address));
    let outside = connections
        .iter()
        .filter(|connection| is_built_in(&connection.network) && connection.addresses.iter().any(is_outside));
    outside.map(|connection| connection.pod.as_str()).collect()
}

/// The /24 or /64 around a Pod IP. Nodes publish these, so that few Pod starts change a Node.
pub(super) fn range_of(address: IpAddr) -> IpNet {
    IpNet::new(address, if address.is_ipv4() { 24 } else { 64 }).map_or(address.into(), |range| range.trunc())
}
