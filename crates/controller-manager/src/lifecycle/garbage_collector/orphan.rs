//! Orphan deletion: removes an owner's references from its dependents, then its `orphan` finalizer.

use std::sync::Arc;
use std::time::Duration;

use api::{Object, Reason, Status};
use reconcile::action::{Continuation, Predicate};
use reconcile::{Action, ActionGraph, Precondition, Step};
use serde_json::Value;

use super::Observed;
use super::actions::{ORPHAN, live_metadata, no_op, without_finalizer, without_owners};
use crate::informers::metadata::{Entry, Kind};

/// The longest backoff of an orphan deletion, which a lagging informer makes fail.
const ORPHAN_RETRY: Duration = Duration::from_secs(10);

pub(super) fn is_orphaning(item: &Entry) -> bool {
    item.deleting && item.has_finalizer(ORPHAN)
}

/// A dependent that still names its owner when the finalizer goes is deleted, which is what the user
/// asked to prevent. So the API server confirms that there is none.
pub(super) fn orphan_dependents(observed: &Observed) -> ActionGraph {
    let (item, discovery) = (&*observed.item, &observed.discovery);
    let is_owned: Arc<dyn Predicate> = Arc::new(OwnedBy(item.uid.clone()));
    let kinds = discovery.kinds.iter().filter(|kind| {
        kind.is_watched() && !discovery.is_unavailable(kind) && (kind.namespaced || item.namespace.is_empty())
    });
    let has_none = |kind: &Arc<Kind>| {
        let (target, search) = (kind.target(&item.namespace, ""), Arc::clone(&is_owned));
        let check = Action::Require(Precondition::NoneOf { target, search });
        if kind.may_be_extension() {
            // A broken conversion webhook or aggregated API must not block unrelated deletions.
            Step::tolerating(check, |status| status.reason != Reason::Conflict)
        } else {
            Step::from(check)
        }
    };
    let orphan =
        |dependent: &Arc<Entry>| Step::tolerating(without_owners(dependent, &[&item.uid]), is_object_missing);
    let retry = Arc::new(OrphanFinalizerRemoval(Arc::clone(&observed.item)));
    let mut graph = ActionGraph::default();
    graph.wake(ORPHAN_RETRY);
    graph.push(Step::sequence([
        Step::parallel(observed.dependents.iter().map(orphan)),
        Step::parallel(kinds.map(has_none)),
        Step::tolerating(without_finalizer(item, ORPHAN), |status| status.reason == Reason::Conflict),
        Action::Ask { target: item.target(), question: None, then: retry }.into(),
    ]));
    graph
}

/// The 404 for a version that is not served names no object.
fn is_object_missing(status: &Status) -> bool {
    status.reason == Reason::NotFound
        && status.details.as_ref().is_some_and(|details| !details.name.is_empty())
}

/// Removes the `orphan` finalizer after a live read, as upstream does. The lists before it can take
/// longer than the time between two updates of the owner.
#[derive(Debug)]
struct OrphanFinalizerRemoval(Arc<Entry>);

impl Continuation for OrphanFinalizerRemoval {
    fn follow(&self, answer: Option<Value>) -> Result<Action, String> {
        let live = live_metadata(answer)?;
        let owner = Entry {
            resource_version: live.resource_version.unwrap_or_default(),
            finalizers: live.finalizers.unwrap_or_default(),
            ..(*self.0).clone()
        };
        let is_pending = live.uid.as_ref() == Some(&owner.uid) && owner.has_finalizer(ORPHAN);
        Ok(if is_pending { without_finalizer(&owner, ORPHAN) } else { no_op() })
    }
}

/// Matches the dependents of the object with this UID.
#[derive(Debug)]
struct OwnedBy(String);

impl Predicate for OwnedBy {
    fn finds(&self, object: &Object) -> bool {
        object.owner_references().any(|owner| owner.uid == self.0)
    }
}
