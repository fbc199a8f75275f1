//! Tables of plans.

mod claims;
mod faults;
mod recycling;
mod volumes;

use std::sync::Arc;

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::StorageClass;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::ObservedClaim;
use crate::testing::object;

fn claim(changes: Value) -> PersistentVolumeClaim {
    let mut claim = json!({
        "metadata": {"name": "c", "namespace": "ns", "uid": "uid-c"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": {"storage": "5Gi"}}},
    });
    api::patch::merge_patch(&mut claim, changes);
    object(claim)
}

fn volume(name: &str, size: &str, changes: Value) -> PersistentVolume {
    let mut volume = json!({
        "metadata": {"name": name, "uid": format!("uid-{name}")},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "persistentVolumeReclaimPolicy": "Retain"},
        "status": {"phase": "Available"},
    });
    api::patch::merge_patch(&mut volume, changes);
    object(volume)
}

fn class(mode: &str) -> StorageClass {
    object(json!({"metadata": {"name": "fast"}, "provisioner": "example.com/p", "volumeBindingMode": mode}))
}

fn claimed(uid: &str) -> Value {
    json!({"spec": {"claimRef": {"namespace": "ns", "name": "c", "uid": uid}}})
}

fn observed(claim: PersistentVolumeClaim, volumes: Vec<PersistentVolume>) -> ObservedClaim {
    ObservedClaim {
        claim: Arc::new(claim),
        volumes: volumes.into_iter().map(Arc::new).collect(),
        class: None,
        default_class: None,
        waiting_pods: vec![],
    }
}

/// What a plan does to what, and the reasons of its events.
fn shape(plan: &Plan) -> Vec<String> {
    let text = |action: &Action| match action {
        Action::Event(note) => note.reason.clone(),
        Action::Require(_) => "require".to_owned(),
        other => {
            let target = other.target();
            let part = target.map_or("", |target| target.subresource.as_str());
            format!("{} {}", target.map_or("", |target| target.name.as_str()), part).trim().to_owned()
        }
    };
    plan.actions.iter().map(text).collect()
}

fn patches(plan: &Plan) -> Vec<Value> {
    let patch = |action: &Action| match action {
        Action::Patch { patch: client::Patch::Merge(patch), .. } => Some(patch.clone()),
        _ => None,
    };
    plan.actions.iter().filter_map(patch).collect()
}
