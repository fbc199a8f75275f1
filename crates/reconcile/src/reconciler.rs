//! The trait that a controller implements.

use api::ObjectKey;
use jiff::Timestamp;

use crate::graph::ActionGraph;
use crate::plan::Plan;

/// The logic of a controller for one kind of object.
pub trait Reconciler: Send + Sync + 'static {
    /// The controller's name in logs and metrics.
    const NAME: &'static str;

    /// The source component of its Events.
    const SOURCE: &'static str = Self::NAME;

    /// The input of a plan.
    type Observed;

    /// Reads the informers that `self` holds, and nothing else. `None`: nothing to do for this key.
    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed>;

    /// Decides what to do. Pure: the same input gives the same plan.
    fn plan(&self, observed: &Self::Observed, context: &SyncContext) -> Plan;

    /// The plan with its dependencies, which is what the runtime executes. By default each action of
    /// [`Self::plan`] depends on those before it. A reconciler with independent actions or with locks
    /// implements this method, and `plan` as `self.graph(observed, context).into()`.
    fn graph(&self, observed: &Self::Observed, context: &SyncContext) -> ActionGraph {
        self.plan(observed, context).into()
    }
}

/// The time of a reconciliation, and the result of the key's previous one.
#[derive(Clone, Debug, Default)]
pub struct SyncContext {
    /// The time.
    pub now: Timestamp,
    /// The first failure of the key's last failed plan, until a plan succeeds. Conflicts do not count.
    pub failure: Option<Failure>,
}

impl SyncContext {
    /// A context without a failure.
    #[must_use]
    pub const fn at(now: Timestamp) -> Self {
        Self { now, failure: None }
    }
}

/// A failed action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The action's [verb](crate::Action::verb); `reconcile` after a panic.
    pub verb: &'static str,
    /// The server's message.
    pub message: String,
    /// Whether the server rejected the request itself, rather than being busy or broken.
    pub is_final: bool,
}
