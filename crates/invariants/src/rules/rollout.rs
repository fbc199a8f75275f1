//! `ready-floor` and `surge-ceiling`.

use std::collections::{BTreeMap, HashMap, HashSet};

use api::Object;
use serde_json::Value;

use crate::fields::{controller_uid, is_active, is_observed, is_serving, replicas, selector, selects};
use crate::state::{Change, Rule, State};

/// Judges how a RollingUpdate Deployment scales its ReplicaSets, from when it is complete until its
/// size or strategy changes: proportional scaling keeps neither bound.
#[derive(Default)]
pub(super) struct DeploymentBounds {
    /// By the Deployment's UID.
    judged: HashMap<String, Bounds>,
}

struct Bounds {
    /// The Ready Pods that are left once each ReplicaSet has shrunk to its `spec.replicas`.
    kept: i64,
    /// Lowered by each Ready Pod that was lost for another reason than the rollout.
    floor: i64,
    ceiling: i64,
}

impl Rule for DeploymentBounds {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let object = change.object;
        if object.kind() == "Deployment" {
            return self.follow_deployment(change, state);
        }
        // An object that is released or adopted changes its old or its new owner.
        let mut deployments: Vec<&Object> = [change.old, Some(object)]
            .into_iter()
            .flatten()
            .filter_map(|object| deployment_of(object, state))
            .collect();
        deployments.dedup_by_key(|deployment| deployment.uid());
        let is_set = object.kind() == "ReplicaSet" && !change.is_deleted;
        let growth = if is_set { replicas(object) - change.old.map_or(0, replicas) } else { 0 };
        for deployment in deployments {
            let Some(bounds) = self.judged.get_mut(deployment.uid()) else { continue };
            let (kept, total) = totals(deployment, state);
            let lost = (std::mem::replace(&mut bounds.kept, kept) - kept).max(0);
            if growth >= 0 {
                bounds.floor -= lost;
            } else if lost > 0 && kept < bounds.floor {
                state.report(
                    "ready-floor",
                    deployment,
                    format!("{kept} Ready Pods are kept, below {}", bounds.floor),
                );
            }
            if growth > 0 && total > bounds.ceiling {
                state.report(
                    "surge-ceiling",
                    deployment,
                    format!("{total} replicas, above {}", bounds.ceiling),
                );
            }
        }
    }
}

impl DeploymentBounds {
    fn follow_deployment(&mut self, change: &Change<'_>, state: &State) {
        let deployment = change.object;
        let is_changed =
            |field| change.old.is_none_or(|old| old.at(&["spec", field]) != deployment.at(&["spec", field]));
        if change.is_deleted || is_changed("replicas") || is_changed("strategy") {
            self.judged.remove(deployment.uid());
        }
        let wanted = replicas(deployment);
        let is_complete = ["replicas", "updatedReplicas", "availableReplicas"]
            .iter()
            .all(|field| deployment.integer(&["status", field]) == Some(wanted));
        if self.judged.contains_key(deployment.uid())
            || !is_complete
            || !is_observed(deployment)
            || deployment.text(&["spec", "strategy", "type"]) != "RollingUpdate"
            || totals(deployment, state) != (wanted, wanted)
        {
            return;
        }
        let limit = |field, round_up| {
            resolve(deployment.at(&["spec", "strategy", "rollingUpdate", field]), wanted, round_up)
        };
        let (surge, unavailable) = (limit("maxSurge", true), limit("maxUnavailable", false));
        let floor = wanted - if surge == 0 { unavailable.max(1) } else { unavailable };
        self.judged
            .insert(deployment.uid().to_owned(), Bounds { kept: wanted, floor, ceiling: wanted + surge });
    }
}

fn deployment_of<'a>(object: &Object, state: &'a State) -> Option<&'a Object> {
    match object.kind() {
        "ReplicaSet" => state.controller(object, "Deployment"),
        "Pod" => state.controller(state.controller(object, "ReplicaSet")?, "Deployment"),
        _ => None,
    }
}

/// [`Bounds::kept`], and the sum of `spec.replicas`.
fn totals(deployment: &Object, state: &State) -> (i64, i64) {
    state.controlled(deployment, "ReplicaSet").into_iter().fold((0, 0), |(kept, total), set| {
        let serving: i64 =
            state.controlled(set, "Pod").into_iter().map(|pod| i64::from(is_serving(pod))).sum();
        (kept + serving.min(replicas(set)), total + replicas(set))
    })
}

/// A number, or a percentage of `total`.
fn resolve(limit: Option<&Value>, total: i64, round_up: bool) -> i64 {
    limit.and_then(Value::as_i64).unwrap_or_else(|| {
        let percent = limit.and_then(Value::as_str).and_then(|text| text.strip_suffix('%')?.parse().ok());
        (percent.unwrap_or(25) * total + if round_up { 99 } else { 0 }) / 100
    })
}

/// A ReplicaSet never has more active Pods of its own making than a `spec.replicas` that its
/// controller may still be acting on.
#[derive(Default)]
pub(super) struct ReplicaSetCeiling {
    /// By the ReplicaSet's UID: `spec.replicas` by generation, from the observed one on.
    sizes: HashMap<String, BTreeMap<i64, i64>>,
    /// Pods that have been with their creator all along.
    created: HashSet<String>,
}

impl Rule for ReplicaSetCeiling {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let object = change.object;
        if object.kind() == "ReplicaSet" && (change.is_added() || self.sizes.contains_key(object.uid())) {
            let sizes = self.sizes.entry(object.uid().to_owned()).or_default();
            sizes.insert(object.generation(), replicas(object));
            let observed = object.integer(&["status", "observedGeneration"]).unwrap_or(0);
            sizes.retain(|generation, _| *generation >= observed);
        }
        if object.kind() != "Pod" {
            return;
        }
        if change.old.is_some_and(|old| controller_uid(old) != controller_uid(object)) {
            self.created.remove(object.uid());
        }
        let Some(set) = state.controller(object, "ReplicaSet").filter(|_| change.is_added()) else { return };
        let (Some(sizes), Some(selector)) = (self.sizes.get(set.uid()), selector(set)) else { return };
        if selects(set, object) {
            self.created.insert(object.uid().to_owned());
        }
        let counts = |pod: &Object| {
            is_active(pod) && self.created.contains(pod.uid()) && selector.matches(&pod.labels())
        };
        let active: i64 = state.controlled(set, "Pod").into_iter().map(|pod| i64::from(counts(pod))).sum();
        if let Some(ceiling) = sizes.values().max().filter(|ceiling| active > **ceiling) {
            state.report("surge-ceiling", set, format!("{active} active Pods for {ceiling} replicas"));
        }
    }
}
