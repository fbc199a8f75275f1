//! Garbage collection and Namespace deletion, while users create owners and dependents.

use client::DeleteOptions;
use reconcile::simulation::{Rng, World};
use serde_json::json;

use super::{NAMESPACE, Scenario, create, delete, list, pick};
use crate::testing::of_core;

/// A Secret, and ConfigMaps that one or two live Secrets own.
fn create_family(world: &mut World, rng: &mut Rng) {
    create(world, "v1/Secret", &format!("s{}", rng.below(6)), json!({}));
    for _ in 0..3 {
        let mut owners: Vec<_> = (0..=rng.below(2)).filter_map(|_| pick(world, rng, "secrets")).collect();
        owners.retain(|owner| !owner.is_terminating());
        owners.dedup();
        let reference = |owner: &api::Object| json!({"apiVersion": "v1", "kind": "Secret", "name": owner.name(), "uid": owner.uid(), "blockOwnerDeletion": true});
        let annotations = json!({"invariants.corten.dev/only-garbage-collected": "true"});
        let metadata = json!({"ownerReferences": owners.iter().map(reference).collect::<Vec<_>>(), "annotations": annotations});
        create(world, "v1/ConfigMap", &format!("c{}", rng.below(1000)), json!({"metadata": metadata}));
    }
}

fn create_namespace(world: &mut World, _: &mut Rng) {
    create(world, "v1/Namespace", NAMESPACE, json!({"spec": {"finalizers": ["kubernetes"]}}));
}

#[test]
fn owners_and_namespaces() {
    Scenario {
        controllers: &["garbage-collector-controller", "namespace-controller"],
        kinds: vec![of_core("pods", "Pod"), of_core("secrets", "Secret"), of_core("configmaps", "ConfigMap")],
        set_up: create_namespace,
        edit: |world, rng| {
            create_namespace(world, rng);
            create_family(world, rng);
            let resource = if rng.chance(15) { "namespaces" } else { "secrets" };
            if let Some(object) = pick(world, rng, resource).filter(|object| !object.is_terminating()) {
                let policy = ["Background", "Foreground", "Orphan"][rng.below(3)];
                let propagation_policy = (resource == "secrets").then(|| policy.to_owned());
                delete(world, &object, DeleteOptions { propagation_policy, ..DeleteOptions::default() });
            }
        },
        settled: |world| {
            assert!(world.everything().all(|(_, _, object)| !object.is_terminating()));
            let secrets = list(world, "secrets");
            for dependent in list(world, "configmaps") {
                let exists = |uid: &str| secrets.iter().any(|secret| secret.uid() == uid);
                assert!(
                    dependent.owner_references().all(|owner| exists(owner.uid)),
                    "garbage: {dependent:?}"
                );
            }
        },
    }
    .run();
}
