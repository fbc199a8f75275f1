//! Diagnoses workloads with missing or unready Pods.

use api::metav1::{LabelSelector, ObjectMeta};
use api::types::apps::v1::{Deployment, ReplicaSet};
use api::types::core::v1::Pod;
use serde::Deserialize;

use super::evidence::Evidence;
use super::finding::{Finding, Next, command, is_ready, terminating};
use crate::commands::describe::REVISION;
use crate::related::Query;
use crate::typed::{at, condition, is_owned_by, is_true, lookup, number, selector_text, text};

/// Reasons of events about pods that cannot be made.
const CREATE_FAILURES: [&str; 2] = ["FailedCreate", "ReplicaSetCreateError"];

/// The fields that the workload kinds have in common.
#[derive(Deserialize)]
pub(super) struct Workload {
    metadata: ObjectMeta,
    spec: Option<WorkloadSpec>,
    status: Option<WorkloadStatus>,
}

#[derive(Deserialize)]
struct WorkloadSpec {
    #[serde(alias = "parallelism")]
    replicas: Option<i64>,
    selector: Option<LabelSelector>,
    suspend: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WorkloadStatus {
    conditions: Option<Vec<super::other::AnyCondition>>,
    desired_number_scheduled: Option<i64>,
    #[serde(alias = "numberReady", alias = "ready")]
    ready_replicas: Option<i64>,
}

pub(super) fn related(workload: &Workload) -> Vec<Query> {
    vec![
        Query::of::<Pod>(text(at!(workload.metadata.namespace)))
            .labels(selector_text(at!(workload.spec.selector))),
    ]
}

pub(super) fn replica_sets(deployment: &Deployment) -> Vec<Query> {
    vec![
        Query::of::<ReplicaSet>(text(at!(deployment.metadata.namespace)))
            .labels(selector_text(at!(deployment.spec.selector))),
    ]
}

fn pods_in_trouble<'a>(pods: impl Iterator<Item = &'a Pod>) -> Vec<Next> {
    let is_bad = |pod: &&Pod| text(at!(pod.status.phase)) != "Succeeded" && !is_ready(pod);
    pods.filter(is_bad).map(Next::of).take(super::MAX_OBJECTS).collect()
}

pub(super) fn explain(workload: &Workload, evidence: &Evidence) -> Finding {
    if let Some(found) = terminating(&workload.metadata) {
        return found;
    }
    let status = at!(workload.status);
    if let Some(failed) = condition!(workload, "Failed").filter(|failed| text(at!(failed.status)) == "True") {
        let found =
            Finding::new(format!("failed: {}: {}", text(at!(failed.reason)), text(at!(failed.message))));
        let own = evidence.related.pods.iter().filter(|pod| is_owned_by(&pod.metadata, &workload.metadata));
        return found.because(pods_in_trouble(own));
    }
    if condition!(workload, "Complete").is_some_and(|complete| text(at!(complete.status)) == "True") {
        return Finding::new("has completed");
    }
    if is_true(at!(workload.spec.suspend)) {
        return Finding::new("is suspended").remedy("set spec.suspend to false");
    }
    let wanted = at!(status.desired_number_scheduled).or(at!(workload.spec.replicas)).copied().unwrap_or(1);
    let own: Vec<_> =
        evidence.related.pods.iter().filter(|pod| is_owned_by(&pod.metadata, &workload.metadata)).collect();
    let failure = condition!(workload, "ReplicaFailure").filter(|one| text(at!(one.status)) == "True");
    let cannot = failure.map(|one| text(at!(one.message))).or_else(|| evidence.warning(&CREATE_FAILURES));
    if let Some(why) = cannot.filter(|_| i64::try_from(own.len()).unwrap_or(i64::MAX) < wanted) {
        let remedy = match why {
            why if why.contains("exceeded quota") => {
                "raise the ResourceQuota, or lower the requests and limits"
            }
            why if why.contains("failed calling webhook") => {
                "check that the admission webhook's Service has ready endpoints"
            }
            why if why.contains("violates PodSecurity") => {
                "set the listed fields, or change the Namespace's Pod Security level"
            }
            why if why.contains("forbidden") || why.contains("denied") => {
                "change the Pod template to satisfy admission control"
            }
            _ => "correct the Pod template",
        };
        return Finding::new(format!("cannot create Pods (FailedCreate): {why}")).remedy(remedy);
    }
    let bad = pods_in_trouble(own.iter().copied());
    if !bad.is_empty() {
        let ready = number(at!(status.ready_replicas));
        return Finding::new(format!("has {ready} of {wanted} pods ready")).because(bad);
    }
    if i64::try_from(own.len()).unwrap_or(i64::MAX) < wanted {
        let found = Finding::new(format!("has only {} of {wanted} pods", own.len()));
        return found.remedy("check that kube-controller-manager is running");
    }
    Finding::new(format!("has all of its {wanted} pods ready"))
}

pub(super) fn explain_deployment(deployment: &Deployment, evidence: &Evidence) -> Finding {
    if let Some(found) = terminating(&deployment.metadata) {
        return found;
    }
    let revision = |set: &&ReplicaSet| {
        text(lookup(at!(set.metadata.annotations), REVISION)).parse::<i64>().unwrap_or_default()
    };
    let own =
        evidence.related.replica_sets.iter().filter(|set| is_owned_by(&set.metadata, &deployment.metadata));
    let newest = own.max_by_key(revision);
    let (wanted, status) = (at!(deployment.spec.replicas).copied().unwrap_or(1), at!(deployment.status));
    let updated = at!(status.updated_replicas).copied().unwrap_or(0);
    let available = at!(status.available_replicas).copied().unwrap_or(0);
    if updated == wanted && available == wanted && at!(status.replicas).copied().unwrap_or(0) == wanted {
        return Finding::new(format!("is rolled out: {wanted} pods are available"));
    }
    if is_true(at!(deployment.spec.paused)) {
        let name = text(at!(deployment.metadata.name));
        return Finding::new("is paused")
            .remedy(command(&deployment.metadata, &format!("rollout resume deployment/{name}")));
    }
    let progressing = condition!(deployment, "Progressing");
    let is_late = progressing.is_some_and(|one| text(at!(one.reason)) == "ProgressDeadlineExceeded");
    let state = if is_late { "is stuck (ProgressDeadlineExceeded)" } else { "is rolling out" };
    let says = format!("{state}: {updated} of {wanted} pods are up to date, {available} are available");
    Finding::new(says).because(newest.map(Next::of))
}
