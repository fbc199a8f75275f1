//! Replays events through the rules.

use std::ops::RangeInclusive;
use std::sync::Arc;

use api::Object;

use crate::rules;
use crate::state::{Change, State, Violation};

/// A watch event.
#[derive(Clone, Debug)]
pub struct Event {
    /// The store's revision, which orders the events of all resources.
    pub revision: u64,
    /// The object, with its `kind`; after a deletion, its last state.
    pub object: Object,
    /// Whether the event is DELETED.
    pub is_deleted: bool,
}

/// Returns the violations in `events`, which may be in any order and may repeat. `gaps` are the
/// revisions at which events may be missing: nothing is judged there, and the rules start anew.
#[must_use]
pub fn check(mut events: Vec<Event>, gaps: &[RangeInclusive<u64>]) -> Vec<Violation> {
    events.sort_by(|one, two| (one.revision, one.object.uid()).cmp(&(two.revision, two.object.uid())));
    events.dedup_by(|one, two| one.revision == two.revision && one.object.uid() == two.object.uid());
    let (mut state, mut rules) = (State::default(), rules::all());
    for Event { revision, object, is_deleted } in events {
        let object = Arc::new(object);
        let old = state.apply(revision, &object, is_deleted);
        if gaps.iter().any(|gap| gap.contains(&revision)) {
            rules = rules::all();
            continue;
        }
        let change = Change { object: &object, old: old.as_deref(), is_deleted };
        rules.iter_mut().for_each(|rule| rule.check(&change, &state));
    }
    state.into_violations()
}
