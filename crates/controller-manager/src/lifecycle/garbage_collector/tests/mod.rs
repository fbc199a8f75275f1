//! Tables of plans.

mod faults;

use std::sync::Arc;
use std::time::Duration;

use api::metav1::OwnerReference;
use api::types::core::v1::ConfigMap;
use client::Patch;
use reconcile::simulation::World;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{Observed, Owner, plan};
use crate::fault_simulation::{merge, put};
use crate::informers::metadata::{Discovery, Entry};
use crate::testing::{now, of_core};

fn entry(uid: &str, owners: &[&str], finalizers: &[&str], deleting: bool) -> Arc<Entry> {
    let owner = |uid: &&str| OwnerReference {
        api_version: "v1".into(),
        kind: "ConfigMap".into(),
        name: format!("name-{uid}"),
        uid: (*uid).into(),
        controller: None,
        block_owner_deletion: Some(true),
    };
    Arc::new(Entry {
        kind: of_core("configmaps", "ConfigMap"),
        namespace: "ns".into(),
        name: format!("name-{uid}"),
        uid: uid.into(),
        resource_version: "7".into(),
        owners: owners.iter().map(owner).collect(),
        finalizers: finalizers.iter().map(|one| (*one).to_owned()).collect(),
        deleting,
    })
}

/// An entry with something else about it.
fn but(entry: &Arc<Entry>, change: fn(&mut Entry)) -> Arc<Entry> {
    let mut entry = (**entry).clone();
    change(&mut entry);
    Arc::new(entry)
}

/// References to a `Widget` are to a kind that nobody knows.
fn plan_of(item: &Arc<Entry>, known: &[&Arc<Entry>], dependents: &[&Arc<Entry>]) -> Plan {
    let owner = |reference: &OwnerReference| {
        let entry = known.iter().find(|entry| entry.uid == reference.uid).map(|entry| Arc::clone(entry));
        let by_name = || of_core("configmaps", "ConfigMap");
        let kind = entry.as_ref().map_or_else(by_name, |entry| Arc::clone(&entry.kind));
        let kind = Some(kind).filter(|_| reference.kind != "Widget");
        Owner { reference: reference.clone(), kind, entry, deleted: None }
    };
    let owners = item.owners.iter().map(owner).collect();
    let dependents = dependents.iter().map(|entry| Arc::clone(entry)).collect();
    plan::plan(&Observed { owners, dependents, ..observed(item) }, now()).into()
}

fn observed(item: &Arc<Entry>) -> Observed {
    let (item, discovery) = (Arc::clone(item), Discovery::default());
    Observed { item, owners: vec![], dependents: vec![], discovery, complete: true, began: now() }
}

fn shape(plan: &Plan) -> Vec<String> {
    let one = |action: &Action| match action {
        Action::Delete { options, .. } => options.propagation_policy.clone().unwrap_or_default(),
        other => other.verb().to_owned(),
    };
    // Each delete is followed by a read, for its retry.
    plan.actions.iter().filter(|action| action.verb() != "ask").map(one).collect()
}

#[test]
fn owners_decide_over_their_dependents() {
    let there = entry("o", &[], &[], false);
    let going = entry("o", &[], &["x"], true);
    let waits = entry("o", &[], &["foregroundDeletion"], true);
    let child = entry("c", &["o"], &[], false);
    let of_two = entry("c", &["o", "p"], &[], false);
    let grandchild = entry("g", &["c"], &[], false);
    let node = but(&there, |one| {
        let mut kind = (*of_core("nodes", "Node")).clone();
        kind.namespaced = false;
        (one.kind, one.namespace) = (Arc::new(kind), String::new());
    });
    let lost = vec!["require", "Background"];
    let table: Vec<(&str, Plan, Vec<&str>)> = vec![
        ("nobody", plan_of(&there, &[], &[&child]), vec![]),
        ("an owner that is there", plan_of(&child, &[&there], &[]), vec![]),
        ("an owner that is going", plan_of(&child, &[&going], &[]), vec![]),
        ("an owner of the whole cluster", plan_of(&child, &[&node], &[]), vec![]),
        ("an owner that is gone", plan_of(&child, &[], &[]), lost.clone()),
        (
            "an owner of another name",
            plan_of(&child, &[&but(&there, |one| one.name = "p".into())], &[]),
            lost,
        ),
        ("an owner that waits", plan_of(&child, &[&waits], &[]), vec!["require", "Background"]),
        (
            "and it has dependents itself",
            plan_of(&child, &[&waits], &[&grandchild]),
            vec!["require", "Foreground"],
        ),
        ("one of two is gone", plan_of(&of_two, &[&there], &[]), vec!["require", "patch"]),
        ("both are gone", plan_of(&of_two, &[], &[]), vec!["require", "require", "Background"]),
        (
            "one waits, one is gone",
            plan_of(&of_two, &[&waits], &[]),
            vec!["require", "require", "Background", "require", "require", "patch"],
        ),
        (
            "one waits, one is there",
            plan_of(&of_two, &[&waits, &entry("p", &[], &[], false)], &[&grandchild]),
            vec!["require", "patch"],
        ),
        (
            "its own are to be left alone",
            plan_of(&entry("c", &["o"], &["orphan"], false), &[], &[&grandchild]),
            vec!["require", "Orphan"],
        ),
        (
            "its own are to go first",
            plan_of(&entry("c", &["o"], &["foregroundDeletion"], false), &[], &[]),
            vec!["require", "Foreground"],
        ),
        ("it is going already", plan_of(&entry("c", &["o"], &["x"], true), &[], &[]), vec![]),
    ];
    for (name, plan, expected) in table {
        assert_eq!(shape(&plan), expected, "{name}");
    }
}

#[test]
fn what_goes_waits_for_those_that_block_or_lets_them_go() {
    let first = entry("c", &[], &["foregroundDeletion"], true);
    let child = entry("g", &["c"], &[], false);
    let loose = but(&child, |one| one.owners[0].block_owner_deletion = None);
    let twice = but(&child, |one| {
        let again = one.owners[0].clone();
        one.owners[0].block_owner_deletion = Some(false);
        one.owners.push(again);
    });
    let leaves = entry("c", &[], &["orphan", "foregroundDeletion"], true);
    let table = [
        ("one blocks", &first, vec![&loose, &child], vec![]),
        ("one of its references blocks", &first, vec![&twice], vec![]),
        ("none blocks", &first, vec![&loose], vec!["patch"]),
        ("none is left", &first, vec![], vec!["patch"]),
        ("they are to stay", &leaves, vec![&child, &loose], vec!["patch", "patch", "patch"]),
    ];
    for (case, item, dependents, expected) in table {
        assert_eq!(shape(&plan_of(item, &[], &dependents)), expected, "{case}");
    }
}

/// What a plan's only patch changes.
fn patched(plan: &Plan) -> Value {
    let patch = |action: &Action| match action {
        Action::Patch { patch: Patch::Merge(patch), .. } => Some(patch["metadata"].clone()),
        _ => None,
    };
    plan.actions.iter().find_map(patch).unwrap_or_default()
}

#[test]
fn a_patch_takes_away_one_thing_and_only_from_what_was_seen() {
    let of_two = entry("c", &["o", "p"], &[], false);
    let (waits, there) = (entry("o", &[], &["foregroundDeletion"], true), entry("p", &[], &[], false));
    let leaves = entry("c", &[], &["orphan", "x"], true);
    let reference = |uid: &str, blocks: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": format!("name-{uid}"), "uid": uid, "blockOwnerDeletion": blocks});
    let circle = entry("g", &["c"], &["foregroundDeletion"], true);
    let table = [
        (
            "a finalizer",
            plan_of(&leaves, &[], &[]),
            json!({"uid": "c", "resourceVersion": "7", "finalizers": ["x"]}),
        ),
        (
            "an owner that goes",
            plan_of(&of_two, &[&waits, &there], &[]),
            json!({"uid": "c", "resourceVersion": "7", "ownerReferences": [reference("p", json!(true))]}),
        ),
        (
            "that it blocks, in a circle",
            plan_of(&entry("c", &["o"], &[], false), &[&waits], &[&circle]),
            json!({"uid": "c", "resourceVersion": "7", "ownerReferences": [reference("o", json!(false))]}),
        ),
    ];
    for (case, plan, expected) in table {
        assert_eq!(patched(&plan), expected, "{case}");
    }
    let unblocked =
        but(&entry("c", &["o"], &[], false), |one| one.owners[0].block_owner_deletion = Some(false));
    assert_eq!(shape(&plan_of(&unblocked, &[&waits], &[&circle])), ["require", "Foreground"]);
}

#[test]
fn an_owner_in_another_namespace_is_none_and_it_is_told() {
    let stranger = but(&entry("o", &[], &[], false), |one| one.namespace = "other".into());
    let child = entry("c", &["o"], &[], false);
    let of_cluster = but(&child, |one| one.namespace = String::new());
    let table = [
        ("it is looked for in its own", &child, "ns", vec!["event", "require", "Background"]),
        ("an object of the cluster has none: nobody can tell", &of_cluster, "", vec!["event"]),
    ];
    for (case, child, namespace, expected) in table {
        let lost = plan_of(child, &[&stranger], &[]);
        assert_eq!(shape(&lost), expected, "{case}");
        let text = format!(
            "ownerRef [v1/ConfigMap, namespace: {namespace}, name: name-o, uid: o] does not exist in namespace {namespace:?}"
        );
        assert!(matches!(&lost.actions[0], Action::Event(note) if note.message == text), "{lost:?}");
    }
}

#[test]
fn an_owner_of_unknown_kind_is_believed_and_looked_for_again() {
    let unknown = but(&entry("c", &["o"], &[], false), |one| one.owners[0].kind = "Widget".into());
    let besides = but(&entry("c", &["o", "p"], &[], false), |one| one.owners[0].kind = "Widget".into());
    for item in [unknown, besides] {
        let plan = plan_of(&item, &[], &[]);
        assert!(plan.actions.is_empty() && plan.wake_after.is_some(), "{plan:?}");
    }
}

#[test]
fn nothing_is_judged_before_all_is_known_but_for_kinds_that_cannot_be() {
    for (seconds, is_judged) in [(0, false), (29, false), (30, true)] {
        let item = entry("c", &[], &["orphan"], true);
        let observed = Observed { complete: false, ..observed(&item) };
        let plan = Plan::from(plan::plan(&observed, now() + Duration::from_secs(seconds)));
        assert_eq!(
            (!plan.actions.is_empty(), plan.wake_after != Some(Duration::from_secs(1))),
            (is_judged, is_judged),
            "{seconds}"
        );
    }
}

#[test]
fn the_dependents_of_a_deleted_crd_go_only_if_their_owners_deletion_was_watched() {
    let item = but(&entry("c", &["o"], &[], false), |one| one.owners[0].kind = "Widget".into());
    let deleted = Some(but(&entry("o", &[], &[], true), |one| one.kind = of_core("widgets", "Widget")));
    let owners = vec![Owner { reference: item.owners[0].clone(), kind: None, entry: None, deleted }];
    assert_eq!(shape(&plan::plan(&Observed { owners, ..observed(&item) }, now()).into()), ["Background"]);
}

#[test]
fn an_owner_in_a_replaced_version_still_exists() {
    let old = but(&entry("o", &[], &[], false), |one| Arc::make_mut(&mut one.kind).version = "v0".into());
    let item = entry("c", &["o"], &[], false);
    let kind = Some(of_core("configmaps", "ConfigMap"));
    let owners = vec![Owner { reference: item.owners[0].clone(), kind, entry: Some(old), deleted: None }];
    assert!(plan::plan(&Observed { owners, ..observed(&item) }, now()).actions().is_empty());
}

#[test]
fn an_orphan_deletion_waits_for_a_dependent_that_no_informer_has_yet() {
    let owner = entry("o", &[], &["orphan"], true);
    let discovery = Discovery { kinds: vec![Arc::clone(&owner.kind)], ..Discovery::default() };
    let graph = plan::plan(&Observed { discovery, ..observed(&owner) }, now());
    let mut world = World::at(now());
    let is_released =
        |world: &mut World| world.execute(&graph, |_| None).iter().any(|one| one.verb() == "patch");
    assert!(is_released(&mut world));
    let owners = &entry("c", &["o"], &[], false).owners;
    put::<ConfigMap>(
        &mut world,
        json!({"metadata": {"name": "c", "namespace": "ns", "ownerReferences": owners}}),
    );
    assert!(!is_released(&mut world));
}

#[test]
fn an_orphan_deletion_does_not_wait_for_a_custom_resource_that_cannot_be_listed() {
    let owner = entry("o", &[], &["orphan"], true);
    let broken = api::Status::internal("conversion webhook failed");
    let found = api::Status::new(api::Reason::Conflict, "a dependent exists");
    for (group, error, is_released) in
        [("example.com", &broken, true), ("example.com", &found, false), ("apps", &broken, false)]
    {
        let mut kind = of_core("widgets", "Widget");
        Arc::make_mut(&mut kind).group = group.into();
        let discovery = Discovery { kinds: vec![kind], ..Discovery::default() };
        let graph = plan::plan(&Observed { discovery, ..observed(&owner) }, now());
        let attempted =
            World::at(now()).execute(&graph, |action| (action.verb() == "require").then(|| error.clone()));
        assert_eq!(attempted.iter().any(|one| one.verb() == "patch"), is_released, "{group}: {error}");
    }
}

#[test]
fn a_reference_to_a_group_that_is_not_served_outlives_its_owner() {
    let item =
        but(&entry("c", &["o"], &[], false), |one| one.owners[0].api_version = "extensions/v1beta1".into());
    let deleted = Some(entry("o", &[], &[], true));
    let owners = vec![Owner { reference: item.owners[0].clone(), kind: None, entry: None, deleted }];
    assert!(plan::plan(&Observed { owners, ..observed(&item) }, now()).actions().is_empty());
}

/// Creates a ConfigMap with blocking references to `owners`, and returns what an informer has of it.
fn create(world: &mut World, name: &str, owners: &[&Arc<Entry>]) -> Arc<Entry> {
    let reference = |owner: &&Arc<Entry>| OwnerReference {
        name: owner.name.clone(),
        ..entry("", &[owner.uid.as_str()], &[], false).owners[0].clone()
    };
    let owners: Vec<OwnerReference> = owners.iter().map(reference).collect();
    put::<ConfigMap>(
        world,
        json!({"metadata": {"name": name, "namespace": "ns", "ownerReferences": owners}}),
    );
    let live = world.of_resource("", "configmaps").find(|one| one.name() == name).expect("it was created");
    let (uid, resource_version) = (live.uid().to_owned(), live.resource_version().to_owned());
    Arc::new(Entry {
        name: name.into(),
        uid,
        resource_version,
        owners,
        ..(*entry("", &[], &[], false)).clone()
    })
}

/// Executes the plan for `item`, and returns the names of its owners if it still exists.
fn owners_after(world: &mut World, item: &Arc<Entry>, known: &[&Arc<Entry>]) -> Option<Vec<String>> {
    let owner = |reference: &OwnerReference| Owner {
        reference: reference.clone(),
        kind: Some(Arc::clone(&item.kind)),
        entry: known.iter().find(|entry| entry.uid == reference.uid).map(|entry| Arc::clone(entry)),
        deleted: None,
    };
    let owners = item.owners.iter().map(owner).collect();
    world.execute(&plan::plan(&Observed { owners, ..observed(item) }, now()), |_| None);
    let live = world.of_resource("", "configmaps").find(|one| one.name() == item.name)?;
    Some(live.owner_references().map(|owner| owner.name.to_owned()).collect())
}

#[test]
fn a_foreground_deletion_does_not_wait_for_a_dependent_that_an_unseen_owner_keeps() {
    for (exists, expected) in [(true, Some(vec!["unseen".to_owned()])), (false, None)] {
        let mut world = World::at(now());
        let (waits, unseen) = (create(&mut world, "waits", &[]), create(&mut world, "unseen", &[]));
        let item = create(&mut world, "item", &[&waits, &unseen]);
        let deletion =
            json!({"deletionTimestamp": api::time::format(now()), "finalizers": ["foregroundDeletion"]});
        merge::<ConfigMap>(&mut world, "ns", "waits", json!({"metadata": deletion}));
        let waits =
            but(&waits, |one| (one.deleting, one.finalizers) = (true, vec!["foregroundDeletion".into()]));
        if !exists {
            world.take::<ConfigMap>(&api::ObjectKey::new("ns", "unseen"));
        }
        assert_eq!(owners_after(&mut world, &item, &[&waits]), expected);
    }
}

#[test]
fn an_update_keeps_a_dependent_only_if_it_changes_owners_or_finalizers() {
    for (update, is_kept) in [
        (json!({"data": {"heartbeat": "1"}}), false),
        (json!({"metadata": {"ownerReferences": null}}), true),
        (json!({"metadata": {"finalizers": ["orphan"]}}), true),
    ] {
        let mut world = World::at(now());
        let item = create(&mut world, "item", &[&entry("gone", &[], &[], false)]);
        merge::<ConfigMap>(&mut world, "ns", "item", update.clone());
        let before = world.revision();
        assert_eq!(owners_after(&mut world, &item, &[]).is_some(), is_kept, "{update}");
        assert_eq!(world.revision() == before, is_kept, "{update}");
    }
}

#[test]
fn an_orphan_deletion_ends_although_the_informers_are_stale() {
    for (is_owner_updated, is_dependent_gone) in [(true, false), (false, true)] {
        let mut world = World::at(now());
        let owner = create(&mut world, "owner", &[]);
        let dependents = vec![create(&mut world, "dependent", &[&owner])];
        let deletion =
            json!({"deletionTimestamp": api::time::format(now()), "finalizers": ["orphan", "x/y"]});
        merge::<ConfigMap>(&mut world, "ns", "owner", json!({"metadata": deletion}));
        let live = |world: &World| {
            world.of_resource("", "configmaps").find(|one| one.name() == "owner").expect("it exists").clone()
        };
        let owner = Arc::new(Entry {
            resource_version: live(&world).resource_version().to_owned(),
            finalizers: vec!["orphan".into(), "x/y".into()],
            deleting: true,
            ..(*owner).clone()
        });
        if is_owner_updated {
            merge::<ConfigMap>(&mut world, "ns", "owner", json!({"data": {"heartbeat": "1"}}));
        }
        if is_dependent_gone {
            world.take::<ConfigMap>(&api::ObjectKey::new("ns", "dependent"));
        }
        world.execute(&plan::plan(&Observed { dependents, ..observed(&owner) }, now()), |_| None);
        let after = live(&world);
        assert_eq!(after.finalizers().collect::<Vec<_>>(), ["x/y"], "owner updated: {is_owner_updated}");
    }
}
