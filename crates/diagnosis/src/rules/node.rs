//! Nodes, and the PodDisruptionBudgets that block their drain.

use api::types::core::v1::{Node, Pod};
use api::types::policy::v1::PodDisruptionBudget;
use component_rules::typed::{at, condition, int_or_string, is_true, items, number, text, text_or};
use serde_json::json;

use super::parse::{mentions, parse_selector};
use super::{generic, network, unstable_pods};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::Kind as _;
use crate::snapshot::{Read, Snapshot};

pub(super) fn explain(snapshot: &Snapshot, node: &Node) -> Read<Finding> {
    let (name, ready) = (node.name(), condition!(node, "Ready"));
    let message = text(at!(ready.message));
    let describe = kubectl!("", "describe", node.reference());
    match text(at!(ready.status)) {
        "True" => {}
        "False" => {
            let finding = Finding::failing(
                text_or(at!(ready.reason), "KubeletNotReady"),
                format!("is NotReady: {message}"),
            );
            return Ok(finding
                .remedy(not_ready_advice(message, name))
                .inspect(describe)
                .once_overdue(snapshot.is_past_grace(&node.metadata)));
        }
        _ => {
            let says = match at!(ready.last_transition_time) {
                Some(time) => format!("is NotReady since {}: {message}", api::time::format(time.0)),
                None => "is NotReady: its kubelet has never posted a status".to_owned(),
            };
            return Ok(Finding::failing("NodeStatusUnknown", says)
                .remedy(
                    "check that the host is up and reaches the API server, and run there: \
                     systemctl restart kubelet. Delete the Node only if the host is gone for good",
                )
                .choice(kubectl!("", "delete", node.reference()))
                .once_overdue(ready.is_some() || snapshot.is_past_grace(&node.metadata)));
        }
    }
    if let Some(finding) = network::stranded_pods(node) {
        return Ok(finding);
    }
    if let Some(bad) = items(at!(node.status.conditions))
        .find(|condition| condition.status == "True" && generic::is_negative(&condition.type_))
    {
        let finding = Finding::failing(
            &bad.type_,
            format!("has the condition {}: {}", bad.type_, text(at!(bad.message))),
        );
        return Ok(match &*bad.type_ {
            "DiskPressure" => finding.remedy(format!(
                "free disk space on {name}; see: df -h /var/lib/kubelet /var/lib/containerd"
            )),
            "MemoryPressure" => finding
                .remedy("limit or move the Pods that use the most memory")
                .inspect(kubectl!("", "top pod -A --sort-by=memory")),
            "PIDPressure" => {
                finding.remedy("stop the Pod that leaks processes, and set the kubelet's podPidsLimit")
            }
            "NetworkUnavailable" => finding
                .remedy("check kube-proxy or the CNI plugin on the host, and the firewall between the Nodes"),
            _ => finding,
        }
        .inspect(describe));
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
    Ok(Finding::failing("DisruptionBudget", says)
        .remedy("run more replicas than the budget requires, or let it allow one eviction")
        .choice(Script::patch(&budget.reference(), &json!({"spec": spec})))
        .suspect(budget.reference(), &["spec"]))
}
