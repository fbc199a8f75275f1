//! A replica set while a plan changes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::types::apps::v1::ReplicaSet;
use jiff::Timestamp;

use super::revisions;
use super::scale::Limits;
use crate::objects::owners;

/// A replica set and what the plan makes of it.
pub(super) struct Draft {
    pub(super) set: Arc<ReplicaSet>,
    pub(super) replicas: i32,
    pub(super) annotations: BTreeMap<String, String>,
}

impl Draft {
    pub(super) fn of(set: &Arc<ReplicaSet>) -> Self {
        Self { set: Arc::clone(set), replicas: replicas(set), annotations: BTreeMap::new() }
    }

    /// The available Pods that will stay. After a scale-down, the status still counts the others.
    pub(super) fn available(&self) -> i32 {
        let status = self.set.status.as_ref();
        status.and_then(|status| status.available_replicas).unwrap_or_default().min(self.replicas)
    }

    pub(super) fn scale(&mut self, replicas: i32, limits: Limits) {
        self.replicas = replicas;
        let has = self.set.metadata.annotations.as_ref();
        for (key, value) in revisions::size_annotations(limits) {
            if has.and_then(|all| all.get(&key)) != Some(&value) {
                self.annotations.insert(key, value);
            }
        }
    }

    pub(super) fn is_scaled(&self) -> bool {
        self.replicas != replicas(&self.set)
    }

    /// Whether it alone has the deployment's size, and serves.
    pub(super) fn is_saturated(&self, limits: Limits) -> bool {
        let desired = revisions::number(&self.set.metadata, revisions::DESIRED);
        replicas(&self.set) == limits.replicas
            && desired == Some(i64::from(limits.replicas))
            && self.available() == limits.replicas
    }

    /// Whether its status is that of its present size.
    pub(super) fn is_observed(&self) -> bool {
        let seen = self.set.status.as_ref().and_then(|status| status.observed_generation);
        self.set.metadata.generation.unwrap_or_default() <= seen.unwrap_or_default()
    }

    /// Whether its status tells of pods.
    pub(super) fn has_pods(&self) -> bool {
        self.set.status.as_ref().is_some_and(|status| status.replicas > 0)
    }
}

/// How many pods a replica set is to have.
pub(super) fn replicas(set: &ReplicaSet) -> i32 {
    set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1)
}

/// The order in which replica sets were made.
pub(super) fn age_order(set: &ReplicaSet) -> (Option<Timestamp>, String) {
    (set.metadata.creation_timestamp.as_ref().map(|time| time.0), owners::name(set).to_owned())
}
