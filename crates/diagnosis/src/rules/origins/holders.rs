//! Locks, ports and volumes that another Pod holds.

use api::types::apps::v1::{Deployment, ReplicaSet};
use api::types::core::v1::Pod;
use component_rules::typed::{at, is_true, items};
use serde_json::json;

use super::case::{Case, Clue};
use crate::command::Script;
use crate::history;
use crate::object_list::{Entry, controller_of};
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::rules::configuration;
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
        return shared_with_old_pod(case);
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
        return Some(deadlock(case, says));
    }
    let says =
        format!("Pod {} of {owner} appears to hold {held}, which only one Pod can have", holder.name());
    let remedy = "run only one of them, or give each its own, as a StatefulSet does with claims";
    Some(Clue::note(says).cause_if(owner == *workload || is_exclusive, Reason::HeldByAnotherPod, remedy))
}

/// An unexplained crash beside the old Pod of a rolling update, which writes to the same claim. That is the
/// cause only if nothing else tells the two Pods apart, as after `kubectl rollout restart`.
fn shared_with_old_pod(case: &Case<'_>) -> Option<Clue> {
    let (pod, snapshot, symptom) = (case.pod, case.snapshot, case.symptom);
    let is_unexplained =
        case.is(Reason::CrashLoopBackOff) && symptom.evidence.is_unexplained && symptom.links.is_empty();
    if !is_unexplained || !case.template.object.is::<Deployment>() {
        return None;
    }
    let mounts = case.mounts(case.spec).into_iter().filter(|(mount, _)| mount.read_only != Some(true));
    let claims: Vec<&String> =
        mounts.filter_map(|(_, volume)| at!(volume.persistent_volume_claim.claim_name)).collect();
    claims.first()?;
    let others = snapshot.entries::<Pod>(pod.namespace()).ok()?.iter().filter(|other| {
        other.is_active()
            && other.has_condition("Ready")
            && other.metadata.owner_references != pod.metadata.owner_references
    });
    let (old, claim) = others.take(SMALL_SCAN).flat_map(Entry::decode::<Pod>).find_map(|other| {
        let claim = claim_names(other).find(|claim| claims.contains(&claim))?;
        (Template::of(snapshot, other).object == case.template.object).then_some((other, claim))
    })?;
    let says = format!(
        "its rolling update keeps the old Pod {}, which writes to PersistentVolumeClaim {claim} too",
        old.name()
    );
    Some(match is_twin(case, old) {
        true => deadlock(case, format!("{says}, and works with the same settings")),
        false => Clue::note(says),
    })
}

/// Whether an older Pod has the same template, image, ConfigMaps and Secrets.
fn is_twin(case: &Case<'_>, old: &Pod) -> bool {
    let snapshot = case.snapshot;
    let [own, other] = [case.pod, old].map(|pod| {
        let owner = controller_of(at!(pod.metadata.owner_references))?;
        let set = snapshot.get::<ReplicaSet>(pod.namespace(), &owner.name).ok()??;
        let status =
            items(at!(pod.status.container_statuses)).find(|status| status.name == case.spec.name)?;
        Some((at!(set.spec.template.spec)?, &status.image_id))
    });
    let mut sources = configuration::suspects(case.pod, case.template, &[]);
    sources.retain(|source| source.object != case.template.object);
    let created = at!(old.metadata.creation_timestamp);
    own.is_some()
        && own == other
        && sources
            .iter()
            .all(|source| created.is_some_and(|time| history::is_older_than(snapshot, source, time.0)))
}

fn deadlock(case: &Case<'_>, says: String) -> Clue {
    let patch = json!({"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}});
    let remedy = "use the strategy Recreate, which stops the old Pod first, with a short outage";
    Clue::note(says)
        .cause(Reason::RolloutDeadlock, remedy)
        .choice(Some(Script::patch(&case.template.object, &patch)))
}

fn host_paths(pod: &Pod) -> Vec<&String> {
    items(at!(pod.spec.volumes)).filter_map(|volume| at!(volume.host_path.path)).collect()
}
