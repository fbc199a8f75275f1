//! A daemon set in a faulty world.

use std::time::Duration;

use api::types::apps::v1::{ControllerRevision, DaemonSet};
use reconcile::simulation::{FakeWatch, Replica, Simulation, World};
use serde_json::json;

use super::super::template;
use super::set;
use crate::objects::trimmed_pod::Pod;
use crate::testing::{context, kubelet, node, now};

#[test]
fn in_any_order_and_with_faults_each_node_ends_with_one_new_pod() {
    for seed in 0..15 {
        let mut world = World::at(now());
        for name in ["node-1", "node-2", "node-3"] {
            world.put(&node(name, json!({})));
        }
        world.put(&set(json!({})));
        let binds = |world: &mut World, rng: &mut reconcile::simulation::Rng| {
            for pod in world.list::<Pod>() {
                if crate::objects::pods::node_name(&pod).is_empty() {
                    let node = template::node_of(&pod).unwrap_or_default();
                    world.edit::<Pod>(&api::ObjectKey::of(&pod), |pod| {
                        pod.set_at(&["spec", "nodeName"], node)
                    });
                    return true;
                }
            }
            kubelet(world, rng)
        };
        let mut simulation = Simulation::new(seed, world, replica, Box::new(binds))
            .inspecting(crate::controllers::identities::tests::assert_permitted);
        simulation.disturb(200);
        simulation.world.edit::<DaemonSet>(&api::ObjectKey::new("ns", "web"), |set| {
            set.set_at(&["spec", "template", "spec"], json!({"containers": [{"name": "c", "image": "two"}]}));
        });
        simulation.disturb(200);
        simulation.settle(Duration::from_secs(30));
        let sets: Vec<DaemonSet> = simulation.world.list();
        let status = sets[0].status.clone().unwrap_or_default();
        let counts =
            (status.desired_number_scheduled, status.updated_number_scheduled, status.number_available);
        assert_eq!(counts, (3, Some(3), Some(3)), "seed {seed}");
        assert_eq!(simulation.world.list::<Pod>().len(), 3, "seed {seed}");
        assert_eq!(simulation.world.list::<ControllerRevision>().len(), 2, "seed {seed}");
    }
}

fn replica() -> Replica {
    let context = context();
    let loops = vec![super::super::start(&context)];
    let caches = &context.caches;
    let feeds = vec![
        FakeWatch::of(&caches.daemon_sets()),
        FakeWatch::of(&caches.pods()),
        FakeWatch::of(&caches.nodes()),
        FakeWatch::of(&caches.controller_revisions()),
    ];
    Replica { loops, feeds }
}

#[test]
fn a_duplicate_revision_stays_until_the_next_sync() {
    let mut world = World::at(now());
    world.put(&set(json!({})));
    let mut simulation = Simulation::new(0, world, replica, Box::new(kubelet));
    simulation.settle(Duration::from_secs(1));
    let mut duplicate = simulation.world.list::<ControllerRevision>().remove(0);
    duplicate.metadata.name = Some("web-copy".to_owned());
    (duplicate.metadata.uid, duplicate.metadata.resource_version) = (None, None);
    simulation.world.put(&duplicate);
    simulation.settle(Duration::from_secs(1));
    assert_eq!(simulation.world.list::<ControllerRevision>().len(), 2);

    simulation.world.edit::<DaemonSet>(&api::ObjectKey::new("ns", "web"), |set| {
        set.set_at(&["spec", "minReadySeconds"], 1);
    });
    simulation.settle(Duration::from_secs(1));
    assert_eq!(simulation.world.list::<ControllerRevision>().len(), 1);
}
