//! Rolling updates: what goes, what starts, what is remembered.

use std::sync::Arc;
use std::time::Duration;

use api::types::apps::v1::ControllerRevision;
use serde_json::{Value, json};

use super::super::revisions;
use super::{cast, in_words, nodes, plan_of, set};
use crate::testing::{node, object};

fn rolling(unavailable: Value, surge: Value) -> Value {
    json!({"spec": {"updateStrategy": {"rollingUpdate": {"maxUnavailable": unavailable, "maxSurge": surge}}}})
}

#[test]
fn an_update_takes_down_no_more_than_allowed() {
    let of = |unavailable: Value| rolling(unavailable, json!(0));
    let on_delete = json!({"spec": {"updateStrategy": {"type": "OnDelete"}}});
    let waits = json!({"spec": {"minReadySeconds": 30}});
    let table = [
        ("one at a time", of(json!(1)), "a:old b:old c:old", "-p0"),
        ("two at a time", of(json!(2)), "a:old b:old c:old", "-p0 -p1"),
        ("a share, rounded up", of(json!("34%")), "a:old b:old c:old", "-p0 -p1"),
        ("none, which is one", of(json!(0)), "a:old b:old c:old", "-p0"),
        ("a new one does not serve yet", of(json!(1)), "a:new/unready b:old c:old", ""),
        ("it serves too shortly", waits, "a:new/fresh b:old c:old", ""),
        ("an old one leaves", of(json!(1)), "a:old/leaving b:old c:old", ""),
        (
            "old ones that do not serve go anyway",
            of(json!(1)),
            "a:new/unready b:old/unready c:old/unready",
            "-p1 -p2",
        ),
        ("and spare those that do", of(json!(2)), "a:old b:old/unready c:old", "-p1 -p0"),
        ("and count", of(json!(1)), "a:old b:old/unready c:old", "-p1"),
        ("all are new", of(json!(1)), "a:new b:new c:new", ""),
        ("not by itself", on_delete, "a:old b:old c:old", ""),
    ];
    for (name, changes, pods, expected) in table {
        let set = set(changes);
        assert_eq!(in_words(&plan_of(&set, cast(&set, pods), nodes("a b c"))), expected, "{name}");
    }
}

#[test]
fn a_surge_starts_the_new_before_it_ends_the_old() {
    let of = |surge: Value| rolling(json!(0), surge);
    let slow = {
        let mut changes = of(json!(1));
        changes["spec"]["minReadySeconds"] = json!(30);
        changes
    };
    let mut on_delete = of(json!(1));
    on_delete["spec"]["updateStrategy"]["type"] = "OnDelete".into();
    let table = [
        ("one at a time", of(json!(1)), "a:old b:old c:old", "+a"),
        ("a share, rounded up", of(json!("34%")), "a:old b:old c:old", "+a +b"),
        ("the new one does not serve yet", of(json!(1)), "a:old a:new/unready b:old c:old", ""),
        ("it serves too shortly", slow, "a:old a:new/fresh b:old c:old", ""),
        ("it serves", of(json!(1)), "a:old a:new b:old c:old", "-p0"),
        ("the old one serves no more", of(json!(1)), "a:old/unready a:new/unready b:old c:old", "-p0"),
        (
            "old ones that do not serve get one at once",
            of(json!(1)),
            "a:old a:new/unready b:old/unready c:old",
            "+b",
        ),
        ("the old one leaves", of(json!(1)), "a:old/leaving b:new c:new", "+a"),
        (
            "only the oldest of each stay",
            of(json!(1)),
            "a:old a:old a:new/unready a:new/unready b:new c:new",
            "-p3 -p1",
        ),
        ("none yet", of(json!(1)), "b:new c:new", "+a"),
        ("all are new", of(json!(1)), "a:new b:new c:new", ""),
        ("without updates there is no surge", on_delete, "a:old a:new b:new c:new", "-p1"),
    ];
    for (name, changes, pods, expected) in table {
        let set = set(changes);
        assert_eq!(in_words(&plan_of(&set, cast(&set, pods), nodes("a b c"))), expected, "{name}");
    }
}

#[test]
fn with_surge_a_pod_leaves_a_node_that_it_may_not_have_when_others_serve() {
    let set = set(rolling(json!(0), json!(1)));
    let table = [
        ("others serve", "a:old b:new c:new", "-p0"),
        ("one does not", "a:old b:new c:new/unready", ""),
        ("nor does it", "a:old/unready b:new c:new/unready", "-p0"),
    ];
    for (name, pods, expected) in table {
        let mut all = nodes("b c");
        all.push(node("a", json!({"spec": {"taints": [{"key": "x", "effect": "NoSchedule"}]}})));
        assert_eq!(in_words(&plan_of(&set, cast(&set, pods), all)), expected, "{name}");
    }
}

#[test]
fn a_pod_is_new_by_its_revision_or_by_its_generation() {
    let of_generation = |generation: &str| {
        set(json!({"metadata": {"annotations": {"deprecated.daemonset.template.generation": generation}}}))
    };
    let old = cast(&of_generation("3"), "a:old");
    assert_eq!(in_words(&plan_of(&of_generation("3"), old.clone(), nodes("a"))), "");
    assert_eq!(in_words(&plan_of(&of_generation("4"), old, nodes("a"))), "-p0");
}

#[test]
fn former_revisions_are_kept_up_to_a_limit_and_while_pods_have_them() {
    let revision = |number: i64| -> Arc<ControllerRevision> {
        Arc::new(object(json!({"metadata": {"name": format!("r{number}"), "labels": {
            "controller-revision-hash": format!("h{number}")}}, "revision": number})))
    };
    let all: Vec<_> = [3, 1, 5, 2, 4].into_iter().map(revision).collect();
    let table = [
        (json!(4), "", vec![]),
        (json!(2), "", vec!["r1", "r2"]),
        (json!(2), "h1", vec!["r2", "r3"]),
        (json!(0), "h1", vec!["r2", "r3", "r4"]),
        (Value::Null, "", vec![]),
    ];
    for (limit, carried, expected) in table {
        let set = set(json!({"spec": {"revisionHistoryLimit": limit}}));
        let mut pod = cast(&set, "a:old").remove(0);
        pod.metadata.labels.get_or_insert_default().insert("controller-revision-hash".into(), carried.into());
        let gone = revisions::clean_up(&set, &all, "h5", &[Arc::new(pod)]);
        let names: Vec<&str> = gone.iter().filter_map(|action| Some(&*action.target()?.name)).collect();
        assert_eq!(names, expected, "{limit} {carried}");
    }
}

#[test]
fn the_set_is_requeued_when_a_surge_pod_becomes_available() {
    let mut changes = rolling(json!(0), json!(1));
    changes["spec"]["minReadySeconds"] = json!(30);
    let set = set(changes);
    let plan = plan_of(&set, cast(&set, "a:old a:new/fresh b:old"), nodes("a b"));
    assert_eq!(plan.wake_after, Some(Duration::from_secs(20)));
}
