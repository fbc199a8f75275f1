//! How a daemon set's templates are numbered: its pods carry the hash of the
//! revision that they were made from.

use std::sync::Arc;

use api::types::apps::v1::{ControllerRevision, DaemonSet};
use api::types::core::v1::PodTemplateSpec;
use reconcile::Action;

use super::template::HASH;
use crate::informers::trimmed_pod::Pod;
use crate::workloads::revisions::{self, Versioned};

impl Versioned for DaemonSet {
    const HASH: &'static str = HASH;

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec.as_ref().map(|spec| &spec.template)
    }

    fn collisions(&self) -> Option<i32> {
        self.status.as_ref()?.collision_count
    }

    fn history_limit(&self) -> Option<i32> {
        self.spec.as_ref()?.revision_history_limit
    }
}

/// Deletes the oldest of the former revisions beyond the limit, but none that a pod still has.
pub(super) fn clean_up(
    set: &DaemonSet,
    all: &[Arc<ControllerRevision>],
    hash: &str,
    pods: &[Arc<Pod>],
) -> Vec<Action> {
    let Ok(limit) = usize::try_from(set.history_limit().unwrap_or(10)) else { return Vec::new() };
    let its = |one: &ControllerRevision| revisions::hash_of::<DaemonSet>(one).to_owned();
    let mut former: Vec<&Arc<ControllerRevision>> = all.iter().filter(|one| its(one) != hash).collect();
    let surplus = former.len().saturating_sub(limit);
    former.sort_by_key(|one| one.revision);
    let carried = |pod: &Arc<Pod>| pod.metadata.labels.as_ref()?.get(HASH).cloned();
    let carried: Vec<String> = pods.iter().filter_map(carried).collect();
    let idle = former.into_iter().filter(|one| !carried.contains(&its(one)));
    idle.take(surplus).map(|one| Action::delete(&**one)).collect()
}
