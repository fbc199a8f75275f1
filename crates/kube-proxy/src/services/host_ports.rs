//! `hostPort` mappings of Pods on the built-in network.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use api::types::core::v1::{ContainerPort, Pod};

use super::conntrack::Flow;
use super::endpoints::Protocol;
use crate::ip_family::IpFamily;
use crate::nftables::base::MASQUERADE;
use crate::nftables::ruleset::Rules;
use crate::objects::{container_ports, pod_ips};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Mapping {
    protocol: Protocol,
    host_ip: Option<IpAddr>,
    host_port: u16,
    target: SocketAddr,
}

/// The rules and the UDP flows for the host ports of some Pods.
pub(crate) fn compute(pods: &[Pod]) -> (Rules, BTreeSet<Flow>) {
    let (mut rules, mut flows, mut mappings) = (Rules::default(), BTreeSet::new(), BTreeSet::new());
    for pod in pods {
        for address in pod_ips(pod) {
            mappings.extend(container_ports(pod).filter_map(|port| mapping(port, address)));
        }
    }
    for family in IpFamily::BOTH {
        let (ip, mut lines) = (family.ip(), Vec::new());
        for Mapping { protocol, host_ip, host_port, target } in
            mappings.iter().filter(|mapping| family.contains(mapping.target.ip()))
        {
            let address = match host_ip {
                Some(address) => format!("{ip} daddr {address} "),
                // IPv6 cannot route packets from the loopback address.
                None if family == IpFamily::V6 => "ip6 daddr != ::1 ".to_owned(),
                None => String::new(),
            };
            let matches = format!("{address}{} dport {host_port}", protocol.name());
            if family == IpFamily::V4 {
                lines.push(format!("{matches} ip saddr 127.0.0.0/8 jump {MASQUERADE}"));
            }
            lines.push(format!("{matches} dnat {ip} to {target}"));
            rules.add_member(family.name("hairpin"), format!("{0} . {0}", target.ip()));
            if *protocol == Protocol::Udp {
                flows.insert(Flow { address: *host_ip, port: *host_port, endpoint: Some(*target) });
            }
        }
        if family == IpFamily::V4 && !lines.is_empty() {
            // A port on the loopback address is for this host only.
            lines.insert(0, "ip daddr 127.0.0.0/8 fib saddr type != local return".to_owned());
        }
        rules.attach("hostports", family, "jump", lines);
    }
    (rules, flows)
}

fn mapping(port: &ContainerPort, pod_ip: IpAddr) -> Option<Mapping> {
    let number = |port: i32| u16::try_from(port).ok().filter(|port| *port > 0);
    let host_ip =
        port.host_ip.as_deref().filter(|text| !text.is_empty()).map(str::parse::<IpAddr>).transpose().ok()?;
    host_ip.is_none_or(|address| address.is_ipv4() == pod_ip.is_ipv4()).then_some(Mapping {
        protocol: Protocol::parse(port.protocol.as_deref())?,
        host_ip: host_ip.filter(|address| !address.is_unspecified()),
        host_port: number(port.host_port?)?,
        target: SocketAddr::new(pod_ip, number(port.container_port)?),
    })
}
