//! Connections that NetworkPolicies deny, by the evaluation that kube-proxy enforces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::types::core::v1::{Namespace, Pod, Service};
use api::types::discovery::v1::EndpointSlice;
use api::types::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use component_rules::typed::{at, int_or_string, is_empty, is_true, items, joined, text, text_or};
use ipnet::IpNet;
use network_policy::evaluation::{
    AllowList, ClusterDns, ClusterState, DNS_PORT, Direction, Peer, PolicyPod, isolates, policy_rules,
};
use network_policy::pods::pod_ips;
use network_policy::protocol::Protocol;
use serde_json::{Value, json};

use super::parse::{near_miss, parse_selector, stable_labels};
use super::template::Template;
use super::{MAX_LINKS, ports};
use crate::command::{Script, kubectl};
use crate::evidence::IngressDenial;
use crate::finding::{Finding, Link};
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot};

const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The policies that isolate a Pod in one direction, and what they allow.
struct Verdict<'a> {
    policies: Vec<&'a NetworkPolicy>,
    direction: Direction,
    allowed: AllowList,
    /// A policy that was probably meant for the Pod, and how it misses.
    stray: Option<(&'a NetworkPolicy, String)>,
}

/// `None` if the Pod is not isolated. Selectors are resolved against `peers` only.
fn evaluate<'a>(
    snapshot: &'a Snapshot,
    pod: &Pod,
    direction: Direction,
    peers: &[&Pod],
    dns: &ClusterDns,
) -> Read<Option<Verdict<'a>>> {
    let Some(subject) = PolicyPod::of(pod) else { return Ok(None) };
    let mut policies = snapshot.list::<NetworkPolicy>(pod.namespace())?;
    policies.retain(|policy| isolates(policy, &subject, direction));
    if policies.is_empty() {
        return Ok(None);
    }
    let mut namespaces = BTreeMap::new();
    let dns_namespace = (!dns.service_ips.is_empty()).then_some("kube-system");
    for name in peers.iter().map(|peer| peer.namespace()).chain(dns_namespace).collect::<BTreeSet<_>>() {
        let labels = match snapshot.entry::<Namespace>("", name) {
            Ok(namespace) => at!(namespace.metadata.labels).cloned(),
            Err(status) if policies.iter().any(|policy| needs_namespace_labels(policy, direction)) => {
                return Err(status);
            }
            Err(_) => Some([(NAME_LABEL.to_owned(), name.to_owned())].into()),
        };
        namespaces.insert(name.to_owned(), labels);
    }
    let pods: Vec<_> = peers.iter().copied().filter_map(PolicyPod::of).collect();
    let state = ClusterState { policies: &[], pods: &pods, namespaces: &namespaces };
    let allowed = AllowList::new(state, dns, &subject, direction, policies.iter().copied());
    Ok(Some(Verdict { policies, direction, allowed, stray: stray(snapshot, pod, direction) }))
}

/// A policy that allows traffic, selects no Pod, and nearly selects this one.
fn stray<'a>(snapshot: &'a Snapshot, pod: &Pod, direction: Direction) -> Option<(&'a NetworkPolicy, String)> {
    snapshot.list::<NetworkPolicy>(pod.namespace()).ok()?.into_iter().find_map(|policy| {
        let miss = near_miss(at!(policy.spec.pod_selector), &pod.metadata.labels)?;
        let selector = parse_selector(at!(policy.spec.pod_selector));
        let pods = snapshot.entries::<Pod>(pod.namespace()).ok()?;
        let is_used = pods.iter().any(|other| selector.matches(&other.metadata.labels));
        (!is_used && !policy_rules(policy, direction).is_empty()).then_some((policy, miss))
    })
}

fn needs_namespace_labels(policy: &NetworkPolicy, direction: Direction) -> bool {
    let mut peers = policy_rules(policy, direction).into_iter().flat_map(|(peers, _)| peers);
    peers.any(|peer| {
        parse_selector(at!(peer.namespace_selector)).requirements().iter().any(|test| test.key != NAME_LABEL)
    })
}

/// The denials of a connection: by the client's egress policies, and by the server's ingress policies.
pub(super) fn denials(
    snapshot: &Snapshot,
    client: &Pod,
    server: &Pod,
    protocol: &str,
    port: i32,
) -> Read<Vec<Link>> {
    let is_local_host =
        is_true(at!(client.spec.host_network)) && at!(client.spec.node_name) == at!(server.spec.node_name);
    let mut denials = Vec::new();
    for (direction, pod, peer) in [(Direction::Egress, client, server), (Direction::Ingress, server, client)]
    {
        let Some(verdict) = evaluate(snapshot, pod, direction, &[peer], &ClusterDns::default())? else {
            continue;
        };
        let Some(&address) = pod_ips(peer).first() else { continue };
        if is_local_host || verdict.allowed.allows(address, parse_protocol(protocol), port) {
            continue;
        }
        let labels = stable_labels(&peer.metadata.labels);
        let selector = match is_true(at!(peer.spec.host_network)) {
            true => json!({"ipBlock": {"cidr": IpNet::from(address).to_string()}}),
            false => pod_peer(peer.namespace(), &json!(labels)),
        };
        let workload = Template::of(snapshot, peer).object;
        let traffic = format!("{} {workload} on port {port}/{protocol}", verdict.fields().1);
        let note = format!(
            "Pod {} in namespace {} has the labels: {}",
            peer.name(),
            peer.namespace(),
            abridged(labels.iter().map(|(key, value)| format!("{key}={value}")))
        );
        let rules = verdict.policies.iter().copied().flat_map(|policy| policy_rules(policy, direction));
        let miss = rules
            .flat_map(|(peers, _)| peers)
            .find_map(|allowed| near_miss(at!(allowed.pod_selector), &peer.metadata.labels))
            .map(|miss| format!("a rule nearly matches that Pod: it selects {miss}"));
        let allow = verdict.allow(
            snapshot,
            pod,
            &format!("{}-{port}", workload.name),
            &selector,
            &json!([{"port": port, "protocol": protocol}]),
        );
        denials.push(
            verdict.link(
                verdict
                    .finding(Reason::NetworkPolicyDenied, &traffic)
                    .record(|evidence| {
                        evidence.ingress_denial = verdict.ingress_denial(protocol, port, false)
                    })
                    .details([note])
                    .details(miss)
                    .choice(allow.granting()),
            ),
        );
    }
    Ok(denials)
}

/// The denial of egress to an endpoint that is not a Pod, such as the API server.
pub(super) fn address_denial(
    snapshot: &Snapshot,
    client: &Pod,
    address: IpAddr,
    protocol: &str,
    port: i32,
) -> Read<Option<Link>> {
    let verdict = evaluate(snapshot, client, Direction::Egress, &[], &ClusterDns::default())?;
    Ok(verdict.filter(|verdict| !verdict.allowed.allows(address, parse_protocol(protocol), port)).map(
        |verdict| {
            let block = json!({"ipBlock": {"cidr": IpNet::from(address).to_string()}});
            let allow = verdict.allow(
                snapshot,
                client,
                &format!("{address}-{port}"),
                &block,
                &json!([{"port": port, "protocol": protocol}]),
            );
            verdict.link(
                verdict
                    .finding(Reason::NetworkPolicyDenied, &format!("to {address} on port {port}/{protocol}"))
                    .choice(allow.granting()),
            )
        },
    ))
}

/// The denial of a Pod's queries to the cluster DNS.
pub(super) fn dns_denial(snapshot: &Snapshot, pod: &Pod) -> Read<Option<Link>> {
    if matches!(text(at!(pod.spec.dns_policy)), "Default" | "None")
        || evaluate(snapshot, pod, Direction::Egress, &[], &ClusterDns::default())?.is_none()
    {
        return Ok(None);
    }
    let dns = cluster_dns(snapshot, pod);
    let verdict = evaluate(snapshot, pod, Direction::Egress, &[], &dns)?;
    Ok(verdict.filter(|verdict| !verdict.allowed.allows_dns()).map(|verdict| {
        let peer = pod_peer("kube-system", &json!({"k8s-app": "kube-dns"}));
        let ports = json!([{"port": DNS_PORT, "protocol": "UDP"}, {"port": DNS_PORT, "protocol": "TCP"}]);
        verdict.link(
            verdict
                .finding(Reason::DNSBlocked, "to the cluster DNS on port 53/UDP")
                .choice(verdict.allow(snapshot, pod, "dns", &peer, &ports)),
        )
    }))
}

/// The Pod's own IP stands in for the pod CIDR, which the API does not publish, and for the
/// Service's IP if the user may not read it.
fn cluster_dns(snapshot: &Snapshot, pod: &Pod) -> ClusterDns {
    let service = snapshot.get::<Service>("kube-system", "kube-dns").ok().flatten();
    let service_ips: Vec<IpAddr> = at!(service.spec.cluster_ip)
        .or(at!(pod.status.pod_ip))
        .into_iter()
        .flat_map(|ip| ip.parse())
        .collect();
    let slices = snapshot
        .index::<EndpointSlice>("kube-system")
        .map(|slices| slices.children("kube-dns"))
        .unwrap_or_default();
    let servers = slices
        .into_iter()
        .flat_map(Entry::decode::<EndpointSlice>)
        .flat_map(|slice| items(at!(slice.endpoints)))
        .flat_map(|endpoint| &endpoint.addresses);
    let hosts = servers.chain(at!(pod.status.host_ip)).flat_map(|ip| ip.parse::<IpAddr>());
    ClusterDns {
        locations: hosts.chain(pod_ips(pod)).chain(service_ips.clone()).map(IpNet::from).collect(),
        service_ips,
    }
}

/// Adds to a Service's finding whether any client may connect to its Pod.
pub(super) fn check_ingress(
    snapshot: &Snapshot,
    service: &Service,
    pod: &Pod,
    finding: Finding,
) -> Read<Finding> {
    let dns = ClusterDns::default();
    let Some(mut verdict) = evaluate(snapshot, pod, Direction::Ingress, &[], &dns)? else {
        return Ok(finding);
    };
    // A scan does not report selectors without Pods: the client may be a CronJob.
    let mut knows_clients = false;
    if snapshot.is_focused()
        && snapshot.entries::<Namespace>("").is_ok()
        && let Ok(all) = snapshot.list::<Pod>("")
    {
        verdict = evaluate(snapshot, pod, Direction::Ingress, &all, &dns)?.unwrap_or(verdict);
        knows_clients = true;
    }
    let targets: Vec<_> = items(at!(service.spec.ports))
        .filter_map(|port| Some((text_or(at!(port.protocol), "TCP"), ports::target_port(pod, port)?)))
        .collect();
    let is_client =
        |peer: &Peer| !knows_clients || !matches!(peer, Peer::Pods(addresses) if addresses.is_empty());
    let is_allowed = |&(protocol, port): &(&str, i32)| {
        verdict.allowed.allows_port(parse_protocol(protocol), port, is_client)
    };
    let Some((protocol, port)) = targets.first().filter(|_| !targets.iter().any(is_allowed)) else {
        return Ok(finding.details(verdict.rules()).inspect(kubectl!(
            service.namespace(),
            "why",
            "pod/<client>",
            "--to",
            service.reference()
        )));
    };
    let allow = verdict.allow(
        snapshot,
        pod,
        &format!("namespace-{port}"),
        &json!({"podSelector": {}}),
        &json!([{"port": port, "protocol": protocol}]),
    );
    let denial = verdict
        .finding(Reason::NetworkPolicyDenied, &format!("from every client on port {port}/{protocol}"))
        .record(|evidence| evidence.ingress_denial = verdict.ingress_denial(protocol, *port, true))
        .remedy("allow the intended clients; the command allows the Pods of this namespace")
        .choice(allow);
    Ok(Finding { says: format!("{}, but no client may connect", finding.says), ..finding }
        .because([verdict.link(denial)]))
}

fn pod_peer(namespace: &str, labels: &Value) -> Value {
    json!({
        "namespaceSelector": {"matchLabels": {NAME_LABEL: namespace}},
        "podSelector": {"matchLabels": labels},
    })
}

fn parse_protocol(name: &str) -> Protocol {
    Protocol::parse(Some(name)).unwrap_or(Protocol::Tcp)
}

impl Verdict<'_> {
    /// The names of the rule list and of a rule's peer list.
    fn fields(&self) -> (&'static str, &'static str) {
        if self.direction == Direction::Ingress { ("ingress", "from") } else { ("egress", "to") }
    }

    fn ingress_denial(&self, protocol: &str, port: i32, is_for_every_client: bool) -> Option<IngressDenial> {
        (self.direction == Direction::Ingress).then(|| IngressDenial {
            port,
            protocol: protocol.to_owned(),
            is_for_every_client,
        })
    }

    fn finding(&self, reason: Reason, traffic: &str) -> Finding {
        let finding = Finding::failing(reason, format!("denies {} {traffic}", self.fields().0))
            .details(self.rules())
            .remedy("add a NetworkPolicy that allows this traffic");
        self.policies
            .iter()
            .take(MAX_LINKS)
            .fold(finding, |finding, policy| finding.suspect(policy.reference(), &["spec"]))
    }

    fn link(&self, finding: Finding) -> Link {
        let Some((policy, miss)) = &self.stray else { return finding.about(self.policies[0].reference()) };
        let name = policy.name();
        Finding { scripts: Vec::new(), ..finding }
            .details([format!("NetworkPolicy {name} matches no Pod: it selects {miss}")])
            .remedy(format!(
                "correct the podSelector of NetworkPolicy {name}, which seems meant for these Pods"
            ))
            .choice(kubectl!(policy.namespace(), "edit", policy.reference()))
            .suspect(policy.reference(), &["podSelector"])
            .about(self.policies[0].reference())
    }

    /// One line for each policy.
    fn rules(&self) -> impl Iterator<Item = String> {
        let (list, preposition) = self.fields();
        self.policies.iter().take(MAX_LINKS).map(move |policy| {
            let rules = policy_rules(policy, self.direction).into_iter().map(|(peers, ports)| {
                let peers = if peers.is_empty() {
                    "anywhere".to_owned()
                } else {
                    abridged(peers.iter().map(describe_peer))
                };
                let ports = if ports.is_empty() {
                    "any port".to_owned()
                } else {
                    abridged(ports.iter().map(describe_port))
                };
                format!("{preposition} {peers} on {ports}")
            });
            match &*rules.collect::<Vec<_>>().join("; ") {
                "" => format!("NetworkPolicy {} allows no {list}", policy.name()),
                rules => format!("NetworkPolicy {} allows {list} {rules}", policy.name()),
            }
        })
    }

    /// Creates a policy for the Pod's workload. It selects only Pods that are isolated already.
    fn allow(&self, snapshot: &Snapshot, pod: &Pod, peer_name: &str, peer: &Value, ports: &Value) -> Script {
        let ((list, preposition), isolating) = (self.fields(), self.policies[0]);
        let mut selector = at!(isolating.spec.pod_selector).cloned().unwrap_or_default();
        selector.match_labels.get_or_insert_default().extend(
            stable_labels(&pod.metadata.labels).into_iter().map(|(key, value)| (key.clone(), value.clone())),
        );
        let name = format!("allow-{}-{preposition}-{peer_name}", Template::of(snapshot, pod).object.name)
            .replace(':', "-");
        let spec = json!({
            "podSelector": selector,
            "policyTypes": [format!("{:?}", self.direction)],
            list: [{preposition: [peer], "ports": ports}],
        });
        Script::create(&ObjectRef::new::<NetworkPolicy>(pod.namespace(), &name), &spec)
    }
}

fn describe_peer(peer: &NetworkPolicyPeer) -> String {
    let selected = |kind: &str, selector: Option<_>| match parse_selector(selector) {
        parsed if selector.is_none() || parsed.is_everything() => format!("all {kind}"),
        parsed => format!("{kind} with {parsed}"),
    };
    match (&peer.ip_block, at!(peer.namespace_selector)) {
        (Some(block), _) if is_empty(at!(block.except)) => block.cidr.clone(),
        (Some(block), _) => format!("{} except {}", block.cidr, joined(at!(block.except), " and ")),
        (_, None) => format!("{} in its namespace", selected("Pods", at!(peer.pod_selector))),
        (_, namespaces) => {
            format!("{} in {}", selected("Pods", at!(peer.pod_selector)), selected("namespaces", namespaces))
        }
    }
}

fn describe_port(port: &NetworkPolicyPort) -> String {
    let first = at!(port.port).map_or("any".to_owned(), |first| int_or_string(Some(first)));
    format!(
        "{first}{}/{}",
        port.end_port.map(|last| format!("-{last}")).unwrap_or_default(),
        text_or(at!(port.protocol), "TCP")
    )
}
