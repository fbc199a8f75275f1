//! Renders evaluated NetworkPolicies as nftables rules.
//!
//! Established connections outlive a policy change, and a node always reaches its own Pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use network_policy::protocol::Protocol;

use super::evaluation::{
    AllowList, ClusterDns, ClusterState, DNS_PORT, Direction, NodeIsolation, Peer, Ports,
};
use super::intervals::{self, Interval};
use crate::ip_family::IpFamily;
use crate::nftables::ruleset::{Rules, hash};

/// Up to this many pairs of an address and a port, each is a rule; more become sets. Small sets
/// would cost more than they save: nft reads every set with intervals again at each later update.
const MAX_PAIRS: usize = 16;

/// The bridge of the built-in pod network, and of flannel.
pub const DEFAULT_BRIDGE: &str = "cni0";

/// The rules for the Pods of a node, with the default bridge and without the built-in DNS.
#[must_use]
pub fn compute(state: ClusterState<'_>, node: &str) -> Rules {
    render(&NodeIsolation::new(state, &ClusterDns::default(), node), DEFAULT_BRIDGE)
}

pub(crate) fn render(isolation: &NodeIsolation, bridge: &str) -> Rules {
    let (mut rules, mut rendered) = (Rules::default(), BTreeMap::new());
    for ((direction, indexes), addresses) in &isolation.addresses {
        let role = if *direction == Direction::Ingress { "ingress" } else { "egress" };
        for family in BTreeSet::from_iter(addresses.iter().copied().map(IpFamily::of)) {
            let mut lines = BTreeSet::<String>::new();
            for index in indexes {
                let own = rendered.entry((*index, family)).or_insert_with(|| {
                    Renderer { rules: &mut rules, direction: *direction, family }
                        .lines(&isolation.lists[*index])
                });
                lines.extend(own.iter().cloned());
            }
            let chain = rules.add_chain(role, lines.into_iter().chain(["drop".to_owned()]).collect());
            for address in addresses.iter().filter(|address| family.contains(**address)) {
                rules.elements.insert((family.name(role), address.to_string()), format!("jump {chain}"));
            }
        }
    }
    if !isolation.addresses.is_empty() {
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

/// Renders the rules of one direction and family, and adds the sets that they use.
struct Renderer<'a> {
    rules: &'a mut Rules,
    direction: Direction,
    family: IpFamily,
}

impl Renderer<'_> {
    fn lines(&mut self, list: &AllowList) -> Vec<String> {
        let mut by_ports = BTreeMap::<&BTreeSet<Ports>, Vec<&Peer>>::new();
        for (peers, ports) in list.entries() {
            by_ports.entry(ports).or_default().extend(peers);
        }
        let mut lines = Vec::new();
        for (ports, peers) in by_ports {
            self.allow(&peers, ports, &mut lines);
        }
        lines
    }

    fn allow(&mut self, peers: &[&Peer], ports: &BTreeSet<Ports>, lines: &mut Vec<String>) {
        let (family, ip) = (self.family, self.family.ip());
        let (mut pods, mut blocks, mut others) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
        for peer in peers {
            match peer {
                Peer::Any => _ = others.insert(String::new()),
                Peer::Pods(addresses) => {
                    pods.extend(addresses.iter().copied().filter(|ip| family.contains(*ip)))
                }
                Peer::Block { cidr, except } if family.contains(cidr.addr()) => {
                    blocks.extend(intervals::subtract(*cidr, except));
                }
                Peer::Dns(address) if family.contains(*address) => {
                    others.insert(format!(
                        "ct original {ip} daddr {address} ct original proto-dst {DNS_PORT} "
                    ));
                }
                Peer::Block { .. } | Peer::Dns(_) => {}
            }
        }
        let pods: Vec<String> = pods.into_iter().map(|address: IpAddr| address.to_string()).collect();
        let blocks = intervals::merge(blocks).into_iter();
        let blocks: Vec<String> =
            blocks.map(|interval| intervals::format_addresses(interval, family)).collect();
        let remotes = pods.len() + blocks.len() + others.len();
        if remotes == 0 {
            return;
        }
        let uses_sets = remotes.saturating_mul(ports.len()) > MAX_PAIRS;
        let ports = self.port_matches(ports, uses_sets);
        let field = if self.direction == Direction::Ingress { "saddr" } else { "daddr" };
        // Pods come and go. With a set of their own, that leaves the blocks' set in the kernel.
        for members in [pods, blocks] {
            for remote in self.operands(&format!("{}_addr", family.name("ipv")), members, uses_sets) {
                lines.extend(ports.iter().map(|ports| format!("{ip} {field} {remote} {ports}return")));
            }
        }
        for other in others {
            lines.extend(ports.iter().map(|ports| format!("{ports}{other}return")));
        }
    }

    /// Alternative matches for ports. Each is empty, or ends with a space.
    fn port_matches(&mut self, ports: &BTreeSet<Ports>, uses_sets: bool) -> Vec<String> {
        let (mut matches, mut ranges) = (Vec::new(), BTreeMap::<Protocol, Vec<Interval>>::new());
        for entry in ports {
            match *entry {
                Ports::Any => return vec![String::new()],
                Ports::Protocol(protocol) => matches.push(format!("meta l4proto {} ", protocol.name())),
                Ports::Range(protocol, first, last) => {
                    let interval = (u128::from(first.unsigned_abs()), u128::from(last.unsigned_abs()));
                    ranges.entry(protocol).or_default().push(interval);
                }
            }
        }
        for (protocol, ranges) in ranges {
            let members = intervals::merge(ranges).into_iter().map(intervals::format_ports).collect();
            for operand in self.operands("inet_service", members, uses_sets) {
                matches.push(format!("{} dport {operand} ", protocol.name()));
            }
        }
        matches
    }

    /// The members, or a set of them. The set is named after its content, so chains share it.
    fn operands(&mut self, element_type: &str, members: Vec<String>, uses_sets: bool) -> Vec<String> {
        if !uses_sets || members.len() < 2 {
            return members;
        }
        let has_intervals = members.iter().any(|member| member.contains('-'));
        let flags = if has_intervals { "constant, interval" } else { "constant" };
        let declaration =
            format!("type {element_type}; flags {flags}; elements = {{ {} }};", members.join(", "));
        let name = format!("allowed-{}", hash(&declaration));
        let operand = format!("@{name}");
        self.rules.sets.insert(name, declaration);
        vec![operand]
    }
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
        assert_eq!(egress.expect("isolated"), ["ip daddr 10.0.0.2 tcp dport 8080 return", "drop"]);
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
            let address = IpAddr::from([10, 96, 0, 10]);
            let dns = ClusterDns { service_ips: vec![address], locations: vec![address.into()] };
            let rules = render(&NodeIsolation::new(state, &dns, "here"), DEFAULT_BRIDGE);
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
                    "ip saddr 10.0.0.2 tcp dport 8080 return",
                    "ip saddr 10.0.0.2 udp dport 53-60 return",
                    "drop",
                ]),
                None,
            ),
            (
                json!({"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": team("b"), "podSelector": app("web")}]}]}),
                all(&["ip saddr 10.0.0.3 return", "drop"]),
                None,
            ),
            (
                json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [
                    {"to": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}, {"ipBlock": {"cidr": "fd00::/8"}}]},
                    {"to": [{"namespaceSelector": {}}], "ports": [{"port": "web"}]},
                ]}),
                None,
                all(&[
                    "ip daddr 10.0.0.0-10.0.255.255 return",
                    "ip daddr 10.0.0.1 tcp dport 8080 return",
                    "ip daddr 10.0.0.2 tcp dport 8080 return",
                    "ip daddr 10.0.0.3 tcp dport 8080 return",
                    "ip daddr 10.2.0.0-10.255.255.255 return",
                    "drop",
                ]),
            ),
        ] {
            assert_eq!(lines(spec.clone()), [ingress, egress], "{spec}");
        }
    }

    /// The rules of `count` Pods, each with a named port of its own, under one ingress policy.
    fn wide(ingress: Vec<Value>, count: u8) -> Rules {
        let policy = json!({"metadata": {"namespace": "a"}, "spec": {"ingress": ingress}});
        let pods = (0..count).filter_map(|index| {
            let container =
                json!({"name": "c", "ports": [{"name": format!("p{index}"), "containerPort": 80}]});
            let pod = json!({
                "metadata": {"namespace": "a"}, "spec": {"nodeName": "here", "containers": [container]},
                "status": {"podIP": format!("10.0.0.{index}")},
            });
            PolicyPod::of(&api::json::from_value(&pod).expect("a Pod"))
        });
        let pods: Vec<PolicyPod> = pods.collect();
        let policies = [Arc::new(api::json::from_value(&policy).expect("a policy"))];
        compute(ClusterState { policies: &policies, pods: &pods, namespaces: &BTreeMap::new() }, "here")
    }

    fn block(index: usize) -> Value {
        json!({"ipBlock": {"cidr": format!("198.18.{}.{}/31", index / 64, index % 64 * 4)}})
    }

    fn port(index: usize) -> Value {
        json!({"port": 1000 + 2 * index})
    }

    fn ingress_chains(rules: &Rules) -> Vec<usize> {
        let chains = rules.chains.iter().filter(|(name, _)| name.starts_with("ingress"));
        chains.map(|(_, lines)| lines.len()).collect()
    }

    #[test]
    fn a_wide_policy_is_one_rule_and_two_sets_however_it_is_written() {
        let (blocks, ports) = (Vec::from_iter((0..200).map(block)), Vec::from_iter((0..20).map(port)));
        let expected = wide(vec![json!({"from": blocks, "ports": ports})], 30);
        assert_eq!((ingress_chains(&expected), expected.sets.len()), (vec![2], 2));
        let by_block = blocks.iter().map(|block| json!({"from": [block], "ports": ports}));
        let by_port = ports.iter().map(|port| json!({"from": blocks, "ports": [port]}));
        assert_eq!(wide(by_block.collect(), 30), expected);
        assert_eq!(wide(by_port.collect(), 30), expected);
        let selectors =
            wide(vec![json!({"from": vec![json!({"podSelector": {}}); 200], "ports": ports})], 30);
        assert_eq!((ingress_chains(&selectors), selectors.sets.len()), (vec![2], 2));
    }

    #[test]
    fn sets_begin_above_sixteen_pairs() {
        for (blocks, lines, sets) in [(16, 17, 0), (17, 2, 1)] {
            let from = Vec::from_iter((0..blocks).map(block));
            let rules = wide(vec![json!({"from": from, "ports": [port(0)]})], 1);
            assert_eq!((ingress_chains(&rules), rules.sets.len()), (vec![lines], sets));
        }
    }

    #[test]
    fn a_named_port_is_open_only_on_the_pod_that_has_it() {
        let rules = wide(vec![json!({"ports": [{"port": "p1"}]})], 3);
        let lines = |address: &str| {
            let verdict = &rules.elements[&("ingress4".to_owned(), address.to_owned())];
            rules.chains[verdict.trim_start_matches("jump ")].join("; ")
        };
        assert_eq!(
            ["10.0.0.0", "10.0.0.1", "10.0.0.2"].map(lines),
            ["drop", "tcp dport 80 return; drop", "drop"]
        );
    }
}
