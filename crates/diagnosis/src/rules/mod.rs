//! One rule for each kind: a pure function from an object and the snapshot to a finding.
//!
//! A rule reports what it can prove from the current state. Events and logs outlive their cause, so
//! they only explain a state that is bad now, or are checked against the objects that they name.

mod access;
mod addresses;
mod admission;
mod api_service;
mod autoscaler;
pub(crate) mod cluster;
pub(crate) mod companions;
mod configuration;
pub(crate) mod connection;
pub(crate) mod control_plane;
mod crash;
pub(crate) mod custom_resources;
mod dependencies;
pub(crate) mod evidence;
mod generic;
mod hints;
mod image;
mod ingress;
mod job;
mod known_errors;
mod log_lines;
mod log_shippers;
mod logs;
mod lookups;
mod missing;
mod namespace;
mod near_misses;
mod network;
mod node;
mod node_filters;
mod operators;
mod origins;
mod parse;
mod pod;
mod policy;
mod ports;
mod probes;
mod remarks;
mod scheduling;
mod selector;
mod server_logs;
mod servers;
mod service;
mod spec_faults;
mod stale;
mod startup;
mod storage;
mod template;
pub(crate) mod trash;
mod usage;
mod workload;

use api::types::core::v1::Pod;

use crate::finding::{Finding, Link};
use crate::object_list::Entry;
use crate::object_ref::{Kind, ObjectRef};
use crate::snapshot::{Read, Snapshot};

/// Objects that one finding links to.
const MAX_LINKS: usize = 5;
/// The evidence of a finding that rests on a log.
const LOG: &str = "the container's log";

/// `None` if the object does not exist.
pub(crate) fn diagnose(snapshot: &Snapshot, object: &ObjectRef) -> Read<Option<Finding>> {
    macro_rules! dispatch {
        ($($rule:path),+ $(,)?) => {$(
            if let Some(result) = apply(snapshot, object, $rule) {
                return result;
            }
        )+};
    }
    dispatch!(
        pod::explain,
        service::explain,
        workload::deployment,
        workload::replica_set,
        workload::replication_controller,
        workload::stateful_set,
        workload::daemon_set,
        job::explain,
        job::cron_job,
        node::explain,
        node::disruption_budget,
        ingress::explain,
        storage::claim,
        storage::volume,
        autoscaler::explain,
        namespace::explain,
        access::role_binding,
        admission::validating_webhooks,
        admission::mutating_webhooks,
        api_service::explain,
        control_plane::lease,
    );
    generic::explain(snapshot, object)
}

/// `None` if the rule is for another kind.
fn apply<K: Kind>(
    snapshot: &Snapshot,
    object: &ObjectRef,
    rule: fn(&Snapshot, &K) -> Read<Finding>,
) -> Option<Read<Option<Finding>>> {
    object.is::<K>().then(|| {
        let Some(typed) = snapshot.get::<K>(&object.namespace, &object.name)? else { return Ok(None) };
        let explains_deletion =
            matches!(K::KIND, "Pod" | "Namespace" | "PersistentVolumeClaim" | "PersistentVolume");
        if typed.metadata().deletion_timestamp.is_some() && !explains_deletion {
            return Ok(Some(generic::terminating(snapshot, object, typed.metadata())));
        }
        rule(snapshot, typed).map(|finding| Some(finding.details(remarks::of(snapshot, object))))
    })
}

/// Links to those Pods that are unready or have restarted recently, the unready ones first.
fn unstable_pods(snapshot: &Snapshot, pods: &[&Entry]) -> Vec<Link> {
    let mut pods: Vec<_> = pods.iter().filter(|pod| pod.is_active() && !snapshot.is_stable(pod)).collect();
    pods.sort_by_key(|pod| pod.has_condition("Ready"));
    pods.iter().take(MAX_LINKS).map(|pod| Link::Object(pod.reference::<Pod>())).collect()
}
