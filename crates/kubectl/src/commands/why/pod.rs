//! Pods: without a node, without an image, without a volume, crashing, not ready.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, Next, condition, items, leaving, text};
use super::verdict;

const EVENTS: usize = 0;
const VERDICT: usize = 1;
const LAST_WORDS: usize = 2;
const NODE: usize = 3;

pub(super) fn asks(pod: &Value) -> Vec<Ask> {
    let crashed = containers(pod).find(|one| one["lastState"].get("terminated").is_some());
    let container = crashed.map(|one| text(&one["name"]).to_owned()).unwrap_or_default();
    vec![
        Ask::Events,
        Ask::Verdict,
        Ask::LastWords { container },
        Ask::list("v1", "Node", "").named(text(&pod["spec"]["nodeName"])),
    ]
}

/// What is said of the containers, in the order in which they start.
fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let status = &pod["status"];
    items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"]))
}

pub(super) fn explain(pod: &Value, evidence: &Evidence) -> Finding {
    let node = text(&pod["spec"]["nodeName"]);
    let own_node = evidence.answer(NODE).first().filter(|_| !node.is_empty());
    let is_node_lost =
        own_node.is_some_and(|node| condition(node, "Ready").is_none_or(|ready| ready["status"] != "True"));
    let to_node = || Next::named("v1", "Node", "", node);
    if let Some(found) = leaving(pod) {
        return if is_node_lost { found.because([to_node()]) } else { found };
    }
    match text(&pod["status"]["phase"]) {
        "Succeeded" => return Finding::new("has done its work"),
        "Failed" => return failed(pod, evidence),
        _ if node.is_empty() => return waiting(pod, evidence),
        _ => {}
    }
    if is_node_lost {
        return Finding::new(format!("is on node {node}, which is not ready")).because([to_node()]);
    }
    if let Some(found) = containers(pod).find_map(|container| trouble(pod, container, evidence)) {
        return found;
    }
    if condition(pod, "Ready").is_some_and(|ready| ready["status"] == "True") {
        return Finding::new("is running and ready");
    }
    not_ready(pod, evidence)
}

/// A pod that has no node.
fn waiting(pod: &Value, evidence: &Evidence) -> Finding {
    let gates: Vec<&str> = items(&pod["spec"]["schedulingGates"]).map(|gate| text(&gate["name"])).collect();
    if !gates.is_empty() {
        let found = Finding::new(format!("is held back by its scheduling gates: {}", gates.join(", ")));
        return found.remedy("whoever set the gates has to remove them");
    }
    let scheduled = condition(pod, "PodScheduled");
    let found = match (evidence.answer(VERDICT).first(), scheduled) {
        (Some(record), _) if !record["message"].is_null() => verdict::explain(record),
        (_, Some(scheduled)) => Finding::new(format!("has no node: {}", text(&scheduled["message"]))),
        (_, None) => {
            let scheduler = text(&pod["spec"]["schedulerName"]);
            let found = Finding::new(format!("was not looked at yet by its scheduler, {scheduler}"));
            return found.remedy(format!("see whether a scheduler named {scheduler} is running"));
        }
    };
    if found.says.contains("PersistentVolumeClaim") || found.says.contains("persistentvolumeclaim") {
        return found.because(claims(pod));
    }
    found
}

/// The claims of a pod.
fn claims(pod: &Value) -> Vec<Next> {
    let metadata = &pod["metadata"];
    let volumes = items(&pod["spec"]["volumes"]);
    let names = volumes.filter_map(|volume| match volume["persistentVolumeClaim"]["claimName"].as_str() {
        Some(claim) => Some(claim.to_owned()),
        None => {
            volume.get("ephemeral").map(|_| format!("{}-{}", text(&metadata["name"]), text(&volume["name"])))
        }
    });
    names
        .map(|name| Next::named("v1", "PersistentVolumeClaim", text(&metadata["namespace"]), &name))
        .collect()
}

fn failed(pod: &Value, evidence: &Evidence) -> Finding {
    let status = &pod["status"];
    let said = [text(&status["reason"]), text(&status["message"])];
    let said: Vec<&str> = said.into_iter().filter(|one| !one.is_empty()).collect();
    if !said.is_empty() {
        return Finding::new(format!("failed: {}", said.join(": ")));
    }
    let ended = |container: &&Value| container["state"]["terminated"]["exitCode"].as_i64().unwrap_or(0) != 0;
    match containers(pod).find(ended) {
        Some(container) => {
            let how = end(&container["state"]["terminated"]);
            Finding::new(format!("failed: container {} {how}", text(&container["name"])))
        }
        None => {
            Finding::new(format!("failed: {}", evidence.warning(EVENTS, &[]).unwrap_or("nobody says why")))
        }
    }
}

/// What is wrong with a container; `None`: nothing that can be said of it alone.
fn trouble(pod: &Value, container: &Value, evidence: &Evidence) -> Option<Finding> {
    let (name, state) = (text(&container["name"]), &container["state"]);
    let (reason, message) = (text(&state["waiting"]["reason"]), text(&state["waiting"]["message"]));
    match reason {
        "ErrImagePull"
        | "ImagePullBackOff"
        | "InvalidImageName"
        | "ErrImageNeverPull"
        | "RegistryUnavailable" => {
            // While it backs off, the reason is in an event.
            let pulling = evidence.warning(EVENTS, &["Failed"]).filter(|text| text.contains("pull"));
            let why = if reason == "ImagePullBackOff" { pulling.unwrap_or(message) } else { message };
            let image = text(&container["image"]);
            let found = Finding::new(format!("cannot have the image of container {name}, {image}: {why}"));
            Some(found.remedy("see that the name and tag are right, that the node reaches the registry, and that imagePullSecrets let it in"))
        }
        "CrashLoopBackOff" => {
            let last = &container["lastState"]["terminated"];
            let count = &container["restartCount"];
            let found = Finding::new(format!("crashes: container {name} {}, {count} restarts", end(last)));
            let words = evidence.answer(LAST_WORDS).iter().map(|line| text(line).to_owned());
            let found = found.details(words);
            Some(match text(&last["reason"]) {
                "OOMKilled" => {
                    found.remedy(format!("give container {name} a larger memory limit, or make it need less"))
                }
                _ => found.remedy(format!(
                    "kubectl logs {} -c {name} --previous shows more",
                    text(&pod["metadata"]["name"])
                )),
            })
        }
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" | "StartError" => {
            Some(with_missing(Finding::new(format!("cannot start container {name}: {message}")), message))
        }
        "ContainerCreating" | "PodInitializing" => starting(pod, evidence),
        _ => {
            let ended = &state["terminated"];
            let code = ended["exitCode"].as_i64()?;
            (code != 0).then(|| Finding::new(format!("has a container that ended: {name} {}", end(ended))))
        }
    }
}

/// Says what to do about something that a message calls not found.
fn with_missing(found: Finding, message: &str) -> Finding {
    if message.contains("not found") {
        found.remedy("make what is not found, or correct its name in the pod")
    } else {
        found
    }
}

/// A pod whose containers are still to be made.
fn starting(pod: &Value, evidence: &Evidence) -> Option<Finding> {
    if let Some(why) = evidence.warning(EVENTS, &["FailedMount", "FailedAttachVolume", "FailedMapVolume"]) {
        let found = Finding::new(format!("cannot have its volumes: {why}")).because(claims(pod));
        return Some(with_missing(found, why));
    }
    if let Some(why) = evidence.warning(EVENTS, &["FailedCreatePodSandBox", "NetworkNotReady"]) {
        return Some(Finding::new(format!("cannot have its network: {why}")));
    }
    None
}

fn not_ready(pod: &Value, evidence: &Evidence) -> Finding {
    if let Some(why) = evidence.warning(EVENTS, &["Unhealthy"]) {
        return Finding::new(format!("is running but not ready: {why}"));
    }
    let gates = items(&pod["spec"]["readinessGates"]).map(|gate| text(&gate["conditionType"]));
    let missing: Vec<&str> =
        gates.filter(|gate| condition(pod, gate).is_none_or(|one| one["status"] != "True")).collect();
    if !missing.is_empty() {
        return Finding::new(format!("is running but waits for its readiness gates: {}", missing.join(", ")));
    }
    match evidence.warning(EVENTS, &[]) {
        Some(why) => Finding::new(format!("is starting: {why}")),
        None => Finding::new("is starting"),
    }
}

/// How a container ended.
fn end(terminated: &Value) -> String {
    let code = terminated["exitCode"].as_i64().unwrap_or_default();
    let (reason, message) = (text(&terminated["reason"]), text(&terminated["message"]).trim());
    let how = match reason {
        "OOMKilled" => "was killed as it used more memory than it may".to_owned(),
        "" | "Error" => format!("ended with exit code {code}"),
        other => format!("ended with exit code {code} ({other})"),
    };
    if message.is_empty() { how } else { format!("{how}: {message}") }
}
