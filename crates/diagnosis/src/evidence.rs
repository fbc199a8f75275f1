//! The typed evidence of a finding. Other rules and modules read these values, and never parse a
//! finding's message.

use crate::object_ref::ObjectRef;

#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    /// The containers that have the symptom.
    pub(crate) containers: Vec<String>,
    /// The quoted lines of the container's log, oldest first.
    pub(crate) log: Vec<String>,
    /// The quoted lines of the logs of the servers that it uses.
    pub(crate) server_log: Vec<String>,
    /// The message of the status, Event or failed request.
    pub(crate) message: String,
    /// The program's errors point to nothing in the cluster.
    pub(crate) is_unexplained: bool,
    /// The path in the container that the fault affects.
    pub(crate) path: Option<String>,
    /// The ConfigMap or Secret that has the address which cannot be reached.
    pub(crate) address_source: Option<ObjectRef>,
    /// The ConfigMap or Secret whose former values the container has.
    pub(crate) stale_source: Option<ObjectRef>,
    /// The missing object exists as another kind, and so should not be created.
    pub(crate) exists_as_other_kind: bool,
    /// The resources of which the closest Node has too little.
    pub(crate) shortages: Vec<String>,
    pub(crate) ingress_denial: Option<IngressDenial>,
}

/// A port that NetworkPolicies close.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IngressDenial {
    pub(crate) port: i32,
    pub(crate) protocol: String,
    pub(crate) is_for_every_client: bool,
}
