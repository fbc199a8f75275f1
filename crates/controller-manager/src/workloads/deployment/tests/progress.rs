//! What a deployment's status tells.

use api::types::apps::v1::{Deployment, ReplicaSet};
use reconcile::Plan;
use serde_json::{Value, json};

use super::{cast, object, plan_of, web};
use crate::testing::told_status;

/// A deployment that told these counts (all pods, new, ready and available ones) and this of its
/// progress: status, reason, and since when.
fn after(replicas: i32, spec: Value, counts: [i32; 4], progress: &str) -> Deployment {
    let conditions: Vec<Value> = match progress.split(' ').collect::<Vec<_>>()[..] {
        [status, reason, time] => {
            let time = format!("2026-11-23T{time}Z");
            vec![json!({
                "type": "Progressing", "status": status, "reason": reason, "message": "",
                "lastUpdateTime": time, "lastTransitionTime": time,
            })]
        }
        _ => vec![],
    };
    let [all, new, ready, available] = counts;
    let status = json!({
        "replicas": all, "updatedReplicas": new, "readyReplicas": ready, "availableReplicas": available,
        "conditions": conditions,
    });
    web(replicas, json!({"spec": spec, "status": status}))
}

/// A condition after a plan: status, reason, and the minutes of its last update and transition.
fn condition(deployment: &Deployment, plan: &Plan, kind: &str) -> String {
    let mut status = told_status(plan);
    if status.is_null() {
        status = json!(deployment.status);
    }
    let Some(found) = status["conditions"].as_array().into_iter().flatten().find(|one| one["type"] == kind)
    else {
        return String::new();
    };
    let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
    let minute = |field: &str| text(field)[11..16].to_owned();
    let times = [minute("lastUpdateTime"), minute("lastTransitionTime")];
    format!("{} {} {}", text("status"), text("reason"), times.join(" "))
}

#[test]
fn progress_is_told_until_it_is_done_or_late() {
    const UPDATED: &str = "True ReplicaSetUpdated 11:59:30";
    const LATE: &str = "False ProgressDeadlineExceeded 11:00:00";
    const DONE: &str = "True NewReplicaSetAvailable 10:00:00";
    let (two, three, slow) = ([2, 2, 2, 2], [3, 3, 3, 3], [3, 3, 2, 2]);
    let table = [
        ("it goes on", two, UPDATED, "new=3/2", "True ReplicaSetUpdated 12:00 11:59", Some(61)),
        ("after all", two, LATE, "new=3/2", "True ReplicaSetUpdated 12:00 12:00", Some(61)),
        ("the first word", two, "", "new=3/2", "True ReplicaSetUpdated 12:00 12:00", Some(61)),
        ("known before", slow, "", "new=3/2", "True FoundNewReplicaSet 12:00 12:00", Some(61)),
        ("it is done", slow, UPDATED, "new=3", "True NewReplicaSetAvailable 12:00 11:59", None),
        ("late, but done", slow, LATE, "new=3", "True NewReplicaSetAvailable 12:00 12:00", None),
        ("done long ago", three, DONE, "new=3", "True NewReplicaSetAvailable 10:00 10:00", None),
        ("begun again", three, DONE, "v2=3", "True NewReplicaSetCreated 12:00 10:00", Some(61)),
        (
            "not late yet",
            [4, 1, 3, 3],
            DONE,
            "new=1/0 v2=3",
            "True NewReplicaSetAvailable 10:00 10:00",
            Some(1),
        ),
        ("it stands still", slow, UPDATED, "new=3/2", "True ReplicaSetUpdated 11:59 11:59", Some(31)),
        ("on time", slow, "True Other 11:59:00", "new=3/2", "True Other 11:59 11:59", Some(1)),
        ("late", slow, "True Other 11:58:59", "new=3/2", "False ProgressDeadlineExceeded 12:00 12:00", None),
        ("late before", slow, LATE, "new=3/2", "False ProgressDeadlineExceeded 11:00 11:00", None),
    ];
    for (name, counts, before, sets, expected, wakes) in table {
        let deployment = after(3, json!({"progressDeadlineSeconds": 60}), counts, before);
        let plan = plan_of(&deployment, &cast(&deployment, sets));
        assert_eq!(condition(&deployment, &plan, "Progressing"), expected, "{name}");
        assert_eq!(plan.wake_after.map(|time| time.as_secs()), wakes, "{name}");
    }
    for endless in [Value::Null, json!(i32::MAX)] {
        let deployment = after(3, json!({"progressDeadlineSeconds": endless}), two, UPDATED);
        let plan = plan_of(&deployment, &cast(&deployment, "new=3/2"));
        assert_eq!(
            (&*condition(&deployment, &plan, "Progressing"), plan.wake_after),
            ("", None),
            "{endless}"
        );
    }
}

#[test]
fn progress_is_more_that_is_new_or_serves_or_less_that_is_old() {
    let table = [
        ("nothing", [10, 4, 4, 4], "new=4/0 v2=6/4", false),
        ("more are new", [10, 4, 4, 4], "new=6/0 v2=4/4", true),
        ("fewer are old", [10, 4, 6, 6], "new=4/3 v2=4/3", true),
        ("fewer are new", [10, 7, 3, 3], "new=6/0 v2=4/3", false),
        ("fewer serve, but more are new", [10, 4, 7, 7], "new=8/5", true),
        ("more are ready", [10, 10, 9, 8], "new=10/8/10", true),
        ("more are available", [10, 10, 10, 9], "new=10", true),
    ];
    for (name, counts, sets, expected) in table {
        let deployment = after(11, json!({}), counts, "True ReplicaSetUpdated 11:59:00");
        let plan = plan_of(&deployment, &cast(&deployment, sets));
        let is_progress = condition(&deployment, &plan, "Progressing").contains("12:00");
        assert_eq!(is_progress, expected, "{name}");
    }
}

#[test]
fn a_pause_stops_the_clock_of_the_deadline() {
    const PAUSED: &str = "Unknown DeploymentPaused 11:00:00";
    const LATE: &str = "False ProgressDeadlineExceeded 11:00:00";
    const UPDATED: &str = "True ReplicaSetUpdated 11:59:00";
    let table = [
        ("it is paused", true, json!(60), UPDATED, "Unknown DeploymentPaused 12:00 12:00"),
        ("it was before", true, json!(60), PAUSED, "Unknown DeploymentPaused 11:00 11:00"),
        ("it is late", true, json!(60), LATE, "False ProgressDeadlineExceeded 11:00 11:00"),
        ("there is no deadline", true, Value::Null, UPDATED, "True ReplicaSetUpdated 11:59 11:59"),
        ("it goes on", false, json!(60), PAUSED, "Unknown DeploymentResumed 12:00 11:00"),
    ];
    for (name, paused, deadline, before, expected) in table {
        let spec = json!({"paused": paused, "progressDeadlineSeconds": deadline});
        let deployment = after(3, spec, [3, 3, 2, 2], before);
        let plan = plan_of(&deployment, &cast(&deployment, "new=3/2"));
        assert_eq!(condition(&deployment, &plan, "Progressing"), expected, "{name}");
    }
}

#[test]
fn pods_are_counted_over_all_replica_sets() {
    let leaves = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}});
    for (name, changes) in [("as ever", json!({})), ("in its last hour", leaves)] {
        let deployment = web(4, changes);
        let plan = plan_of(&deployment, &cast(&deployment, "new=3/2/3 v2=1"));
        let mut told = told_status(&plan);
        told.as_object_mut().expect("a status").remove("conditions");
        let expected = json!({
            "observedGeneration": 1, "replicas": 4, "updatedReplicas": 3, "readyReplicas": 4,
            "availableReplicas": 3, "unavailableReplicas": 1, "terminatingReplicas": 0,
        });
        assert_eq!(told, expected, "{name}");
    }
}

#[test]
fn leaving_pods_are_counted_if_all_that_were_looked_at_tell_theirs() {
    let table = [
        ([(1, Some(2)), (1, Some(1))], json!(3)),
        ([(1, Some(2)), (0, None)], json!(2)),
        ([(0, None), (0, None)], json!(0)),
        ([(1, Some(2)), (1, None)], Value::Null),
    ];
    for (told, expected) in table {
        let deployment = web(4, json!({}));
        let mut sets = cast(&deployment, "new=3 v2=1");
        for (set, (seen, leaving)) in sets.iter_mut().zip(told) {
            let status = set.status.get_or_insert_default();
            (status.observed_generation, status.terminating_replicas) = (Some(seen), leaving);
        }
        assert_eq!(told_status(&plan_of(&deployment, &sets))["terminatingReplicas"], expected, "{told:?}");
    }
}

#[test]
fn it_is_available_while_no_more_are_missing_than_may_be() {
    let deployment = web(4, json!({}));
    let table = [
        ("new=4", "True MinimumReplicasAvailable 12:00 12:00"),
        ("new=4/3", "True MinimumReplicasAvailable 12:00 12:00"),
        ("new=4/2", "False MinimumReplicasUnavailable 12:00 12:00"),
        ("new=2/1 v2=3/2", "True MinimumReplicasAvailable 12:00 12:00"),
    ];
    for (sets, expected) in table {
        let plan = plan_of(&deployment, &cast(&deployment, sets));
        assert_eq!(condition(&deployment, &plan, "Available"), expected, "{sets}");
    }
}

#[test]
fn failures_of_replica_sets_are_repeated_the_new_one_first() {
    let failing = |set: &ReplicaSet, reason: &str| -> ReplicaSet {
        let mut all = json!(set);
        if !reason.is_empty() {
            all["status"]["conditions"] = json!([{
                "type": "ReplicaFailure", "status": "True", "reason": reason, "message": "no quota",
                "lastTransitionTime": "2026-11-23T11:30:00Z",
            }]);
        }
        object(all)
    };
    let table = [
        ("FailedCreate", "FailedDelete", "True FailedCreate 11:30 11:30"),
        ("", "FailedDelete", "True FailedDelete 11:30 11:30"),
        ("", "", ""),
    ];
    let before = json!({
        "type": "ReplicaFailure", "status": "False", "reason": "Other",
        "lastUpdateTime": "2026-11-23T11:00:00Z", "lastTransitionTime": "2026-11-23T11:00:00Z"});
    let deployment = web(4, json!({"status": {"conditions": [before]}}));
    for (new, old, expected) in table {
        let sets = cast(&deployment, "new=3/0 v2=2");
        let sets = [failing(&sets[0], new), failing(&sets[1], old)];
        let plan = plan_of(&deployment, &sets);
        assert_eq!(condition(&deployment, &plan, "ReplicaFailure"), expected, "{new} {old}");
    }
}
