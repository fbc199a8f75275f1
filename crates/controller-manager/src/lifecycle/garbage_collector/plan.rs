//! Chooses what an object needs: orphaning, the end of a foreground deletion, or collection.

use std::time::Duration;

use jiff::Timestamp;
use reconcile::ActionGraph;

use super::Observed;
use super::collect::judge_owners;
use super::foreground::{release_waiting_owners, release_when_alone};
use super::orphan::{is_orphaning, orphan_dependents};

/// Time after the start in which each kind should have been listed; one that cannot be must not
/// keep the others' garbage.
const FIRST_LISTS: Duration = Duration::from_secs(30);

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
