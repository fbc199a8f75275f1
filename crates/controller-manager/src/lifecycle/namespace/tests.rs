//! Tables of plans.

use std::sync::Arc;

use api::types::core::v1::{ConfigMap, Namespace};
use reconcile::{Action, Failure, Guard, Moment, Plan};
use serde_json::{Value, json};

use super::{Observed, plan};
use crate::fault_simulation::{Trial, delete, end_of, merge, put};
use crate::informers::metadata::{Entry, Kind};
use crate::testing::{gone_pods, now, object, of_core, pod, told_status};

fn kind(resource: &str) -> Arc<Kind> {
    kind_with(resource, true, &["delete", "deletecollection", "list"])
}

fn kind_with(resource: &str, namespaced: bool, verbs: &[&str]) -> Arc<Kind> {
    Arc::new(Kind {
        group: String::new(),
        version: "v1".into(),
        resource: resource.into(),
        kind: resource.into(),
        namespaced,
        verbs: verbs.iter().map(|verb| (*verb).to_owned()).collect(),
    })
}

fn entry(kind: Arc<Kind>, finalizers: &[&str], deleting: bool) -> Arc<Entry> {
    Arc::new(Entry {
        kind,
        namespace: "web".into(),
        name: "a".into(),
        uid: "u".into(),
        resource_version: "1".into(),
        owners: vec![],
        finalizers: finalizers.iter().map(|one| (*one).to_owned()).collect(),
        deleting,
    })
}

fn observed(changes: Value, content: Vec<Arc<Entry>>, kinds: Vec<Arc<Kind>>) -> Observed {
    let mut namespace = json!({
        "metadata": {"name": "web", "uid": "u", "deletionTimestamp": "2026-11-23T11:59:00Z"},
        "spec": {"finalizers": ["kubernetes"]},
        "status": {"phase": "Terminating"},
    });
    api::patch::merge_patch(&mut namespace, changes);
    Observed { namespace: Arc::new(object(namespace)), content, kinds }
}

fn plan_of(content: &[(&str, &[&str])]) -> Plan {
    plan_at(content, &Moment::at(now()))
}

fn plan_at(content: &[(&str, &[&str])], moment: &Moment) -> Plan {
    let content = content.iter().map(|(resource, finalizers)| entry(kind(resource), finalizers, false));
    let kinds = vec![kind("pods"), kind("configmaps")];
    plan::plan(&observed(json!({}), content.collect(), kinds), moment)
}

fn emptied(plan: &Plan) -> Vec<&str> {
    let place = |action: &'_ Action| matches!(action, Action::DeleteCollection { .. });
    plan.actions
        .iter()
        .filter(|one| place(one))
        .filter_map(Action::target)
        .map(|one| one.resource.as_str())
        .collect()
}

#[test]
fn what_cannot_be_deleted_is_told_and_keeps_nothing_else() {
    let failure =
        || Some(Failure { verb: "deletecollection", message: "no answer".to_owned(), is_final: false });
    let plans = [0, 1].map(|late| {
        let now = now() + std::time::Duration::from_millis(late);
        plan_at(&[("configmaps", &[])], &Moment { now, failure: failure() })
    });
    let conditions = &told_status(&plans[0])["conditions"];
    assert_eq!(
        (&conditions[2]["reason"], &conditions[2]["message"]),
        (
            &json!("ContentDeletionFailed"),
            &json!("Failed to delete all resource types, 1 remaining: no answer")
        )
    );
    let mut first = plans.iter().map(|plan| emptied(plan)[0]).collect::<Vec<_>>();
    first.sort_unstable();
    assert_eq!(first, ["configmaps", "pods"], "each attempt begins with another");
}

#[test]
fn pods_go_first_then_all_else_then_the_namespace() {
    let first = plan_of(&[("pods", &[]), ("configmaps", &["x/y"])]);
    assert_eq!(emptied(&first), ["pods"]);
    let text = format!("{first:?}");
    assert!(
        text.contains("Some resources are remaining: configmaps. has 1 resource instances, pods. has 1"),
        "{text}"
    );
    assert!(text.contains("finalizers remaining: x/y in 1 resource instances"), "{text}");
    let second = plan_of(&[("configmaps", &[])]);
    assert_eq!(emptied(&second), ["pods", "configmaps"]);
    assert!(second.wake_after.is_some());
    let last = plan_of(&[]);
    let verbs: Vec<&str> = last.actions.iter().map(Action::verb).collect();
    assert_eq!(verbs, ["patch", "deletecollection", "deletecollection", "require", "update"]);
    let target = last.actions.last().and_then(Action::target).expect("a write");
    assert_eq!(target.subresource, "finalize");
}

#[test]
fn kinds_are_emptied_at_once_where_that_can_be_and_only_if_they_can_be() {
    let singly = kind_with("widgets", true, &["delete", "list"]);
    let kinds = vec![
        kind("configmaps"),
        Arc::clone(&singly),
        kind_with("nodes", false, &["delete", "deletecollection", "list"]),
        kind_with("bindings", true, &["create"]),
    ];
    let content = vec![entry(Arc::clone(&singly), &[], false), entry(singly, &["x/y"], true)];
    let full = plan::plan(&observed(json!({}), content, kinds.clone()), &Moment::at(now()));
    assert_eq!(emptied(&full), ["configmaps"]);
    let deletes = full.actions.iter().filter(|action| action.verb() == "delete");
    assert_eq!(deletes.count(), 1, "one of two is going already");
    let empty = plan::plan(&observed(json!({}), vec![], kinds), &Moment::at(now()));
    let places = empty.actions.iter().find_map(|action| match action {
        Action::Require(Guard::Empty(places)) => Some(places),
        _ => None,
    });
    let names: Vec<&str> = places.into_iter().flatten().map(|place| place.resource.as_str()).collect();
    assert_eq!(names, ["configmaps", "widgets"], "of these the server must say that there are none");
}

#[test]
fn a_namespace_is_left_alone_where_others_keep_it_or_nobody_knows_what_could_be_in_it() {
    let by_others = json!({"spec": {"finalizers": ["x/y"]}});
    let plan_of = |changes, kinds| plan::plan(&observed(changes, vec![], kinds), &Moment::at(now()));
    assert_eq!(plan_of(by_others, vec![kind("pods")]), Plan::default());
    let unknown = plan_of(json!({}), vec![]);
    assert!(unknown.actions.is_empty() && unknown.wake_after.is_some(), "{unknown:?}");
}

#[test]
fn a_condition_is_as_old_as_what_it_says() {
    let (old, kind_of) = ("2026-11-23T11:00:00Z", "NamespaceContentRemaining");
    for (before, is_kept) in [("True", true), ("False", false)] {
        let said = json!({"type": kind_of, "status": before, "lastTransitionTime": old});
        let status = json!({"status": {"conditions": [{"type": "Other", "status": "True"}, said]}});
        let content = vec![entry(kind("configmaps"), &[], false)];
        let told =
            told_status(&plan::plan(&observed(status, content, vec![kind("pods")]), &Moment::at(now())));
        let conditions = told["conditions"].as_array().expect("conditions");
        assert_eq!(conditions[0]["type"], "Other", "others' stay");
        let told = conditions.iter().find(|one| one["type"] == kind_of).expect("it is said");
        assert_eq!(
            (&told["status"], told["lastTransitionTime"] == old),
            (&json!("True"), is_kept),
            "{before}"
        );
    }
}

#[test]
fn in_any_order_and_with_faults_a_namespace_goes_when_it_is_empty() {
    let end = Trial {
        loops: vec![super::start],
        given: |world| {
            for name in ["goes", "stays"] {
                let spec = json!({"finalizers": ["kubernetes"]});
                put::<Namespace>(
                    world,
                    json!({"metadata": {"name": name}, "spec": spec, "status": {"phase": "Active"}}),
                );
                for config in ["one", "two"] {
                    put::<ConfigMap>(world, json!({"metadata": {"name": config, "namespace": name}}));
                }
                world.put(&pod("p", json!({"metadata": {"namespace": name}, "spec": {"nodeName": "n"}})));
            }
            merge::<ConfigMap>(world, "goes", "one", json!({"metadata": {"finalizers": ["x/y"]}}));
        },
        deeds: vec![|world| delete::<Namespace>(world, "", "goes"), |world| {
            let waits = world.list::<ConfigMap>().iter().any(|one| one.metadata.deletion_timestamp.is_some());
            waits && merge::<ConfigMap>(world, "goes", "one", json!({"metadata": {"finalizers": null}}))
        }],
        others: gone_pods,
        kinds: vec![of_core("pods", "Pod"), of_core("configmaps", "ConfigMap")],
        check: |world| {
            let end = |resource, name| end_of(world, resource, name).expect("it goes");
            assert!(end("pods", "p") < end("configmaps", "two"), "pods go first");
            assert!(end("configmaps", "one") < end("namespaces", "goes"));
        },
        ..Trial::default()
    }
    .endure();
    assert_eq!(end.names("namespaces"), ["stays"]);
    assert_eq!(
        (end.names("pods"), end.names("configmaps")),
        (vec!["stays/p"], vec!["stays/one", "stays/two"])
    );
}
