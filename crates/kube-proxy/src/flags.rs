//! The flags of kube-proxy, with upstream's names.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use daemon::shell::CommonFlags;
use ipnet::IpNet;

use crate::network_policy::rules::DEFAULT_BRIDGE;
use crate::pod_network::backend::Backend;

const EXAMPLES: &str = "\
Examples:
  # Proxy Services, enforce NetworkPolicy and connect Pods over VXLAN
  kube-proxy --kubeconfig /etc/kubernetes/kube-proxy.conf --cluster-cidr 10.244.0.0/16 \\
    --pod-network-backend vxlan --pod-network-dir /run/kube-proxy

  # Remove everything that kube-proxy has set up
  kube-proxy --cleanup";
pub(crate) const SERVICES: &str = "Services";
pub(crate) const POD_NETWORK: &str = "Pod network";
const POLICY: &str = "NetworkPolicy";

/// Proxy Services, enforce NetworkPolicy and connect this node's Pods to those of other nodes.
#[derive(Clone, Debug, Parser)]
#[command(name = "kube-proxy", version, after_help = EXAMPLES)]
pub struct Flags {
    /// Kubeconfig file for connecting to the API server.
    #[arg(long, value_name = "FILE", required = false, required_unless_present = "cleanup")]
    #[arg(default_value_if("cleanup", "true", "/dev/null"))]
    pub kubeconfig: PathBuf,
    /// Name of this Node. Defaults to the host name.
    #[arg(long, value_name = "NAME")]
    pub hostname_override: Option<String>,
    /// Pod CIDRs of the cluster, one per IP family. Service traffic from other sources is masqueraded.
    #[arg(long, value_delimiter = ',', value_name = "CIDR")]
    pub cluster_cidr: Vec<IpNet>,
    /// Address of an additional HTTP listener for /metrics and /proxyMode.
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub metrics_bind_address: Option<SocketAddr>,
    /// Ignored; accepted for compatibility with upstream's kube-proxy.
    #[arg(long, default_value = "0.0.0.0", value_name = "ADDRESS")]
    pub bind_address: IpAddr,
    /// Remove kube-proxy's nftables table, iptables chains, routes and tunnel devices, then exit.
    #[arg(long)]
    pub cleanup: bool,

    /// Do not proxy Services. Use this with another Service proxy.
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL", hide_possible_values = true, help_heading = SERVICES)]
    pub no_services: bool,
    /// Local addresses that accept NodePort connections: CIDRs, or "primary" for the Node's IPs. Defaults to all.
    #[arg(long, value_delimiter = ',', value_parser = node_port_address, value_name = "CIDR", help_heading = SERVICES)]
    pub nodeport_addresses: Vec<NodePortAddress>,
    /// Port of this node's kube-dns. While it is healthy, it gets the node's queries to the cluster DNS Service.
    #[arg(long, value_name = "PORT", help_heading = SERVICES)]
    pub local_dns_port: Option<NonZeroU16>,
    /// Conntrack idle timeout of established TCP connections; 0 keeps the kernel's value.
    #[arg(long, default_value = "24h", value_parser = api::duration::parse_flag, value_name = "DURATION", help_heading = SERVICES)]
    pub conntrack_tcp_timeout_established: Duration,
    /// Conntrack timeout of TCP connections in CLOSE_WAIT; 0 keeps the kernel's value.
    #[arg(long, default_value = "1h", value_parser = api::duration::parse_flag, value_name = "DURATION", help_heading = SERVICES)]
    pub conntrack_tcp_timeout_close_wait: Duration,

    /// Transport of Pod traffic between nodes. It must be the same on all nodes.
    #[arg(long, default_value = "host-gw", value_name = "BACKEND", help_heading = POD_NETWORK)]
    pub pod_network_backend: BackendName,
    /// UDP port of the VXLAN backend.
    #[arg(long, default_value = "8472", value_name = "PORT", help_heading = POD_NETWORK)]
    pub vxlan_port: NonZeroU16,
    /// UDP port of the WireGuard backend.
    #[arg(long, default_value = "51820", value_name = "PORT", help_heading = POD_NETWORK)]
    pub wireguard_port: NonZeroU16,
    /// Directory shared with the kubelet, for isolating new Pods, host ports, WireGuard keys and the
    /// PodNetworkDegraded condition. Give the kubelet the same flag.
    #[arg(long, value_name = "DIR", required_if_eq("pod_network_backend", "wireguard"), help_heading = POD_NETWORK)]
    pub pod_network_dir: Option<PathBuf>,
    /// Do not create routes or tunnels to other nodes. Use this with another CNI plugin.
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL", hide_possible_values = true, help_heading = POD_NETWORK)]
    pub no_routes: bool,
    /// Do not masquerade traffic from Pods to addresses outside --cluster-cidr.
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL", hide_possible_values = true, help_heading = POD_NETWORK)]
    pub no_egress_masquerade: bool,
    /// Do not add accept rules for --cluster-cidr to iptables' FORWARD and INPUT chains.
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL", hide_possible_values = true, help_heading = POD_NETWORK)]
    pub no_forward_rules: bool,

    /// Do not enforce NetworkPolicy. Use this with another policy engine.
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL", hide_possible_values = true, help_heading = POLICY)]
    pub no_network_policies: bool,
    /// Bridge of the Pods, on which link-local and multicast traffic is dropped while a Pod is isolated.
    #[arg(long, default_value = DEFAULT_BRIDGE, value_parser = interface_name, value_name = "NAME", help_heading = POLICY)]
    pub pod_bridge_interface: String,

    /// Flags of every daemon.
    #[command(flatten)]
    pub common: CommonFlags,
}

/// A value of `--pod-network-backend`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BackendName {
    /// An overlay that works on any IP network.
    Vxlan,
    /// An encrypted overlay.
    Wireguard,
    /// Direct routes, for nodes on one link.
    HostGw,
}

/// A value of `--nodeport-addresses`.
#[derive(Clone, Copy, Debug)]
pub enum NodePortAddress {
    /// The Node's IP of each family.
    Primary,
    /// Every local address in a CIDR.
    Cidr(IpNet),
}

fn node_port_address(text: &str) -> Result<NodePortAddress, &'static str> {
    match text {
        "primary" => Ok(NodePortAddress::Primary),
        _ => text.parse().map(NodePortAddress::Cidr).map_err(|_| "expected a CIDR or \"primary\""),
    }
}

fn interface_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..16).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 15 letters, digits, '-', '_' or '.'")
}

impl Flags {
    pub(crate) const fn backend(&self) -> Backend {
        match self.pod_network_backend {
            BackendName::Vxlan => Backend::Vxlan(self.vxlan_port.get()),
            BackendName::Wireguard => Backend::WireGuard(self.wireguard_port.get()),
            BackendName::HostGw => Backend::HostGateway,
        }
    }

    /// The node's name.
    #[must_use]
    pub fn node_name(&self) -> String {
        let host = || nix::unistd::gethostname().ok()?.into_string().ok();
        self.hostname_override.clone().or_else(host).unwrap_or_default().to_lowercase()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags() {
        let parse =
            |more: &[&str]| Flags::try_parse_from(["kube-proxy", "--kubeconfig=k"].iter().chain(more));
        let flags =
            parse(&["--cluster-cidr=10.244.0.0/16,fd00::/56", "--hostname-override=N1"]).expect("parses");
        assert_eq!((flags.cluster_cidr.len(), flags.node_name().as_str()), (2, "n1"));
        assert!(parse(&["--cluster-cidr=10.244.0.0"]).is_err());
        for invalid in [
            "--pod-bridge-interface=a\" accept",
            "--nodeport-addresses=eth0",
            "--vxlan-port=0",
            "--pod-network-backend=wireguard",
        ] {
            assert!(parse(&[invalid]).is_err(), "{invalid}");
        }
        assert!(Flags::try_parse_from(["kube-proxy", "--cleanup"]).is_ok());
        assert!(Flags::try_parse_from(["kube-proxy"]).is_err());
    }
}
