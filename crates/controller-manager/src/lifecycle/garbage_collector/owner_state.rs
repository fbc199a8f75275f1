//! Classifies an owner reference.

use std::sync::Arc;

use api::Object;
use api::metav1::OwnerReference;
use reconcile::Precondition;
use reconcile::action::Predicate;

use super::Owner;
use super::actions::FOREGROUND;
use crate::informers::metadata::Entry;

/// The state of an owner, in upstream's terms. The preconditions confirm it.
pub(super) enum OwnerState {
    /// It exists.
    Solid,
    /// Its kind is not served, or the reference is invalid.
    Unknown,
    /// It is gone.
    Dangling(Option<Precondition>),
    /// It is deleted in the foreground.
    Waiting(Precondition),
}

pub(super) fn classify(item: &Entry, owner: &Owner) -> OwnerState {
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
pub(super) fn is_elsewhere(item: &Entry, owner: &Entry) -> bool {
    !owner.namespace.is_empty() && owner.namespace != item.namespace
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
pub(super) struct NotSolid(pub(super) String);

impl Predicate for NotSolid {
    fn finds(&self, owner: &Object) -> bool {
        !NotWaiting(self.0.clone()).finds(owner)
    }
}
