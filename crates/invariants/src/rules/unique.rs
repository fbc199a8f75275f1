//! `unique-ip`, `unique-port`, `unique-cidr`, `unique-binding` and `one-pod-per-ordinal`.

use crate::fields::exclusive_values;
use crate::state::{Change, Rule, State};

pub(super) struct UniqueValues;

impl Rule for UniqueValues {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let Some(object) = change.current() else { return };
        let before = change.old.map(exclusive_values).unwrap_or_default();
        for (invariant, value) in exclusive_values(object).into_iter().filter(|one| !before.contains(one)) {
            if let Some(other) =
                state.holders(invariant, &value).iter().find(|other| other.uid() != object.uid())
            {
                state.report(invariant, object, format!("{} {} also has {value}", other.kind(), other.key()));
            }
        }
        let bound_to = change.old.map(|old| old.text(&["spec", "nodeName"])).unwrap_or_default();
        if object.kind() == "Pod" && !bound_to.is_empty() && bound_to != object.text(&["spec", "nodeName"]) {
            state.report("unique-binding", object, format!("the Pod was bound to {bound_to} already"));
        }
    }
}
