//! Tables of plans.

mod faults;

use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Taint;
use client::Patch;
use jiff::SignedDuration;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::zones::Turn;
use super::{Observed, Present, plan};
use crate::testing::{node, now, object};

/// A node last heard of so many seconds ago.
fn present(changes: Value, silent_seconds: i64) -> Present {
    Present {
        node: Arc::new(node("a", changes)),
        is_new: false,
        last_sign: Some(now() - SignedDuration::from_secs(silent_seconds)),
        grace: Duration::from_secs(40),
        all_are_lost: false,
        turn: Turn::Now,
    }
}

fn plan_of(present: Present) -> Plan {
    plan::plan(&Observed::Present(present), now()).into()
}

fn taints(plan: &Plan) -> Vec<String> {
    let taints = |action: &Action| match action {
        Action::Patch { patch: Patch::Merge(patch), .. } => patch["spec"]["taints"].as_array().cloned(),
        _ => None,
    };
    let all: Vec<Value> = plan.actions.iter().find_map(taints).unwrap_or_default();
    let all = all.into_iter().map(object::<Taint>);
    all.map(|taint| {
        let short = taint.key.rsplit('/').next().unwrap_or_default().to_owned();
        format!("{short}:{}{}", taint.effect, if taint.time_added.is_some() { "@" } else { "" })
    })
    .collect()
}

fn ready(status: &str) -> Value {
    json!({"status": {"conditions": [{"type": "Ready", "status": status}]}})
}

/// The conditions that a plan writes: kind, status and reason.
fn conditions(plan: &Plan) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let told = crate::testing::told_status(plan);
    let all = told["conditions"].as_array().into_iter().flatten();
    all.map(|one| [&one["type"], &one["status"], &one["reason"]].map(text).join(" ")).collect()
}

#[test]
fn silence_makes_the_conditions_unknown_after_the_grace() {
    let quiet = plan_of(present(json!({}), 39));
    assert!(quiet.actions.is_empty());
    assert!(quiet.wake_after.is_some_and(|after| after < Duration::from_secs(2)));
    let partly = json!({"status": {"conditions": [
        {"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": "Unknown", "reason": "x"},
        {"type": "NetworkUnavailable", "status": "False"}, {"type": "PIDPressure", "status": "False"}]}});
    let never = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
    let never = never.map(|kind| format!("{kind} Unknown NodeStatusNeverUpdated"));
    let table = [
        (
            "a kubelet that stopped",
            present(partly, 41),
            vec![
                "Ready Unknown NodeStatusUnknown",
                "DiskPressure Unknown x",
                "NetworkUnavailable False ",
                "PIDPressure Unknown NodeStatusUnknown",
                "MemoryPressure Unknown NodeStatusNeverUpdated",
            ],
        ),
        ("it is said once", present(ready("Unknown"), 41), vec![]),
        ("one that may still start", present(json!({"status": null}), 59), vec![]),
        (
            "one that never did",
            present(json!({"status": null}), 61),
            never.iter().map(|one| &**one).collect(),
        ),
    ];
    for (case, present, expected) in table {
        assert_eq!(conditions(&plan_of(present)), expected, "{case}");
    }
    let mut unseen =
        present(json!({"status": null, "metadata": {"creationTimestamp": "2026-11-23T11:59:05Z"}}), 0);
    unseen.last_sign = None;
    assert_eq!(plan_of(unseen).wake_after.map(|after| after.as_secs()), Some(5), "from when it was made");
}

#[test]
fn that_a_node_was_lost_is_told_only_if_it_was_well() {
    let told = |plan: &Plan| -> Vec<String> {
        let text = |action: &Action| match action {
            Action::Event(note) => Some(note.message.clone()),
            _ => None,
        };
        plan.actions.iter().filter_map(text).collect()
    };
    assert_eq!(told(&plan_of(present(json!({}), 41))), ["Node a status is now: NodeNotReady"]);
    assert_eq!(told(&plan_of(present(ready("False"), 41))), [""; 0]);
}

#[test]
fn taints_follow_the_conditions() {
    let holds = |kind: &str| json!({"status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": kind, "status": "True"}]}});
    let tainted = |status: &str, taints: Value| {
        let mut changes = ready(status);
        changes["spec"] = json!({"taints": taints});
        changes
    };
    let old = |kind: &str, effect: &str| json!({"key": format!("node.kubernetes.io/{kind}"), "effect": effect, "timeAdded": "2026-11-23T11:00:00Z"});
    let others = json!([{"key": "mine", "effect": "NoExecute"}, {"key": "yours", "effect": "NoSchedule"},
        old("unreachable", "NoSchedule"), old("unreachable", "NoExecute"), old("disk-pressure", "NoSchedule")]);
    let fresh = json!({"status": null, "spec": {"taints": [old("not-ready", "NoSchedule")]}});
    let table: Vec<(&str, Value, Vec<&str>)> = vec![
        ("well", json!({}), vec![]),
        ("not ready", ready("False"), vec!["not-ready:NoSchedule@", "not-ready:NoExecute@"]),
        ("unreachable", ready("Unknown"), vec!["unreachable:NoSchedule@", "unreachable:NoExecute@"]),
        ("cordoned", json!({"spec": {"unschedulable": true}}), vec!["unschedulable:NoSchedule@"]),
        ("a full disk", holds("DiskPressure"), vec!["disk-pressure:NoSchedule@"]),
        ("little memory", holds("MemoryPressure"), vec!["memory-pressure:NoSchedule@"]),
        ("too many processes", holds("PIDPressure"), vec!["pid-pressure:NoSchedule@"]),
        ("no network", holds("NetworkUnavailable"), vec!["network-unavailable:NoSchedule@"]),
        ("something else", holds("Example"), vec![]),
        (
            "well again; what others put there stays",
            tainted("True", others),
            vec!["mine:NoExecute", "yours:NoSchedule"],
        ),
        (
            "from not ready to unreachable",
            tainted("Unknown", json!([old("not-ready", "NoExecute")])),
            vec!["unreachable:NoSchedule@", "unreachable:NoExecute@"],
        ),
        (
            "uncordoned",
            tainted("True", json!([old("unschedulable", "NoSchedule"), old("mine", "NoSchedule")])),
            vec!["mine:NoSchedule@"],
        ),
        ("one that never said how it is keeps what it came with", fresh, vec![]),
    ];
    for (name, changes, expected) in table {
        assert_eq!(taints(&plan_of(present(changes, 1))), expected, "{name}");
    }
}

#[test]
fn pods_are_driven_away_in_turn_and_not_if_all_is_lost() {
    let only = ["unreachable:NoSchedule@"];
    let waits = Present { turn: Turn::After(Duration::from_secs(7)), ..present(ready("Unknown"), 1) };
    let plan = plan_of(waits);
    assert_eq!(
        (taints(&plan), plan.wake_after),
        (only.map(str::to_owned).to_vec(), Some(Duration::from_secs(7)))
    );
    let lost = Present { all_are_lost: true, ..present(ready("Unknown"), 1) };
    let plan = plan_of(lost);
    assert_eq!(taints(&plan), only);
    assert_eq!(plan.wake_after, Some(Duration::from_secs(10)), "others may come back");
}

#[test]
fn old_labels_say_what_the_present_ones_say() {
    let (os, arch) = ("beta.kubernetes.io/os", "beta.kubernetes.io/arch");
    let table = [
        ("none", json!({"x": "y"}), Value::Null),
        (
            "not there yet",
            json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": "arm64"}),
            json!({os: "linux", arch: "arm64"}),
        ),
        ("another", json!({"kubernetes.io/os": "linux", os: "windows"}), json!({os: "linux"})),
        ("the same", json!({"kubernetes.io/os": "linux", os: "linux"}), Value::Null),
        ("only the old one", json!({os: "linux"}), Value::Null),
    ];
    for (case, labels, expected) in table {
        let plan = plan_of(present(json!({"metadata": {"labels": labels}}), 1));
        let patched = plan.actions.iter().find_map(|action| match action {
            Action::Patch { patch: Patch::Merge(patch), .. } => Some(patch["metadata"]["labels"].clone()),
            _ => None,
        });
        assert_eq!(patched.unwrap_or_default(), expected, "{case}");
    }
}

#[test]
fn nodes_come_and_go_with_an_event() {
    let text = |plan: &Plan| match &plan.actions[..] {
        [Action::Event(note), ..] => note.message.clone(),
        other => panic!("{other:?}"),
    };
    let came = plan_of(Present { is_new: true, ..present(json!({}), 0) });
    assert_eq!(text(&came), "Node a event: Registered Node a in Controller");
    let gone = Plan::from(plan::plan(&Observed::Gone("a".into(), "u".into()), now()));
    assert_eq!(text(&gone), "Node a event: Removing Node a from Controller");
}
