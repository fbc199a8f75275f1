//! `live-owner` and `empty-namespace`.

use std::collections::HashSet;

use crate::state::{Change, Rule, State};

/// Marks an object, or all in a Namespace, that nobody but the garbage collector deletes.
const ONLY_COLLECTED: &str = "invariants.corten.dev/only-garbage-collected";

pub(super) struct LiveOwner;

impl Rule for LiveOwner {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let object = change.object;
        if !change.begins_deletion()
            || !state.annotations(object, ONLY_COLLECTED).any(|value| value == "true")
            || state.named("Namespace", "", object.namespace()).is_some_and(api::Object::is_terminating)
        {
            return;
        }
        for owner in object.owner_references().filter_map(|owner| state.get(owner.uid)) {
            let waits = owner.is_terminating() && owner.finalizers().any(|one| one == "foregroundDeletion");
            if !waits && ["", object.namespace()].contains(&owner.namespace()) {
                state.report(
                    "live-owner",
                    object,
                    format!("deleted while {} {} exists", owner.kind(), owner.key()),
                );
            }
        }
    }
}

#[derive(Default)]
pub(super) struct EmptyNamespace {
    deleted: HashSet<String>,
}

impl Rule for EmptyNamespace {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let object = change.object;
        if object.kind() == "Namespace" && change.is_deleted {
            self.deleted.insert(object.name().to_owned());
            for left in state.in_namespace(object.name()) {
                state.report("empty-namespace", object, format!("{} {} is left", left.kind(), left.name()));
            }
        } else if object.kind() == "Namespace" {
            self.deleted.remove(object.name());
        } else if change.is_added() && self.deleted.contains(object.namespace()) {
            state.report(
                "empty-namespace",
                object,
                format!("{} created in a deleted Namespace", object.kind()),
            );
        }
    }
}
