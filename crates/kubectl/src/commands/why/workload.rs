//! What has pods: whether they are there, and why they are not ready.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, Next, condition, items, leaving, text};
use crate::pods::{is_ready, selector_of};

const EVENTS: usize = 0;
const PODS: usize = 1;
const REPLICA_SETS: usize = 2;
/// Reasons of events about pods that cannot be made.
const CANNOT_MAKE: [&str; 2] = ["FailedCreate", "ReplicaSetCreateError"];

pub(super) fn asks(workload: &Value) -> Vec<Ask> {
    let namespace = text(&workload["metadata"]["namespace"]);
    let selector = api::Object::from_value(workload.clone()).ok().and_then(|object| selector_of(&object));
    let selector = selector.unwrap_or_else(|| "!".to_owned());
    let mut asks = vec![Ask::Events, Ask::list("v1", "Pod", namespace).labelled(selector.clone())];
    if workload["kind"] == "Deployment" {
        asks.push(Ask::list("apps/v1", "ReplicaSet", namespace).labelled(selector));
    }
    asks
}

/// How many pods there should be.
fn wanted(workload: &Value) -> i64 {
    let (spec, status) = (&workload["spec"], &workload["status"]);
    match text(&workload["kind"]) {
        "DaemonSet" => status["desiredNumberScheduled"].as_i64().unwrap_or(0),
        "Job" => spec["parallelism"].as_i64().unwrap_or(1),
        _ => spec["replicas"].as_i64().unwrap_or(1),
    }
}

fn is_owned_by(object: &Value, owner: &Value) -> bool {
    items(&object["metadata"]["ownerReferences"]).any(|one| one["uid"] == owner["metadata"]["uid"])
}

fn pods_in_trouble<'a>(pods: impl Iterator<Item = &'a Value>) -> Vec<Next> {
    let is_bad = |pod: &&Value| {
        pod["status"]["phase"] != "Succeeded"
            && !api::Object::from_value((*pod).clone()).is_ok_and(|pod| is_ready(&pod))
    };
    pods.filter(is_bad).map(|pod| Next::of("v1", "Pod", pod)).take(super::MOST).collect()
}

pub(super) fn explain(workload: &Value, evidence: &Evidence) -> Finding {
    if let Some(found) = leaving(workload) {
        return found;
    }
    let status = &workload["status"];
    if let Some(failed) = condition(workload, "Failed").filter(|failed| failed["status"] == "True") {
        let found =
            Finding::new(format!("failed: {}: {}", text(&failed["reason"]), text(&failed["message"])));
        let own = evidence.answer(PODS).iter().filter(|pod| is_owned_by(pod, workload));
        return found.because(pods_in_trouble(own));
    }
    if condition(workload, "Complete").is_some_and(|complete| complete["status"] == "True") {
        return Finding::new("has done its work");
    }
    if workload["spec"]["suspend"] == true {
        return Finding::new("is suspended").remedy("set spec.suspend to false");
    }
    let wanted = wanted(workload);
    let own: Vec<&Value> = evidence.answer(PODS).iter().filter(|pod| is_owned_by(pod, workload)).collect();
    let failure = condition(workload, "ReplicaFailure").filter(|one| one["status"] == "True");
    let cannot = failure.map(|one| text(&one["message"])).or_else(|| evidence.warning(EVENTS, &CANNOT_MAKE));
    if let Some(why) = cannot.filter(|_| i64::try_from(own.len()).unwrap_or(i64::MAX) < wanted) {
        let remedy = match why {
            why if why.contains("exceeded quota") => "raise the quota, or ask for less",
            why if why.contains("forbidden") || why.contains("denied") => {
                "see what the admission refuses, and change the template"
            }
            _ => "change the template so that its pods are valid",
        };
        return Finding::new(format!("cannot make its pods: {why}")).remedy(remedy);
    }
    let bad = pods_in_trouble(own.iter().copied());
    if !bad.is_empty() {
        let ready = status["readyReplicas"]
            .as_i64()
            .or_else(|| status["numberReady"].as_i64())
            .or_else(|| status["ready"].as_i64());
        let ready = ready.unwrap_or(0);
        return Finding::new(format!("has {ready} of {wanted} pods ready")).because(bad);
    }
    if i64::try_from(own.len()).unwrap_or(i64::MAX) < wanted {
        let found = Finding::new(format!("has {} of {wanted} pods yet", own.len()));
        return found.remedy("see whether kube-controller-manager is running, if this stays so");
    }
    Finding::new(format!("has all of its {wanted} pods ready"))
}

pub(super) fn explain_deployment(deployment: &Value, evidence: &Evidence) -> Finding {
    if let Some(found) = leaving(deployment) {
        return found;
    }
    const REVISION: &str = "deployment.kubernetes.io/revision";
    let revision =
        |set: &&Value| text(&set["metadata"]["annotations"][REVISION]).parse::<i64>().unwrap_or_default();
    let own = evidence.answer(REPLICA_SETS).iter().filter(|set| is_owned_by(set, deployment));
    let newest = own.max_by_key(revision);
    let (wanted, status) = (wanted(deployment), &deployment["status"]);
    let updated = status["updatedReplicas"].as_i64().unwrap_or(0);
    let available = status["availableReplicas"].as_i64().unwrap_or(0);
    if updated == wanted && available == wanted && status["replicas"].as_i64().unwrap_or(0) == wanted {
        return Finding::new(format!("is rolled out: {wanted} pods are available"));
    }
    if deployment["spec"]["paused"] == true {
        let name = text(&deployment["metadata"]["name"]);
        return Finding::new("is paused").remedy(format!("kubectl rollout resume deployment/{name}"));
    }
    let progressing = condition(deployment, "Progressing");
    let is_late = progressing.is_some_and(|one| one["reason"] == "ProgressDeadlineExceeded");
    let state = if is_late { "does not progress" } else { "is being rolled out" };
    let says =
        format!("{state}: {updated} of {wanted} pods are of the newest template, {available} are available");
    Finding::new(says).because(newest.map(|set| Next::of("apps/v1", "ReplicaSet", set)))
}
