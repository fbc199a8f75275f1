//! Sequential plans.

use std::time::Duration;

use crate::action::Action;
use crate::graph::{ActionGraph, Step};

/// A plan in which each action depends on those before it. [`ActionGraph`] is the general form.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Executed in order, until one fails. Adjacent creates, or adjacent deletes, of one resource do
    /// not depend on each other.
    pub actions: Vec<Action>,
    /// When the key is requeued although nothing changed.
    pub wake_after: Option<Duration>,
}

impl Plan {
    /// A plan of these actions.
    #[must_use]
    pub const fn of(actions: Vec<Action>) -> Self {
        Self { actions, wake_after: None }
    }

    /// Requeues the key after a delay; the shortest delay wins.
    pub fn wake(&mut self, after: Duration) {
        let after = after.min(api::time::LONGEST_WAIT);
        self.wake_after = Some(self.wake_after.map_or(after, |before| before.min(after)));
    }
}

/// A [`Plan`] is one sequence. In it, adjacent creates of one resource start slowly, and adjacent
/// deletes or rewrites of one resource run in parallel.
impl From<Plan> for ActionGraph {
    fn from(plan: Plan) -> Self {
        let mut groups: Vec<Vec<Action>> = Vec::new();
        for action in plan.actions {
            match groups.last_mut() {
                Some(group) if group[0].runs_beside(&action) => group.push(action),
                _ => groups.push(vec![action]),
            }
        }
        let sequence = Step::sequence(groups.into_iter().map(|group| match group[0] {
            Action::Create { .. } => Step::slow_start(group),
            _ => Step::parallel(group),
        }));
        let mut graph = Self::default();
        graph.push(sequence);
        plan.wake_after.into_iter().for_each(|after| graph.wake(after));
        graph
    }
}

/// The graph's actions as one sequence, without its locks.
impl From<ActionGraph> for Plan {
    fn from(graph: ActionGraph) -> Self {
        Self { actions: graph.actions().into_iter().cloned().collect(), wake_after: graph.wake_after() }
    }
}
