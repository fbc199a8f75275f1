//! The DaemonSet controller (upstream: `pkg/controller/daemon`).

mod backoff;
mod plan;
mod revisions;
mod template;
#[cfg(test)]
mod tests;
mod update;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::types::apps::v1::{ControllerRevision, DaemonSet};
use api::types::core::v1::Node;
use client::{Change, Informer};
use daemon::Clock;
use parking_lot::Mutex;
use reconcile::wiring::owner_keys;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::shared::{adopters, claimable};
use crate::objects::trimmed_pod::Pod;
use crate::objects::{owners, pods};
use crate::workloads::revisions as history;

use backoff::Failures;

/// The controller's informers.
pub struct DaemonSets {
    sets: Arc<Informer<DaemonSet>>,
    pods: Arc<Informer<Pod>>,
    nodes: Arc<Informer<Node>>,
    revisions: Arc<Informer<ControllerRevision>>,
    clock: Arc<dyn Clock>,
    failures: Mutex<Failures>,
}

/// The input of a plan.
pub struct Observed {
    set: Arc<DaemonSet>,
    /// Its pods, and those of the namespace that nobody controls.
    pods: Vec<Arc<Pod>>,
    nodes: Vec<Arc<Node>>,
    /// How long failed pods are still left, by uid.
    left: HashMap<String, Duration>,
    /// Its revisions, and those of the namespace that nobody controls.
    revisions: Vec<Arc<ControllerRevision>>,
    /// The revision, whoever's, that has the name of the one to create.
    namesake: Option<Arc<ControllerRevision>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let (sets, pods) = (context.caches.daemon_sets(), context.caches.pods());
    let (nodes, revisions) = (context.caches.nodes(), context.caches.controller_revisions());
    let (by_pod, by_revision, by_node) = (Arc::clone(&sets), Arc::clone(&sets), Arc::clone(&sets));
    let reconciler = DaemonSets {
        sets: Arc::clone(&sets),
        pods: Arc::clone(&pods),
        nodes: Arc::clone(&nodes),
        revisions: Arc::clone(&revisions),
        clock: Arc::clone(&context.clock),
        failures: Mutex::default(),
    };
    Controller::new(reconciler, context.flags.concurrent_daemonset_syncs)
        .own(&sets)
        .owned(&pods, "DaemonSet")
        .mapped(&pods, move |change| adopters(&by_pod, change, plan::selector))
        .mapped(&revisions, revision_owners)
        .mapped(&revisions, move |change| adopters(&by_revision, change, plan::selector))
        .mapped(&nodes, move |change| {
            let matters =
                change.old.map(|node| plan::concern(node)) != change.new.map(|node| plan::concern(node));
            let all = if matters { by_node.list() } else { Vec::new() };
            all.iter().map(|set| ObjectKey::of(&**set)).collect()
        })
}

/// The DaemonSets of an updated or deleted ControllerRevision. As upstream, a new one causes no sync: the
/// conformance suite creates a duplicate, and expects to find both.
fn revision_owners(change: &Change<'_, ControllerRevision>) -> Vec<ObjectKey> {
    if change.old.is_some() { owner_keys(change, "DaemonSet") } else { Vec::new() }
}

impl DaemonSets {
    /// How long the failed pods of a set are still left.
    fn failed(&self, set: &DaemonSet, pods: &[Arc<Pod>]) -> HashMap<String, Duration> {
        let now = self.clock.now();
        let mut failures = self.failures.lock();
        let failed = pods.iter().filter(|pod| {
            pods::phase(pod) == "Failed"
                && !pods::is_being_deleted(pod)
                && owners::is_controlled_by(&***pod, set)
        });
        // What was changed may not fail any more.
        let generation = set.status.as_ref().and_then(|status| status.observed_generation);
        let of_set = format!("{}/{}", owners::uid(set), generation.unwrap_or_default());
        let mut left = |pod: &Pod| {
            let uid = owners::uid(pod);
            (uid.to_owned(), failures.left(&of_set, pods::node_name(pod), uid, now))
        };
        failed.map(|pod| left(pod)).collect()
    }
}

impl Reconciler for DaemonSets {
    const NAME: &'static str = "daemonset";
    const SOURCE: &'static str = "daemonset-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let set = self.sets.get_key(key)?;
        let pods = claimable(&self.pods, &*set, &key.namespace);
        let revisions = claimable(&self.revisions, &*set, &key.namespace);
        let namesake = self.revisions.get(&key.namespace, &history::new_name(&*set));
        let left = self.failed(&set, &pods);
        Some(Observed { set, pods, nodes: self.nodes.list(), left, revisions, namesake })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, sync_context: &SyncContext) -> ActionGraph {
        plan::plan(observed, sync_context)
    }
}
