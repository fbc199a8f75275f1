//! What a node's silence or its conditions call for.

use std::collections::BTreeMap;
use std::time::Duration;

use api::types::core::v1::{Node, NodeCondition, ObjectReference, Taint};
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, ActionGraph, Step};
use serde_json::json;

use super::zones::{LOOK_AGAIN, Turn};
use super::{Observed, Present};
use crate::objects::{nodes, owners, status};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Conditions that a silent node no longer vouches for.
const VOUCHED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// Conditions that, when true, keep new pods away.
const PRESSURES: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
];
/// Time that a node has for its first status.
const START: Duration = Duration::from_secs(60);

/// Labels that old clients read, and the labels that they follow.
const OLD_LABELS: [(&str, &str); 2] =
    [("beta.kubernetes.io/os", "kubernetes.io/os"), ("beta.kubernetes.io/arch", "kubernetes.io/arch")];

pub(super) fn plan(observed: &Observed, now: Timestamp) -> ActionGraph {
    let mut graph = ActionGraph::default();
    match observed {
        Observed::Present(present) => {
            let node = &*present.node;
            if present.is_new {
                let text = format!("Registered Node {} in Controller", owners::name(node));
                graph.push(event(reference(node), "RegisteredNode", &text));
            }
            monitor(present, now, &mut graph);
            graph.extend(follow_labels(node));
        }
        Observed::Gone(name, uid) => {
            let about = ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Node".to_owned()),
                name: Some(name.clone()),
                uid: Some(uid.clone()),
                ..ObjectReference::default()
            };
            let text = format!("Removing Node {name} from Controller");
            graph.push(event(about, "RemovingNode", &text));
        }
    }
    graph
}

fn event(node: ObjectReference, reason: &str, text: &str) -> Action {
    let text = format!("Node {} event: {text}", node.name.as_deref().unwrap_or_default());
    Action::normal(node, reason, text)
}

/// Updates the conditions of a Node without heartbeats, or else its taints.
fn monitor(observed: &Present, now: Timestamp, graph: &mut ActionGraph) {
    let node = &*observed.node;
    let grace = if nodes::condition(node, "Ready").is_some() { observed.grace } else { START };
    let since = observed.last_sign.or_else(|| node.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let silent = now.duration_since(since.unwrap_or(now)).as_secs_f64().max(0.0);
    if silent < grace.as_secs_f64() {
        graph.wake(Duration::from_secs_f64(grace.as_secs_f64() - silent) + Duration::from_millis(10));
    } else if nodes::condition(node, "Ready").is_none_or(|ready| ready.status != "Unknown") {
        // The taints follow when the conditions are there.
        graph.push(Step::sequence(declare_unknown(node, now)));
        return;
    }
    if let Turn::After(pause) = observed.turn {
        graph.wake(pause);
    }
    if !nodes::is_ready(node) {
        graph.wake(LOOK_AGAIN);
    }
    let taints = taints(observed, now);
    let have: Vec<Taint> = nodes::taints(node).cloned().collect();
    if taints != have {
        graph.push(Action::patch_unchanged(node, json!({"spec": {"taints": taints}})));
    }
}

/// Makes the old labels say what the present ones say.
fn follow_labels(node: &Node) -> Option<Action> {
    let labels = node.metadata.labels.as_ref()?;
    let differs =
        |(old, new): &(&str, &str)| labels.contains_key(*new) && labels.get(*old) != labels.get(*new);
    let changes: BTreeMap<&str, &String> =
        OLD_LABELS.iter().filter(|pair| differs(pair)).map(|(old, new)| (*old, &labels[*new])).collect();
    (!changes.is_empty()).then(|| Action::patch(node, json!({"metadata": {"labels": changes}})))
}

fn declare_unknown(node: &Node, now: Timestamp) -> Vec<Action> {
    let mut conditions =
        node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    for kind in VOUCHED {
        let time = Some(status::time(now));
        match conditions.iter_mut().find(|condition| condition.type_ == kind) {
            Some(condition) if condition.status == "Unknown" => {}
            Some(condition) => {
                condition.status = "Unknown".to_owned();
                condition.reason = Some("NodeStatusUnknown".to_owned());
                condition.message = Some("Kubelet stopped posting node status.".to_owned());
                condition.last_transition_time = time;
            }
            None => conditions.push(NodeCondition {
                type_: kind.to_owned(),
                status: "Unknown".to_owned(),
                reason: Some("NodeStatusNeverUpdated".to_owned()),
                message: Some("Kubelet never posted node status.".to_owned()),
                last_heartbeat_time: node.metadata.creation_timestamp.clone(),
                last_transition_time: time,
            }),
        }
    }
    let mut actions = vec![Action::patch_status(
        node,
        json!({"metadata": {"resourceVersion": node.metadata.resource_version},
            "status": {"conditions": conditions}}),
    )];
    if nodes::is_ready(node) {
        let text = format!("Node {} status is now: NodeNotReady", owners::name(node));
        actions.push(Action::normal(reference(node), "NodeNotReady", text));
    }
    actions
}

/// Whether a node has a taint of ours that drives pods away: another of them may take
/// its place at once.
pub(super) fn is_driven_from(node: &Node) -> bool {
    nodes::taints(node)
        .any(|taint| taint.effect == "NoExecute" && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str()))
}

/// The taints as they should be: ours by the conditions, others' as they are.
fn taints(observed: &Present, now: Timestamp) -> Vec<Taint> {
    let node = &*observed.node;
    let is = |kind: &str, value: &str| nodes::condition(node, kind).is_some_and(|one| one.status == value);
    let (not_ready, unreachable) = (is("Ready", "False"), is("Ready", "Unknown"));
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or_default();
    let mut wanted: Vec<(&str, &str)> = Vec::new();
    let mut ours: Vec<(&str, &str)> = vec![("node.kubernetes.io/unschedulable", "NoSchedule")];
    let mut rule = |holds: bool, key, effect| {
        ours.push((key, effect));
        if holds {
            wanted.push((key, effect));
        }
    };
    rule(not_ready, NOT_READY, "NoSchedule");
    rule(unreachable, UNREACHABLE, "NoSchedule");
    rule(cordoned, "node.kubernetes.io/unschedulable", "NoSchedule");
    for (kind, key) in PRESSURES {
        rule(is(kind, "True"), key, "NoSchedule");
    }
    let may_drive = !observed.all_are_lost && observed.turn == Turn::Now;
    rule(not_ready && may_drive, NOT_READY, "NoExecute");
    rule(unreachable && may_drive, UNREACHABLE, "NoExecute");
    let mut taints: Vec<Taint> = nodes::taints(node).cloned().collect();
    taints.retain(|taint| {
        let its = (taint.key.as_str(), taint.effect.as_str());
        // A node that never said how it is keeps what it was registered with.
        let unknown = nodes::condition(node, "Ready").is_none() && its.0 == NOT_READY;
        !ours.contains(&its) || wanted.contains(&its) || unknown
    });
    for (key, effect) in wanted {
        if !taints.iter().any(|taint| taint.key == key && taint.effect == effect) {
            let (key, effect) = (key.to_owned(), effect.to_owned());
            taints.push(Taint { key, effect, time_added: Some(status::time(now)), ..Taint::default() });
        }
    }
    taints
}
