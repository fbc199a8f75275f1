//! NetworkPolicy evaluation: which Pods of a node are isolated, and which connections they are
//! allowed. Pure, and independent of nftables. Anything that cannot be parsed allows nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use api::types::core::v1::Pod;
use api::types::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use api::{IntOrString, LabelSelector};
use ipnet::IpNet;

use crate::cidr;
use crate::pods::{container_ports, pod_ips};
use crate::protocol::{Protocol, is_port};

/// The port of the cluster DNS Service.
pub const DNS_PORT: i32 = 53;

type Labels = Option<BTreeMap<String, String>>;
type NamedPorts = BTreeMap<String, (Protocol, i32)>;

/// The fields of a Pod that policies depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyPod {
    namespace: String,
    labels: Labels,
    addresses: BTreeSet<IpAddr>,
    node: String,
    ports: NamedPorts,
}

/// The objects that policies are evaluated against.
#[derive(Clone, Copy, Debug)]
pub struct ClusterState<'a> {
    /// All NetworkPolicies.
    pub policies: &'a [Arc<NetworkPolicy>],
    /// All Pods.
    pub pods: &'a [PolicyPod],
    /// The labels of Namespaces.
    pub namespaces: &'a BTreeMap<String, Labels>,
}

/// The built-in DNS. It runs on the hosts, but policies see it as upstream's CoreDNS Pods.
#[derive(Clone, Debug, Default)]
pub struct ClusterDns {
    /// The cluster IPs of its Service.
    pub service_ips: Vec<IpAddr>,
    /// An `ipBlock` selects it by covering one of these: its addresses, or a whole pod CIDR.
    pub locations: Vec<IpNet>,
}

/// A policy type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// Connections to a Pod.
    Ingress,
    /// Connections from a Pod.
    Egress,
}

/// The other end of an allowed connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// Every address.
    Any,
    /// The IPs of the selected Pods.
    Pods(BTreeSet<IpAddr>),
    /// An `ipBlock`.
    Block {
        /// The allowed range.
        cidr: IpNet,
        /// The ranges excluded from it.
        except: Vec<IpNet>,
    },
    /// Whichever server is behind this cluster IP of the built-in DNS.
    Dns(IpAddr),
}

/// The destination ports of an allowed connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Every protocol and port.
    Any,
    /// Every port of a protocol.
    Protocol(Protocol),
    /// An inclusive range.
    Range(Protocol, i32, i32),
}

/// Pods that are isolated in one direction, and the only connections that they are allowed.
#[derive(Debug)]
pub struct Isolation {
    /// The isolated direction.
    pub direction: Direction,
    /// The IPs of the Pods.
    pub addresses: Vec<IpAddr>,
    /// The union of the rules of all selecting policies.
    pub allowed: Vec<(Peer, Ports)>,
}

impl PolicyPod {
    /// `None` for a Pod that has no IP, uses the host's network, or has terminated.
    #[must_use]
    pub fn of(pod: &Pod) -> Option<Self> {
        let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
        if spec.host_network == Some(true) || matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
        {
            return None;
        }
        let addresses = pod_ips(pod);
        let ports = container_ports(pod).filter(|port| is_port(port.container_port)).filter_map(|port| {
            Some((port.name.clone()?, (Protocol::parse(port.protocol.as_deref())?, port.container_port)))
        });
        (!addresses.is_empty()).then(|| Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            labels: pod.metadata.labels.clone(),
            addresses,
            node: spec.node_name.clone().unwrap_or_default(),
            ports: ports.collect(),
        })
    }

    fn dns() -> Self {
        let ports = [("dns", Protocol::Udp), ("dns-tcp", Protocol::Tcp)];
        Self {
            namespace: "kube-system".to_owned(),
            labels: Some([("k8s-app".to_owned(), "kube-dns".to_owned())].into()),
            addresses: BTreeSet::new(),
            node: String::new(),
            ports: ports.map(|(name, protocol)| (name.to_owned(), (protocol, DNS_PORT))).into(),
        }
    }
}

/// Combines the API's Pods with the sandboxes of this node. The kubelet knows who has an IP now,
/// while a Pod's status lags; the API has the current labels.
pub fn merge_pods(published: &[Arc<Pod>], sandboxes: &[Pod]) -> Vec<PolicyPod> {
    let mut local: Vec<_> =
        sandboxes.iter().filter_map(|pod| Some((&pod.metadata.uid, PolicyPod::of(pod)?))).collect();
    let taken: BTreeSet<IpAddr> = local.iter().flat_map(|(_, pod)| &pod.addresses).copied().collect();
    let uids: BTreeSet<_> = local.iter().map(|(uid, _)| *uid).collect();
    let mut pods = Vec::new();
    for pod in published {
        if uids.contains(&pod.metadata.uid) {
            let same = local.iter_mut().filter(|(uid, _)| **uid == pod.metadata.uid);
            same.for_each(|(_, sandbox)| sandbox.labels.clone_from(&pod.metadata.labels));
        } else {
            pods.extend(PolicyPod::of(pod).filter(|pod| pod.addresses.is_disjoint(&taken)));
        }
    }
    pods.extend(local.into_iter().map(|(_, pod)| pod));
    pods
}

/// Evaluates all policies for the Pods of a node. Replicas are evaluated once.
pub fn evaluate(state: ClusterState<'_>, dns: &ClusterDns, node: &str) -> Vec<Isolation> {
    let mut groups = BTreeMap::new();
    for pod in state.pods.iter().filter(|pod| pod.node == node) {
        for direction in [Direction::Ingress, Direction::Egress] {
            let selecting: Vec<usize> = (0..state.policies.len())
                .filter(|index| isolates(&state.policies[*index], pod, direction))
                .collect();
            if selecting.is_empty() {
                continue;
            }
            let group =
                groups.entry((direction, &pod.ports, selecting)).or_insert_with_key(|(.., selecting)| {
                    Isolation::new(
                        state,
                        dns,
                        pod,
                        direction,
                        selecting.iter().map(|index| &*state.policies[*index]),
                    )
                });
            group.addresses.extend(&pod.addresses);
        }
    }
    groups.into_values().collect()
}

impl Isolation {
    /// Evaluates the policies that isolate a Pod. `addresses` is left empty.
    pub fn new<'a>(
        state: ClusterState<'_>,
        dns: &ClusterDns,
        pod: &PolicyPod,
        direction: Direction,
        policies: impl Iterator<Item = &'a NetworkPolicy>,
    ) -> Self {
        let mut evaluator = Evaluator { state, dns, pod, direction, allowed: Vec::new() };
        policies.for_each(|policy| evaluator.add_policy(policy));
        Self { direction, addresses: Vec::new(), allowed: evaluator.allowed }
    }

    /// Whether a connection with this remote address and destination port is allowed.
    pub fn allows(&self, remote: IpAddr, protocol: Protocol, port: i32) -> bool {
        self.allowed.iter().any(|(peer, ports)| peer.covers(remote.into()) && ports.contains(protocol, port))
    }

    /// Whether UDP queries to the built-in DNS are allowed.
    pub fn allows_dns(&self) -> bool {
        self.allowed
            .iter()
            .any(|(peer, ports)| matches!(peer, Peer::Dns(_)) && ports.contains(Protocol::Udp, DNS_PORT))
    }
}

impl Ports {
    /// Whether a port is among these.
    pub fn contains(self, protocol: Protocol, port: i32) -> bool {
        match self {
            Self::Any => true,
            Self::Protocol(allowed) => allowed == protocol,
            Self::Range(allowed, first, last) => allowed == protocol && (first..=last).contains(&port),
        }
    }
}

/// The peers and ports of each of a policy's rules in one direction. An empty list matches everything.
pub fn policy_rules(
    policy: &NetworkPolicy,
    direction: Direction,
) -> Vec<(&[NetworkPolicyPeer], &[NetworkPolicyPort])> {
    let Some(spec) = &policy.spec else { return Vec::new() };
    let rules: Vec<_> = match direction {
        Direction::Ingress => spec.ingress.iter().flatten().map(|rule| (&rule.from, &rule.ports)).collect(),
        Direction::Egress => spec.egress.iter().flatten().map(|rule| (&rule.to, &rule.ports)).collect(),
    };
    rules
        .into_iter()
        .map(|(peers, ports)| (peers.as_deref().unwrap_or_default(), ports.as_deref().unwrap_or_default()))
        .collect()
}

/// Whether a policy selects a Pod for a direction.
pub fn isolates(policy: &NetworkPolicy, pod: &PolicyPod, direction: Direction) -> bool {
    let Some(spec) = &policy.spec else { return false };
    let name = if direction == Direction::Ingress { "Ingress" } else { "Egress" };
    let has_direction = match &spec.policy_types {
        Some(types) => types.iter().any(|listed| listed == name),
        None => direction == Direction::Ingress || spec.egress.is_some(),
    };
    has_direction
        && policy.metadata.namespace.as_deref().unwrap_or_default() == pod.namespace
        && spec.pod_selector.as_ref().is_none_or(|given| selector(given).matches(&pod.labels))
}

fn selector(given: &api::metav1::LabelSelector) -> LabelSelector {
    LabelSelector::from_api(Some(given)).unwrap_or_else(|_| LabelSelector::nothing())
}

/// Collects the allowed connections of one Pod in one direction.
struct Evaluator<'a> {
    state: ClusterState<'a>,
    dns: &'a ClusterDns,
    pod: &'a PolicyPod,
    direction: Direction,
    allowed: Vec<(Peer, Ports)>,
}

impl Evaluator<'_> {
    fn add_policy(&mut self, policy: &NetworkPolicy) {
        for (peers, ports) in policy_rules(policy, self.direction) {
            let peers = match peers {
                [] => vec![(Peer::Any, true)],
                peers => peers.iter().filter_map(|peer| self.resolve_peer(peer)).collect(),
            };
            for (peer, selects_dns) in peers {
                self.allow(&peer, ports);
                if selects_dns && self.direction == Direction::Egress {
                    self.allow_dns(ports);
                }
            }
        }
    }

    /// The addresses of a peer, and whether it selects the built-in DNS.
    fn resolve_peer(&self, peer: &NetworkPolicyPeer) -> Option<(Peer, bool)> {
        if let Some(block) = &peer.ip_block {
            let block = parse_block(block)?;
            let selects_dns = self.dns.locations.iter().any(|location| block.covers(*location));
            return Some((block, selects_dns));
        }
        let (pods, namespaces) =
            (peer.pod_selector.as_ref().map(selector), peer.namespace_selector.as_ref().map(selector));
        let selects = |pod: &PolicyPod| {
            let in_namespace = match &namespaces {
                Some(selector) => {
                    self.state.namespaces.get(&pod.namespace).is_some_and(|labels| selector.matches(labels))
                }
                None => pod.namespace == self.pod.namespace,
            };
            in_namespace && pods.as_ref().is_none_or(|selector| selector.matches(&pod.labels))
        };
        let addresses = self.state.pods.iter().filter(|pod| selects(pod)).flat_map(|pod| &pod.addresses);
        Some((Peer::Pods(addresses.copied().collect()), selects(&PolicyPod::dns())))
    }

    fn allow(&mut self, peer: &Peer, ports: &[NetworkPolicyPort]) {
        if ports.is_empty() {
            self.allowed.push((peer.clone(), Ports::Any));
        }
        for port in ports {
            if self.direction == Direction::Ingress || !matches!(port.port, Some(IntOrString::String(_))) {
                self.allowed.extend(resolve_port(port, &self.pod.ports).map(|ports| (peer.clone(), ports)));
                continue;
            }
            // Each destination Pod has its own number for a named port.
            for destination in self.state.pods {
                let Some(ports) = resolve_port(port, &destination.ports) else { continue };
                let selected = destination.addresses.iter().filter(|address| peer.covers((**address).into()));
                self.allowed.extend(selected.map(|address| (Peer::Pods([*address].into()), ports)));
            }
        }
    }

    fn allow_dns(&mut self, ports: &[NetworkPolicyPort]) {
        let named = PolicyPod::dns().ports;
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            let includes_dns =
                |port| resolve_port(port, &named).is_some_and(|ports| ports.contains(protocol, DNS_PORT));
            if ports.is_empty() || ports.iter().any(includes_dns) {
                self.allowed.extend(
                    self.dns.service_ips.iter().map(|ip| (Peer::Dns(*ip), Ports::Protocol(protocol))),
                );
            }
        }
    }
}

impl Peer {
    fn covers(&self, range: IpNet) -> bool {
        match self {
            Self::Any => true,
            Self::Pods(addresses) => addresses.contains(&range.addr()),
            Self::Block { cidr, except } => {
                cidr.contains(&range) && !except.iter().any(|hole| hole.contains(&range))
            }
            Self::Dns(_) => false,
        }
    }
}

fn parse_block(block: &IPBlock) -> Option<Peer> {
    let cidr = cidr::parse(&block.cidr)?;
    let parse_hole =
        |text: &String| cidr::parse(text).filter(|hole| hole.addr().is_ipv4() == cidr.addr().is_ipv4());
    let except: Option<Vec<IpNet>> = block.except.iter().flatten().map(parse_hole).collect();
    Some(Peer::Block { cidr, except: IpNet::aggregate(&except?) })
}

/// The ports that a policy names, given the named ports of the destination Pod.
fn resolve_port(port: &NetworkPolicyPort, named: &NamedPorts) -> Option<Ports> {
    let protocol = Protocol::parse(port.protocol.as_deref())?;
    match &port.port {
        None => Some(Ports::Protocol(protocol)),
        Some(IntOrString::Int(first)) => {
            let last = port.end_port.filter(|last| last > first && is_port(*last)).unwrap_or(*first);
            is_port(*first).then_some(Ports::Range(protocol, *first, last))
        }
        Some(IntOrString::String(name)) => {
            let (declared, number) = *named.get(name)?;
            (declared == protocol).then_some(Ports::Range(protocol, number, number))
        }
    }
}
