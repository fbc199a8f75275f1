//! Workloads with missing or unready Pods. A rollout is a problem only if one of its Pods is.

use api::types::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::types::core::v1::{Node, Pod, PodSpec, ReplicationController, Service};
use component_rules::typed::{at, condition, entries, is_true, lookup, number, text};
use serde_json::json;

use super::control_plane::{CONTROLLER_MANAGER, leader};
use super::node_filters::Obstacle;
use super::parse::closest;
use super::template::{Template, replica_sets};
use super::{MAX_LINKS, admission, node_filters, pod, spec_faults, unstable_pods};
use crate::command::kubectl;
use crate::finding::{Finding, Health, Link};
use crate::object_list::Entry;
use crate::object_ref::Kind;
use crate::reason::Reason;
use crate::snapshot::{Read, Snapshot, last_seen};

pub(super) fn deployment(snapshot: &Snapshot, deployment: &Deployment) -> Read<Finding> {
    let (desired, status) = (number(at!(deployment.spec.replicas)), at!(deployment.status));
    let [total, updated, available] =
        [at!(status.replicas), at!(status.updated_replicas), at!(status.available_replicas)].map(number);
    let counts = format!("{updated} of {desired} Pods are up to date, {available} available");
    let progress = condition!(deployment, "Progressing");
    let finding = match text(at!(progress.reason)) {
        _ if at!(status.observed_generation) < at!(deployment.metadata.generation) => {
            Finding::progressing("has a change that its controller has not processed yet")
                .because([leader(CONTROLLER_MANAGER)])
        }
        _ if desired == 0 => return Ok(Finding::healthy("is scaled to 0 replicas")),
        _ if [total, updated, available] == [desired; 3] => {
            Finding::healthy(format!("is rolled out: {available} of {desired} Pods are available"))
        }
        _ if is_true(at!(deployment.spec.paused)) && (updated < desired || total > updated) => {
            return Ok(Finding::failing(Reason::DeploymentPaused, format!("is paused: {counts}"))
                .remedy("resume the rollout")
                .choice(kubectl!(deployment.namespace(), "rollout resume", deployment.reference()))
                .suspect(deployment.reference(), &["paused"]));
        }
        "ReplicaSetCreateError" => {
            return Ok(admission::rejection(
                snapshot,
                &Template::of(snapshot, deployment),
                None,
                text(at!(progress.message)),
                1,
            ));
        }
        reason @ "ProgressDeadlineExceeded" => {
            Finding::unknown(Reason::ProgressDeadlineExceeded, format!("is stuck ({reason}): {counts}"))
        }
        _ if total > updated => {
            Finding::progressing(format!("is rolling out: {counts}, {} old", total - updated))
        }
        _ => Finding::progressing(format!("has {available} of {desired} Pods available")),
    };
    if finding.health == Health::Healthy && !snapshot.is_focused() {
        return Ok(finding);
    }
    let sets = replica_sets(snapshot, deployment)?;
    // With the Recreate strategy, an old Pod that does not terminate holds up the rollout.
    let waits_for_old = updated == 0 && text(at!(deployment.spec.strategy.type_)) == "Recreate";
    Ok(finding.because(
        sets.iter().take(if waits_for_old { 2 } else { 1 }).map(|set| Link::Object(set.reference())),
    ))
}

pub(super) fn replica_set(snapshot: &Snapshot, set: &ReplicaSet) -> Read<Finding> {
    let failure = condition!(set, "ReplicaFailure");
    replicas(snapshot, set, at!(set.spec.template.spec), number(at!(set.spec.replicas)), at!(failure.message))
}

pub(super) fn replication_controller(snapshot: &Snapshot, set: &ReplicationController) -> Read<Finding> {
    let failure = condition!(set, "ReplicaFailure");
    replicas(snapshot, set, at!(set.spec.template.spec), number(at!(set.spec.replicas)), at!(failure.message))
}

pub(super) fn stateful_set(snapshot: &Snapshot, set: &StatefulSet) -> Read<Finding> {
    let (desired, pods) = (number(at!(set.spec.replicas)), snapshot.dependents::<Pod>(&set.metadata)?);
    let is_outdated = |pod: &Entry| {
        lookup(at!(pod.metadata.labels), "controller-revision-hash") != at!(set.status.update_revision)
    };
    let partition = number(at!(set.spec.update_strategy.rolling_update.partition));
    let is_manual = partition > 0 || text(at!(set.spec.update_strategy.type_)) == "OnDelete";
    let mut finding = replicas(snapshot, set, at!(set.spec.template.spec), desired, None)?;
    if is_manual && pods.iter().any(|pod| is_outdated(pod)) {
        finding = finding.details([format!(
            "some Pods keep an old template: updateStrategy is {}, partition {partition}",
            text(at!(set.spec.update_strategy.type_))
        )]);
    }
    let service = text(at!(set.spec.service_name));
    if snapshot.is_focused()
        && !service.is_empty()
        && matches!(snapshot.entry::<Service>(set.namespace(), service), Ok(None))
    {
        finding = finding
            .details([format!("its Pods have no DNS names: the headless Service {service} does not exist")]);
    }
    Ok(finding)
}

pub(super) fn daemon_set(snapshot: &Snapshot, set: &DaemonSet) -> Read<Finding> {
    let (spec, desired) = (at!(set.spec.template.spec), number(at!(set.status.desired_number_scheduled)));
    let finding = replicas(snapshot, set, spec, desired, None)?;
    // Charts often include DaemonSets for Nodes that a cluster does not have.
    let Some(spec) = spec.filter(|_| snapshot.is_focused()) else { return Ok(finding) };
    let nodes = snapshot.list::<Node>("").unwrap_or_default();
    let excluded: Vec<_> = nodes
        .iter()
        .filter_map(|node| {
            let obstacle = node_filters::placement(spec, node)
                .into_iter()
                .find(|obstacle| !matches!(obstacle, Obstacle::Cordoned | Obstacle::Unhealthy(_)))?;
            Some(format!("not on {}: {obstacle}", node.name()))
        })
        .collect();
    let finding = match desired == 0 && !excluded.is_empty() && excluded.len() == nodes.len() {
        true if number(at!(set.metadata.generation)) <= 1 && is_for_other_nodes(spec, &nodes) => {
            Finding::healthy("has no Pods: it is for a kind of Node that the cluster does not have")
        }
        true => Finding::failing(Reason::NoMatchingNodes, "matches no Node")
            .remedy("label the Nodes, or correct nodeSelector, affinity and tolerations")
            .choice(
                Template::of(snapshot, set)
                    .patch(&json!({"nodeSelector": null}))
                    .filter(|_| spec.node_selector.is_some()),
            )
            .suspect(set.reference(), &["nodeSelector", "affinity", "tolerations"]),
        false => finding,
    };
    Ok(finding.details(excluded.iter().take(MAX_LINKS)))
}

/// Whether the nodeSelector has a key that is neither on a Node nor a misspelling.
fn is_for_other_nodes(spec: &PodSpec, nodes: &[&Node]) -> bool {
    let labels = nodes.iter().flat_map(|node| entries(node.metadata.labels.as_ref()));
    let keys: Vec<&str> = labels.map(|(key, _)| key.as_str()).collect();
    entries(at!(spec.node_selector))
        .any(|(key, _)| !keys.contains(&key.as_str()) && closest(key, &keys).is_none())
}

/// The finding for a controller that should have `desired` Pods.
pub(super) fn replicas<K: Kind>(
    snapshot: &Snapshot,
    owner: &K,
    spec: Option<&PodSpec>,
    desired: i64,
    failure: Option<&String>,
) -> Read<Finding> {
    let pods = snapshot.dependents::<Pod>(owner.metadata())?;
    let active = || pods.iter().filter(|pod| pod.is_active());
    let (absent, ready) =
        (desired - active().count() as i64, active().filter(|pod| pod.has_condition("Ready")).count() as i64);
    let mut links = unstable_pods(snapshot, &pods);
    if absent > 0 {
        // These kinds keep the error in a condition. For the others, a newer Pod outdates the Event.
        let has_condition = matches!(K::KIND, "ReplicaSet" | "ReplicationController");
        let event =
            snapshot.warnings(owner.metadata(), &["FailedCreate"]).into_iter().next().filter(|event| {
                !has_condition
                    && active()
                        .flat_map(|pod| pod.decode::<Pod>())
                        .all(|pod| pod.metadata.creation_timestamp <= last_seen(event))
            });
        if let Some(message) = failure.or(at!(event.message)) {
            let template = Template::of(snapshot, owner);
            let finding = admission::rejection(snapshot, &template, spec, message, absent);
            let finding = if failure.is_some() { finding } else { finding.without_grants("an Event", None) };
            return Ok(finding.with_further(&owner.reference(), spec_faults::find(snapshot, &template, spec)));
        }
        if links.is_empty() {
            links.push(leader(CONTROLLER_MANAGER));
        }
    }
    let ended =
        pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_some() || !pod.status.reason.is_empty());
    links.extend(
        ended
            .filter(|_| ready < desired || desired == 0)
            .take(MAX_LINKS)
            .map(|pod| Link::Object(pod.reference::<Pod>())),
    );
    if links.is_empty() && snapshot.is_focused() {
        links.extend(active().take(MAX_LINKS).map(|pod| Link::Object(pod.reference::<Pod>())));
    }
    if ready >= desired && snapshot.is_focused() {
        // A replacement is ready within seconds, so the counts hide evictions.
        let evicted =
            pods.iter().filter(|own| own.status.reason == "Evicted").flat_map(|own| own.decode::<Pod>());
        let recent = evicted.filter(|own| pod::has_just_ended(snapshot, own)).take(MAX_LINKS);
        links.extend(recent.map(|own| Link::Object(own.reference())));
    }
    let says = format!("has {ready} of {desired} Pods ready");
    Ok(if ready < desired { Finding::progressing(says) } else { Finding::healthy(says) }.because(links))
}
