//! What becomes of an object whose owners, or who itself, are going.

use std::sync::Arc;
use std::time::Duration;

use api::metav1::{OwnerReference, Preconditions};
use api::types::core::v1::ObjectReference;
use client::{DeleteOptions, Patch};
use jiff::Timestamp;
use reconcile::{Action, Guard, Plan};
use serde_json::{Value, json};

use super::{Observed, Owner};
use crate::informers::metadata::Entry;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
/// Time until an owner whose kind is unknown is looked for again.
const UNKNOWN_KIND: Duration = Duration::from_secs(30);

/// Time after the start in which each kind should have been listed; one that cannot be must not
/// keep the others' garbage.
const FIRST_LISTS: Duration = Duration::from_secs(30);

/// What an owner means for its dependent.
enum Bond {
    /// It is there.
    Solid,
    /// Nobody can tell.
    Unclear,
    /// It seems to be gone; ask before believing it.
    Dangling(Guard),
    /// It waits for its dependents to go.
    Waiting,
}

pub(super) fn plan(observed: &Observed, now: Timestamp) -> Plan {
    if !observed.complete && now.duration_since(observed.began).unsigned_abs() < FIRST_LISTS {
        let mut plan = Plan::default();
        plan.wake(Duration::from_secs(1));
        return plan;
    }
    let item = &*observed.item;
    if item.deleting && item.has_finalizer(ORPHAN) {
        return orphan_dependents(observed);
    }
    if item.awaits_dependents() {
        return release_when_alone(observed);
    }
    if item.deleting || item.owners.is_empty() {
        return Plan::default();
    }
    judge_owners(observed)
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

fn orphan_dependents(observed: &Observed) -> Plan {
    let item = &*observed.item;
    let mut actions: Vec<Action> =
        observed.dependents.iter().map(|dependent| without_owners(dependent, &[&item.uid])).collect();
    actions.push(without_finalizer(item, ORPHAN));
    Plan::of(actions)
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

fn bond(item: &Entry, owner: &Owner) -> Bond {
    let Some(kind) = &owner.kind else { return Bond::Unclear };
    if kind.namespaced && item.namespace.is_empty() {
        // A cluster-scoped object cannot say which namespace it means.
        return Bond::Unclear;
    }
    let is_named = |entry: &&Arc<Entry>| {
        entry.kind == *kind && entry.name == owner.reference.name && !is_elsewhere(item, entry)
    };
    let known = owner.entry.as_ref().filter(is_named);
    match known {
        Some(entry) if entry.awaits_dependents() => Bond::Waiting,
        Some(_) => Bond::Solid,
        None => Bond::Dangling(Guard::Absent {
            target: kind.target(&item.namespace, &owner.reference.name),
            uid: owner.reference.uid.clone(),
        }),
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

fn judge_owners(observed: &Observed) -> Plan {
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
        match bond(item, owner) {
            Bond::Unclear => is_unclear = true,
            Bond::Solid => is_kept = true,
            Bond::Waiting => {
                is_awaited = true;
                going.push(owner.reference.uid.as_str());
            }
            Bond::Dangling(guard) => {
                guards.push(Action::Require(guard));
                going.push(owner.reference.uid.as_str());
            }
        }
    }
    if is_unclear || going.is_empty() {
        return plan;
    }
    plan.actions.extend(guards);
    if is_kept {
        plan.actions.push(without_owners(item, &going));
        return plan;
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
        return plan;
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
    let preconditions =
        Preconditions { uid: Some(item.uid.clone()), resource_version: Some(item.resource_version.clone()) };
    let options = DeleteOptions {
        preconditions: Some(preconditions),
        propagation_policy: Some(policy.to_owned()),
        ..DeleteOptions::default()
    };
    plan.actions.push(Action::Delete { target: item.target(), options, announce: None });
    plan
}
