//! Tables of plans.

use std::sync::Arc;

use api::types::core::v1::{ConfigMap, Namespace};
use reconcile::simulation::World;
use reconcile::{Action, Failure, Plan, Precondition, SyncContext};
use serde_json::{Value, json};

use super::Observed;
use crate::fault_simulation::{Trial, delete, end_of, merge, put};
use crate::informers::metadata::{Discovery, Entry, Kind};
use crate::testing::{discovery_document, gone_pods, now, object, of_core, pod, told_status};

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
    Observed {
        namespace: Arc::new(object(namespace)),
        content,
        discovery: Discovery { kinds, ..Discovery::default() },
    }
}

fn flat(observed: &Observed, sync_context: &SyncContext) -> Plan {
    super::plan::plan(observed, sync_context).into()
}

fn plan_of(content: &[(&str, &[&str])]) -> Plan {
    plan_at(content, &SyncContext::at(now()))
}

fn plan_at(content: &[(&str, &[&str])], sync_context: &SyncContext) -> Plan {
    let content = content.iter().map(|(resource, finalizers)| entry(kind(resource), finalizers, false));
    let kinds = vec![kind("pods"), kind("configmaps")];
    flat(&observed(json!({}), content.collect(), kinds), sync_context)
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

/// A server with a terminating Namespace `web`, and what a controller that knows `kinds` observes.
fn terminating(kinds: &[&str]) -> (World, Observed) {
    let kinds: Vec<_> = kinds.iter().map(|resource| kind(resource)).collect();
    let mut world = World::at(now());
    world.discovery = discovery_document(&kinds);
    put::<Namespace>(
        &mut world,
        json!({"metadata": {"name": "web"}, "spec": {"finalizers": ["kubernetes"]}}),
    );
    put::<ConfigMap>(&mut world, json!({"metadata": {"name": "a", "namespace": "web"}}));
    delete::<Namespace>(&mut world, "", "web");
    let mut observed = observed(json!({}), Vec::new(), kinds);
    for _ in 0..2 {
        observed.namespace = Arc::new(world.list::<Namespace>().remove(0));
        world.execute(&super::plan::plan(&observed, &SyncContext::at(now())), |action| {
            (action.verb() != "patch").then(|| api::Status::unavailable("only the status is written"))
        });
    }
    (world, observed)
}

/// Executes a plan, and returns how many Namespaces and ConfigMaps are left.
fn left_after(world: &mut World, observed: &Observed, rejected: &str) -> (usize, usize) {
    world.execute(&super::plan::plan(observed, &SyncContext::at(now())), |action| {
        action.target().filter(|target| target.resource == rejected).map(|_| api::Status::unavailable("down"))
    });
    (world.list::<Namespace>().len(), world.list::<ConfigMap>().len())
}

#[test]
fn a_namespace_stays_while_it_may_have_content() {
    let all = ["pods", "widgets", "configmaps"];
    let (mut world, observed) = terminating(&all);
    assert_eq!(left_after(&mut world, &observed, "widgets"), (1, 0), "one resource fails, the others go");
    assert_eq!(left_after(&mut world, &observed, ""), (0, 0));

    let (mut world, observed) = terminating(&["pods"]);
    world.discovery = discovery_document(&all.map(kind));
    assert_eq!(left_after(&mut world, &observed, ""), (1, 1), "discovery has a new resource");

    let (mut world, observed) = terminating(&all);
    world.discovery["items"][0]["versions"][0]["freshness"] = "Stale".into();
    assert_eq!(left_after(&mut world, &observed, ""), (1, 0), "an API went down");
}

#[test]
fn an_update_of_a_namespace_does_not_keep_it() {
    let (mut world, observed) = terminating(&["pods", "configmaps"]);
    merge::<Namespace>(&mut world, "", "web", json!({"metadata": {"annotations": {"heartbeat": "1"}}}));
    assert_eq!(left_after(&mut world, &observed, ""), (0, 0));

    let (mut world, observed) = terminating(&["pods", "configmaps"]);
    merge::<Namespace>(&mut world, "", "web", json!({"spec": {"finalizers": ["kubernetes", "x/y"]}}));
    assert_eq!(left_after(&mut world, &observed, ""), (1, 0));
    let finalizers = world.list::<Namespace>().remove(0).spec.and_then(|spec| spec.finalizers);
    assert_eq!(finalizers, Some(vec!["x/y".to_owned()]), "a new finalizer stays");
}

#[test]
fn an_api_that_announces_more_than_it_serves_does_not_keep_a_namespace() {
    for (announced, expected) in [("v1", (0, 0)), ("v2", (1, 0))] {
        let (mut world, mut observed) = terminating(&["pods", "configmaps"]);
        let widgets = |version: &str| {
            Arc::new(Kind {
                group: "example.com".into(),
                version: version.into(),
                ..(*kind("widgets")).clone()
            })
        };
        world.discovery = discovery_document(&[kind("pods"), kind("configmaps"), widgets(announced)]);
        world.unserved.insert(("example.com".into(), "v1".into()));
        observed.discovery.kinds.push(widgets("v1"));
        assert_eq!(left_after(&mut world, &observed, ""), expected, "{announced}");
    }
}

#[test]
fn resources_without_an_informer_are_emptied() {
    let kinds = vec![
        kind_with("unwatched", true, &["delete", "list"]),
        kind_with("unsynced", true, &["delete", "list", "watch"]),
        kind_with("unlisted", true, &["delete", "deletecollection"]),
        kind_with("unknowable", true, &["delete"]),
    ];
    let plan = flat(&observed(json!({}), Vec::new(), kinds), &SyncContext::at(now()));
    assert_eq!(emptied(&plan), ["pods", "unwatched", "unsynced", "unlisted"]);
}

#[test]
fn an_informer_that_is_stuck_does_not_keep_a_namespace() {
    let later = SyncContext::at(now() + std::time::Duration::from_secs(600));
    for (sync_context, is_finalized) in [(SyncContext::at(now()), false), (later, true)] {
        let plan = plan_at(&[("configmaps", &[])], &sync_context);
        assert_eq!(plan.actions.iter().any(|action| action.verb() == "update"), is_finalized);
    }
}

#[test]
fn a_stale_informer_deletes_nothing_too_early() {
    let (mut world, observed) = terminating(&["pods", "configmaps"]);
    world.take::<Namespace>(&api::ObjectKey::new("", "web"));
    put::<Namespace>(&mut world, json!({"metadata": {"name": "web"}}));
    assert_eq!(left_after(&mut world, &observed, ""), (1, 1), "the name belongs to a new Namespace");

    world.put(&pod("p", json!({"metadata": {"namespace": "web", "finalizers": ["x/y"]}})));
    merge::<Namespace>(&mut world, "", "web", json!({"spec": {"finalizers": ["kubernetes"]}}));
    delete::<Namespace>(&mut world, "", "web");
    let observed = Observed { namespace: Arc::new(world.list::<Namespace>().remove(0)), ..observed };
    assert_eq!(left_after(&mut world, &observed, ""), (1, 1), "a Pod is not in the informer yet");
}

#[test]
fn failures_are_reported_in_conditions() {
    let failure =
        Some(Failure { verb: "deletecollection", message: "no answer".to_owned(), is_final: false });
    let mut observed = observed(json!({}), Vec::new(), vec![kind("pods")]);
    observed.discovery.unavailable.push(("metrics.k8s.io".into(), "v1beta1".into()));
    let plan = flat(&observed, &SyncContext { now: now(), failure });
    let conditions = &told_status(&plan)["conditions"];
    assert_eq!(
        [&conditions[0]["reason"], &conditions[2]["reason"]],
        ["DiscoveryFailed", "ContentDeletionFailed"]
    );
    assert_eq!(conditions[2]["message"], "Failed to delete all resource types, 1 remaining: no answer");
    assert!(plan.actions.iter().all(|action| action.verb() != "update"), "the finalizer stays");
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
    assert_eq!(
        verbs,
        ["patch", "require", "deletecollection", "require", "deletecollection", "require", "update", "ask"]
    );
    let target = last
        .actions
        .iter()
        .find(|action| action.verb() == "update")
        .and_then(Action::target)
        .expect("a write");
    assert_eq!(target.subresource, "finalize");
}

#[test]
fn kinds_are_emptied_at_once_where_that_can_be_and_only_if_they_can_be() {
    let singly = kind_with("widgets", true, &["delete", "list", "watch"]);
    let kinds = vec![
        kind("configmaps"),
        Arc::clone(&singly),
        kind_with("nodes", false, &["delete", "deletecollection", "list"]),
        kind_with("bindings", true, &["create"]),
    ];
    let content = vec![entry(Arc::clone(&singly), &[], false), entry(singly, &["x/y"], true)];
    let full = flat(&observed(json!({}), content, kinds.clone()), &SyncContext::at(now()));
    assert_eq!(emptied(&full), ["pods", "configmaps", "widgets"]);
    let empty = flat(&observed(json!({}), vec![], kinds), &SyncContext::at(now()));
    let places = empty.actions.iter().rev().find_map(|action| match action {
        Action::Require(Precondition::Empty(places)) => Some(places),
        _ => None,
    });
    let names: Vec<&str> = places.into_iter().flatten().map(|place| place.resource.as_str()).collect();
    assert_eq!(names, ["configmaps", "widgets"], "of these the server must say that there are none");
}

#[test]
fn a_namespace_is_left_alone_where_others_keep_it_or_nobody_knows_what_could_be_in_it() {
    let by_others = json!({"spec": {"finalizers": ["x/y"]}});
    let plan_of = |changes, kinds| flat(&observed(changes, vec![], kinds), &SyncContext::at(now()));
    let held = plan_of(by_others, vec![kind("pods")]);
    assert_eq!(held.actions.iter().map(Action::verb).collect::<Vec<_>>(), ["patch"], "only its conditions");
    assert_eq!(plan_of(json!({"spec": {"finalizers": []}}), vec![kind("pods")]), Plan::default());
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
            told_status(&flat(&observed(status, content, vec![kind("pods")]), &SyncContext::at(now())));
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

#[test]
fn other_content_is_deleted_when_the_deletion_of_pods_is_denied() {
    for (is_final, expected) in [(true, (1, 0)), (false, (1, 1))] {
        let (mut world, mut observed) = terminating(&["pods", "configmaps"]);
        observed.content.push(entry(kind("pods"), &[], false));
        let failure = Some(Failure { verb: "deletecollection", message: "denied".to_owned(), is_final });
        world.execute(&super::plan::plan(&observed, &SyncContext { now: now(), failure }), |action| {
            let is_pods = action.target().is_some_and(|target| target.resource == "pods");
            is_pods.then(|| api::Status::forbidden("", "pods", "a", "denied"))
        });
        assert_eq!((world.list::<Namespace>().len(), world.list::<ConfigMap>().len()), expected);
    }
}

#[test]
fn a_namespace_that_only_another_finalizer_holds_is_emptied() {
    let content = vec![entry(kind("configmaps"), &[], false)];
    let by_others = json!({"spec": {"finalizers": ["x/y"]}});
    let plan = flat(&observed(by_others, content, vec![kind("configmaps")]), &SyncContext::at(now()));
    assert_eq!(emptied(&plan), ["pods", "configmaps"]);
}
