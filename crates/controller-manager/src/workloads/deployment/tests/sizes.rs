//! How many pods each replica set is given.

use api::types::apps::v1::Deployment;
use reconcile::{Plan, SyncContext};
use serde_json::{Value, json};

use super::super::plan;
use super::super::scale::Limits;
use super::{cast, in_words, observed, plan_of, web};
use crate::objects::owners;

fn rolling(replicas: i32, surge: i32, unavailable: i32) -> Deployment {
    let limits = json!({"maxSurge": surge, "maxUnavailable": unavailable});
    web(replicas, json!({"spec": {"strategy": {"rollingUpdate": limits}}}))
}

fn recreate(replicas: i32) -> Deployment {
    web(replicas, json!({"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}}))
}

#[test]
fn a_new_size_is_shared_in_proportion_paused_or_not() {
    let table = [
        ("alone, up", (10, 0), (12, 0), "new=10", "new=12"),
        ("alone, down", (10, 0), (5, 0), "new=10", "new=5"),
        ("two, up", (5, 0), (10, 0), "new=2 v2=3", "new=4 v2=6"),
        ("two, down", (5, 0), (3, 0), "new=2 v2=3", "new=1 v2=2"),
        ("a small one ends", (9, 0), (4, 0), "new=8 v2=1", "new=4 v2=0"),
        ("three, up", (7, 0), (10, 0), "new=2 v2=3 v1=2", "new=3 v2=4 v1=3"),
        ("three, down", (13, 0), (8, 0), "new=2 v2=8 v1=3", "new=1 v2=5 v1=2"),
        ("one more goes to the youngest", (3, 0), (4, 0), "new=1 v2=1 v1=1", "new=2 v2=1 v1=1"),
        ("one less comes from the oldest", (3, 0), (2, 0), "new=1 v2=1 v1=1", "new=1 v2=1 v1=0"),
        ("before the new one is there", (4, 0), (5, 0), "v2=2 v1=2", "v2=3 v1=2"),
        ("with another template", (10, 0), (14, 0), "v2=7 v1=3", "v2=10 v1=4"),
        ("to nothing", (6, 0), (0, 0), "new=3 v2=2 v1=1", "new=0 v2=0 v1=0"),
        ("from nothing", (0, 0), (6, 0), "new=0 v2=0 v1=0", "new=6 v2=0 v1=0"),
        ("with surge", (10, 2), (20, 2), "new=6 v2=6", "new=11 v2=11"),
        ("with more surge", (10, 3), (50, 6), "new=5 v2=8", "new=22 v2=34"),
        ("all new, but they do not serve", (2, 1), (2, 1), "new=2/0 v2=1", "new=2 v2=1"),
        ("all new", (2, 1), (2, 1), "new=2 v2=1", "new=2 v2=0"),
    ];
    for (name, before, after, sets, expected) in table {
        for paused in [false, true] {
            let mut deployment = rolling(after.0, after.1, 0);
            deployment.spec.get_or_insert_default().paused = Some(paused);
            let sets = cast(&rolling(before.0, before.1, 0), sets);
            assert_eq!(in_words(&plan_of(&deployment, &sets), &sets), expected, "{name}, paused: {paused}");
        }
    }
}

#[test]
fn a_change_of_size_that_did_not_reach_all_is_finished() {
    let mut sets = cast(&rolling(5, 0, 0), "new=2 v1=1");
    sets.extend(cast(&rolling(3, 0, 0), "v2=1"));
    assert_eq!(in_words(&plan_of(&rolling(5, 0, 0), &sets), &sets), "new=2 v1=1 v2=2");
}

#[test]
fn a_rollout_surges_and_keeps_enough_available() {
    let table = [
        ("the first", (2, 0), "", "+new=10"),
        ("more may start", (2, 0), "v2=10", "+new=2 v2=10"),
        ("none may start", (0, 2), "v2=10", "+new=0 v2=10"),
        ("there is room", (2, 0), "new=0 v2=5", "new=7 v2=5"),
        ("the new do not serve yet", (2, 0), "new=2/0 v2=10", "new=2 v2=10"),
        ("they do", (2, 0), "new=2 v2=10", "new=2 v2=8"),
        ("too many are new", (2, 0), "new=11 v2=2", "new=10 v2=2"),
        ("one moves always", (0, 0), "new=0 v2=10", "new=0 v2=9"),
        ("some may be missing", (0, 2), "new=0 v2=10", "new=0 v2=8"),
        ("two are missing already", (0, 2), "new=0 v2=10/8", "new=0 v2=8"),
        ("one is missing already", (0, 2), "new=0 v2=10/9", "new=0 v2=8"),
        ("nearly all are", (0, 2), "new=0 v2=10/1", "new=0 v2=8"),
        ("the missing are new", (0, 2), "new=2/0 v2=8", "new=2 v2=8"),
        ("one of them is", (0, 2), "new=2/1 v2=8/5", "new=2 v2=7"),
        ("the oldest go first", (0, 2), "new=4 v2=3 v1=3", "new=4 v2=3 v1=1"),
        ("but those that do not serve before", (0, 2), "new=4 v2=3/1 v1=3", "new=4 v2=1 v1=3"),
        ("a rollout is overtaken", (3, 2), "v2=5/0 v1=8", "+new=0 v2=5 v1=8"),
        ("what it started goes", (3, 2), "new=0 v2=5/0 v1=8", "new=0 v2=0 v1=8"),
    ];
    for (name, (surge, unavailable), sets, expected) in table {
        let deployment = rolling(10, surge, unavailable);
        let sets = cast(&deployment, sets);
        assert_eq!(in_words(&plan_of(&deployment, &sets), &sets), expected, "{name}");
    }
}

#[test]
fn a_lagging_replica_set_status_neither_breaks_the_floor_nor_stalls() {
    // The last ReplicaSet's `status.replicas`, and whether it has observed its spec.
    let table = [
        ("surplus Pods are not available", (2, 0), "new=4/2 v2=8/10", 10, true, "new=4 v2=8"),
        ("nor with some left to scale down", (2, 0), "new=4/3 v2=8/10", 10, true, "new=4 v2=7"),
        ("nor those of an empty ReplicaSet", (2, 0), "new=4/2 v2=8 v1=0/2", 2, true, "new=4 v2=8 v1=0"),
        ("an outdated status allows no scale-down", (2, 0), "v2=10 new=2", 2, false, "v2=10 new=2"),
        ("unless it counts no Pod", (2, 0), "new=10 v2=2/0", 0, false, "new=10 v2=0"),
        ("an undeletable Pod blocks no scale-up", (0, 1), "new=0 v2=9", 10, true, "new=1 v2=9"),
        ("nor does an outdated status", (2, 0), "new=2 v2=8 v1=0", 0, false, "new=4 v2=8 v1=0"),
    ];
    for (name, (surge, unavailable), sets, pods, is_observed, expected) in table {
        let deployment = rolling(10, surge, unavailable);
        let mut sets = cast(&deployment, sets);
        let last = sets.last_mut().expect("a ReplicaSet");
        last.metadata.generation = Some(if is_observed { 1 } else { 2 });
        last.status.get_or_insert_default().replicas = pods;
        assert_eq!(in_words(&plan_of(&deployment, &sets), &sets), expected, "{name}");
    }
}

#[test]
fn a_recreation_ends_all_old_pods_before_the_first_new_one() {
    let table = [
        ("old ones end", "v2=3 v1=1", "v2=0 v1=0"),
        ("also if there are new", "new=1 v2=2", "new=1 v2=0"),
        ("then the new start", "v2=0", "+new=3 v2=0"),
        ("all of them", "new=1 v2=0", "new=3 v2=0"),
    ];
    for (name, sets, expected) in table {
        let sets = cast(&recreate(3), sets);
        assert_eq!(in_words(&plan_of(&recreate(3), &sets), &sets), expected, "{name}");
    }
    let sets = cast(&recreate(3), "v2=0");
    let mut counted = sets.clone();
    counted[0].status.get_or_insert_default().replicas = 1;
    assert_eq!(in_words(&plan_of(&recreate(3), &counted), &sets), "v2=0", "it has one still");
    let mut late = sets.clone();
    late[0].metadata.generation = Some(2);
    assert_eq!(in_words(&plan_of(&recreate(3), &late), &sets), "v2=0", "it may start one still");
    let mut busy = observed(&recreate(3), &sets);
    busy.busy.push(owners::uid(&sets[0]).to_owned());
    let plan = Plan::from(plan::plan(&busy, &SyncContext::at(super::now())));
    assert_eq!(in_words(&plan, &sets), "v2=0", "one ends still");
    let sets = cast(&recreate(3), "new=1 v2=2");
    assert_eq!(in_words(&plan_of(&recreate(5), &sets), &sets), "new=1 v2=2", "sizes are not shared");
}

#[test]
fn limits_round_surge_up_and_unavailability_down_but_never_both_to_nothing() {
    let table = [
        (1, json!("25%"), json!("25%"), (1, 0)),
        (1, json!(0), json!("25%"), (0, 1)),
        (10, json!("39%"), json!("39%"), (4, 3)),
        (10, json!(1), json!(5), (1, 5)),
        (5, json!(1), json!(10), (1, 5)),
        (5, json!(1), json!("100%"), (1, 5)),
        (0, json!("0%"), json!("0%"), (0, 0)),
        (10, Value::Null, Value::Null, (3, 2)),
    ];
    for (replicas, most, fewest, (surge, unavailable)) in table {
        let limits = json!({"maxSurge": most, "maxUnavailable": fewest});
        let deployment = web(replicas, json!({"spec": {"strategy": {"rollingUpdate": limits}}}));
        assert_eq!(Limits::of(&deployment), Limits { replicas, surge, unavailable }, "{limits}");
    }
    assert_eq!(Limits::of(&recreate(4)), Limits { replicas: 4, surge: 0, unavailable: 0 });
}
