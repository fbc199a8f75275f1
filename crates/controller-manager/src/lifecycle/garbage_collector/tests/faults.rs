//! Owners and dependents in faulty worlds.

use api::types::core::v1::{ConfigMap, Secret};
use client::DeleteOptions;
use reconcile::Action;
use reconcile::simulation::World;
use serde_json::{Value, json};

use crate::fault_simulation::{Trial, end_of, merge, put};
use crate::testing::of_core;

/// The reference by which an object's end waits for its dependent's.
fn reference(world: &World, kind: &str, owner: &str) -> Value {
    let uid =
        world.everything().find(|(_, key, _)| key.name == owner).map(|(_, _, one)| one.uid().to_owned());
    json!({"apiVersion": "v1", "kind": kind, "name": owner, "uid": uid, "blockOwnerDeletion": true})
}

/// An owner with two dependents, of which one has a dependent itself.
fn family(world: &mut World, name: &str) {
    put::<Secret>(world, json!({"metadata": {"name": name, "namespace": "ns"}}));
    let owned = |world: &mut World, kind: &str, owner: &str, name: &str| {
        let owner = reference(world, kind, owner);
        put::<ConfigMap>(
            world,
            json!({"metadata": {"name": name, "namespace": "ns", "ownerReferences": [owner]}}),
        );
    };
    owned(world, "Secret", name, &format!("{name}-1"));
    owned(world, "Secret", name, &format!("{name}-2"));
    owned(world, "ConfigMap", &format!("{name}-1"), &format!("{name}-1-1"));
}

fn end(world: &mut World, name: &str, policy: &str) -> bool {
    let options = DeleteOptions { propagation_policy: Some(policy.to_owned()), ..DeleteOptions::default() };
    let target = client::verbs::target::<Secret>("ns", name);
    world.act(&Action::Delete { target, options, announce: None }).is_ok()
}

#[test]
fn in_any_order_and_with_faults_what_is_left_behind_goes_and_no_more() {
    let end = Trial {
        loops: vec![crate::lifecycle::garbage_collector::start],
        given: |world| {
            ["behind", "before", "alone", "stays", "shared"].iter().for_each(|name| family(world, name));
            for name in ["shared-1", "shared-2"] {
                // It has another owner too.
                let owners = ["shared", "stays"].map(|owner| reference(world, "Secret", owner));
                merge::<ConfigMap>(world, "ns", name, json!({"metadata": {"ownerReferences": owners}}));
            }
            merge::<ConfigMap>(world, "ns", "before-2", json!({"metadata": {"finalizers": ["x/y"]}}));
        },
        deeds: vec![
            |world| end(world, "behind", "Background"),
            |world| end(world, "before", "Foreground"),
            |world| end(world, "alone", "Orphan"),
            |world| end(world, "shared", "Foreground"),
            |world| {
                let waits =
                    world.list::<ConfigMap>().iter().any(|one| one.metadata.deletion_timestamp.is_some());
                waits
                    && merge::<ConfigMap>(world, "ns", "before-2", json!({"metadata": {"finalizers": null}}))
            },
        ],
        kinds: vec![of_core("secrets", "Secret"), of_core("configmaps", "ConfigMap")],
        check: |world| {
            let end = |resource, name| end_of(world, resource, name).expect("it goes");
            assert!(end("secrets", "before") > end("configmaps", "before-2"));
        },
        ..Trial::default()
    }
    .endure();
    assert_eq!(end.names("secrets"), ["ns/stays"]);
    let left =
        ["alone", "shared", "stays"].map(|name| ["1", "1-1", "2"].map(|end| format!("ns/{name}-{end}")));
    assert_eq!(end.names("configmaps"), left.concat());
    assert_eq!(end.objects["configmaps/ns/alone-1"]["metadata"]["ownerReferences"], json!([]));
}
