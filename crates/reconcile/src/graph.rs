//! Plans that say which actions depend on which.
//!
//! An [`ActionGraph`] is a tree of [`Step`]s. It only describes an order; `execute` sends the requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::Status;

use crate::action::{Action, Predicate};

/// A plan with dependencies. Its steps run one after another, and each runs whether or not the
/// earlier ones failed. Put actions that depend on each other into a [`Step::sequence`].
///
/// ```
/// use api::types::core::v1::{PersistentVolumeClaim, Pod};
/// use reconcile::{Action, ActionGraph, Step};
///
/// let (claim, pod) = (PersistentVolumeClaim::default(), Pod::default());
/// let mut graph = ActionGraph::default();
/// // No Pod without its claim.
/// graph.push(Step::sequence([Action::create(&claim), Action::create(&pod)]));
/// // Sent even if a create is rejected.
/// graph.push(Action::update_status(&pod));
/// assert_eq!(graph.actions().len(), 3);
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ActionGraph {
    pub(crate) steps: Vec<Step>,
    pub(crate) locks: BTreeSet<String>,
    wake_after: Option<Duration>,
}

/// An action, or a group of steps. A group fails if any of its steps fails.
#[derive(Clone, Debug, PartialEq)]
pub struct Step(pub(crate) Node);

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Action(Box<Action>),
    Tolerant(Box<Action>, fn(&Status) -> bool),
    Discovery(Arc<dyn Predicate>),
    Group(Order, Vec<Step>),
}

/// How the steps of a group run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Sequence,
    Independent,
    Parallel,
    SlowStart,
}

impl ActionGraph {
    /// Appends a step, which runs after the earlier ones even if they failed.
    pub fn push(&mut self, step: impl Into<Step>) {
        self.steps.push(step.into());
    }

    /// Requeues the key after a delay; the shortest delay wins.
    pub fn wake(&mut self, after: Duration) {
        let after = after.min(api::time::LONGEST_WAIT);
        self.wake_after = Some(self.wake_after.map_or(after, |before| before.min(after)));
    }

    /// Names a resource that other keys may also want, such as `volume/NAME`. The graph is only
    /// executed if it was planned while this key held the lock. The lock is shared by all controllers
    /// of the process, and is held until the informers of this controller show the graph's writes.
    pub fn lock(&mut self, resource: impl Into<String>) {
        self.locks.insert(resource.into());
    }

    /// When the key is requeued although nothing changed.
    #[must_use]
    pub const fn wake_after(&self) -> Option<Duration> {
        self.wake_after
    }

    /// Every action, in the order in which it was added.
    #[must_use]
    pub fn actions(&self) -> Vec<&Action> {
        let mut actions = Vec::new();
        self.steps.iter().for_each(|step| step.collect(&mut actions));
        actions
    }
}

impl Step {
    /// One after another; a step runs only if all before it succeeded.
    pub fn sequence<S: Into<Self>>(steps: impl IntoIterator<Item = S>) -> Self {
        Self::group(Order::Sequence, steps)
    }

    /// One after another; every step runs, even after a failure.
    pub fn independent<S: Into<Self>>(steps: impl IntoIterator<Item = S>) -> Self {
        Self::group(Order::Independent, steps)
    }

    /// Several at a time; every step runs, even after a failure.
    pub fn parallel<S: Into<Self>>(steps: impl IntoIterator<Item = S>) -> Self {
        Self::group(Order::Parallel, steps)
    }

    /// In batches of 1, 2, 4 and so on, like upstream's `slowStartBatch`. A batch with a failure is
    /// awaited, and the later batches are skipped.
    pub fn slow_start<S: Into<Self>>(steps: impl IntoIterator<Item = S>) -> Self {
        Self::group(Order::SlowStart, steps)
    }

    /// An action that also succeeds with an error that `is_tolerated` accepts. An unmet precondition
    /// is a Conflict.
    #[must_use]
    pub fn tolerating(action: Action, is_tolerated: fn(&Status) -> bool) -> Self {
        Self(Node::Tolerant(Box::new(action), is_tolerated))
    }

    /// Reads API discovery, and fails like an unmet precondition if `differs` matches the document.
    #[must_use]
    pub fn require_discovery(differs: Arc<dyn Predicate>) -> Self {
        Self(Node::Discovery(differs))
    }

    fn group<S: Into<Self>>(order: Order, steps: impl IntoIterator<Item = S>) -> Self {
        Self(Node::Group(order, steps.into_iter().map(Into::into).collect()))
    }

    fn collect<'a>(&'a self, actions: &mut Vec<&'a Action>) {
        match &self.0 {
            Node::Action(action) | Node::Tolerant(action, _) => actions.push(action),
            Node::Discovery(_) => {}
            Node::Group(_, steps) => steps.iter().for_each(|step| step.collect(actions)),
        }
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        // Actions and predicates hold only what their debug form shows.
        format!("{self:?}") == format!("{other:?}")
    }
}

impl From<Action> for Step {
    fn from(action: Action) -> Self {
        Self(Node::Action(Box::new(action)))
    }
}

impl<S: Into<Step>> Extend<S> for ActionGraph {
    fn extend<I: IntoIterator<Item = S>>(&mut self, steps: I) {
        self.steps.extend(steps.into_iter().map(Into::into));
    }
}
