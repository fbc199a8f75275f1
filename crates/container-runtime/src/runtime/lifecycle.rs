//! Announces the runtime's own changes to sandboxes and containers, in order, for CRI's event stream.

use jiff::Timestamp;
use tokio::sync::broadcast;

use super::Runtime;

/// The events that a subscriber may fall behind by before it loses the oldest.
pub(super) const CAPACITY: usize = 1024;

/// A step in the life of a sandbox or a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// Its record exists.
    Created,
    /// The container's process runs, or the sandbox is ready.
    Started,
    /// The container's exit is recorded, or the sandbox's namespaces are released.
    Stopped,
    /// Its record is deleted.
    Deleted,
}

/// A transition that has happened.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LifecycleEvent {
    /// The transition.
    pub transition: Transition,
    /// The ID of the sandbox or container.
    pub id: String,
    /// The UID of its Pod.
    pub pod_uid: String,
    /// The time of the transition.
    pub at: Timestamp,
}

impl Runtime {
    /// Subscribes to the transitions from now on.
    #[must_use]
    pub fn lifecycle_events(&self) -> broadcast::Receiver<LifecycleEvent> {
        self.lifecycle.subscribe()
    }

    pub(super) fn announce(&self, transition: Transition, id: &str, pod_uid: &str) {
        let (id, pod_uid) = (id.to_owned(), pod_uid.to_owned());
        let _no_subscriber =
            self.lifecycle.send(LifecycleEvent { transition, id, pod_uid, at: crate::time::now() });
    }
}
