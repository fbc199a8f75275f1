//! Foreground deletion: an owner keeps its finalizer until no dependent blocks it.

use std::sync::Arc;

use reconcile::{Action, Plan, Precondition, Step};

use super::Observed;
use super::actions::{FOREGROUND, without_finalizer, without_owners};
use super::owner_state::{NotSolid, OwnerState, classify};
use crate::informers::metadata::Entry;

pub(super) fn release_when_alone(observed: &Observed) -> Plan {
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

/// An owner that no informer has may exist, and then keeps the dependent. The owners that are deleted
/// in the foreground must not wait for it, so their references are removed.
pub(super) fn release_waiting_owners(observed: &Observed) -> Vec<Step> {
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
