//! The network settings of a cluster (IPv4, IPv6 or dual-stack) and their daemon flags. They are stored
//! in the `kubeadm-config` ConfigMap for joining hosts, and in a file on each host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context as _, ensure};
use api::types::core::v1::ConfigMap;
use clap::ValueEnum;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::daemons::{Daemon, Node};
use super::features::{Feature, Features};

/// The port of kube-dns on every node. Port 53 stays free for the host and for Services.
pub const NODE_DNS_PORT: u16 = 10_053;
/// The settings of a host, in `/etc/kubernetes`.
pub(crate) const FILE: &str = "network.json";
/// kube-dns's `CacheDirectory=`.
pub(crate) const DNS_CACHE: &str = "/var/cache/kube-dns";
/// kube-proxy's `CacheDirectory=`.
pub(crate) const PROXY_CACHE: &str = "/var/cache/kube-proxy";
pub(crate) const CONFIG_MAP_KEY: &str = "CortenNetwork";
const VERSION: u32 = 1;

/// The transport of Pod traffic between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Backend {
    /// An overlay that works on any IP network (UDP port 8472).
    Vxlan,
    /// An encrypted overlay (UDP port 51820); needs wireguard-tools.
    Wireguard,
    /// Direct routes, for nodes on one link.
    HostGw,
}

/// The network settings. The default is that of a new single-stack cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NetworkConfig {
    version: u32,
    pub(crate) backend: Backend,
    pub(crate) disabled: Features,
    /// Comma-separated, the primary family first. Empty: the cluster's single CIDR.
    pub(crate) pod_cidrs: String,
    pub(crate) service_cidrs: String,
    /// Whether the cluster was created by release 0.1 and keeps its listeners: DNS on port 53 of
    /// the control planes, NodePorts on all addresses, and kube-proxy's health check on loopback.
    has_legacy_listeners: bool,
    /// False in a cluster from release 0.2 or earlier, whose Pods may depend on sending from other addresses.
    #[serde(default)]
    checks_source_addresses: bool,
    /// A host's address of the second family; absent in the ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secondary_node_ip: Option<IpAddr>,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self::new(Backend::Vxlan, &[], &[], &[])
    }
}

impl NetworkConfig {
    /// The settings of a new cluster.
    #[must_use]
    pub fn new(backend: Backend, disabled: &[Feature], pod_cidrs: &[IpNet], service_cidrs: &[IpNet]) -> Self {
        let join = |cidrs: &[IpNet]| Vec::from_iter(cidrs.iter().map(IpNet::to_string)).join(",");
        Self {
            version: VERSION,
            backend,
            disabled: disabled.iter().copied().filter(|feature| feature.is_network()).collect(),
            pod_cidrs: join(pod_cidrs),
            service_cidrs: join(service_cidrs),
            has_legacy_listeners: false,
            checks_source_addresses: true,
            secondary_node_ip: None,
        }
    }

    /// Parses stored settings. A cluster of release 0.1 has none.
    pub(crate) fn parse(text: Option<&str>) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let Some(text) = text else {
            return Ok(Self {
                backend: Backend::HostGw,
                has_legacy_listeners: true,
                checks_source_addresses: false,
                ..Self::default()
            });
        };
        let Versioned { version } = serde_json::from_str(text)?;
        ensure!(version <= VERSION, "network settings of version {version} need a newer kubeadm");
        Ok(serde_json::from_str(text)?)
    }

    pub(crate) fn from_config_map(map: &ConfigMap) -> anyhow::Result<Self> {
        let text = map.data.as_ref().and_then(|data| data.get(CONFIG_MAP_KEY));
        Self::parse(text.map(String::as_str))
            .with_context(|| format!("cannot read {CONFIG_MAP_KEY} of kubeadm-config"))
    }

    /// The value of [`CONFIG_MAP_KEY`].
    pub(crate) fn to_config_map_value(&self) -> serde_json::Result<String> {
        serde_json::to_string(&Self { secondary_node_ip: None, ..self.clone() })
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        !self.disabled.contains(&feature)
    }

    /// The pod and Service CIDRs of the second family, in a dual-stack cluster.
    pub(crate) fn secondary_cidrs(&self) -> Option<(IpNet, IpNet)> {
        let second = |list: &str| list.split_once(',')?.1.parse().ok();
        second(&self.pod_cidrs).zip(second(&self.service_cidrs))
    }

    /// The target port of the DNS Service, whose endpoints are the control planes.
    pub(crate) const fn dns_target_port(&self) -> u16 {
        if self.has_legacy_listeners { 53 } else { NODE_DNS_PORT }
    }

    /// Whether a daemon is needed. kube-proxy also runs the pod network.
    pub(crate) fn runs(&self, daemon: &str) -> bool {
        match daemon {
            "kube-proxy" => self.has(Feature::KubeProxy) || self.has(Feature::PodNetwork),
            "kube-dns" => self.has(Feature::Dns),
            _ => true,
        }
    }

    /// Sets the network flags of one of a node's daemons.
    pub(crate) fn configure(&self, daemon: &mut Daemon, node: &Node) {
        let pod_cidrs = if self.pod_cidrs.is_empty() { &node.pod_range } else { &self.pod_cidrs };
        for (flag, cidrs) in [("cluster-cidr", pod_cidrs), ("service-cluster-ip-range", &self.service_cidrs)]
        {
            if daemon.flag(flag).is_some() && !cidrs.is_empty() {
                daemon.set(flag, cidrs);
            }
        }
        let wildcard: IpAddr =
            if pod_cidrs.contains(':') { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        if matches!(daemon.name, "kubelet" | "kube-proxy") && self.runs("kube-proxy") {
            daemon.set("pod-network-dir", node.state.with_file_name("kube-proxy").display());
            if let Some(backend) = self.backend.to_possible_value().filter(|_| self.has(Feature::PodNetwork))
            {
                daemon.set("pod-network-backend", backend.get_name());
            }
        }
        match daemon.name {
            "kubelet" => {
                if !self.has(Feature::PodNetwork) {
                    daemon.set("pod-network-backend", "none");
                }
                if let Some(secondary) = self.secondary_node_ip {
                    daemon.set("node-ip", format!("{},{secondary}", node.address));
                }
            }
            "kube-proxy" => self.configure_proxy(daemon, wildcard),
            "kube-dns" => {
                // Only a control plane's kube-dns comes with an address, which has port 53.
                if self.has_legacy_listeners && daemon.flag("bind-address").is_some() {
                    daemon.set("extra-listen", SocketAddr::new(wildcard, NODE_DNS_PORT));
                } else {
                    daemon.set("bind-address", wildcard);
                    daemon.set("port", NODE_DNS_PORT);
                }
                daemon.set("allowed-cidrs", pod_cidrs);
            }
            _ => {}
        }
    }

    fn configure_proxy(&self, proxy: &mut Daemon, wildcard: IpAddr) {
        if self.has(Feature::Dns) {
            proxy.set("local-dns-port", NODE_DNS_PORT);
        }
        if !self.has_legacy_listeners {
            proxy.set("nodeport-addresses", "primary");
            proxy.set("healthz-bind-address", SocketAddr::new(wildcard, 10_256));
        }
        if self.checks_source_addresses && self.has(Feature::PodNetwork) {
            proxy.set("check-source-addresses", true);
        }
        if !self.has(Feature::KubeProxy) {
            // The replacement wants these ports.
            proxy.flags.retain(|(flag, _)| !flag.ends_with("-bind-address"));
        }
        let switches = [
            (Feature::KubeProxy, "no-services"),
            (Feature::NetworkPolicy, "no-network-policies"),
            (Feature::PodNetwork, "no-routes"),
            (Feature::PodNetwork, "no-egress-masquerade"),
        ];
        switches
            .into_iter()
            .filter(|(feature, _)| !self.has(*feature))
            .for_each(|(_, flag)| proxy.set(flag, true));
    }
}

/// Completes the pod and Service CIDRs of `kubeadm init`. A missing list gets the default of each
/// family in the other; without either, of the family of `address`.
///
/// # Errors
/// The lists do not have the same one or two families in the same order.
pub fn complete_cidrs(
    pods: &[IpNet],
    services: &[IpNet],
    address: Option<IpAddr>,
) -> anyhow::Result<(Vec<IpNet>, Vec<IpNet>)> {
    let families = |cidrs: &[IpNet]| Vec::from_iter(cidrs.iter().map(|cidr| cidr.addr().is_ipv6()));
    let given = [pods, services].into_iter().find(|cidrs| !cidrs.is_empty());
    let wanted = given.map_or_else(|| vec![address.is_some_and(|address| address.is_ipv6())], families);
    let complete = |cidrs: &[IpNet], defaults: [&str; 2]| match cidrs {
        [] => wanted.iter().map(|is_ipv6| defaults[usize::from(*is_ipv6)].parse()).collect(),
        cidrs => Ok(cidrs.to_vec()),
    };
    let pods = complete(pods, ["10.244.0.0/16", "fd00:10:244::/56"])?;
    let services = complete(services, ["10.96.0.0/16", "fd00:10:96::/112"])?;
    ensure!(
        matches!(wanted[..], [_] | [true, false] | [false, true]) && families(&services) == wanted,
        "--pod-network-cidr and --service-cidr need one CIDR per IP family, with the same families in the same order"
    );
    Ok((pods, services))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_cidrs_follow_the_families_of_the_given_ones() {
        let list = |text: &str| {
            Vec::from_iter(text.split_terminator(',').map(|cidr| cidr.parse::<IpNet>().unwrap()))
        };
        for (pods, services, address, expected) in [
            ("", "", "", Some("10.244.0.0/16,10.96.0.0/16")),
            ("", "", "fd00::1", Some("fd00:10:244::/56,fd00:10:96::/112")),
            ("fd01::/56,10.1.0.0/16", "", "", Some("fd01::/56,10.1.0.0/16,fd00:10:96::/112,10.96.0.0/16")),
            ("10.1.0.0/16,10.2.0.0/16", "", "", None),
            ("10.1.0.0/16,fd01::/56", "10.2.0.0/16", "", None),
            ("10.1.0.0/16", "fd01::/112", "", None),
        ] {
            let completed = complete_cidrs(&list(pods), &list(services), address.parse().ok()).ok();
            assert_eq!(completed.map(|(pods, services)| [pods, services].concat()), expected.map(list));
        }
    }

    #[test]
    fn only_new_clusters_check_source_addresses() {
        let released = r#"{"version": 1, "backend": "vxlan", "disabled": [], "podCidrs": "", "serviceCidrs": "",
            "hasLegacyListeners": false}"#;
        let new = NetworkConfig::default().to_config_map_value().unwrap();
        for (stored, expected) in [(None, None), (Some(released), None), (Some(new.as_str()), Some("true"))] {
            let mut proxy = Daemon { name: "kube-proxy", flags: Vec::new() };
            NetworkConfig::parse(stored).unwrap().configure_proxy(&mut proxy, Ipv4Addr::UNSPECIFIED.into());
            assert_eq!(proxy.flag("check-source-addresses"), expected, "{stored:?}");
        }
    }

    #[test]
    fn older_clusters_keep_direct_routes_and_newer_settings_are_refused() {
        let older = NetworkConfig::parse(None).unwrap();
        assert_eq!((older.backend, older.dns_target_port()), (Backend::HostGw, 53));
        assert!(
            NetworkConfig::parse(Some(r#"{"version": 2}"#)).unwrap_err().to_string().contains("version 2")
        );
    }
}
