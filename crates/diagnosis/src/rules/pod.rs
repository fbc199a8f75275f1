//! Pods: finds the stage of the lifecycle at which a Pod is stuck.

use std::cmp::Reverse;

use api::types::apps::v1::{Deployment, StatefulSet};
use api::types::core::v1::{Node, Pod};
use component_rules::typed::{at, condition, items, lookup, number, text};
use serde_json::json;

use super::logs::Log;
use super::missing::link_if_missing;
use super::parse::{containers, mentions, quoted, settings};
use super::template::{PodContainer, Template, replica_sets};
use super::{
    MAX_LINKS, crash, dependencies, generic, image, node, policy, probes, scheduling, spec_faults, startup,
    storage, usage,
};
use crate::command::{Effect, Script, kubectl};
use crate::finding::{Finding, Health, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{GRACE, RECENT, Read, Snapshot};

/// Seconds after which a Pod that is still starting is reported, even without an error.
const START_TIMEOUT: i64 = 300;

pub(super) fn explain(snapshot: &Snapshot, pod: &Pod) -> Read<Finding> {
    let template = Template::of(snapshot, pod);
    let mut finding = match text(at!(pod.status.phase)) {
        _ if pod.metadata.deletion_timestamp.is_some() => failed_unmount(snapshot, pod)
            .unwrap_or_else(|| generic::terminating(snapshot, &pod.reference(), &pod.metadata))
            .because(lost_node(snapshot, pod)),
        "Succeeded" => Finding::healthy("has completed"),
        "Failed" if at!(pod.status.reason).is_some() => rejected(snapshot, pod, &template),
        _ if text(at!(pod.spec.node_name)).is_empty() => scheduling::explain(snapshot, pod, &template),
        _ => scheduled(snapshot, pod, &template),
    };
    finding.workload = Some(template.object.clone());
    if finding.health == Health::Failing
        && !finding.suspects.is_empty()
        && let Some(rollback) = template.rollback(snapshot, pod).filter(|script| script.is_safe)
    {
        // It discards the whole release, of which only a part may be wrong.
        finding.scripts.insert(0, (Effect::Choice, rollback));
    }
    if finding.health == Health::Failing
        && let Some(cause) = blocked_rollout(snapshot, pod, &template.object)
    {
        finding.links = vec![cause];
        return Ok(finding);
    }
    let finding = super::origins::trace(snapshot, pod, &template, finding);
    let is_active = pod.metadata.deletion_timestamp.is_none()
        && !matches!(text(at!(pod.status.phase)), "Succeeded" | "Failed");
    // What a new Pod refers to may be applied after it.
    if !is_active || !snapshot.is_past_grace(&pod.metadata) {
        return Ok(finding);
    }
    let mut further = spec_faults::find(snapshot, &template, pod.spec.as_ref());
    further.extend(dependencies::malformed(snapshot, pod, &template, finding.health.is_problem()));
    Ok(finding.with_further(&pod.reference(), further))
}

/// A terminating Pod whose volume cannot be unmounted. The kubelet's last step, after the unmount, sets
/// the grace period to zero.
fn failed_unmount(snapshot: &Snapshot, pod: &Pod) -> Option<Finding> {
    if pod.metadata.deletion_grace_period_seconds == Some(0) {
        return None;
    }
    let message = snapshot.warning(&pod.metadata, &["FailedUnmount"])?;
    let node = text(at!(pod.spec.node_name));
    let advice = match message.contains("CSI driver") {
        true => format!("reinstall the CSI driver, or check its Pod on Node {node}"),
        false => format!("check the volume's mount and its server on Node {node}"),
    };
    let finding = Finding::failing(Reason::FailedUnmount, "is Terminating, but a volume cannot be unmounted");
    Some(finding.details([message]).remedy(advice))
}

/// A StatefulSet does not replace an unready Pod, even after its template was corrected.
fn blocked_rollout(snapshot: &Snapshot, pod: &Pod, owner: &ObjectRef) -> Option<Link> {
    let owner =
        Some(owner).filter(|owner| owner.is::<StatefulSet>() && pod.metadata.deletion_timestamp.is_none())?;
    let set = snapshot.get::<StatefulSet>(&owner.namespace, &owner.name).ok()??;
    let is_outdated =
        lookup(at!(pod.metadata.labels), "controller-revision-hash")? != at!(set.status.update_revision)?;
    let is_held_back = number(at!(set.spec.update_strategy.rolling_update.partition)) > 0;
    let finding = Finding::failing(
        Reason::RolloutBlocked,
        format!("has a newer template, but does not replace the unready Pod {}", pod.name()),
    )
    .remedy("delete the Pod; it is recreated from the new template")
    .choice(Script::delete(&pod.reference()));
    (is_outdated && !is_held_back).then(|| finding.about(owner.clone()))
}

/// A link to the Pod's Node if it is NotReady or gone.
fn lost_node(snapshot: &Snapshot, pod: &Pod) -> Option<Link> {
    let name = at!(pod.spec.node_name)?;
    match snapshot.entry::<Node>("", name).ok()? {
        Some(node) => (!node.has_condition("Ready")).then(|| Link::to::<Node>("", name)),
        None => link_if_missing::<Node>(snapshot, "", name),
    }
}

fn scheduled(snapshot: &Snapshot, pod: &Pod, template: &Template) -> Finding {
    let phase = text(at!(pod.status.phase));
    if let Some(node) = lost_node(snapshot, pod).filter(|_| phase != "Failed") {
        return Finding::progressing(format!(
            "is on Node {}, which is NotReady",
            text(at!(pod.spec.node_name))
        ))
        .because([node]);
    }
    let statuses =
        items(at!(pod.status.init_container_statuses)).chain(items(at!(pod.status.container_statuses)));
    let all: Vec<_> = statuses
        .filter_map(|status| {
            Some(PodContainer {
                pod,
                spec: containers(pod).find(|spec| spec.name == status.name)?,
                status,
                template,
            })
        })
        .collect();
    let is_stopped =
        all.is_empty() || all.iter().any(|container| at!(container.status.state.running).is_none());
    if is_stopped
        && !matches!(phase, "Succeeded" | "Failed")
        && let Some(finding) = storage::missing_path(snapshot, pod)
    {
        return finding;
    }
    let faults = all.iter().filter_map(|container| {
        Some(container_fault(snapshot, container)?.in_container(&container.spec.name))
    });
    if let Some(worst) = combine(pod, template, faults.collect()) {
        return worst;
    }
    let running: Vec<_> =
        all.iter().filter(|container| at!(container.status.state.running).is_some()).collect();
    if condition!(pod, "Ready").is_some_and(|ready| ready.status == "True") {
        return ready(snapshot, pod, template, &running);
    }
    let age = snapshot.age(at!(pod.status.start_time).or(at!(pod.metadata.creation_timestamp)));
    let finding = match running.last() {
        None => startup::sandbox_fault(snapshot, pod, template),
        Some(container) if condition!(pod, "Initialized").is_some_and(|done| done.status != "True") => {
            let log = Log::read(snapshot, container);
            let finding =
                Finding::unknown(Reason::PodInitializing, format!("waits for {container} to finish"))
                    .in_container(&container.spec.name);
            let is_silent = log.lines.is_empty() && log.failure.is_none();
            let is_outage = age > 4 * GRACE && is_silent && is_new_obstacle(snapshot, container);
            let is_overdue = age > START_TIMEOUT || (age > 2 * GRACE && log.is_stuck()) || is_outage;
            let finding = match is_outage {
                true => finding.remedy(
                    "the last rollout added this init container, and no Pod is available: make it end, or roll back",
                ),
                false => finding,
            };
            let finding = template.blame(finding, &["initContainers"]);
            let finding = match log.hint(snapshot) {
                Some(hint) => hint.apply(container, finding),
                None => finding,
            };
            let finding = finding.details(container.command());
            Some(log.attach(finding.once_overdue(is_overdue)).because(log.causes(snapshot)))
        }
        Some(container) => readiness_gates(pod, template)
            .map(|finding| finding.once_overdue(age > GRACE))
            .or_else(|| lingering(snapshot, &all, container)),
    };
    finding.unwrap_or_else(|| match age > START_TIMEOUT || phase == "Failed" {
        true => {
            let warning = snapshot.warning(&pod.metadata, &[]);
            Finding::unknown(Reason::ContainersNotReady, format!("is {phase} and not ready"))
                .details(warning)
                .with_message(warning.unwrap_or_default())
                .inspect(kubectl!(pod.namespace(), "describe", pod.reference()))
        }
        false => Finding::progressing("is starting"),
    })
}

/// Whether the last rollout added an init container, and has left its Deployment without an available Pod.
fn is_new_obstacle(snapshot: &Snapshot, container: &PodContainer<'_>) -> bool {
    let object = &container.template.object;
    if !object.is::<Deployment>() {
        return false;
    }
    let Ok(Some(deployment)) = snapshot.get::<Deployment>(&object.namespace, &object.name) else {
        return false;
    };
    let sets = replica_sets(snapshot, deployment).unwrap_or_default();
    let [newest, previous, ..] = sets[..] else { return false };
    let [has_it, had_it] = [newest, previous].map(|set| {
        items(at!(set.spec.template.spec.init_containers)).any(|own| own.name == container.spec.name)
    });
    // With Recreate, the outage is intended.
    has_it
        && !had_it
        && number(at!(deployment.status.available_replicas)) == 0
        && text(at!(deployment.spec.strategy.type_)) != "Recreate"
}

/// The worst finding, with the faults of the other containers beside it.
fn combine(pod: &Pod, template: &Template, mut findings: Vec<Finding>) -> Option<Finding> {
    findings.sort_by_key(|finding| Reverse(finding.health));
    let mut findings =
        findings.into_iter().map(|finding| Finding { workload: Some(template.object.clone()), ..finding });
    let worst = findings.next()?;
    let others = findings.filter(|other| other.health.is_problem()).take(MAX_LINKS);
    Some(worst.with_further(&pod.reference(), others.map(|other| other.about(pod.reference())).collect()))
}

/// A Pod that does not complete, because a container runs on after another has finished.
fn lingering(snapshot: &Snapshot, all: &[PodContainer<'_>], running: &PodContainer<'_>) -> Option<Finding> {
    let PodContainer { pod, spec, template, .. } = *running;
    let (done, exit) = all.iter().find_map(|other| {
        let (name, status) = (&other.spec.name, other.status);
        let is_main = items(at!(pod.spec.containers)).any(|main| main.name == *name);
        Some((other, at!(status.state.terminated).filter(|exit| is_main && exit.exit_code == 0)?))
    })?;
    let command: Vec<&str> = settings(spec).map(String::as_str).collect();
    let is_sidecar = spec.ports.is_some()
        || mentions(&spec.name, &["proxy", "sidecar", "envoy", "agent", "log", "exporter", "tunnel", "ship"])
        || mentions(&command.join(" "), &["sleep inf", "tail -f", "while true", "while :", "httpd"]);
    let patience = if is_sidecar { GRACE } else { START_TIMEOUT };
    let finding = Finding::failing(
        Reason::SidecarStillRunning,
        format!("does not complete: {done} has finished, and {running} runs on"),
    )
    .in_container(&done.spec.name)
    .in_container(&spec.name)
    .remedy(format!(
        "make {} a native sidecar: move it to initContainers, with restartPolicy: Always",
        spec.name
    ))
    .choice(kubectl!(pod.namespace(), "edit", template.object));
    Some(finding.once_overdue(snapshot.age(at!(exit.finished_at)) > patience))
}

fn container_fault(snapshot: &Snapshot, container: &PodContainer<'_>) -> Option<Finding> {
    let message = text(at!(container.status.state.waiting.message));
    match text(at!(container.status.state.waiting.reason)) {
        "ErrImagePull" | "ImagePullBackOff" => {
            Some(image::explain(snapshot, container, "ImagePullBackOff", message))
        }
        reason @ ("InvalidImageName" | "ErrImageNeverPull" | "RegistryUnavailable" | "ImageInspectError") => {
            Some(image::explain(snapshot, container, reason, message))
        }
        "ContainerCreating" | "PodInitializing" => None,
        "" | "CrashLoopBackOff" => crash::explain(snapshot, container)
            .or_else(|| usage::killed_children(snapshot, container))
            .or_else(|| probes::unready(snapshot, container)),
        reason => Some(startup::start_error(snapshot, container, Reason::reported(reason), message)),
    }
}

fn ready(snapshot: &Snapshot, pod: &Pod, template: &Template, running: &[&PodContainer<'_>]) -> Finding {
    if let Some(resize) = condition!(pod, "PodResizePending").filter(|resize| resize.status == "True") {
        return Finding::failing(
            Reason::PodResizePending,
            format!("cannot be resized: {}", text(at!(resize.message))),
        )
        .remedy("lower the new requests, or recreate the Pod on a larger Node");
    }
    let mut findings = Vec::new();
    for container in running {
        let log = Log::read(snapshot, container);
        log.failure.iter().for_each(|status| snapshot.failed("the logs of ready Pods", status, "pods/log"));
        findings.extend(
            usage::throttled(snapshot, container, false).map(|own| own.in_container(&container.spec.name)),
        );
        let causes = log.causes(snapshot);
        let last_error = log.lines.iter().rfind(|line| line.is_error() || line.is_network_error());
        let says = if last_error.is_some() {
            "is running and ready, but has logged errors"
        } else {
            "is running and ready"
        };
        findings.extend(match (log.complaint(snapshot), causes.is_empty()) {
            (Some(complaint), _) => Some(complaint.in_container(&container.spec.name).because(causes)),
            (None, true) => None,
            (None, false) => {
                Some(Finding::healthy(says).quoting(last_error.map(|line| line.shown())).because(causes))
            }
        });
    }
    // A finding that is healthy in itself may still lead to a fault.
    let links: Vec<Link> =
        findings.iter().filter(|own| !own.health.is_problem()).flat_map(|own| own.links.clone()).collect();
    let finding =
        combine(pod, template, findings).unwrap_or_else(|| Finding::healthy("is running and ready"));
    if snapshot.is_focused()
        && !finding.health.is_problem()
        && links.is_empty()
        && let Ok(Some(denial)) = policy::dns_denial(snapshot, pod)
    {
        if !running.iter().any(|container| dependencies::needs_dns(snapshot, container)) {
            return finding.details(["a NetworkPolicy keeps it from DNS; nothing shows that it needs any"]);
        }
        return Finding::healthy("is running and ready, but cannot resolve names").because([denial]);
    }
    finding.with_further(&pod.reference(), links)
}

fn readiness_gates(pod: &Pod, template: &Template) -> Option<Finding> {
    let mut gates = items(at!(pod.spec.readiness_gates)).map(|gate| &gate.condition_type);
    let gate =
        gates.find(|gate| condition!(pod, **gate).is_none_or(|condition| condition.status != "True"))?;
    let finding =
        Finding::failing(Reason::ReadinessGatesNotReady, format!("waits for its readiness gate {gate}"))
            .remedy("check the controller that sets this condition, or remove the gate")
            .choice(template.patch(&json!({"readinessGates": null})));
    Some(template.blame(finding, &["readinessGates"]))
}

/// Whether a failed Pod is recent enough to say something about its workload.
pub(super) fn has_just_ended(snapshot: &Snapshot, pod: &Pod) -> bool {
    let ended =
        items(at!(pod.status.conditions)).filter_map(|condition| at!(condition.last_transition_time)).max();
    snapshot.age(ended.or(at!(pod.metadata.creation_timestamp))) <= RECENT
}

/// A Pod that the kubelet evicted or did not admit.
fn rejected(snapshot: &Snapshot, pod: &Pod, template: &Template) -> Finding {
    let (reason, message) = (text(at!(pod.status.reason)), text(at!(pod.status.message)));
    let is_old = !has_just_ended(snapshot, pod);
    let is_replaced = template.object.group() == "apps";
    if is_replaced && (is_old || reason == "Terminated") && !snapshot.is_focused() {
        return Finding::healthy("has been replaced");
    }
    let finding = Finding::failing(Reason::reported(reason), format!("failed: {reason}"))
        .details([message])
        .with_message(message);
    let finding = if let Some(volume) = quoted(message, "EmptyDir volume") {
        finding.remedy("write less to the volume, or raise its sizeLimit").choice(
            template.patch(&json!({"volumes": [{"name": volume, "emptyDir": {"sizeLimit": "<size>"}}]})),
        )
    } else if mentions(message, &["ephemeral storage limit", "local storage usage exceeds"]) {
        let limited = containers(pod)
            .find(|container| lookup(at!(container.resources.limits), "ephemeral-storage").is_some());
        let limit = json!({"resources": {"limits": {"ephemeral-storage": "<size>"}}});
        finding
            .remedy("write less, use a volume, or raise the ephemeral-storage limit")
            .choice(template.patch_container(pod, text(at!(limited.name)), limit))
    } else if reason == "DeadlineExceeded" {
        finding
            .remedy(format!(
                "raise activeDeadlineSeconds, now {}",
                number(at!(pod.spec.active_deadline_seconds))
            ))
            .choice(template.patch(&json!({"activeDeadlineSeconds": null})))
    } else if reason == "Evicted" {
        let host = snapshot.get::<Node>("", text(at!(pod.spec.node_name))).ok().flatten();
        finding.remedy("set requests that cover the Pod's usage, or free that resource on the Node").because(
            host.into_iter().flat_map(|host| node::conditions_among(snapshot, host, &node::PRESSURES)),
        )
    } else {
        finding.remedy(format!(
            "Node {} rejected or stopped the Pod; correct the Pod spec, or run it elsewhere",
            text(at!(pod.spec.node_name))
        ))
    };
    finding.choice(Script::delete(&pod.reference()))
}
