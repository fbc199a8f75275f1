//! Pods: without a node, without an image, without a volume, crashing, not ready.

use api::types::core::v1::{ContainerStateTerminated, ContainerStatus, Node, Pod};

use super::evidence::Evidence;
use super::finding::{Finding, Next, command, terminating};
use super::verdict;
use crate::related::Query;
use crate::typed::{at, condition, items, lookup, text};

pub(super) fn related(pod: &Pod) -> Vec<Query> {
    vec![Query::of::<Node>("").named(text(at!(pod.spec.node_name)))]
}

pub(super) fn crashed_container(pod: &Pod) -> Option<&str> {
    containers(pod)
        .find(|container| text(at!(container.state.waiting.reason)) == "CrashLoopBackOff")
        .map(|container| &*container.name)
}

/// The container statuses, in start order.
fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = at!(pod.status);
    items(at!(status.init_container_statuses)).chain(items(at!(status.container_statuses)))
}

pub(super) fn explain(pod: &Pod, evidence: &Evidence) -> Finding {
    let node = text(at!(pod.spec.node_name));
    let own_node = evidence.related.nodes.first().filter(|_| !node.is_empty());
    let is_node_lost = own_node
        .is_some_and(|node| condition!(node, "Ready").is_none_or(|ready| text(at!(ready.status)) != "True"));
    let to_node = || Next::named("v1", "Node", "", node);
    if let Some(found) = terminating(&pod.metadata) {
        return if is_node_lost { found.because([to_node()]) } else { found };
    }
    match text(at!(pod.status.phase)) {
        "Succeeded" => return Finding::new("has completed"),
        "Failed" => return failed(pod, evidence),
        _ if node.is_empty() => return waiting(pod, evidence),
        _ => {}
    }
    if is_node_lost {
        return Finding::new(format!("is on Node {node}, which is NotReady")).because([to_node()]);
    }
    if let Some(found) = containers(pod).find_map(|container| trouble(pod, container, evidence)) {
        return found;
    }
    if condition!(pod, "Ready").is_some_and(|ready| text(at!(ready.status)) == "True") {
        return Finding::new("is running and ready");
    }
    not_ready(pod, evidence)
}

/// A pod that has no node.
fn waiting(pod: &Pod, evidence: &Evidence) -> Finding {
    let gates: Vec<&str> = items(at!(pod.spec.scheduling_gates)).map(|gate| text(at!(gate.name))).collect();
    if !gates.is_empty() {
        let found = Finding::new(format!("is SchedulingGated: {}", gates.join(", ")));
        return found.remedy("check the controllers that own these scheduling gates");
    }
    let scheduled = condition!(pod, "PodScheduled");
    let found = match (&evidence.verdict, scheduled) {
        (Some(record), _) => verdict::explain(record),
        (_, Some(scheduled)) => {
            Finding::new(format!("is Pending (Unschedulable): {}", text(at!(scheduled.message))))
        }
        (_, None) => {
            let scheduler = text(at!(pod.spec.scheduler_name));
            let found = Finding::new(format!("is Pending, and not yet processed by {scheduler}"));
            return found.remedy(format!("check that a scheduler named {scheduler} is running"));
        }
    };
    if found.says.contains("PersistentVolumeClaim") || found.says.contains("persistentvolumeclaim") {
        return found.because(claims(pod));
    }
    found
}

/// The claims of a pod.
fn claims(pod: &Pod) -> Vec<Next> {
    let metadata = &pod.metadata;
    let volumes = items(at!(pod.spec.volumes));
    let names = volumes.filter_map(|volume| {
        match at!(volume.persistent_volume_claim.claim_name).map(String::as_str) {
            Some(claim) => Some(claim.to_owned()),
            None => at!(volume.ephemeral)
                .map(|_| format!("{}-{}", text(at!(metadata.name)), text(at!(volume.name)))),
        }
    });
    names
        .map(|name| Next::named("v1", "PersistentVolumeClaim", text(at!(metadata.namespace)), &name))
        .collect()
}

fn failed(pod: &Pod, evidence: &Evidence) -> Finding {
    let status = at!(pod.status);
    let said = [text(at!(status.reason)), text(at!(status.message))];
    let said: Vec<&str> = said.into_iter().filter(|one| !one.is_empty()).collect();
    if !said.is_empty() {
        return Finding::new(format!("failed: {}", said.join(": ")));
    }
    let ended =
        |container: &&ContainerStatus| at!(container.state.terminated.exit_code).copied().unwrap_or(0) != 0;
    match containers(pod).find(ended) {
        Some(container) => {
            let how = end(at!(container.state.terminated));
            Finding::new(format!("failed: container {} {how}", text(at!(container.name))))
        }
        None => {
            Finding::new(format!("failed: {}", evidence.warning(&[]).unwrap_or("no reason was reported")))
        }
    }
}

/// What is wrong with a container; `None`: nothing that can be said of it alone.
fn trouble(pod: &Pod, container: &ContainerStatus, evidence: &Evidence) -> Option<Finding> {
    let (name, state) = (text(at!(container.name)), at!(container.state));
    let (reason, message) = (text(at!(state.waiting.reason)), text(at!(state.waiting.message)));
    match reason {
        "ErrImagePull"
        | "ImagePullBackOff"
        | "InvalidImageName"
        | "ErrImageNeverPull"
        | "RegistryUnavailable" => {
            // While it backs off, the reason is in an event.
            let pulling = evidence.warnings(&["Failed"]).find(|text| text.contains("pull"));
            let why = if reason == "ImagePullBackOff" { pulling.unwrap_or(message) } else { message };
            let image = text(at!(container.image));
            let found =
                Finding::new(format!("is in {reason}: cannot pull {image} for container {name}: {why}"));
            Some(
                found.remedy("check the image name, imagePullSecrets, and the Node's access to the registry"),
            )
        }
        "CrashLoopBackOff" => {
            let last = at!(container.last_state.terminated);
            let count = container.restart_count;
            let found = Finding::new(format!(
                "is in CrashLoopBackOff: container {name} {}, {count} restarts",
                end(last)
            ));
            let probe = evidence.warnings(&["Unhealthy"]).find(|message| !message.starts_with("Readiness"));
            let found = found.details(probe.map(str::to_owned)).details(evidence.log.iter().cloned());
            Some(found.remedy(crash_remedy(pod, name, last)))
        }
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" | "StartError" => {
            Some(with_missing(
                Finding::new(format!("is in {reason}: cannot start container {name}: {message}")),
                message,
            ))
        }
        "ContainerCreating" | "PodInitializing" => starting(pod, evidence),
        _ => {
            let ended = at!(state.terminated);
            let code = at!(ended.exit_code).copied()?;
            (code != 0).then(|| {
                Finding::new(format!("has a failed container: {name} {}", end(ended)))
                    .remedy(crash_remedy(pod, name, ended))
            })
        }
    }
}

fn crash_remedy(pod: &Pod, name: &str, terminated: Option<&ContainerStateTerminated>) -> String {
    if text(at!(terminated.reason)) != "OOMKilled" {
        let previous = if crashed_container(pod) == Some(name) { " --previous" } else { "" };
        return command(&pod.metadata, &format!("logs {} -c {name}{previous}", text(at!(pod.metadata.name))));
    }
    let container = items(at!(pod.spec.containers))
        .chain(items(at!(pod.spec.init_containers)))
        .find(|container| container.name == name);
    match lookup(at!(container.resources.limits), "memory") {
        Some(limit) => format!("raise resources.limits.memory of container {name}, now {}", limit.0),
        None => format!(
            "container {name} has no memory limit; check the Node: kubectl top node {}",
            text(at!(pod.spec.node_name))
        ),
    }
}

fn with_missing(found: Finding, message: &str) -> Finding {
    if message.contains("not found") {
        found.remedy("create the missing object, or correct its name in the Pod spec")
    } else {
        found
    }
}

/// A pod whose containers are still to be made.
fn starting(pod: &Pod, evidence: &Evidence) -> Option<Finding> {
    if let Some(why) = evidence.warning(&["FailedMount", "FailedAttachVolume", "FailedMapVolume"]) {
        let found = Finding::new(format!("is in ContainerCreating: cannot mount its volumes: {why}"))
            .because(claims(pod));
        return Some(with_missing(found, why));
    }
    if let Some(why) = evidence.warning(&["FailedCreatePodSandBox", "NetworkNotReady"]) {
        return Some(Finding::new(format!("is in ContainerCreating: cannot set up its sandbox: {why}")));
    }
    None
}

fn not_ready(pod: &Pod, evidence: &Evidence) -> Finding {
    if let Some(why) = evidence.warning(&["Unhealthy"]) {
        return Finding::new(format!("is running but not ready: {why}"));
    }
    let gates = items(at!(pod.spec.readiness_gates)).map(|gate| text(at!(gate.condition_type)));
    let missing: Vec<&str> = gates
        .filter(|gate| condition!(pod, *gate).is_none_or(|one| text(at!(one.status)) != "True"))
        .collect();
    if !missing.is_empty() {
        return Finding::new(format!("is running but waits for its readiness gates: {}", missing.join(", ")));
    }
    match evidence.warning(&[]) {
        Some(why) => Finding::new(format!("is starting: {why}")),
        None => Finding::new("is starting"),
    }
}

/// How a container ended.
fn end(terminated: Option<&ContainerStateTerminated>) -> String {
    let code = at!(terminated.exit_code).copied().unwrap_or_default();
    let (reason, message) = (text(at!(terminated.reason)), text(at!(terminated.message)).trim());
    let how = match reason {
        "OOMKilled" => "was OOMKilled".to_owned(),
        "" | "Error" => format!("exited with code {code}"),
        other => format!("exited with code {code} ({other})"),
    };
    if message.is_empty() { how } else { format!("{how}: {message}") }
}
