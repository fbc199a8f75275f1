//! Tables of plans, and rollouts in a faulty world.

mod history;
mod progress;
mod sizes;
mod world;

use std::sync::Arc;

use api::types::apps::v1::{Deployment, ReplicaSet};
use client::Patch;
use reconcile::{Action, Plan, SyncContext};
use serde_json::{Value, json};

use super::{Observed, draft, plan, revisions};
use crate::objects::owners;
use crate::objects::status::time;
use crate::testing::{deployment, now, object};

/// A deployment of the image `new`, merged with changes.
fn web(replicas: i32, changes: Value) -> Deployment {
    let mut all = json!(deployment(replicas));
    api::patch::merge_patch(&mut all, changes);
    with_image(&object(all), "new")
}

fn with_image(of: &Deployment, image: &str) -> Deployment {
    let mut changed = of.clone();
    let template = &mut changed.spec.get_or_insert_default().template;
    template.spec.get_or_insert_default().containers[0].image = Some(image.to_owned());
    changed
}

/// A replica set as the deployment would make it.
fn set(of: &Deployment, revision: i64, replicas: i32, available: i32) -> ReplicaSet {
    let mut set = revisions::new_set(of, revision, replicas);
    set.metadata.uid = Some(format!("uid-{}", owners::name(&set)));
    set.metadata.generation = Some(1);
    let status = set.status.get_or_insert_default();
    status.replicas = replicas;
    status.available_replicas = Some(available);
    status.ready_replicas = Some(available);
    status.observed_generation = Some(1);
    status.terminating_replicas = Some(0);
    set
}

/// Replica sets in words: `v2=4/1/3` has four pods of the image `v2`, of which one is available
/// and three are ready; where it is not told, all are. The image `new` is the youngest.
fn cast(deployment: &Deployment, sets: &str) -> Vec<ReplicaSet> {
    let one = |words: &str| {
        let (image, sizes) = words.split_once('=').expect("an image and sizes");
        let sizes: Vec<i32> = sizes.split('/').map(|size| size.parse().expect("a size")).collect();
        let available = *sizes.get(1).unwrap_or(&sizes[0]);
        let age = image.strip_prefix('v').map_or(9, |number| number.parse().expect("a number"));
        let mut set = set(&with_image(deployment, image), age, sizes[0], available);
        set.metadata.creation_timestamp = Some(time(now() - jiff::SignedDuration::from_mins(10 - age)));
        if let Some(ready) = sizes.get(2) {
            set.status.get_or_insert_default().ready_replicas = Some(*ready);
        }
        set
    };
    sets.split_whitespace().map(one).collect()
}

fn observed(deployment: &Deployment, sets: &[ReplicaSet]) -> Observed {
    let replica_sets: Vec<Arc<ReplicaSet>> = sets.iter().cloned().map(Arc::new).collect();
    let name = revisions::new_name(deployment);
    let namesake = replica_sets.iter().find(|set| owners::name(&***set) == name).cloned();
    Observed { deployment: Arc::new(deployment.clone()), replica_sets, busy: Vec::new(), namesake }
}

fn plan_of(deployment: &Deployment, sets: &[ReplicaSet]) -> Plan {
    plan::plan(&observed(deployment, sets), &SyncContext::at(now())).into()
}

/// What becomes of the replica sets: their sizes, `+` before a new one, `-` before one that goes.
fn in_words(plan: &Plan, sets: &[ReplicaSet]) -> String {
    let image = |set: &Value| {
        set["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap_or_default().to_owned()
    };
    let mut words = Vec::new();
    for action in &plan.actions {
        if let Action::Create { object, .. } = action {
            words.push(format!("+{}={}", image(object), object["spec"]["replicas"]));
        }
    }
    for set in sets {
        let (image, mut size) = (image(&json!(set)), json!(draft::replicas(set)));
        let mut sign = "";
        for action in &plan.actions {
            let is_meant = action.target().is_some_and(|target| target.name == owners::name(set));
            match action {
                Action::Delete { .. } if is_meant => sign = "-",
                Action::Patch { patch: Patch::Merge(patch), .. } if is_meant => {
                    if let Some(changed) = patch.pointer("/spec/replicas") {
                        size = changed.clone();
                    }
                }
                _ => {}
            }
        }
        words.push(format!("{sign}{image}={size}"));
    }
    words.join(" ")
}

/// Reasons and messages of the plan's events.
fn events(plan: &Plan) -> Vec<String> {
    let told = |action: &Action| match action {
        Action::Event(note) => Some(format!("{}: {}", note.reason, note.message)),
        _ => None,
    };
    plan.actions.iter().filter_map(told).collect()
}
