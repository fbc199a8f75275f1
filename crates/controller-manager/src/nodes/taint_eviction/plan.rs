//! Whether, and when, a pod must leave its node.

use std::time::Duration;

use api::types::core::v1::Toleration;
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, Plan};

use super::Observed;
use crate::objects::{owners, pods};

/// How long a Pod tolerates its Node's taints; `None`: for ever.
pub(super) fn toleration_time(observed: &Observed) -> Option<Duration> {
    let tolerations: &[Toleration] =
        observed.pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let seconds = super::expelling(&observed.node).into_iter().filter_map(|taint| {
        // The first matching toleration counts, whatever others say.
        let matching = tolerations.iter().find(|one| component_rules::taints::tolerates(one, taint));
        matching.map_or(Some(0), |toleration| toleration.toleration_seconds)
    });
    seconds.min().map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or_default()))
}

/// The time runs from when the controller first saw the Pod with a taint. A taint's `timeAdded` may
/// be arbitrarily old, for example in a manifest that was applied again.
fn time_left(observed: &Observed, now: Timestamp) -> Option<Duration> {
    let tolerated = toleration_time(observed)?;
    let deadline = observed.deadline.filter(|_| !tolerated.is_zero());
    Some(deadline.map_or(tolerated, |at| Duration::try_from(at.duration_since(now)).unwrap_or_default()))
}

pub(super) fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let pod = &*observed.pod;
    if pods::is_being_deleted(pod) {
        return Plan::default();
    }
    let name = format!("{}/{}", owners::namespace(pod), pods::name(pod));
    let event = |text| Action::normal(reference(pod), "TaintManagerEviction", text);
    let mut plan = Plan::default();
    match time_left(observed, now) {
        None if observed.deadline.is_some() => {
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
        let deadline = had.map(|seconds| now() + SignedDuration::from_secs(seconds));
        plan(&Observed { pod: Arc::new(testing::pod("p", changes)), node, deadline }, now())
    }

    #[test]
    fn tolerations_decide_whether_and_when() {
        let taint =
            |key: &str| json!({"key": key, "effect": "NoExecute", "timeAdded": "2026-11-23T11:59:00Z"});
        let tolerates = |list: Value| json!({"spec": {"tolerations": list}});
        let one = |key: &str, seconds: Option<i64>| json!({"key": key, "operator": "Exists", "tolerationSeconds": seconds});
        let going = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:59:50Z"}});
        let (goes, stays) = ((true, None), (false, None));
        let table = [
            ("it tolerates nothing", json!({}), None, goes),
            ("it has ended, but its node is emptied", json!({"status": {"phase": "Succeeded"}}), None, goes),
            ("it is going already", going, None, stays),
            ("it tolerates all for good", tolerates(json!([one("k", None), one("j", None)])), None, stays),
            ("it tolerates one only", tolerates(json!([one("k", None)])), None, goes),
            ("timeAdded does not count", tolerates(json!([one("", Some(20))])), None, (false, Some(20))),
            ("its time is over", tolerates(json!([one("", Some(60))])), Some(-1), goes),
            ("it never had any", tolerates(json!([one("", Some(-5))])), None, goes),
            (
                "the shorter time counts",
                tolerates(json!([one("k", Some(90)), one("j", Some(70))])),
                None,
                (false, Some(70)),
            ),
            (
                "the first of two that cover a taint counts",
                tolerates(json!([one("", None), one("k", Some(70))])),
                None,
                stays,
            ),
            ("an untolerated taint ends its time", tolerates(json!([one("k", Some(60))])), Some(20), goes),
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
