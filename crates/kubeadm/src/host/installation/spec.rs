//! `host.json`: the one record of a host's settings. Its units are rendered from it.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Installation;
use crate::cluster::configuration::Cluster;
use crate::cluster::daemons::{ControlPlane, Node};
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::Features;
use crate::cluster::network::NetworkConfig;
use crate::host::{self, Host};

pub(crate) const FILE: &str = "host.json";
pub(super) const VERSION: u64 = 1;

/// An [`Installation`], without what follows from the release or from the state of the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HostSpec {
    version: u64,
    pub(crate) programs: PathBuf,
    pub(crate) pki: PathBuf,
    pub(crate) containerd: PathBuf,
    pub(crate) node_name: String,
    /// Absent if the node follows its default route.
    pub(crate) node_ip: Option<IpAddr>,
    pub(crate) image_archives: Option<PathBuf>,
    pub(crate) pod_cidr: String,
    pub(crate) cluster_dns: IpAddr,
    pub(crate) dns_domain: String,
    pub(crate) control_plane: Option<ControlPlaneSpec>,
    pub(crate) features: Features,
    pub(crate) network: NetworkConfig,
    pub(crate) extra_args: ExtraArgs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ControlPlaneSpec {
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    pub(crate) service_cidr: String,
    pub(crate) joins: Option<String>,
}

impl HostSpec {
    pub(crate) fn of(installation: &Installation) -> Self {
        let Installation { host, node, .. } = installation;
        Self {
            version: VERSION,
            programs: host.programs.clone(),
            pki: host.pki.clone(),
            containerd: host.containerd.clone(),
            node_name: node.name.clone(),
            node_ip: (!installation.detects_address).then_some(node.address),
            image_archives: node.image_archives.clone(),
            pod_cidr: node.pod_range.clone(),
            cluster_dns: node.dns,
            dns_domain: node.domain.clone(),
            control_plane: installation.control_plane.as_ref().map(|plane| ControlPlaneSpec {
                address: plane.address,
                port: plane.port,
                service_cidr: plane.service_range.clone(),
                joins: plane.joins.clone(),
            }),
            features: installation.features.clone(),
            network: installation.network.clone(),
            extra_args: installation.extra_args.clone(),
        }
    }

    /// Comma-separated, one for each IP family.
    pub(crate) fn pod_cidrs(&self) -> &str {
        if self.network.pod_cidrs.is_empty() { &self.pod_cidr } else { &self.network.pod_cidrs }
    }

    /// Comma-separated, one for each IP family. A worker may not know them.
    pub(crate) fn service_cidrs(&self) -> &str {
        let own = self.control_plane.as_ref().filter(|_| self.network.service_cidrs.is_empty());
        own.map_or(&self.network.service_cidrs, |plane| &plane.service_cidr)
    }

    /// The installation, with the paths of `defaults` where the spec has none.
    pub(crate) fn installation(&self, defaults: &Host) -> Installation {
        let Self { programs, pki, containerd, node_name, .. } = self.clone();
        let host = Host { programs, pki, containerd, ..defaults.clone() };
        let address = self.node_ip.or_else(host::default_route_address);
        // The CIDRs and the DNS address are set below.
        let cluster = Cluster {
            endpoint: String::new(),
            pod_range: IpNet::default(),
            service_range: IpNet::default(),
            dns_domain: self.dns_domain.clone(),
        };
        let address = address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let node = host.node(&node_name, address, &cluster, self.image_archives.clone());
        Installation {
            node: Node { dns: self.cluster_dns, pod_range: self.pod_cidr.clone(), ..node },
            control_plane: self.control_plane.clone().map(|plane| ControlPlane {
                pod_range: self.pod_cidr.clone(),
                service_range: plane.service_cidr,
                joins: plane.joins,
                ..host.control_plane(&node_name, plane.address, plane.port, &cluster)
            }),
            host,
            features: self.features.clone(),
            network: self.network.clone(),
            extra_args: self.extra_args.clone(),
            detects_address: self.node_ip.is_none(),
        }
    }
}
