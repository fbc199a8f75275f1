//! Tables on causes, swaps and readiness.

use change_history::Change;
use serde_json::{Value, json};

use super::{change, object, recreation};
use crate::step::{Action, Replacement, Step};
use crate::usage::Users;
use crate::{coupling, incidents, kinds, readiness, timeline};

const OPERATOR: &str = "system:serviceaccount:operators:controller";

fn deletion(revision: u64, user: &str, state: &Value) -> Change {
    let user = user.replace("gc", "system:serviceaccount:kube-system:generic-garbage-collector");
    let impersonator = user.contains(":kube-system:").then(|| "system:kube-controller-manager".to_owned());
    Change {
        by_person: !user.starts_with("system:"),
        user: Some(user),
        impersonator,
        ..change(revision, Some(state.clone()), None)
    }
}

fn claim(name: &str, metadata: Value) -> Value {
    object("v1", "PersistentVolumeClaim", name, json!({"metadata": metadata}))
}

/// Each request's object, followed by those of its consequences.
fn rows(changes: Vec<Change>) -> Vec<String> {
    let names = |incident: crate::Incident| {
        let others = incident.consequences.iter().map(|change| change.name.as_str());
        let others = others.filter(|name| *name != incident.request.name);
        std::iter::once(incident.request.name.as_str()).chain(others).collect::<Vec<_>>().join(" ")
    };
    incidents(changes).into_iter().rev().map(names).collect()
}

#[test]
fn a_finalizer_owns_only_what_its_controller_deleted_for_it() {
    let finalizer = json!({"metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}});
    let tracked = |application: &str| json!({"annotations": {"argocd.argoproj.io/tracking-id": format!("{application}:/x:y/z")}});
    let elsewhere = |change: Change| Change { namespace: "other".to_owned(), ..change };
    let plain = claim("data", json!({}));
    for (case, api_version, inner, (end, finisher), is_caused) in [
        ("untracked", "example.com/v1", deletion(2, OPERATOR, &plain), (3, OPERATOR), true),
        (
            "unmarked in another namespace",
            "example.com/v1",
            elsewhere(deletion(2, OPERATOR, &plain)),
            (3, OPERATOR),
            false,
        ),
        (
            "begun earlier",
            "example.com/v1",
            deletion(2, OPERATOR, &claim("data", json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}))),
            (3, OPERATOR),
            false,
        ),
        ("after the end", "example.com/v1", deletion(4, OPERATOR, &plain), (3, OPERATOR), false),
        (
            "another controller",
            "example.com/v1",
            deletion(2, "system:serviceaccount:a:b", &plain),
            (3, OPERATOR),
            false,
        ),
        ("a person beside it", "example.com/v1", deletion(2, "alice", &plain), (3, OPERATOR), false),
        ("a person as the controller", "example.com/v1", deletion(2, "alice", &plain), (3, "alice"), true),
        ("a stuck finalizer", "example.com/v1", deletion(2, "alice", &plain), (900, "alice"), false),
        (
            "its application",
            "argoproj.io/v1",
            elsewhere(deletion(2, OPERATOR, &claim("data", tracked("ns_wiki")))),
            (3, OPERATOR),
            true,
        ),
        (
            "another application",
            "argoproj.io/v1",
            deletion(2, OPERATOR, &claim("data", tracked("blog"))),
            (3, OPERATOR),
            false,
        ),
    ] {
        let parent = object(api_version, "Application", "wiki", finalizer.clone());
        let request = Change { terminating: true, ..deletion(1, "alice", &parent) };
        let expected: &[&str] = if is_caused { &["wiki data"] } else { &["wiki", "data"] };
        assert_eq!(rows(vec![request, inner, deletion(end, finisher, &parent)]), expected, "{case}");
    }
}

#[test]
fn an_incident_is_one_row_without_bookkeeping() {
    let namespace = Change {
        terminating: true,
        namespace: String::new(),
        ..deletion(1, "alice", &object("v1", "Namespace", "shop", json!({})))
    };
    let volume = object("v1", "PersistentVolume", "pvc-1", json!({"spec": {"claimRef": {"uid": "data"}}}));
    let entry = change(4, None, Some(object("v1", "ConfigMap", "trash-pvc-1", json!({}))));
    let controller = "system:serviceaccount:kube-system:namespace-controller";
    let changes = vec![
        namespace,
        deletion(2, controller, &claim("data", json!({}))),
        deletion(3, "bob", &claim("own", json!({}))),
        Change { namespace: "kube-system".to_owned(), by_person: false, ..entry },
        Change { namespace: String::new(), ..deletion(5, controller, &volume) },
    ];
    assert_eq!(rows(changes), ["shop data pvc-1", "own"]);

    let set = |replicas: u64| {
        Some(object("apps/v1", "StatefulSet", "my-db", json!({"spec": {"replicas": replicas}})))
    };
    let database = object("example.com/v1", "Database", "acid", json!({}));
    let changes = vec![
        change(1, set(3), set(2)),
        deletion(2, "gc", &claim("data-my-db-2", json!({}))),
        deletion(3, "alice", &database),
        deletion(4, OPERATOR, &claim("pgdata-acid-0", json!({}))),
        deletion(5, OPERATOR, &claim("pgdata-acidic-0", json!({}))),
        deletion(500, OPERATOR, &claim("pgdata-acid-1", json!({}))),
    ];
    assert_eq!(
        rows(changes),
        ["my-db data-my-db-2", "acid pgdata-acid-0", "pgdata-acidic-0", "pgdata-acid-1"]
    );
}

#[test]
fn the_deletion_of_a_swap_is_no_incident_to_undo() {
    let state = |uid: &str, annotations: Value| {
        let mut state = claim("data", json!({"annotations": annotations}));
        (state["metadata"]["uid"], state["spec"]["volumeName"]) = (uid.into(), uid.into());
        state
    };
    let (old, new) = (state("old", json!({})), state("new", json!({})));
    let marked = state("new", json!({"corten.dev/swapped-out": "2"}));
    let mark = Change {
        client: Some(crate::FIELD_MANAGER.to_owned()),
        ..change(3, Some(new.clone()), Some(marked.clone()))
    };
    let start = [deletion(1, "alice", &old), change(2, None, Some(new)), mark];
    for (case, rest, expected) in [
        ("interrupted before the deletion", vec![], "old"),
        ("interrupted after it", vec![deletion(4, "alice", &marked)], "old"),
        ("a person deletes the marked claim", vec![deletion(400, "alice", &marked)], "new"),
    ] {
        let goal = timeline::latest(&[&start[..], &rest].concat(), false).unwrap();
        assert_eq!(kinds::volume_of(goal.former()), expected, "{case}");
    }
}

#[test]
fn a_claim_and_its_secret_return_together_or_not_at_all() {
    let pod = json!({"spec": {
        "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"envFrom": [{"secretRef": {"name": "password"}}]}],
    }});
    let users = Users { pods: Some(vec![pod]), workloads: Vec::new() };
    let secret = |name: &str| Step {
        action: Action::Update,
        live: Some(json!({"data": {"a": "new"}})),
        replaced_in: Some(1),
        ..recreation(object("v1", "Secret", name, json!({"data": {"a": "old"}})))
    };
    for (lost, force, expected) in [
        (None, false, [true, true, true]),
        (Some(0), false, [false, false, false]),
        (Some(1), false, [false, false, false]),
        (Some(2), false, [true, true, false]),
        (Some(1), true, [true, false, true]),
    ] {
        let swap = Step {
            action: Action::Update,
            replacement: Some(Replacement::Swap),
            ..recreation(claim("data", json!({})))
        };
        let mut steps = [swap, secret("password"), secret("unnamed")];
        lost.into_iter().for_each(|index: usize| steps[index].lose("gone"));
        coupling::couple(&mut steps, "shop", &users, force);
        assert_eq!(steps.each_ref().map(Step::writes), expected, "{lost:?} {force}");
    }
}

#[test]
fn only_pods_of_the_restored_template_count_as_ready() {
    for (status, expected) in [
        (json!({"observedGeneration": 2, "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2}), 2),
        (json!({"observedGeneration": 2, "replicas": 3, "updatedReplicas": 1, "readyReplicas": 2}), 0),
        (json!({"observedGeneration": 1, "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2}), 0),
    ] {
        let live = json!({"kind": "Deployment", "metadata": {"generation": 2}, "spec": {"replicas": 2}, "status": status});
        assert_eq!(readiness::of_workload(&live, 3).ready, expected, "{status}");
    }
}

#[test]
fn what_the_author_wrote_returns_and_what_controllers_added_does_not() {
    let entry = |manager: &str, finalizer: &str, more: &str| {
        let finalizers = json!({"f:finalizers": {format!("v:\"{finalizer}\""): {}}});
        json!({"manager": manager, "fieldsV1": {"f:metadata": finalizers, more: {"f:nodeName": {}}}})
    };
    let metadata = json!({
        "finalizers": ["a.example.com", "b.example.com", "kubernetes.io/pvc-protection"],
        "managedFields": [entry("pipeline", "a.example.com", "f:spec"), entry("operator", "b.example.com", "f:status")],
    });
    let pod =
        recreation(object("v1", "Pod", "a", json!({"metadata": metadata, "spec": {"nodeName": "one"}})))
            .desired;
    assert_eq!(
        (&pod["metadata"]["finalizers"], &pod["spec"]["nodeName"]),
        (&json!(["a.example.com"]), &json!("one"))
    );
    let scheduled = recreation(object("v1", "Pod", "a", json!({"spec": {"nodeName": "one"}}))).desired;
    assert!(scheduled["spec"]["nodeName"].is_null());
}
