//! Nodes, and the PodDisruptionBudgets that block their drain.

use api::metav1::Time;
use api::types::coordination::v1::Lease;
use api::types::core::v1::{Node, NodeCondition, Pod};
use api::types::policy::v1::PodDisruptionBudget;
use component_rules::typed::{at, condition, int_or_string, is_true, items, number, text, text_or};
use serde_json::json;

use super::parse::{between, mentions, parse_selector};
use super::{cluster, generic, network, unstable_pods};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Read, Snapshot};

/// The conditions for which a kubelet evicts Pods.
pub(super) const PRESSURES: [&str; 3] = ["DiskPressure", "MemoryPressure", "PIDPressure"];
/// A kubelet renews its Lease every 10 seconds.
const MISSED_HEARTBEAT: i64 = 15;

pub(super) fn explain(snapshot: &Snapshot, node: &Node) -> Read<Finding> {
    let name = node.name();
    let mut faults = bad_conditions(snapshot, node);
    if faults.len() > 1 {
        let types: Vec<&str> = faults.iter().map(|(type_, _)| *type_).collect();
        let summary = Finding::progressing(format!("has several bad conditions: {}", types.join(", ")));
        return Ok(summary.because(faults.into_iter().map(|(_, fault)| fault.about(node.reference()))));
    }
    if let Some((_, fault)) = faults.pop() {
        return Ok(fault);
    }
    let is_cordoned = is_true(at!(node.spec.unschedulable));
    let budgets = if is_cordoned || snapshot.is_focused() {
        blocking_budgets(snapshot, name).unwrap_or_default()
    } else {
        Vec::new()
    };
    Ok(if !is_cordoned {
        Finding::healthy("is Ready").details(budgets.iter().map(|budget| {
            format!("PodDisruptionBudget {}/{} would block a drain", budget.namespace(), budget.name())
        }))
    } else if budgets.is_empty() {
        Finding::healthy("is Ready, and cordoned (SchedulingDisabled)")
            .remedy("uncordon it when its maintenance is over")
            .choice(kubectl!("", "uncordon", name))
    } else {
        Finding::progressing("is cordoned, and a PodDisruptionBudget blocks its drain")
            .because(budgets.iter().map(|budget| Link::Object(budget.reference())))
    })
}

/// Links to the Node's bad conditions of these types, so that the others are not blamed.
pub(super) fn conditions_among(snapshot: &Snapshot, node: &Node, types: &[&str]) -> Vec<Link> {
    let faults = bad_conditions(snapshot, node).into_iter().filter(|(type_, _)| types.contains(type_));
    faults.map(|(_, fault)| fault.about(node.reference())).collect()
}

/// A finding for each bad condition, with its type.
fn bad_conditions<'a>(snapshot: &Snapshot, node: &'a Node) -> Vec<(&'a str, Finding)> {
    let others: Vec<&NodeCondition> = items(at!(node.status.conditions))
        .filter(|condition| condition.status == "True" && generic::is_negative(&condition.type_))
        .collect();
    let ready = condition!(node, "Ready");
    let mut faults: Vec<(&str, Finding)> = Vec::new();
    match text(at!(ready.status)) {
        "True" => {}
        "False" => {
            let message = text(at!(ready.message));
            let reason = text_or(at!(ready.reason), "KubeletNotReady");
            let finding = Finding::failing(Reason::reported(reason), format!("is NotReady: {message}"))
                .remedy(not_ready_advice(message, node.name()))
                .inspect(kubectl!("", "describe", node.reference()));
            faults.push(("Ready", finding.once_overdue(snapshot.is_past_grace(&node.metadata))));
        }
        _ => {
            // Nothing updates the other conditions, so they may be over.
            let last =
                others.iter().map(|&bad| format!("last reported {}: {}", bad.type_, text(at!(bad.message))));
            return vec![("Ready", status_unknown(snapshot, node, ready).details(last))];
        }
    }
    // A new Node's network comes up with it.
    let is_overdue = faults.is_empty() || snapshot.is_past_grace(&node.metadata);
    faults.extend(network::stranded_pods(node).map(|finding| ("PodNetworkChanged", finding)));
    faults.extend(others.into_iter().map(|bad| {
        let finding =
            dead_peers(snapshot, bad).unwrap_or_else(|| bad_condition(node, bad).once_overdue(is_overdue));
        (bad.type_.as_str(), finding)
    }));
    faults
}

/// The pod network is not at fault if every Node that it cannot reach is down.
fn dead_peers(snapshot: &Snapshot, bad: &NodeCondition) -> Option<Finding> {
    let message = text(at!(bad.message));
    let peers =
        between(message, "cannot reach the Pods on ", ";").filter(|_| bad.type_ == "PodNetworkDegraded")?;
    let names: Vec<&str> = peers.split(", ").filter_map(|peer| Some(peer.split_once(" (")?.0)).collect();
    let causes = names.iter().map(|name| {
        if !snapshot.entry::<Node>("", name).ok()??.has_condition("Ready") {
            return Some(Link::to::<Node>("", name));
        }
        let lease = snapshot.get::<Lease>("kube-node-lease", name).ok()??;
        let renewed = Time(at!(lease.spec.renew_time)?.0);
        let says = format!("is probably down: its last heartbeat was at {}", api::time::format(renewed.0));
        let finding = Finding::failing(Reason::HostDown, says)
            .remedy("check that the host is up; the Node is about to become NotReady");
        (snapshot.age(Some(&renewed)) > MISSED_HEARTBEAT)
            .then(|| finding.about(ObjectRef::new::<Node>("", name)))
    });
    let causes = causes.collect::<Option<Vec<Link>>>().filter(|causes| !causes.is_empty())?;
    Some(Finding::progressing(format!("cannot reach the Pods on {}", names.join(", "))).because(causes))
}

fn status_unknown(snapshot: &Snapshot, node: &Node, ready: Option<&NodeCondition>) -> Finding {
    let says = match at!(ready.last_transition_time) {
        Some(time) => {
            format!("is NotReady since {}: {}", api::time::format(time.0), text(at!(ready.message)))
        }
        None => "is NotReady: its kubelet has never posted a status".to_owned(),
    };
    Finding::failing(Reason::NodeStatusUnknown, says)
        .remedy(
            "check that the host is up and reaches the API server, and run there: \
             systemctl restart kubelet. Delete the Node only if the host is gone for good",
        )
        .choice(Script::delete(&node.reference()))
        .because(cluster::expired_on_host(snapshot, node))
        .once_overdue(ready.is_some() || snapshot.is_past_grace(&node.metadata))
}

fn bad_condition(node: &Node, bad: &NodeCondition) -> Finding {
    let finding = Finding::failing(
        Reason::reported(&bad.type_),
        format!("has the condition {}: {}", bad.type_, text(at!(bad.message))),
    );
    match &*bad.type_ {
        "DiskPressure" => finding.remedy(format!(
            "free disk space on {}; see: df -h /var/lib/kubelet /var/lib/containerd",
            node.name()
        )),
        "MemoryPressure" => finding
            .remedy("limit or move the Pods that use the most memory")
            .inspect(kubectl!("", "top pod -A --sort-by=memory")),
        "PIDPressure" => {
            finding.remedy("stop the Pod that leaks processes, and set the kubelet's podPidsLimit")
        }
        "PodNetworkDegraded" => {
            finding.remedy("check first that the named hosts are up, and then the firewall between the Nodes")
        }
        "NetworkUnavailable" => finding.remedy(
            "check kube-proxy or the CNI plugin on the host, and for a firewall or NAT between the Nodes",
        ),
        _ => finding,
    }
    .inspect(kubectl!("", "describe", node.reference()))
}

fn not_ready_advice(message: &str, node: &str) -> String {
    if let Some(advice) = network::advice(message, node) {
        advice
    } else if mentions(message, &["network", "cni"]) {
        "check kube-proxy or the CNI plugin on the host".to_owned()
    } else if mentions(message, &["runtime", "containerd", "pleg"]) {
        format!("on {node}, run: systemctl restart containerd")
    } else {
        format!("on {node}, run: journalctl -u kubelet")
    }
}

fn blocking_budgets<'a>(snapshot: &'a Snapshot, node: &str) -> Read<Vec<&'a PodDisruptionBudget>> {
    let (mut pods, mut budgets) = (snapshot.pods_on(node)?, snapshot.list::<PodDisruptionBudget>("")?);
    pods.retain(|pod| {
        pod.status.phase == "Running"
            && pod.controller().is_none_or(|owner| !matches!(&*owner.kind, "DaemonSet" | "Node"))
    });
    budgets.retain(|&budget| {
        let selector = parse_selector(at!(budget.spec.selector));
        number(at!(budget.status.disruptions_allowed)) == 0
            && pods.iter().any(|pod| {
                pod.metadata.namespace == budget.namespace() && selector.matches(&pod.metadata.labels)
            })
    });
    Ok(budgets)
}

pub(super) fn disruption_budget(snapshot: &Snapshot, budget: &PodDisruptionBudget) -> Read<Finding> {
    let (selector, status) = (parse_selector(at!(budget.spec.selector)), at!(budget.status));
    let pods: Vec<_> = snapshot
        .entries::<Pod>(budget.namespace())?
        .iter()
        .filter(|pod| selector.matches(&pod.metadata.labels))
        .collect();
    let [allowed, healthy, required, expected] = [
        at!(status.disruptions_allowed),
        at!(status.current_healthy),
        at!(status.desired_healthy),
        at!(status.expected_pods),
    ]
    .map(number);
    if allowed > 0 || pods.is_empty() {
        return Ok(Finding::healthy(format!("allows the eviction of {allowed} of its {} Pods", pods.len())));
    }
    let setting = match at!(budget.spec.min_available) {
        None => format!("maxUnavailable is {}", int_or_string(at!(budget.spec.max_unavailable))),
        minimum => format!("minAvailable is {}", int_or_string(minimum)),
    };
    let says = format!("allows no eviction: {setting}, and {healthy} of {expected} Pods are healthy");
    if required < expected {
        return Ok(Finding::progressing(says).because(unstable_pods(snapshot, &pods)));
    }
    // maxUnavailable works only for Pods that have a controller.
    let spec = match pods.iter().all(|pod| pod.controller().is_some()) {
        true => json!({"minAvailable": null, "maxUnavailable": 1}),
        false => json!({"minAvailable": pods.len() - 1, "maxUnavailable": null}),
    };
    // A drain that waits for the budget makes it a problem at once.
    let is_drained = |name: &str| {
        let node = snapshot.get::<Node>("", name).ok().flatten();
        is_true(at!(node.spec.unschedulable))
    };
    let is_overdue = snapshot.is_focused()
        || (expected > 0 && snapshot.is_past_grace(&budget.metadata))
        || pods.iter().any(|pod| is_drained(&pod.spec.node_name));
    Ok(Finding::failing(Reason::DisruptionBudget, says)
        .remedy("run more replicas than the budget requires, or let it allow one eviction")
        .choice(Script::patch(&budget.reference(), &json!({"spec": spec})))
        .suspect(budget.reference(), &["spec"])
        .once_overdue(is_overdue))
}
