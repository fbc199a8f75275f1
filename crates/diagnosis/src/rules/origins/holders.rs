//! Locks, ports and volumes that another Pod holds.

use api::types::apps::v1::Deployment;
use api::types::core::v1::Pod;
use component_rules::typed::{at, is_true, items};
use serde_json::json;

use super::case::{Case, Clue};
use crate::command::Script;
use crate::object_list::Entry;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::rules::known_errors::PORT_IN_USE;
use crate::rules::parse::{claim_names, mentions};
use crate::rules::template::Template;
use crate::snapshot::SMALL_SCAN;

const LOCKS: &[&str] = &[
    " lock",
    "/lock",
    ".lock",
    "flock",
    "lockfile",
    "another process",
    "another instance",
    "already running",
];

pub(super) fn clue(case: &Case<'_>) -> Option<Clue> {
    let (pod, snapshot, workload) = (case.pod, case.snapshot, &case.template.object);
    let is_exclusive = mentions(&case.symptom.evidence.message, &["multi-attach", "readwriteoncepod"]);
    // Replicas that share a volume may well log a lock conflict while they work.
    let is_down = items(at!(pod.status.container_statuses)).any(|own| !own.ready);
    let is_locked = is_down && case.mentions(LOCKS);
    let is_bound = is_true(at!(pod.spec.host_network)) && case.mentions(PORT_IN_USE);
    if !is_exclusive && !is_locked && !is_bound {
        return None;
    }
    let entries = snapshot.entries::<Pod>(pod.namespace()).ok()?.iter();
    let others = entries.filter(|other| {
        other.is_active() && other.has_condition("Ready") && other.metadata.name != pod.name()
    });
    let (holder, held) = others.take(SMALL_SCAN).flat_map(Entry::decode::<Pod>).find_map(|other| {
        let is_neighbour = at!(other.spec.node_name) == at!(pod.spec.node_name);
        let claim = claim_names(pod).find(|claim| claim_names(other).any(|own| own == *claim));
        let directory = host_paths(pod).into_iter().find(|path| host_paths(other).contains(path));
        let held = match (claim, directory) {
            (Some(claim), _) if is_exclusive => format!("PersistentVolumeClaim {claim}"),
            (Some(claim), _) if is_locked => format!("the lock on PersistentVolumeClaim {claim}"),
            (_, Some(path)) if is_locked && is_neighbour => format!("the lock in hostPath {path}"),
            _ if is_bound && is_neighbour && is_true(at!(other.spec.host_network)) => {
                (Template::of(snapshot, other).object == *workload).then(|| "the Node's port".to_owned())?
            }
            _ => return None,
        };
        Some((other, held))
    })?;
    let owner = Template::of(snapshot, holder).object;
    let is_older = holder.metadata.owner_references != pod.metadata.owner_references;
    if owner == *workload && workload.is::<Deployment>() && is_older {
        let says = format!(
            "its rolling update keeps the old Pod {} until the new one is ready, and the old one holds {held}",
            holder.name()
        );
        let patch = json!({"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}});
        let remedy = "use the strategy Recreate, which stops the old Pod first, with a short outage";
        return Some(
            Clue::note(says)
                .cause(Reason::RolloutDeadlock, remedy)
                .choice(Some(Script::patch(workload, &patch))),
        );
    }
    let says =
        format!("Pod {} of {owner} appears to hold {held}, which only one Pod can have", holder.name());
    let remedy = "run only one of them, or give each its own, as a StatefulSet does with claims";
    Some(Clue::note(says).cause_if(owner == *workload || is_exclusive, Reason::HeldByAnotherPod, remedy))
}

fn host_paths(pod: &Pod) -> Vec<&String> {
    items(at!(pod.spec.volumes)).filter_map(|volume| at!(volume.host_path.path)).collect()
}
