//! What becomes of an object whose owners, or who itself, are going.

use std::sync::Arc;
use std::time::Duration;

use api::metav1::{ObjectMeta, OwnerReference, Preconditions};
use api::types::core::v1::ObjectReference;
use api::{Object, Reason, Status};
use client::{DeleteOptions, Patch};
use jiff::Timestamp;
use reconcile::action::{Continuation, Predicate};
use reconcile::{Action, ActionGraph, Plan, Precondition, Step};
use serde_json::{Value, json};

use super::{Observed, Owner};
use crate::informers::metadata::{Entry, Kind};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
/// Time until an owner whose kind is unknown is looked for again.
const UNKNOWN_KIND: Duration = Duration::from_secs(30);

/// Time after the start in which each kind should have been listed; one that cannot be must not
/// keep the others' garbage.
const FIRST_LISTS: Duration = Duration::from_secs(30);

/// The longest backoff of an orphan deletion, which a lagging informer makes fail.
const ORPHAN_RETRY: Duration = Duration::from_secs(10);

/// The state of an owner, in upstream's terms. The preconditions confirm it.
enum OwnerState {
    /// It exists.
    Solid,
    /// Its kind is not served, or the reference is invalid.
    Unknown,
    /// It is gone.
    Dangling(Option<Precondition>),
    /// It is deleted in the foreground.
    Waiting(Precondition),
}

pub(super) fn plan(observed: &Observed, now: Timestamp) -> ActionGraph {
    let item = &*observed.item;
    if !observed.complete && now.duration_since(observed.began).unsigned_abs() < FIRST_LISTS {
        let mut graph = ActionGraph::default();
        graph.wake(Duration::from_secs(1));
        graph
    } else if is_orphaning(item) {
        orphan_dependents(observed)
    } else if item.awaits_dependents() {
        release_when_alone(observed).into()
    } else if item.deleting || item.owners.is_empty() {
        ActionGraph::default()
    } else {
        let mut graph = judge_owners(observed);
        graph.extend(release_waiting_owners(observed));
        graph
    }
}

pub(super) fn is_orphaning(item: &Entry) -> bool {
    item.deleting && item.has_finalizer(ORPHAN)
}

fn patch(entry: &Entry, mut change: Value) -> Action {
    let conditions = json!({"metadata": {"uid": entry.uid, "resourceVersion": entry.resource_version}});
    api::patch::merge_patch(&mut change, conditions);
    Action::Patch { target: entry.target(), patch: Patch::Merge(change) }
}

fn without_finalizer(entry: &Entry, finalizer: &str) -> Action {
    let rest: Vec<&String> = entry.finalizers.iter().filter(|one| *one != finalizer).collect();
    patch(entry, json!({"metadata": {"finalizers": rest}}))
}

fn without_owners(entry: &Entry, uids: &[&str]) -> Action {
    let rest: Vec<_> = entry.owners.iter().filter(|owner| !uids.contains(&owner.uid.as_str())).collect();
    patch(entry, json!({"metadata": {"ownerReferences": rest}}))
}

/// A dependent that still names its owner when the finalizer goes is deleted, which is what the user
/// asked to prevent. So the API server confirms that there is none.
fn orphan_dependents(observed: &Observed) -> ActionGraph {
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

/// The metadata of an object that was read; empty if there is none.
fn live_metadata(answer: Option<Value>) -> Result<ObjectMeta, String> {
    let live = answer.map(|mut object| serde_json::from_value::<ObjectMeta>(object["metadata"].take()));
    Ok(live.transpose().map_err(|error| error.to_string())?.unwrap_or_default())
}

/// An action that succeeds without a request.
const fn no_op() -> Action {
    Action::Require(Precondition::Empty(Vec::new()))
}

/// Matches the dependents of the object with this UID.
#[derive(Debug)]
struct OwnedBy(String);

impl Predicate for OwnedBy {
    fn finds(&self, object: &Object) -> bool {
        object.owner_references().any(|owner| owner.uid == self.0)
    }
}

/// Matches the object with this UID if it is not being deleted in the foreground.
#[derive(Debug)]
struct NotWaiting(String);

impl Predicate for NotWaiting {
    fn finds(&self, owner: &Object) -> bool {
        owner.uid() == self.0 && !(owner.is_terminating() && owner.finalizers().any(|one| one == FOREGROUND))
    }
}

/// Matches any object but the one with this UID, and that one if it is being deleted in the foreground.
#[derive(Debug)]
struct NotSolid(String);

impl Predicate for NotSolid {
    fn finds(&self, owner: &Object) -> bool {
        !NotWaiting(self.0.clone()).finds(owner)
    }
}

/// An owner that no informer has may exist, and then keeps the dependent. The owners that are deleted
/// in the foreground must not wait for it, so their references are removed.
fn release_waiting_owners(observed: &Observed) -> Vec<Step> {
    let item = &*observed.item;
    let (mut unseen, mut waiting, mut release) = (Vec::new(), Vec::new(), Vec::new());
    for owner in &observed.owners {
        match classify(item, owner) {
            OwnerState::Unknown => return Vec::new(),
            OwnerState::Waiting(guard) => {
                waiting.push(owner.reference.uid.as_str());
                release.push(Action::Require(guard));
            }
            OwnerState::Dangling(Some(Precondition::Absent { target, uid })) => {
                unseen.push(Precondition::NoneOf { target, search: Arc::new(NotSolid(uid)) });
            }
            OwnerState::Solid | OwnerState::Dangling(_) => {}
        }
    }
    if waiting.is_empty() {
        return Vec::new();
    }
    release.push(without_owners(item, &waiting));
    let if_solid = |is_solid| Step::sequence([Action::Require(is_solid)].into_iter().chain(release.clone()));
    unseen.into_iter().map(if_solid).collect()
}

fn release_when_alone(observed: &Observed) -> Plan {
    let item = &*observed.item;
    let blocks = |dependent: &Entry| {
        let mut owners = dependent.owners.iter();
        owners.any(|owner| owner.uid == item.uid && owner.block_owner_deletion == Some(true))
    };
    // Those that block are woken by this object's own change and delete themselves.
    if observed.dependents.iter().any(|dependent| blocks(dependent)) {
        return Plan::default();
    }
    Plan::of(vec![without_finalizer(item, FOREGROUND)])
}

fn classify(item: &Entry, owner: &Owner) -> OwnerState {
    let OwnerReference { name, uid, .. } = &owner.reference;
    let is_named = |entry: &&Arc<Entry>| entry.name == *name && !is_elsewhere(item, entry);
    let Some(kind) = &owner.kind else {
        // The objects of a deleted CRD cannot be read any more, but their deletion was watched.
        let group = owner.reference.api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let deleted = owner
            .deleted
            .iter()
            .filter(is_named)
            .any(|entry| entry.kind.group == group && entry.kind.kind == owner.reference.kind);
        return if deleted { OwnerState::Dangling(None) } else { OwnerState::Unknown };
    };
    if kind.namespaced && item.namespace.is_empty() {
        // A cluster-scoped object cannot say which namespace it means.
        return OwnerState::Unknown;
    }
    let target = kind.target(&item.namespace, name);
    match owner.entry.iter().filter(is_named).find(|entry| entry.kind.is_same_resource(kind)) {
        Some(entry) if entry.awaits_dependents() => {
            OwnerState::Waiting(Precondition::NoneOf { target, search: Arc::new(NotWaiting(uid.clone())) })
        }
        Some(_) => OwnerState::Solid,
        None => OwnerState::Dangling(Some(Precondition::Absent { target, uid: uid.clone() })),
    }
}

/// Whether an owner is in a namespace, and not in its dependent's.
fn is_elsewhere(item: &Entry, owner: &Entry) -> bool {
    !owner.namespace.is_empty() && owner.namespace != item.namespace
}

/// Says that an owner can be none, for it is in another namespace.
fn complain(item: &Entry, owner: &OwnerReference) -> Action {
    let version = match item.kind.group.as_str() {
        "" => item.kind.version.clone(),
        group => format!("{group}/{}", item.kind.version),
    };
    let about = ObjectReference {
        api_version: Some(version),
        kind: Some(item.kind.kind.clone()),
        namespace: Some(item.namespace.clone()).filter(|namespace| !namespace.is_empty()),
        name: Some(item.name.clone()),
        uid: Some(item.uid.clone()),
        ..ObjectReference::default()
    };
    let OwnerReference { api_version, kind, name, uid, .. } = owner;
    let text = format!(
        "ownerRef [{api_version}/{kind}, namespace: {0}, name: {name}, uid: {uid}] does not exist in namespace {0:?}",
        item.namespace
    );
    Action::warning(about, "OwnerRefInvalidNamespace", text)
}

fn judge_owners(observed: &Observed) -> ActionGraph {
    let item = &*observed.item;
    let mut guards = Vec::new();
    let (mut is_kept, mut is_awaited, mut is_unclear, mut going) = (false, false, false, Vec::new());
    let mut plan = Plan::default();
    for owner in &observed.owners {
        if owner.entry.as_ref().is_some_and(|entry| is_elsewhere(item, entry)) {
            plan.actions.push(complain(item, &owner.reference));
        }
        if owner.kind.is_none() {
            plan.wake(UNKNOWN_KIND);
        }
        match classify(item, owner) {
            OwnerState::Unknown => is_unclear = true,
            OwnerState::Solid => is_kept = true,
            OwnerState::Waiting(guard) => {
                is_awaited = true;
                guards.push(Action::Require(guard));
                going.push(owner.reference.uid.as_str());
            }
            OwnerState::Dangling(guard) => {
                guards.extend(guard.map(Action::Require));
                going.push(owner.reference.uid.as_str());
            }
        }
    }
    if is_unclear || going.is_empty() {
        return plan.into();
    }
    plan.actions.extend(guards);
    if is_kept {
        plan.actions.push(without_owners(item, &going));
        return plan.into();
    }
    let awaits_too = is_awaited && !observed.dependents.is_empty();
    let is_blocking = |owner: &OwnerReference| owner.block_owner_deletion == Some(true);
    let in_circle = awaits_too && observed.dependents.iter().any(|dependent| dependent.awaits_dependents());
    if in_circle && item.owners.iter().any(is_blocking) {
        // One must stop blocking the others.
        let mut owners = item.owners.clone();
        let blocking = owners.iter_mut().filter(|owner| is_blocking(owner));
        blocking.for_each(|owner| owner.block_owner_deletion = Some(false));
        plan.actions.push(patch(item, json!({"metadata": {"ownerReferences": owners}})));
        plan.wake(Duration::from_secs(1));
        return plan.into();
    }
    let policy = if awaits_too {
        "Foreground"
    } else if item.has_finalizer(ORPHAN) {
        "Orphan"
    } else if item.has_finalizer(FOREGROUND) {
        "Foreground"
    } else {
        "Background"
    };
    let deletion = Deletion { item: Arc::clone(&observed.item), policy };
    let first = Step::tolerating(deletion.action(true), |status| status.reason == Reason::Conflict);
    let retry = Action::Ask { target: item.target(), question: None, then: Arc::new(deletion) };
    let mut graph = ActionGraph::default();
    graph.push(Step::sequence(plan.actions.into_iter().map(Step::from).chain([first, retry.into()])));
    plan.wake_after.into_iter().for_each(|after| graph.wake(after));
    graph
}

/// The deletion of a dependent. As upstream, it is repeated without the resourceVersion if a live read
/// shows the same owners, so that frequent updates cannot keep an object.
#[derive(Debug)]
struct Deletion {
    item: Arc<Entry>,
    policy: &'static str,
}

impl Deletion {
    fn action(&self, if_unchanged: bool) -> Action {
        let resource_version = if_unchanged.then(|| self.item.resource_version.clone());
        let options = DeleteOptions {
            preconditions: Some(Preconditions { uid: Some(self.item.uid.clone()), resource_version }),
            propagation_policy: Some(self.policy.to_owned()),
            ..DeleteOptions::default()
        };
        Action::Delete { target: self.item.target(), options, announce: None }
    }
}

impl Continuation for Deletion {
    fn follow(&self, answer: Option<Value>) -> Result<Action, String> {
        let live = live_metadata(answer)?;
        if live.uid.as_ref() != Some(&self.item.uid) || live.deletion_timestamp.is_some() {
            return Ok(no_op());
        }
        // The policy follows from the finalizers. After a change of either, the Conflict has to stand.
        let has_changed = live.owner_references.unwrap_or_default() != self.item.owners
            || live.finalizers.unwrap_or_default() != self.item.finalizers;
        Ok(self.action(has_changed))
    }
}
