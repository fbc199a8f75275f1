//! Claims that compete for volumes, and Pods on several Nodes that compete for the claims.

use client::DeleteOptions;
use reconcile::simulation::{Rng, World};
use serde_json::json;

use super::nodes::NODES;
use super::{Scenario, create, delete, has_condition, list, pick};

const CLAIMS: usize = 4;

fn create_pod(world: &mut World, rng: &mut Rng) {
    let claim = list(world, "persistentvolumeclaims").swap_remove(rng.below(CLAIMS));
    let spec = json!({
        "nodeName": NODES[rng.below(NODES.len())], "containers": [{"name": "c", "image": "one"}],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim.name()}}],
    });
    if claim.text(&["status", "phase"]) == "Bound" {
        create(world, "v1/Pod", &format!("p{}", rng.below(1000)), json!({"spec": spec}));
    }
}

#[test]
fn read_write_once_volumes() {
    Scenario {
        controllers: &["persistentvolume-binder-controller", "persistentvolume-attach-detach-controller"],
        kinds: Vec::new(),
        set_up: |world, _| {
            for number in 0..CLAIMS {
                let (modes, size) = (["ReadWriteOnce"], json!({"storage": "1Gi"}));
                let spec = json!({"accessModes": modes, "resources": {"requests": size}});
                create(world, "v1/PersistentVolumeClaim", &format!("c{number}"), json!({"spec": spec}));
                // Two of them are the same disk, and one claim gets none.
                let csi = json!({"driver": "d", "volumeHandle": format!("disk-{}", number % 2)});
                let spec = json!({"accessModes": modes, "capacity": size, "csi": csi, "persistentVolumeReclaimPolicy": "Retain"});
                create(world, "v1/PersistentVolume", &format!("v{}", number.min(2)), json!({"spec": spec}));
            }
        },
        edit: |world, rng| {
            if let Some(pod) = pick(world, rng, "pods") {
                let grace_period_seconds = rng.chance(50).then_some(0);
                delete(world, &pod, DeleteOptions { grace_period_seconds, ..DeleteOptions::default() });
            }
            (0..rng.below(4)).for_each(|_| create_pod(world, rng));
        },
        settled: |world| {
            let claims = list(world, "persistentvolumeclaims");
            assert_eq!(claims.iter().filter(|claim| claim.text(&["status", "phase"]) == "Bound").count(), 3);
            let (pods, attachments) = (list(world, "pods"), list(world, "volumeattachments.storage.k8s.io"));
            assert_eq!(pods.is_empty(), attachments.is_empty());
            for attachment in &attachments {
                let mut users = pods.iter().filter(|pod| pod.at(&["spec", "nodeName"]) == attachment.at(&["spec", "nodeName"]));
                assert!(users.any(|pod| has_condition(pod, "Ready")), "nobody uses {attachment:?}");
            }
        },
    }
    .run();
}
