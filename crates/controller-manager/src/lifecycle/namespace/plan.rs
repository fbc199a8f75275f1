//! The plan for a terminating Namespace: delete its Pods, then its other content, then its finalizer.
//!
//! Informers only decide what to try and what to report. Each step that cannot be undone depends on
//! a consistent read.

use std::sync::Arc;
use std::time::Duration;

use api::Object;
use api::types::core::v1::{Namespace, Pod};
use client::DeleteOptions;
use client::verbs::target;
use reconcile::action::Predicate;
use reconcile::{Action, ActionGraph, Precondition, Step, SyncContext};

use super::{Observed, conditions};
use crate::informers::metadata::{Discovery, Kind};
use crate::objects::{owners, status};

const FINALIZER: &str = "kubernetes";
/// The delay before a Namespace is checked again although none of its objects went away.
const RESYNC: Duration = Duration::from_secs(5);

pub(super) fn plan(observed: &Observed, context: &SyncContext) -> ActionGraph {
    let namespace = &*observed.namespace;
    let mut graph = ActionGraph::default();
    if !namespace.spec.iter().flat_map(|spec| spec.finalizers.iter().flatten()).any(|one| one == FINALIZER) {
        return graph;
    }
    graph.wake(RESYNC);
    if observed.discovery.kinds.is_empty() {
        return graph;
    }
    graph.extend(status::write(namespace, namespace.status.as_ref(), &conditions::status(observed, context)));

    let name = owners::name(namespace);
    let replaced = Arc::new(Replaced(owners::uid(namespace).to_owned()));
    let is_same = Precondition::NoneOf { target: target::<Namespace>("", name), search: replaced };
    // Pods go first, so that none runs without its volumes or NetworkPolicies.
    let pods = target::<Pod>(name, "");
    let mut steps: Vec<Step> =
        vec![Action::Require(is_same).into(), Action::DeleteCollection { target: pods.clone() }.into()];
    if !observed.content.iter().any(|entry| is_pods(&entry.kind)) {
        steps.push(Action::Require(Precondition::Empty(vec![pods])).into());
        steps.extend(delete_other_content(observed));
    }
    graph.push(Step::sequence(steps));
    graph
}

/// The steps after the last Pod, each depending on those before it.
fn delete_other_content(observed: &Observed) -> Vec<Step> {
    let (namespace, discovery) = (&*observed.namespace, &observed.discovery);
    let kinds: Vec<Arc<Kind>> = deletable(discovery).cloned().collect();
    let collection = |kind: &Arc<Kind>| kind.target(owners::name(namespace), "");
    let collections = kinds.iter().filter(|kind| kind.can("deletecollection") && !is_pods(kind));
    let singles =
        observed.content.iter().filter(|entry| !entry.kind.can("deletecollection") && !entry.deleting);
    let deletes = collections.map(|kind| Action::DeleteCollection { target: collection(kind) }).chain(
        singles.map(|entry| {
            let propagation_policy = Some("Background".to_owned());
            let options = DeleteOptions { propagation_policy, ..DeleteOptions::of_uid(entry.uid.clone()) };
            Action::Delete { target: entry.target(), options, announce: None }
        }),
    );
    let mut steps = vec![Step::parallel(deletes)];
    if observed.content.is_empty() && discovery.unavailable.is_empty() {
        steps.push(Action::Require(Precondition::Empty(kinds.iter().map(collection).collect())).into());
        steps.push(Step::require_discovery(Arc::new(HasOtherKinds(kinds))));
        steps.push(finalize(namespace).into());
    }
    steps
}

fn deletable(discovery: &Discovery) -> impl Iterator<Item = &Arc<Kind>> {
    let kinds = discovery.kinds.iter().filter(|kind| !discovery.is_unavailable(kind));
    kinds.filter(|kind| kind.namespaced && kind.can("delete") && kind.can("list"))
}

fn is_pods(kind: &Kind) -> bool {
    kind.group.is_empty() && kind.resource == "pods"
}

fn finalize(namespace: &Namespace) -> Action {
    let mut namespace = namespace.clone();
    if let Some(finalizers) = namespace.spec.as_mut().and_then(|spec| spec.finalizers.as_mut()) {
        finalizers.retain(|one| one != FINALIZER);
    }
    // The resourceVersion stays, or this could bring back a finalizer that was just removed.
    Action::update_part("finalize", &namespace)
}

/// Matches a Namespace that is not the terminating one with this UID.
#[derive(Debug)]
struct Replaced(String);

impl Predicate for Replaced {
    fn finds(&self, namespace: &Object) -> bool {
        namespace.uid() != self.0 || !namespace.is_terminating()
    }
}

/// Matches a discovery document that has, or may hide, a resource besides these.
#[derive(Debug)]
struct HasOtherKinds(Vec<Arc<Kind>>);

impl Predicate for HasOtherKinds {
    fn finds(&self, document: &Object) -> bool {
        !Discovery::parse(document).is_ok_and(|live| {
            live.unavailable.is_empty() && deletable(&live).all(|kind| self.0.contains(kind))
        })
    }
}
