//! The local host: its installation, preflight checks and systemd units.

pub mod cleanup;
pub(crate) mod entries;
pub mod installation;
pub(crate) mod journal;
pub mod node;
pub mod preflight;
pub(crate) mod programs;
pub(crate) mod proxy_identity;
pub mod server_list;
pub(crate) mod static_pods;
pub mod systemd;
pub mod units;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use crate::cluster::configuration::Cluster;
use crate::cluster::daemons::{ControlPlane, Node};
pub use crate::layout::{CONTROL_PLANE_KUBECONFIGS, Host, NODE_KUBECONFIGS, PACKAGE_DIRECTORY, SHARED_CACHE};

/// Where CNI plugins are looked for.
pub const CNI_PLUGINS: [&str; 3] = ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"];
/// What systemd-resolved knows, for pods: its own address is of no use to them.
const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";

impl Host {
    /// The control plane's daemons.
    #[must_use]
    pub fn control_plane(&self, name: &str, address: IpAddr, port: u16, cluster: &Cluster) -> ControlPlane {
        let unspecified = if address.is_ipv4() { "0.0.0.0" } else { "::" };
        ControlPlane {
            name: name.to_owned(),
            pki: self.pki.clone(),
            kubeconfigs: self.configuration.clone(),
            data: self.data.clone(),
            address,
            port,
            bind: unspecified.parse().unwrap_or(address),
            pod_range: cluster.pod_range.to_string(),
            service_range: cluster.service_range.to_string(),
            health_address: IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
            joins: None,
        }
    }

    /// The node's daemons.
    #[must_use]
    pub fn node(&self, name: &str, address: IpAddr, cluster: &Cluster, images: Option<PathBuf>) -> Node {
        let plugins = CNI_PLUGINS.into_iter().map(PathBuf::from);
        let mut plugins = plugins.filter(|folder| folder.join("bridge").exists());
        let resolved = Path::new(RESOLVED);
        let serving = |name: &str| self.kubelet_pki().join(name);
        Node {
            name: name.to_owned(),
            address,
            pki: self.pki.clone(),
            kubeconfigs: self.configuration.clone(),
            root: self.kubelet.clone(),
            state: self.kubelet_state.clone(),
            pod_logs: self.pod_logs.clone(),
            containerd: self.containerd.clone(),
            cni_plugins: plugins.next().unwrap_or_else(|| CNI_PLUGINS[0].into()),
            cni_configuration: self.cni_configuration.clone(),
            cni_cache: self.cni_cache.clone(),
            cgroup_root: "/".to_owned(),
            eviction_hard: None,
            image_archives: images,
            pod_range: cluster.pod_range.to_string(),
            dns: cluster.dns_address(),
            domain: cluster.dns_domain.clone(),
            serving: (serving("kubelet.crt"), serving("kubelet.key")),
            resolv_conf: resolved.exists().then(|| resolved.to_owned()),
            health_address: Some(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST)),
        }
    }
}

/// This machine's name, as a node's.
///
/// # Errors
/// It has none.
pub fn node_name(given: Option<&str>) -> anyhow::Result<String> {
    let own = || nix::unistd::gethostname().ok()?.into_string().ok();
    let name = given.map(str::to_owned).or_else(own).unwrap_or_default().trim().to_lowercase();
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let label = |label: &str| {
        label.bytes().all(|byte| plain(byte) || byte == b'-')
            && label.bytes().next().is_some_and(plain)
            && label.bytes().next_back().is_some_and(plain)
    };
    if name.is_empty() || name.len() > 253 || !name.split('.').all(label) {
        bail!(
            "{name:?} is not a valid node name (lower case letters, digits, '-' and '.'); set \
            --node-name"
        );
    }
    if name == "localhost" {
        bail!("a node cannot be called localhost; give this machine a name, or give one with --node-name");
    }
    Ok(name)
}

/// The address by which others reach this machine: that of the default route,
/// or else the first that is not only its own.
///
/// # Errors
/// There is none.
pub fn own_address() -> anyhow::Result<IpAddr> {
    address_of_family(false)
        .or_else(|| address_of_family(true))
        .context("cannot detect this host's address; set --apiserver-advertise-address")
}

/// This host's IPv4 or IPv6 address: the source of the default route, or else the first that is
/// neither loopback nor link-local.
#[must_use]
pub fn address_of_family(is_ipv6: bool) -> Option<IpAddr> {
    if !is_ipv6 {
        return default_route_address()
            .or_else(|| addresses().find(|address| address.is_ipv4() && !address.is_loopback()));
    }
    // The source of the default route may be a temporary address, which expires within days.
    let ip = |command: &str| {
        crate::os::program::run("ip", &Vec::from_iter(command.split_whitespace())).unwrap_or_default()
    };
    let after = |text: &str, word: &str| {
        text.split_whitespace().skip_while(|other| *other != word).nth(1).map(str::to_owned)
    };
    let device = after(&ip("-6 route show default"), "dev").unwrap_or_default();
    let stable = ip(&format!("-6 address show {device} scope global -temporary -deprecated"));
    after(&stable, "inet6")?.split('/').next()?.parse().ok()
}

/// The source address of the IPv4 default route in the main routing table.
#[must_use]
pub fn default_route_address() -> Option<IpAddr> {
    let IpAddr::V4(address) = daemon::default_route::ipv4_source()? else { return None };
    (!address.is_unspecified() && !address.is_loopback() && !address.is_link_local())
        .then_some(address.into())
}

/// Whether an interface of this host has the address.
#[must_use]
pub fn has_address(address: IpAddr) -> bool {
    addresses().any(|own| own == address)
}

fn addresses() -> impl Iterator<Item = IpAddr> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| interface.address);
    all.filter_map(|own| {
        own.as_sockaddr_in().map(|own| own.ip().into()).or_else(|| Some(own.as_sockaddr_in6()?.ip().into()))
    })
}

#[doc(hidden)]
pub use crate::released::in_host::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_nodes() {
        assert_eq!(node_name(Some("Node-1.site")).expect("a name"), "node-1.site");
        for bad in ["localhost", "a_b", "-a", "a-", "a..b", &"a".repeat(254)] {
            assert!(node_name(Some(bad)).is_err(), "{bad}");
        }
    }
}
