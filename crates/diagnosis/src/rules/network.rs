//! Faults of kube-proxy and of CNI plugins, and conflicts between built-in parts and add-ons.

use api::IntOrString;
use api::types::apps::v1::DaemonSet;
use api::types::core::v1::{Node, Service};
use api::types::networking::v1::{NetworkPolicy, NetworkPolicyEgressRule};
use component_rules::typed::{at, condition, is_empty, items, lookup, text};
use serde_json::json;

use super::MAX_LINKS;
use super::parse::mentions;
use crate::command::{Impact, Script, kubectl};
use crate::finding::Finding;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::snapshot::Snapshot;

/// The port of the built-in DNS server on every node.
const NODE_DNS_PORT: i32 = 10_053;
/// The DaemonSets of the policy engines that see a DNS query only after its translation.
const POLICY_ENGINES: [(&str, &str); 3] =
    [("kube-system", "cilium"), ("kube-system", "calico-node"), ("calico-system", "calico-node")];

/// The remedy for a kubelet's message about kube-proxy or a CNI plugin.
pub(super) fn advice(message: &str, node: &str) -> Option<String> {
    Some(if message.contains("CONFIG_NF_TABLES_BRIDGE") {
        format!(
            "use a kernel with CONFIG_NF_TABLES_BRIDGE; or, to let Pods send from any address, on Node {node}, \
             run: kubeadm reconfigure --kube-proxy-arg check-source-addresses=false"
        )
    } else if message.contains("kube-proxy cannot program its rules") {
        format!(
            "correct what nft reports on Node {node}: kube-proxy needs nft 1.0.2 or later and the kernel's \
             nft_* modules, and retries by itself"
        )
    } else if message.contains("kube-proxy has not programmed") {
        format!("check that kube-proxy reaches the API server; on Node {node}, run: journalctl -u kube-proxy")
    } else if mentions(message, &["kube-proxy is not running", "kube-proxy has not applied"]) {
        format!("on Node {node}, run: systemctl restart kube-proxy")
    } else if mentions(message, &["failed to find plugin", "is in none of the plugin directories"]) {
        format!(
            "install that CNI plugin in /opt/cni/bin on Node {node}; for the reference plugins on Debian: \
             apt-get install containernetworking-plugins"
        )
    } else if message.contains("the previous pod network still uses") {
        "recreate the Pods on each Node that has the condition PodNetworkChanged; kubectl why node/NAME has the command"
            .to_owned()
    } else if message.contains("already has an IP address different from") {
        format!("the bridge has the address of the previous pod network; drain and reboot Node {node}")
    } else if message.contains("if its add-on was uninstalled") {
        format!(
            "check the network add-on's Pod on Node {node}; if you uninstalled it, run the command in the message"
        )
    } else {
        return None;
    })
}

/// A Node with Pods that a change of the CNI configuration left on the previous network.
pub(super) fn stranded_pods(node: &Node) -> Option<Finding> {
    let changed = condition!(node, "PodNetworkChanged").filter(|changed| changed.status == "True")?;
    let selector = format!(
        "spec.nodeName={},spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed",
        node.name()
    );
    Some(
        Finding::failing(Reason::PodNetworkChanged, "has Pods on its previous pod network")
            .details(text(at!(changed.message)).split("; recreate").next())
            .remedy("recreate the Node's Pods; those without a controller do not come back")
            .choice(
                kubectl!("", "delete pods -A --field-selector", selector)
                    .with_impact(Impact::ReplacePods(node.reference())),
            ),
    )
}

/// A Service that the built-in load balancer left to another one, and that lacks a working address.
pub(super) fn handed_over(service: &Service) -> Option<Finding> {
    let state = condition!(service, "corten.dev/NodeLoadBalancer")?;
    let is_pending = is_empty(at!(service.status.load_balancer.ingress));
    let pending = || {
        Finding::failing(Reason::reported(&state.reason), format!("has no external IP: {}", state.message))
    };
    match state.reason.as_str() {
        "OtherLoadBalancerInstalled" if is_pending => Some(
            pending()
                .remedy("give that load balancer an address pool with a free address, or uninstall it")
                .inspect(kubectl!(service.namespace(), "describe", service.reference())),
        ),
        "AddressesOverwritten" if is_pending => Some(pending().remedy(
            "give the other load balancer a free address, and run on each control plane: \
             kubeadm reconfigure --disable=servicelb",
        )),
        "OtherLoadBalancerRemoved" => Some(
            Finding::failing(
                Reason::reported(&state.reason),
                "has the external IP of a load balancer that is no longer installed",
            )
            .remedy("install it again, or clear the address to get those of the nodes")
            .choice(kubectl!(
                service.namespace(),
                "patch",
                service.reference(),
                "--subresource=status",
                "--type=merge",
                "-p",
                json!({"status": {"loadBalancer": null}}),
            )),
        ),
        _ => None,
    }
}

/// NetworkPolicies that mean to allow the built-in DNS, but do not under Calico or Cilium: it is a host
/// process on another port, and only kube-proxy treats it as Pods on port 53.
pub(super) fn blocked_dns(snapshot: &Snapshot, service: &Service) -> Option<Finding> {
    if (service.namespace(), service.name()) != ("kube-system", "kube-dns")
        || at!(service.spec.selector).is_some()
    {
        return None;
    }
    let installed =
        POLICY_ENGINES.map(|(namespace, name)| snapshot.entry::<DaemonSet>(namespace, name).ok().flatten());
    let engine = &installed.into_iter().flatten().next()?.metadata.name;
    let mut policies = snapshot.list::<NetworkPolicy>("").ok()?;
    policies.retain(|&policy| {
        let rules = || items(at!(policy.spec.egress));
        rules().any(is_meant_for_dns)
            && !rules().any(|rule| has_port(rule, NODE_DNS_PORT) || allows_everything(rule))
    });
    let rule = json!({"ports": [{"protocol": "UDP", "port": NODE_DNS_PORT}, {"protocol": "TCP", "port": NODE_DNS_PORT}]});
    let causes = policies.iter().take(MAX_LINKS).map(|policy| {
        Finding::failing(
            Reason::DnsBlocked,
            format!(
                "does not allow cluster DNS under {engine}, which sees it on port {NODE_DNS_PORT} of a node"
            ),
        )
        .remedy(
            "allow that port, or replace the built-in DNS with CoreDNS: kubeadm reconfigure --disable=dns",
        )
        .choice(Script::set(&policy.reference(), "/spec/egress/-", &rule))
        .about(policy.reference())
    });
    (!policies.is_empty())
        .then(|| Finding::progressing("is out of reach of Pods with egress policies").because(causes))
}

fn is_meant_for_dns(rule: &NetworkPolicyEgressRule) -> bool {
    let mut apps =
        items(at!(rule.to)).filter_map(|peer| lookup(at!(peer.pod_selector.match_labels), "k8s-app"));
    has_port(rule, 53) || apps.any(|app| app == "kube-dns")
}

fn has_port(rule: &NetworkPolicyEgressRule, number: i32) -> bool {
    items(at!(rule.ports)).any(|port| port.port == Some(IntOrString::Int(number)))
}

fn allows_everything(rule: &NetworkPolicyEgressRule) -> bool {
    is_empty(at!(rule.to)) && is_empty(at!(rule.ports))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_source_address_check_names_the_flag() {
        let refused = "kube-proxy cannot program its rules: nft failed: Operation not supported";
        let names_flag =
            |message: &str| advice(message, "a").unwrap().contains("check-source-addresses=false");
        assert!(names_flag(&format!("{refused}; the source address check needs CONFIG_NF_TABLES_BRIDGE")));
        assert!(!names_flag(refused));
    }
}
