//! Whether, and when, a pod must leave its node.

use std::time::Duration;

use api::types::core::v1::Toleration;
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, Plan};

use super::Observed;
use crate::objects::{owners, pods};

/// How long a pod may stay; `None`: for good.
pub(super) fn left(observed: &Observed, now: Timestamp) -> Option<Duration> {
    let pod = &*observed.pod;
    if pods::is_being_deleted(pod) {
        return None;
    }
    let tolerations: &[Toleration] =
        pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let mut left: Option<f64> = None;
    for taint in super::expelling(&observed.node) {
        // The first that covers it counts, whatever others say.
        let Some(covering) =
            tolerations.iter().find(|toleration| component_rules::taints::tolerates(toleration, taint))
        else {
            return Some(Duration::ZERO);
        };
        let Some(seconds) = covering.toleration_seconds else { continue };
        // A pod that came to a node with the taint has its time from then on.
        let added = taint.time_added.as_ref().map_or(now, |time| time.0);
        let since = pods::placed_since(pod).map_or(added, |placed| placed.max(added));
        let remains = seconds.max(0) as f64 - now.duration_since(since).as_secs_f64();
        left = Some(left.map_or(remains, |before| before.min(remains)));
    }
    let before = observed.until.map_or(f64::INFINITY, |until| until.duration_since(now).as_secs_f64());
    left.map(|left| Duration::from_secs_f64(left.min(before).max(0.0)))
}

pub(super) fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let pod = &*observed.pod;
    let name = format!("{}/{}", owners::namespace(pod), pods::name(pod));
    let event = |text| Action::normal(reference(pod), "TaintManagerEviction", text);
    let mut plan = Plan::default();
    match left(observed, now) {
        None if observed.until.is_some() => {
            plan.actions.push(event(format!("Cancelling deletion of Pod {name}")))
        }
        None => {}
        Some(left) if left > Duration::ZERO => plan.wake(left),
        Some(_) => {
            let text = "Taint manager: deleting due to NoExecute taint";
            plan.actions.push(event(format!("Marking for deletion Pod {name}")));
            plan.actions.extend(pods::mark_disrupted(pod, "DeletionByTaintManager", text, None, now));
            plan.actions.push(Action::delete(pod));
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::types::core::v1::Node;
    use jiff::SignedDuration;
    use serde_json::{Value, json};

    use super::*;
    use crate::fault_simulation::{Trial, end_of, merge};
    use crate::testing::{self, now};

    /// The plan for a pod that had time for so many more seconds when it was last seen.
    fn plan_on(taints: Value, changes: Value, had: Option<i64>) -> Plan {
        let node = Arc::new(testing::node("a", json!({"spec": {"taints": taints}})));
        let until = had.map(|seconds| now() + SignedDuration::from_secs(seconds));
        plan(&Observed { pod: Arc::new(testing::pod("p", changes)), node, until }, now())
    }

    #[test]
    fn tolerations_decide_whether_and_when() {
        let taint =
            |key: &str| json!({"key": key, "effect": "NoExecute", "timeAdded": "2026-11-23T11:59:00Z"});
        let tolerates = |list: Value| json!({"spec": {"tolerations": list}});
        let one = |key: &str, seconds: Option<i64>| json!({"key": key, "operator": "Exists", "tolerationSeconds": seconds});
        let mut newcomer = tolerates(json!([one("", Some(60))]));
        newcomer["status"] = json!({"conditions": [
            {"type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-11-23T11:59:50Z"}]});
        let going = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:59:50Z"}});
        let (goes, stays) = ((true, None), (false, None));
        let table = [
            ("it tolerates nothing", json!({}), None, goes),
            ("it has ended, but its node is emptied", json!({"status": {"phase": "Succeeded"}}), None, goes),
            ("it is going already", going, None, stays),
            ("it tolerates all for good", tolerates(json!([one("k", None), one("j", None)])), None, stays),
            ("it tolerates one only", tolerates(json!([one("k", None)])), None, goes),
            ("its time runs", tolerates(json!([one("", Some(90))])), None, (false, Some(30))),
            ("its time is over", tolerates(json!([one("", Some(60))])), None, goes),
            ("it never had any", tolerates(json!([one("", Some(-5))])), None, goes),
            (
                "the shorter time counts",
                tolerates(json!([one("k", Some(90)), one("j", Some(70))])),
                None,
                (false, Some(10)),
            ),
            (
                "the first of two that cover a taint counts",
                tolerates(json!([one("", None), one("k", Some(70))])),
                None,
                stays,
            ),
            ("it came after the taint", newcomer, None, (false, Some(50))),
            (
                "its time is not made longer",
                tolerates(json!([one("", Some(900))])),
                Some(20),
                (false, Some(20)),
            ),
        ];
        for (case, changes, had, expected) in table {
            let plan = plan_on(json!([taint("k"), taint("j")]), changes, had);
            let deletes = plan.actions.iter().any(|action| action.verb() == "delete");
            assert_eq!((deletes, plan.wake_after.map(|after| after.as_secs())), expected, "{case}");
        }
    }

    #[test]
    fn a_pod_that_may_stay_after_all_is_told() {
        let told = plan_on(json!([]), json!({}), Some(20));
        assert!(
            matches!(&told.actions[..], [Action::Event(note)] if note.message == "Cancelling deletion of Pod ns/p")
        );
        let other_taint = json!([{"key": "k", "effect": "NoSchedule"}]);
        assert_eq!(plan_on(other_taint, json!({}), None), Plan::default());
    }

    #[test]
    fn in_any_order_and_with_faults_pods_leave_as_their_tolerations_say() {
        fn on(node: &str, seconds: Option<i64>) -> Value {
            json!({"spec": {"nodeName": node, "tolerations": [
                {"key": "k", "operator": "Exists", "tolerationSeconds": seconds}]}})
        }
        let end = Trial {
            loops: vec![crate::nodes::taint_eviction::start],
            given: |world| {
                world.put(&testing::node("bad", json!({})));
                world.put(&testing::node("good", json!({})));
                world.put(&testing::pod("now", json!({"spec": {"nodeName": "bad"}})));
                world.put(&testing::pod("soon", on("bad", Some(60))));
                world.put(&testing::pod("never", on("bad", None)));
                world.put(&testing::pod("elsewhere", on("good", Some(60))));
            },
            deeds: vec![|world| {
                let taint =
                    json!({"key": "k", "effect": "NoExecute", "timeAdded": api::time::format(world.now)});
                merge::<Node>(world, "", "bad", json!({"spec": {"taints": [taint]}}))
            }],
            others: testing::gone_pods,
            check: |world| assert!(end_of(world, "pods", "now") < end_of(world, "pods", "soon")),
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("pods"), ["ns/elsewhere", "ns/never"]);
    }
}
