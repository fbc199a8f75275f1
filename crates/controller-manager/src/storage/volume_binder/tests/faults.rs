//! Claims and volumes that find each other in a faulty world.

use std::collections::BTreeSet;
use std::time::Duration;

use api::types::core::v1::PersistentVolumeClaim;
use reconcile::simulation::{FakeWatch, Replica, Simulation, World};
use serde_json::json;

use super::{claim, volume};
use crate::storage::volume_binder::{start, start_volumes};
use crate::testing::{context, now};

fn replica() -> Replica {
    let context = context();
    let loops = vec![start(&context), start_volumes(&context)];
    let caches = &context.caches;
    let feeds = vec![
        FakeWatch::of(&caches.claims()),
        FakeWatch::of(&caches.volumes()),
        FakeWatch::of(&caches.storage_classes()),
        FakeWatch::of(&caches.pods()),
    ];
    Replica { loops, feeds }
}

#[test]
fn in_any_order_and_with_faults_each_claim_has_a_volume_of_its_own() {
    for seed in 0..30 {
        let mut world = World::at(now());
        for name in ["c1", "c2", "c3"] {
            world.put(&claim(json!({"metadata": {"name": name, "uid": null}})));
        }
        for name in ["v1", "v2", "v3"] {
            world.put(&volume(name, "6Gi", json!({"metadata": {"uid": null}, "status": null})));
        }
        let mut simulation = Simulation::new(seed, world, replica, Box::new(|_, _| false))
            .inspecting(crate::controllers::identities::tests::assert_permitted);
        simulation.disturb(300);
        simulation.settle(Duration::from_secs(5));
        let claims: Vec<PersistentVolumeClaim> = simulation.world.list();
        let phases: BTreeSet<Option<String>> = claims
            .iter()
            .map(|claim| claim.status.as_ref().and_then(|status| status.phase.clone()))
            .collect();
        assert_eq!(phases, [Some("Bound".to_owned())].into(), "seed {seed}");
        let names: BTreeSet<Option<String>> = claims
            .iter()
            .map(|claim| claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()))
            .collect();
        assert_eq!(names.len(), 3, "seed {seed}: {names:?}");
    }
}
