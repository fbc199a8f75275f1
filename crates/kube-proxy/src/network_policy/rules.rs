//! Network policies as rules: for each pod of this node that a policy selects, who may
//! reach it, and whom it may reach.
//!
//! Connections that are there already go on when a policy comes. What a node itself sends
//! to its pods, such as probes, is never refused.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::types::core::v1::Pod;
use api::types::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use api::{IntOrString, LabelSelector};
use ipnet::IpNet;

use crate::cidr;
use crate::nftables::ruleset::Rules;
use crate::nftables::ruleset::hash;
use crate::services::endpoints::{Protocol, is_port};

type Labels = Option<BTreeMap<String, String>>;

/// A pod as policies see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyPod {
    namespace: String,
    labels: Labels,
    addresses: Vec<IpAddr>,
    node: String,
    /// Protocol and number of ports, by name.
    ports: BTreeMap<String, (Protocol, i32)>,
}

impl PolicyPod {
    /// A pod; `None`: it has no address of its own, or has ended.
    #[must_use]
    pub fn of(pod: &Pod) -> Option<Self> {
        let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
        if spec.host_network == Some(true) || matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
        {
            return None;
        }
        let several = status.pod_ips.iter().flatten().map(|one| &one.ip);
        let addresses: BTreeSet<IpAddr> =
            several.chain(&status.pod_ip).filter_map(|text| text.parse().ok()).collect();
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let ports = containers.flat_map(|container| container.ports.iter().flatten());
        let ports = ports.filter(|port| is_port(port.container_port)).filter_map(|port| {
            Some((port.name.clone()?, (Protocol::parse(port.protocol.as_deref())?, port.container_port)))
        });
        (!addresses.is_empty()).then(|| Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            labels: pod.metadata.labels.clone(),
            addresses: addresses.into_iter().collect(),
            node: spec.node_name.clone().unwrap_or_default(),
            ports: ports.collect(),
        })
    }
}

/// What policies are about.
#[derive(Clone, Copy, Debug)]
pub struct ClusterState<'a> {
    /// The policies.
    pub policies: &'a [std::sync::Arc<NetworkPolicy>],
    /// All pods of the cluster.
    pub pods: &'a [PolicyPod],
    /// The labels of namespaces.
    pub namespaces: &'a BTreeMap<String, Labels>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    In,
    Out,
}

/// One rule of a policy: the other side, and the ports.
struct Allowance<'a> {
    peers: Option<&'a Vec<NetworkPolicyPeer>>,
    ports: Option<&'a Vec<NetworkPolicyPort>>,
}

/// The rules for the pods of a node.
#[must_use]
pub fn compute(world: ClusterState<'_>, node: &str) -> Rules {
    let mut rules = Rules::default();
    for pod in world.pods.iter().filter(|pod| pod.node == node) {
        for direction in [Direction::In, Direction::Out] {
            let policies: Vec<(&str, &NetworkPolicySpec)> = world.about(pod, direction).collect();
            if policies.is_empty() {
                continue;
            }
            for address in &pod.addresses {
                let side = Side { world, pod, direction, ipv6: address.is_ipv6() };
                let mut lines: BTreeSet<String> = BTreeSet::new();
                for (namespace, spec) in &policies {
                    lines.extend(
                        allowances(spec, direction).iter().flat_map(|one| side.lines(namespace, one)),
                    );
                }
                let lines: Vec<String> = lines.into_iter().chain(["drop".to_owned()]).collect();
                let role = if direction == Direction::In { "ingress" } else { "egress" };
                let chain = format!("{role}-{}", hash(&lines.join("\n")));
                let map = format!("{role}{}", if side.ipv6 { 6 } else { 4 });
                rules.elements.insert((map, address.to_string()), format!("jump {chain}"));
                rules.chains.insert(chain, lines);
            }
        }
    }
    rules
}

fn allowances(spec: &NetworkPolicySpec, direction: Direction) -> Vec<Allowance<'_>> {
    match direction {
        Direction::In => {
            let rules = spec.ingress.iter().flatten();
            rules.map(|rule| Allowance { peers: rule.from.as_ref(), ports: rule.ports.as_ref() }).collect()
        }
        Direction::Out => {
            let rules = spec.egress.iter().flatten();
            rules.map(|rule| Allowance { peers: rule.to.as_ref(), ports: rule.ports.as_ref() }).collect()
        }
    }
}

impl<'a> ClusterState<'a> {
    /// The policies that select a pod and say something of a direction, with their namespaces.
    fn about(
        self,
        pod: &PolicyPod,
        direction: Direction,
    ) -> impl Iterator<Item = (&'a str, &'a NetworkPolicySpec)> {
        let of_type = move |spec: &NetworkPolicySpec| {
            let name = if direction == Direction::In { "Ingress" } else { "Egress" };
            match &spec.policy_types {
                Some(types) => types.iter().any(|one| one == name),
                None => direction == Direction::In || spec.egress.is_some(),
            }
        };
        self.policies.iter().filter_map(move |policy| {
            let spec = policy.spec.as_ref().filter(|spec| of_type(spec))?;
            let namespace = policy.metadata.namespace.as_deref().unwrap_or_default();
            // Without a selector, all pods of the namespace are meant.
            let selects = match &spec.pod_selector {
                Some(selector) => {
                    LabelSelector::from_api(Some(selector)).is_ok_and(|one| one.matches(&pod.labels))
                }
                None => true,
            };
            (namespace == pod.namespace && selects).then_some((namespace, spec))
        })
    }

    /// The pods that a peer means.
    fn meant(self, peer: &'a NetworkPolicyPeer, namespace: &'a str) -> impl Iterator<Item = &'a PolicyPod> {
        let read = |selector: &api::metav1::LabelSelector| {
            LabelSelector::from_api(Some(selector)).unwrap_or_else(|_| LabelSelector::nothing())
        };
        let (pods, namespaces) =
            (peer.pod_selector.as_ref().map(read), peer.namespace_selector.as_ref().map(read));
        let nowhere = None;
        self.pods.iter().filter(move |pod| {
            let is_there = match &namespaces {
                Some(selector) => selector.matches(self.namespaces.get(&pod.namespace).unwrap_or(&nowhere)),
                None => pod.namespace == namespace,
            };
            is_there && pods.as_ref().is_none_or(|selector| selector.matches(&pod.labels))
        })
    }
}

/// One pod, one direction, one family.
struct Side<'a> {
    world: ClusterState<'a>,
    pod: &'a PolicyPod,
    direction: Direction,
    ipv6: bool,
}

impl Side<'_> {
    /// nft's word for the other side's address.
    fn other(&self) -> String {
        let ip = if self.ipv6 { "ip6" } else { "ip" };
        format!("{ip} {}", if self.direction == Direction::In { "saddr" } else { "daddr" })
    }

    /// What lets a connection pass.
    fn lines(&self, namespace: &str, allowance: &Allowance<'_>) -> Vec<String> {
        let Some(peers) = allowance.peers.filter(|peers| !peers.is_empty()) else {
            let everybody: Vec<&PolicyPod> = self.world.pods.iter().collect();
            return self.with_ports("", allowance.ports, &everybody);
        };
        let mut lines = Vec::new();
        for peer in peers {
            if let Some(block) = &peer.ip_block {
                if let Some(start) = self.block(block) {
                    lines.extend(self.with_ports(&start, allowance.ports, &[]));
                }
                continue;
            }
            let meant: Vec<&PolicyPod> = self.world.meant(peer, namespace).collect();
            if let Some(start) = self.members(&meant) {
                lines.extend(self.with_ports(&start, allowance.ports, &meant));
            }
        }
        lines
    }

    /// The pods of this family, as a set; `None`: there is none.
    fn members(&self, members: &[&PolicyPod]) -> Option<String> {
        let addresses = members.iter().flat_map(|member| &member.addresses);
        let addresses: BTreeSet<String> =
            addresses.filter(|one| one.is_ipv6() == self.ipv6).map(ToString::to_string).collect();
        let listed = addresses.into_iter().collect::<Vec<_>>().join(", ");
        (!listed.is_empty()).then(|| format!("{} {{ {listed} }} ", self.other()))
    }

    fn block(&self, block: &IPBlock) -> Option<String> {
        let is_of_family = |cidr: &IpNet| cidr.addr().is_ipv6() == self.ipv6;
        let allowed = cidr::parse(&block.cidr).filter(is_of_family)?;
        // Fail closed: a block with an exception that cannot be parsed allows nothing.
        let except = block.except.iter().flatten().map(|text| cidr::parse(text).filter(is_of_family));
        let except = IpNet::aggregate(&except.collect::<Option<Vec<_>>>()?);
        let except = except.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let start = format!("{} {allowed} ", self.other());
        Some(if except.is_empty() { start } else { format!("{start}{} != {{ {except} }} ", self.other()) })
    }

    /// The same for some ports only. A name means the port that the receiving pod calls so.
    fn with_ports(
        &self,
        start: &str,
        ports: Option<&Vec<NetworkPolicyPort>>,
        others: &[&PolicyPod],
    ) -> Vec<String> {
        let Some(ports) = ports.filter(|ports| !ports.is_empty()) else {
            return vec![format!("{start}return")];
        };
        let mut lines = Vec::new();
        for port in ports {
            let Some(protocol) = Protocol::parse(port.protocol.as_deref()) else { continue };
            let name = protocol.name();
            match &port.port {
                None => lines.push(format!("{start}meta l4proto {name} return")),
                Some(IntOrString::Int(first)) if !is_port(*first) => {}
                Some(IntOrString::Int(first)) => {
                    let last = port.end_port.filter(|last| last > first && is_port(*last));
                    let range = last.map_or_else(|| first.to_string(), |last| format!("{first}-{last}"));
                    lines.push(format!("{start}{name} dport {range} return"));
                }
                Some(IntOrString::String(wanted)) => {
                    let number = |member: &PolicyPod| {
                        let (known, number) = member.ports.get(wanted)?;
                        (*known == protocol).then_some(*number)
                    };
                    if self.direction == Direction::In {
                        let own =
                            number(self.pod).map(|number| format!("{start}{name} dport {number} return"));
                        lines.extend(own);
                        continue;
                    }
                    for other in others {
                        let to = self.members(std::slice::from_ref(other)).zip(number(other));
                        lines.extend(to.map(|(to, number)| format!("{to}{name} dport {number} return")));
                    }
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;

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
    fn who_may_reach_whom() {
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
