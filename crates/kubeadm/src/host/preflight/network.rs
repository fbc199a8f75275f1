//! Preflight checks of the host's network: nftables, firewalls, and routes that overlap the cluster's CIDRs.

use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use ipnet::IpNet;

use super::{Findings, Role, output};
use crate::cluster::configuration::Cluster;
use crate::cluster::features::Feature;
use crate::cluster::network::{Backend, NetworkConfig};
use crate::host;
use crate::host::systemd;
use crate::os::program;

/// The static part of kube-proxy's table, which has every kind of expression that its rules use.
const PROXY_TABLE: &str = include_str!("../../../../kube-proxy/src/nftables/base.nft");

/// The hook of kube-proxy's source address check.
const BRIDGE_CHAIN: &str = "chain prerouting { type filter hook prerouting priority -300; }\n";

/// Checks that this host can join a cluster's network, and returns the settings with the host's
/// address of the second family, which is detected unless given.
///
/// # Errors
/// The host lacks an address of one of the cluster's families, or the backend's tools.
pub fn fit_network(
    mut network: NetworkConfig,
    cluster: &Cluster,
    primary: IpAddr,
    secondary: Option<IpAddr>,
) -> anyhow::Result<NetworkConfig> {
    ensure!(
        primary.is_ipv4() == cluster.service_range.addr().is_ipv4(),
        "this host's address {primary} and the first Service CIDR {} are of different IP families",
        cluster.service_range
    );
    check_backend(&network)?;
    let Some((pod_range, service_range)) = network.secondary_cidrs() else {
        ensure!(secondary.is_none(), "--secondary-node-ip is only for dual-stack clusters");
        return Ok(network);
    };
    let family = if primary.is_ipv4() { "IPv6" } else { "IPv4" };
    let secondary = secondary.or_else(|| host::address_of_family(primary.is_ipv4()))
.with_context(|| format!("the cluster is dual-stack, but this host has no {family} address; add one, or set --secondary-node-ip"))?;
    ensure!(
        secondary.is_ipv4() != primary.is_ipv4() && host::has_address(secondary),
        "{secondary} is not an {family} address of this host"
    );
    Cluster { pod_range, service_range, ..cluster.clone() }.check(secondary)?;
    network.secondary_node_ip = Some(secondary);
    Ok(network)
}

pub(crate) fn check_backend(network: &NetworkConfig) -> anyhow::Result<()> {
    let needs_wg = network.backend == Backend::Wireguard && network.has(Feature::PodNetwork);
    ensure!(
        !needs_wg || super::is_installed("wg"),
        "the wireguard backend needs wg; on Debian: apt-get install wireguard-tools"
    );
    Ok(())
}

/// Has nft and the kernel check kube-proxy's rules, without installing them.
pub(super) fn check_nftables(nft: &str, findings: &mut Findings) {
    let check = |family: &str, rules: &str| {
        let script = tempfile::NamedTempFile::new()?;
        std::fs::write(script.path(), format!("table {family} corten-preflight {{\n{rules}}}\n"))?;
        program::run(nft, &["--check", "--file", &script.path().to_string_lossy()])
    };
    if let Err(error) = check("inet", PROXY_TABLE) {
        let cause = Vec::from_iter(format!("{error:#}").lines().take(2).map(|line| line.trim().to_owned()))
            .join("; ");
        findings.error("Nftables", format!(
            "this host rejects kube-proxy's rules, which need nft 1.0.2 or later and the kernel's nft_* modules: {cause}"
        ));
    } else if check("bridge", BRIDGE_CHAIN).is_err() {
        // A warning, because the cluster may have the source address check off.
        findings.warning(
            "NftablesBridge",
            "the kernel lacks CONFIG_NF_TABLES_BRIDGE, as on WSL2, so the Node stays NotReady if kube-proxy checks \
             Pods' source addresses; to run without that protection, add --kube-proxy-arg check-source-addresses=false",
        );
    }
}

pub(super) fn check_firewall(role: &Role, findings: &mut Findings) {
    let ports = role.ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    if ufw.lines().any(|line| line.trim() == "ENABLED=yes") {
        findings.warning("Firewall", format!(
            "ufw is enabled and may block other hosts of the cluster (TCP {ports}, the overlay, cluster DNS); for each of \
             them and for the pod CIDR: ufw allow from ADDRESS"
        ));
    }
    if systemd::is_active("firewalld.service") {
        findings.warning("Firewall", format!(
            "firewalld blocks pod traffic and TCP {ports}; for the pod CIDR and each host of the cluster: \
             firewall-cmd --permanent --zone=trusted --add-source=ADDRESS, then firewall-cmd --reload"
        ));
    }
    for table in dropping_tables(&output("nft", &["list", "chains"])) {
        findings.warning("Firewall", format!(
            "the nftables table {table} drops forwarded packets, which cuts pods off; accept the pod CIDR there, \
             as source and as destination"
        ));
    }
}

/// Tables whose forward chain drops by default, except iptables' own, where kube-proxy adds its rules.
fn dropping_tables(chains: &str) -> Vec<&str> {
    let (mut table, mut chain, mut dropping) = ("", "", Vec::new());
    for line in chains.lines().map(|line| line.trim().trim_end_matches(" {")) {
        table = line.strip_prefix("table ").unwrap_or(table);
        chain = line.strip_prefix("chain ").unwrap_or(chain);
        let is_iptables = chain == "FORWARD" && matches!(table, "ip filter" | "ip6 filter");
        if line.contains("hook forward") && line.contains("policy drop") && !is_iptables {
            dropping.push(table);
        }
    }
    dropping
}

impl Findings {
    /// Adds a warning for each of the host's routes that leads into the cluster's CIDRs.
    pub(crate) fn with_routes(mut self, cluster: &Cluster) -> Self {
        let routes = output("ip", &["route", "show"]);
        for (flag, cidr) in
            [("--pod-network-cidr", cluster.pod_range), ("--service-cidr", cluster.service_range)]
        {
            let is_inside = |route: &&str| {
                let destination = route.split(' ').next().and_then(|text| text.parse::<IpNet>().ok());
                destination.is_some_and(|destination| cidr.contains(&destination))
            };
            for route in routes.lines().filter(is_inside) {
                self.warning(
                    "Routes",
                    format!(
                        "the route {:?} overlaps {cidr}; remove it, or give kubeadm init another {flag}",
                        route.trim()
                    ),
                );
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_rules_are_fatal() {
        let mut findings = Findings::default();
        check_nftables("true", &mut findings);
        assert!(findings.errors.is_empty(), "{findings:?}");
        check_nftables("false", &mut findings);
        assert!(findings.errors[0].starts_with("[ERROR Nftables]"), "{findings:?}");
    }

    #[test]
    fn a_kernel_without_the_bridge_family_gets_the_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let nft = directory.path().join("nft").to_string_lossy().into_owned();
        // A child writes the script: a descriptor of this process could leak into a fork and cause ETXTBSY.
        let script = "#!/bin/sh\n! grep -q '^table bridge' \"$3\"\n";
        program::run("sh", &["-c", r#"printf %s "$1" > "$0" && chmod +x "$0""#, &nft, script]).unwrap();
        let mut findings = Findings::default();
        check_nftables("true", &mut findings);
        check_nftables(&nft, &mut findings);
        let ([], [warning]) = (&findings.errors[..], &findings.warnings[..]) else { panic!("{findings:?}") };
        assert!(warning.contains("check-source-addresses=false"), "{warning}");
    }

    #[test]
    fn only_a_drop_that_kube_proxy_cannot_override_is_reported() {
        let table = |name: &str, chain: &str, policy: &str| {
            format!(
                "table {name} {{\n\tchain {chain} {{\n\t\ttype filter hook forward priority filter; policy {policy};\n\t}}\n}}\n"
            )
        };
        let chains = [
            table("ip filter", "FORWARD", "drop"),
            table("inet filter", "forward", "drop"),
            table("inet open", "forward", "accept"),
        ];
        assert_eq!(dropping_tables(&chains.concat()), ["inet filter"]);
    }
}
