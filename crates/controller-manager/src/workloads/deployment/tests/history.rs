//! Which replica set is the new one, how revisions are numbered, kept and gone back to.

use api::types::apps::v1::{Deployment, ReplicaSet};
use reconcile::simulation::World;
use reconcile::{Action, Failure, Plan, SyncContext};
use serde_json::{Value, json};

use super::super::plan;
use super::super::revisions::{self, DESIRED, HISTORY, MOST, REVISION, ROLLBACK_TO};
use super::{cast, events, in_words, now, object, observed, plan_of, set, web, with_image};
use crate::objects::owners;
use crate::testing::{deployment, told_status};
use crate::workloads::testing::{attempted, stored};

fn changed(set: &ReplicaSet, changes: Value) -> ReplicaSet {
    let mut all = json!(set);
    api::patch::merge_patch(&mut all, changes);
    object(all)
}

/// The changes that a plan makes to a replica set.
fn change_of(plan: &Plan, set: &ReplicaSet) -> Value {
    let change = |action: &Action| match action {
        Action::Patch { target, patch: client::Patch::Merge(patch) } if target.name == owners::name(set) => {
            Some(patch.clone())
        }
        _ => None,
    };
    plan.actions.iter().find_map(change).unwrap_or_default()
}

#[test]
fn the_first_replica_set_carries_revision_one_and_the_sizes() {
    let annotations = json!({
        "team": "a", "kubectl.kubernetes.io/last-applied-configuration": "{}", DESIRED: "7"});
    let deployment =
        web(4, json!({"metadata": {"annotations": annotations}, "spec": {"minReadySeconds": 5}}));
    let plan = plan_of(&deployment, &[]);
    let Action::Create { object, .. } = &plan.actions[0] else { panic!("{plan:?}") };
    let expected = json!({"team": "a", REVISION: "1", DESIRED: "4", MOST: "5"});
    assert_eq!(object["metadata"]["annotations"], expected);
    assert_eq!(object["spec"]["minReadySeconds"], 5);
    let hash = &object["metadata"]["labels"]["pod-template-hash"];
    assert_eq!(&object["spec"]["selector"]["matchLabels"]["pod-template-hash"], hash);
    assert_eq!(&object["spec"]["template"]["metadata"]["labels"]["pod-template-hash"], hash);
    let name = revisions::new_name(&deployment);
    assert_eq!(events(&plan), [format!("ScalingReplicaSet: Scaled up replica set {name} from 0 to 4")]);
}

#[test]
fn the_new_replica_set_follows_the_deployment_and_has_the_highest_revision() {
    let long = vec!["1234"; 400].join(",");
    let table = [
        ("the highest already", "3", None, json!({})),
        ("again, from one before", "1", None, json!({REVISION: "3", HISTORY: "1"})),
        ("it had no history", "1", Some(""), json!({REVISION: "3", HISTORY: "1"})),
        ("it had one", "1", Some("0"), json!({REVISION: "3", HISTORY: "0,1"})),
        (
            "a long one is cut",
            "1",
            Some(&*long),
            json!({REVISION: "3", HISTORY: format!("{},1", &long[5..])}),
        ),
    ];
    let deployment = web(1, json!({}));
    for (name, revision, history, expected) in table {
        let mut sets = cast(&deployment, "new=1 v2=0");
        let annotations = json!({REVISION: revision, HISTORY: history});
        sets[0] = changed(&sets[0], json!({"metadata": {"annotations": annotations}}));
        let change = change_of(&plan_of(&deployment, &sets), &sets[0]);
        let told = change.pointer("/metadata/annotations").cloned().unwrap_or_else(|| json!({}));
        assert_eq!(told, expected, "{name}");
    }
    let sets = cast(&deployment, "new=1");
    let deployment =
        web(1, json!({"metadata": {"annotations": {"team": "b"}}, "spec": {"minReadySeconds": 5}}));
    let change = change_of(&plan_of(&deployment, &sets), &sets[0]);
    assert_eq!(change["metadata"]["annotations"], json!({"team": "b"}));
    assert_eq!(change["spec"], json!({"minReadySeconds": 5}));
}

#[test]
fn templates_are_equal_whatever_their_hash() {
    let labelled = |labels: Value, annotations: Value| {
        let metadata = json!({"labels": labels, "annotations": annotations});
        web(1, json!({"spec": {"template": {"metadata": metadata}}}))
    };
    let plain = || labelled(json!({}), Value::Null);
    let table = [
        ("the same", plain(), true),
        ("another hash", labelled(json!({"pod-template-hash": "x"}), Value::Null), true),
        ("another label", labelled(json!({"tier": "x"}), Value::Null), false),
        ("a label less", labelled(json!({"app": null, "pod-template-hash": "x"}), Value::Null), false),
        ("another annotation", labelled(json!({}), json!({"tier": "x"})), false),
        ("another image", with_image(&plain(), "v2"), false),
    ];
    for (name, other, expected) in table {
        assert_eq!(revisions::carries(&set(&plain(), 1, 1, 1), &other), expected, "{name}");
        assert_eq!(revisions::carries(&set(&other, 1, 1, 1), &plain()), expected, "{name}, reversed");
    }
}

#[test]
fn of_two_with_the_template_the_older_is_the_new_one() {
    let deployment = web(2, json!({}));
    let mut sets = cast(&deployment, "new=2 new=2");
    let earlier =
        json!({"metadata": {"name": "first", "uid": "first", "creationTimestamp": "2026-11-23T10:00:00Z"}});
    sets[1] = changed(&sets[1], earlier);
    assert_eq!(in_words(&plan_of(&deployment, &sets), &sets), "new=0 new=2");
}

#[test]
fn names_are_cut_and_change_with_collisions() {
    let named = |length: usize, collisions: i32| {
        let name = "a".repeat(length);
        revisions::new_name(&web(
            1,
            json!({"metadata": {"name": name}, "status": {"collisionCount": collisions}}),
        ))
    };
    for (length, expected) in [(3, 3), (242, 242), (250, 242)] {
        let name = named(length, 0);
        assert_eq!(name.rsplit_once('-').map(|(start, _)| start.len()), Some(expected), "{name}");
    }
    assert_ne!(named(3, 0), named(3, 1));
}

#[test]
fn a_name_that_is_taken_counts_as_a_collision() {
    for (before, expected) in [(Value::Null, 1), (json!(1), 2)] {
        let deployment = web(1, json!({"status": {"collisionCount": before}}));
        let taken = changed(&set(&deployment, 1, 1, 1), json!({"metadata": {"labels": null}}));
        let mut observed = observed(&deployment, &[taken]);
        observed.replica_sets.clear();
        let plan = Plan::from(plan::plan(&observed, &SyncContext::at(now())));
        assert_eq!(plan.actions.len(), 1);
        assert_eq!(told_status(&plan)["collisionCount"], expected);
    }
}

#[test]
fn a_creation_that_fails_is_told_before_it_is_tried_again() {
    let failure = Some(Failure { verb: "create", message: "no quota".to_owned(), is_final: false });
    for (deadline, expected) in [(json!(600), Some("ReplicaSetCreateError")), (Value::Null, None)] {
        let deployment = web(1, json!({"spec": {"progressDeadlineSeconds": deadline}}));
        let sync_context = SyncContext { now: now(), failure: failure.clone() };
        let plan = Plan::from(plan::plan(&observed(&deployment, &[]), &sync_context));
        let name = revisions::new_name(&deployment);
        let text = format!("ReplicaSetCreateError: Failed to create new replica set {name:?}: no quota");
        assert_eq!(events(&plan).first(), Some(&text));
        assert_eq!(plan.actions[0].verb(), "patch");
        let conditions = told_status(&plan)["conditions"].clone();
        let progress = conditions.as_array().into_iter().flatten().find(|one| one["type"] == "Progressing");
        assert_eq!(progress.and_then(|one| one["reason"].as_str()), expected);
    }
}

#[test]
fn a_create_error_lasts_only_as_long_as_the_create_is_rejected() {
    for (rejected, expected) in [("create", "ReplicaSetCreateError"), ("delete", "NewReplicaSetCreated")] {
        let mut world = World::at(now());
        let deployment = stored(&mut world, &web(1, json!({})));
        let failure = Some(Failure { verb: "create", message: "no quota".to_owned(), is_final: true });
        let graph = plan::plan(&observed(&deployment, &[]), &SyncContext { now: now(), failure });
        attempted(&mut world, &graph, &[rejected]);
        let conditions = world.list::<Deployment>().remove(0).status.and_then(|status| status.conditions);
        let progress = conditions.into_iter().flatten().find(|one| one.type_ == "Progressing");
        assert_eq!(progress.and_then(|one| one.reason).as_deref(), Some(expected));
    }
}

#[test]
fn a_revision_that_cannot_be_deleted_blocks_nothing() {
    let changes = json!({"metadata": {"annotations": {REVISION: "9"}}, "spec": {"revisionHistoryLimit": 0}});
    let deployment = web(1, changes);
    let graph =
        plan::plan(&observed(&deployment, &cast(&deployment, "new=1 v1=0 v2=0")), &SyncContext::at(now()));
    let sent = attempted(&mut World::at(now()), &graph, &["delete"]);
    let verbs: Vec<&str> = sent.iter().filter_map(|request| request.split(' ').next()).collect();
    assert_eq!(verbs, ["delete", "delete", "patch"]);
}

#[test]
fn a_replica_set_is_adopted_before_it_is_scaled() {
    let deployment = web(3, json!({}));
    let orphan = changed(&set(&deployment, 1, 1, 1), json!({"metadata": {"ownerReferences": null}}));
    let verbs: Vec<&str> = plan_of(&deployment, &[orphan]).actions.iter().map(Action::verb).collect();
    assert_eq!(verbs, ["require", "patch"]);
}

#[test]
fn our_own_replica_set_is_no_collision() {
    let deployment = web(1, json!({}));
    let mut observed = observed(&deployment, &[set(&deployment, 1, 1, 1)]);
    observed.replica_sets.clear();
    let plan = Plan::from(plan::plan(&observed, &SyncContext::at(now())));
    assert_eq!(told_status(&plan).get("collisionCount"), None);
}

#[test]
fn without_a_selector_nothing_is_done() {
    let mut deployment = web(1, json!({"metadata": {"generation": 3}}));
    deployment.spec.get_or_insert_default().selector = api::metav1::LabelSelector::default();
    let plan = plan_of(&deployment, &[]);
    let text = "This deployment is selecting all pods. A non-empty selector is required.";
    assert_eq!(events(&plan), [format!("SelectingAll: {text}")]);
    assert_eq!(told_status(&plan), json!({"observedGeneration": 3}));
}

/// Old replica sets by their revisions, the oldest first: `-` has none, `*` has a pod.
fn old(of: &Deployment, revisions: &str) -> Vec<ReplicaSet> {
    let one = |(index, words): (usize, &str)| {
        let size = i32::from(words.ends_with('*'));
        let revision = words.trim_end_matches('*').parse::<i32>().ok().map(|number| number.to_string());
        let set = cast(of, &format!("v{}={size}", index + 1)).remove(0);
        changed(&set, json!({"metadata": {"annotations": {REVISION: revision}}}))
    };
    revisions.split(' ').enumerate().map(one).collect()
}

fn deleted(plan: &Plan, sets: &[ReplicaSet]) -> String {
    let words = in_words(plan, sets);
    let gone = words.split(' ').filter_map(|word| word.strip_prefix('-')?.strip_suffix("=0"));
    gone.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_oldest_revisions_beyond_a_limit_are_deleted() {
    let table = [
        (json!(1), "1 2 3", "v1 v2"),
        (json!(3), "1 2 3", ""),
        (json!(0), "1 2", "v1 v2"),
        (json!(i32::MAX), "1 2 3", ""),
        (json!(1), "2 1", "v2"),
        (json!(1), "1 -", "v2"),
        (json!(1), "- 2", "v1"),
        (json!(1), "1* 2 3", "v2"),
        (json!(1), "1* 2* 3", ""),
        (json!(2), "3 1 4 2", "v2 v4"),
    ];
    for (limit, revisions, expected) in table {
        let deployment = web(0, json!({"spec": {"revisionHistoryLimit": limit, "paused": true}}));
        let sets = old(&deployment, revisions);
        assert_eq!(deleted(&plan_of(&deployment, &sets), &sets), expected, "{limit} of {revisions}");
    }
}

#[test]
fn only_idle_revisions_are_deleted_and_only_between_rollouts() {
    let rolls_back = json!({"metadata": {"annotations": {ROLLBACK_TO: "1"}}, "spec": {"paused": true}});
    let leaves = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}});
    let table = [
        ("all is done", "new=1 v1=0", json!({}), json!({}), "v1"),
        ("a rollout is not done", "new=1/0 v1=0", json!({}), json!({}), ""),
        ("but paused", "new=1/0 v1=0", json!({"spec": {"paused": true}}), json!({}), "v1"),
        ("and about to go back", "new=1 v1=0", rolls_back, json!({}), ""),
        (
            "it has pods still",
            "new=1/0 v1=0",
            json!({"spec": {"paused": true}}),
            json!({"status": {"replicas": 1}}),
            "",
        ),
        ("its size was not seen yet", "new=1 v1=0", json!({}), json!({"metadata": {"generation": 2}}), ""),
        ("it goes already", "new=1 v1=0", json!({}), leaves, ""),
    ];
    for (name, sets, changes, its, expected) in table {
        let mut deployment = web(1, changes);
        deployment.spec.get_or_insert_default().revision_history_limit = Some(0);
        let mut sets = cast(&deployment, sets);
        sets[1] = changed(&sets[1], its);
        assert_eq!(deleted(&plan_of(&deployment, &sets), &sets), expected, "{name}");
    }
}

#[test]
fn old_clients_go_back_by_an_annotation() {
    let table = [
        ("0", Some("v1"), "DeploymentRollback: Rolled back deployment \"web\" to revision 1"),
        ("1", Some("v1"), "DeploymentRollback: Rolled back deployment \"web\" to revision 1"),
        (
            "9",
            Some("new"),
            "DeploymentRollbackTemplateUnchanged: The rollback revision contains the same template as current deployment \"web\"",
        ),
        ("7", Some("new"), "DeploymentRollbackRevisionNotFound: Unable to find the revision to rollback to."),
        ("x", None, ""),
    ];
    for (wanted, expected, told) in table {
        let annotations = json!({ROLLBACK_TO: wanted, REVISION: "9", "team": "new"});
        let deployment = web(4, json!({"metadata": {"annotations": annotations}}));
        let mut sets = cast(&deployment, "new=4 v1=0");
        sets[1] = changed(&sets[1], json!({"metadata": {"annotations": {"team": "v1"}}}));
        let plan = plan_of(&deployment, &sets);
        let written = plan.actions.iter().find_map(|action| match action {
            Action::Update { object, .. } => Some(object),
            _ => None,
        });
        let image = written.map(|object| &object["spec"]["template"]["spec"]["containers"][0]["image"]);
        assert_eq!(image.and_then(Value::as_str), expected, "{wanted}");
        if let Some(written) = written {
            let annotations = json!({REVISION: "9", "team": expected});
            assert_eq!(written["metadata"]["annotations"], annotations, "{wanted}");
        }
        assert_eq!(events(&plan).concat(), told, "{wanted}");
    }
    let alone = web(4, json!({"metadata": {"annotations": {ROLLBACK_TO: "0"}}}));
    let told = events(&plan_of(&alone, &cast(&alone, "new=4")));
    assert_eq!(told, ["DeploymentRollbackRevisionNotFound: Unable to find last revision."]);
}

#[test]
fn an_idle_deployment_is_left_alone() {
    let mut deployment = deployment(4);
    let sets = vec![set(&deployment, 1, 4, 4)];
    let mut rounds = 0;
    loop {
        let plan = plan_of(&deployment, &sets);
        if plan.actions.is_empty() {
            return;
        }
        rounds += 1;
        assert!(rounds < 4, "{plan:?}");
        let mut value = json!(deployment);
        for action in &plan.actions {
            if let Action::Patch { patch: client::Patch::Merge(patch), .. } = action {
                api::patch::merge_patch(&mut value, patch.clone());
            }
        }
        deployment = object(value);
    }
}
