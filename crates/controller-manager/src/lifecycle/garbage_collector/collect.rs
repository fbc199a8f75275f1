//! Collection: deletes a dependent whose owners are all gone or waiting for it.

use std::sync::Arc;
use std::time::Duration;

use api::Reason;
use api::metav1::{OwnerReference, Preconditions};
use api::types::core::v1::ObjectReference;
use client::DeleteOptions;
use reconcile::action::Continuation;
use reconcile::{Action, ActionGraph, Plan, Step};
use serde_json::{Value, json};

use super::Observed;
use super::actions::{FOREGROUND, ORPHAN, live_metadata, no_op, patch, without_owners};
use super::owner_state::{OwnerState, classify, is_elsewhere};
use crate::informers::metadata::Entry;

/// Time until an owner whose kind is unknown is looked for again.
const UNKNOWN_KIND: Duration = Duration::from_secs(30);

pub(super) fn judge_owners(observed: &Observed) -> ActionGraph {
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
