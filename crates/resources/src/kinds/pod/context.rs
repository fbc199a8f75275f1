//! The Pod-wide facts that the validation of containers and volumes reads.

use std::collections::{BTreeSet, HashMap};

use api::json::Fields;
use serde_json::Value;

/// The fields of a Pod's spec that hold containers.
pub(super) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// What the rules for a pod's parts need to know of the whole.
pub(super) struct Context<'a> {
    /// The spec.
    pub(super) spec: &'a Value,
    /// A pod, not a template of pods.
    pub(super) is_pod: bool,
    /// The volumes that are well-formed, by name.
    pub(super) volumes: HashMap<&'a str, &'a Value>,
    /// The names in `resourceClaims`.
    pub(super) claims: BTreeSet<&'a str>,
}

impl Context<'_> {
    /// The seconds that the pod has to end.
    pub(super) fn grace(&self) -> Option<i64> {
        self.spec.int("terminationGracePeriodSeconds")
    }

    /// Whether the pod runs in the host's user namespace.
    pub(super) fn host_users(&self) -> bool {
        self.spec.field("hostUsers").as_bool().unwrap_or(true)
    }
}
