//! Renders evaluated NetworkPolicies as nftables rules.
//!
//! Established connections outlive a policy change, and a node always reaches its own Pods.

use std::collections::BTreeSet;

use super::evaluation::{ClusterDns, ClusterState, DNS_PORT, Direction, Isolation, Peer, Ports, evaluate};
use crate::ip_family::IpFamily;
use crate::nftables::ruleset::Rules;

/// The bridge of the built-in pod network, and of flannel.
pub const DEFAULT_BRIDGE: &str = "cni0";

/// The rules for the Pods of a node, with the default bridge and without the built-in DNS.
#[must_use]
pub fn compute(state: ClusterState<'_>, node: &str) -> Rules {
    render(&evaluate(state, &ClusterDns::default(), node), DEFAULT_BRIDGE)
}

pub(crate) fn render(isolations: &[Isolation], bridge: &str) -> Rules {
    let mut rules = Rules::default();
    for isolation in isolations {
        let role = if isolation.direction == Direction::Ingress { "ingress" } else { "egress" };
        for family in BTreeSet::from_iter(isolation.addresses.iter().copied().map(IpFamily::of)) {
            let lines = isolation
                .allowed
                .iter()
                .filter_map(|(peer, ports)| line(peer, *ports, isolation.direction, family));
            let lines = BTreeSet::from_iter(lines).into_iter().chain(["drop".to_owned()]);
            let chain = rules.add_chain(role, lines.collect());
            for address in isolation.addresses.iter().filter(|address| family.contains(**address)) {
                rules.elements.insert((family.name(role), address.to_string()), format!("jump {chain}"));
            }
        }
    }
    if !isolations.is_empty() {
        close_link(&mut rules, bridge);
    }
    rules
}

/// Link-local, multicast and broadcast packets name no Pod IP, so they would bypass the maps.
/// Neighbour discovery is accepted before these rules.
fn close_link(rules: &mut Rules, bridge: &str) {
    let drop =
        |matches: &[&str]| matches.iter().map(|text| format!("iifname \"{bridge}\" {text} drop")).collect();
    let flooded = "meta pkttype { broadcast, multicast }";
    rules.attach("link-forward", IpFamily::V4, "jump", drop(&[flooded]));
    rules.attach(
        "link-forward",
        IpFamily::V6,
        "jump",
        drop(&[flooded, "ip6 saddr fe80::/10", "ip6 daddr fe80::/10"]),
    );
    rules.attach("link-input", IpFamily::V6, "jump", drop(&["ip6 saddr fe80::/10"]));
}

/// The rule that allows a connection; `None` if the peer has no address of the family.
fn line(peer: &Peer, ports: Ports, direction: Direction, family: IpFamily) -> Option<String> {
    let ip = family.ip();
    let remote = format!("{ip} {}", if direction == Direction::Ingress { "saddr" } else { "daddr" });
    let ports = match ports {
        Ports::Any => String::new(),
        Ports::Protocol(protocol) => format!("meta l4proto {} ", protocol.name()),
        Ports::Range(protocol, first, last) if first == last => format!("{} dport {first} ", protocol.name()),
        Ports::Range(protocol, first, last) => format!("{} dport {first}-{last} ", protocol.name()),
    };
    match peer {
        Peer::Any => Some(format!("{ports}return")),
        Peer::Pods(addresses) => {
            let addresses = set(addresses.iter().filter(|address| family.contains(**address)))?;
            Some(format!("{remote} {addresses} {ports}return"))
        }
        Peer::Block { cidr, except } => family.contains(cidr.addr()).then(|| {
            let except = set(except.iter()).map(|holes| format!("{remote} != {holes} ")).unwrap_or_default();
            format!("{remote} {cidr} {except}{ports}return")
        }),
        Peer::Dns(address) => family.contains(*address).then(|| {
            format!("{ports}ct original {ip} daddr {address} ct original proto-dst {DNS_PORT} return")
        }),
    }
}

fn set(members: impl Iterator<Item = impl ToString>) -> Option<String> {
    let members: Vec<String> = members.map(|member| member.to_string()).collect();
    (!members.is_empty()).then(|| format!("{{ {} }}", members.join(", ")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::network_policy::evaluation::{PolicyPod, merge_pods};

    fn pod(namespace: &str, app: &str, address: &str, node: &str) -> PolicyPod {
        let container = json!({"name": "c", "ports": [{"name": "web", "containerPort": 8080}]});
        let pod = json!({
            "metadata": {"namespace": namespace, "name": app, "labels": {"app": app}},
            "spec": {"nodeName": node, "containers": [container]}, "status": {"podIP": address},
        });
        PolicyPod::of(&serde_json::from_value(pod).expect("a pod")).expect("it has an address")
    }

    /// The lines of the chains of the pod `web`: ingress, then egress.
    fn lines(spec: Value) -> [Option<Vec<String>>; 2] {
        let policy = json!({"metadata": {"namespace": "a", "name": "p"}, "spec": spec});
        let policies = [Arc::new(serde_json::from_value(policy).expect("a policy"))];
        let pods = [
            pod("a", "web", "10.0.0.1", "here"),
            pod("a", "db", "10.0.0.2", "there"),
            pod("b", "web", "10.0.0.3", "there"),
        ];
        let namespaces =
            ["a", "b"].map(|name| (name.to_owned(), Some([("team".to_owned(), name.to_owned())].into())));
        let world = ClusterState { policies: &policies, pods: &pods, namespaces: &namespaces.into() };
        let rules = compute(world, "here");
        ["ingress4", "egress4"].map(|map| {
            let verdict = rules.elements.get(&(map.to_owned(), "10.0.0.1".to_owned()))?;
            rules.chains.get(verdict.strip_prefix("jump ").expect("a jump")).cloned()
        })
    }

    #[test]
    fn a_named_port_is_resolved_inside_an_ip_block() {
        let block = json!({"ipBlock": {"cidr": "10.0.0.2/31", "except": ["10.0.0.3/32"]}});
        let [_, egress] = lines(json!({"egress": [{"to": [block], "ports": [{"port": "web"}]}]}));
        assert_eq!(egress.expect("isolated"), ["ip daddr { 10.0.0.2 } tcp dport 8080 return", "drop"]);
    }

    #[test]
    fn the_built_in_dns_is_selected_like_coredns() {
        let system = json!({"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}});
        let app = |name: &str| json!({"matchLabels": {"k8s-app": name}});
        let udp = |port: Value| json!([{"protocol": "UDP", "port": port}]);
        for (rule, expected) in [
            (json!({"to": [{"namespaceSelector": system, "podSelector": app("kube-dns")}]}), "tcp udp"),
            (json!({"to": [{"namespaceSelector": system, "podSelector": app("other")}]}), ""),
            (json!({"to": [{"podSelector": app("kube-dns")}]}), ""),
            (json!({"to": [{"namespaceSelector": {}}], "ports": udp(json!("dns"))}), "udp"),
            (json!({"ports": udp(json!(53))}), "udp"),
            (json!({"ports": udp(json!(54))}), ""),
            (json!({"ports": [{"port": "dns-tcp"}]}), "tcp"),
            (json!({"ports": [{"port": 1, "endPort": 100}]}), "tcp"),
            (json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}), "tcp udp"),
            (json!({"to": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}}]}), ""),
        ] {
            let policy = json!({"metadata": {"namespace": "a"}, "spec": {"egress": [rule]}});
            let state = ClusterState {
                policies: &[Arc::new(serde_json::from_value(policy).expect("a policy"))],
                pods: &[pod("a", "web", "10.0.0.1", "here")],
                namespaces: &serde_json::from_value(json!({"kube-system": system["matchLabels"]}))
                    .expect("labels"),
            };
            let address = std::net::IpAddr::from([10, 96, 0, 10]);
            let dns = ClusterDns { service_ips: vec![address], locations: vec![address.into()] };
            let rules = render(&evaluate(state, &dns, "here"), DEFAULT_BRIDGE);
            let lines = rules.chains.values().flatten().filter(|line| line.contains("daddr 10.96.0.10"));
            assert_eq!(
                Vec::from_iter(lines.filter_map(|line| line.split(' ').nth(2))).join(" "),
                expected,
                "{rule}"
            );
        }
    }

    #[test]
    fn a_sandbox_owns_its_ip_and_follows_the_labels_in_the_api() {
        let pod = |uid: &str, app: &str, ip: &str| {
            let pod = json!({"metadata": {"uid": uid, "labels": {"app": app}}, "spec": {}, "status": {"podIP": ip}});
            serde_json::from_value(pod).expect("a Pod")
        };
        let published = [pod("previous", "trusted", "10.0.0.2"), pod("new", "relabelled", "")].map(Arc::new);
        let merged =
            merge_pods(&published, &[pod("new", "web", "10.0.0.2"), pod("deleted", "db", "10.0.0.3")]);
        let expected = [pod("new", "relabelled", "10.0.0.2"), pod("deleted", "db", "10.0.0.3")];
        assert_eq!(merged, Vec::from_iter(expected.iter().filter_map(PolicyPod::of)));
    }

    #[test]
    fn selectors_blocks_and_ports() {
        let team = |name: &str| json!({"matchLabels": {"team": name}});
        let app = |name: &str| json!({"matchLabels": {"app": name}});
        let all = |lines: &[&str]| Some(lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>());
        for (spec, ingress, egress) in [
            (json!({"podSelector": app("other")}), None, None),
            (json!({"podSelector": {}}), all(&["drop"]), None),
            (json!({"podSelector": {}, "policyTypes": ["Egress"]}), None, all(&["drop"])),
            (json!({"podSelector": {}, "ingress": [{}]}), all(&["return", "drop"]), None),
            (
                json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": app("db")}], "ports": [{"port": "web"}, {"protocol": "UDP", "port": 53, "endPort": 60}]}]}),
                all(&[
                    "ip saddr { 10.0.0.2 } tcp dport 8080 return",
                    "ip saddr { 10.0.0.2 } udp dport 53-60 return",
                    "drop",
                ]),
                None,
            ),
            (
                json!({"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": team("b"), "podSelector": app("web")}]}]}),
                all(&["ip saddr { 10.0.0.3 } return", "drop"]),
                None,
            ),
            (
                json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [
                    {"to": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}, {"ipBlock": {"cidr": "fd00::/8"}}]},
                    {"to": [{"namespaceSelector": {}}], "ports": [{"port": "web"}]},
                ]}),
                None,
                all(&[
                    "ip daddr 10.0.0.0/8 ip daddr != { 10.1.0.0/16 } return",
                    "ip daddr { 10.0.0.1 } tcp dport 8080 return",
                    "ip daddr { 10.0.0.2 } tcp dport 8080 return",
                    "ip daddr { 10.0.0.3 } tcp dport 8080 return",
                    "drop",
                ]),
            ),
        ] {
            assert_eq!(lines(spec.clone()), [ingress, egress], "{spec}");
        }
    }
}
