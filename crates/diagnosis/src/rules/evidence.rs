//! Failures whose Pods are gone, from the evidence that the history keeps.

use std::collections::BTreeSet;

use api::json::Fields as _;
use api::types::batch::v1::Job;
use api::types::core::v1::{Event, Pod};
use change_history::{Change, ChangeList, ChangeQuery, EvidenceList, EvidenceQuery, Operation, Termination};
use serde_json::Value;

use super::{MAX_LINKS, log_lines};
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::{ObjectRef, rest_path};
use crate::reason::Reason;
use crate::snapshot::{Read, Request, Snapshot};

/// Seconds for which a failure is shown without being asked for.
const DAY: u64 = 24 * 3600;
const MAX_TERMINATIONS: u64 = 500;
const MAX_JOBS: usize = 10;

/// The finding for an object that no longer exists; `None` if nothing is known about it.
pub(crate) fn gone(snapshot: &Snapshot, object: &ObjectRef) -> Option<Finding> {
    let (exits, events) = (terminations(snapshot, object, None), warnings(snapshot, object));
    let deletion = object.is::<Job>().then(|| deletion(snapshot, object)).flatten();
    let finding = match (deletion.as_ref().and_then(outcome), exits.first()) {
        (Some(("Complete", _)), _) => Finding::healthy("has completed, and no longer exists"),
        (_, Some(last)) if object.is::<Pod>() => failure(last),
        (Some((_, reason)), last) => {
            Finding::failing(Reason::reported(reason), format!("failed: {reason}; it no longer exists"))
                .because(last.map(link))
        }
        (None, Some(last)) => {
            Finding::progressing("no longer exists; a container of it failed").because([link(last)])
        }
        (None, None) if events.is_empty() => return None,
        (None, None) => Finding::unknown(Reason::NotFound, "no longer exists, and had Warning Events"),
    };
    Some(finding.details(events))
}

/// Lines about the last day of an object that has no problem now.
pub(crate) fn earlier(snapshot: &Snapshot, object: &ObjectRef) -> Vec<String> {
    let exits = terminations(snapshot, object, Some(DAY));
    let mut lines =
        Vec::from_iter(exits.iter().map(|one| {
            format!("earlier: at {}, in Pod {}, {}", one.exit.finished_at, one.pod, describe(one))
        }));
    if let Some(last) = exits.first() {
        lines.extend(
            Finding::default().quoting(log_lines::summary(&log_lines::parse(&last.exit.log))).details,
        );
    }
    lines
}

/// The last failed container of a Job or CronJob since a time.
pub(super) fn last_failure(
    snapshot: &Snapshot,
    owner: &ObjectRef,
    since: Option<&api::metav1::Time>,
) -> Option<Link> {
    let exits = terminations(snapshot, owner, None);
    exits
        .first()
        .filter(|last| api::time::parse(&last.exit.finished_at) >= since.map(|time| time.0))
        .map(link)
}

/// The Jobs that failed within a day, and that `ttlSecondsAfterFinished` removed.
pub(crate) fn expired_jobs(snapshot: &Snapshot, namespace: &str) -> Vec<Link> {
    let query = EvidenceQuery {
        namespace: namespace.to_owned(),
        since_seconds: Some(DAY),
        limit: Some(MAX_TERMINATIONS),
        ..EvidenceQuery::default()
    };
    let list: Read<EvidenceList<Termination>> =
        snapshot.document(Request::Document(query.terminations_path()));
    let (Ok(list), Ok(live)) = (list, snapshot.index::<Job>(namespace)) else { return Vec::new() };
    let jobs = list.items.iter().filter_map(|one| match &one.owners[..] {
        [job] if job.kind == "Job" && live.named(&one.namespace, &job.name).is_none() => {
            Some(ObjectRef::new::<Job>(&one.namespace, &job.name))
        }
        _ => None,
    });
    let jobs: BTreeSet<ObjectRef> = jobs.collect();
    if jobs.len() > MAX_JOBS || list.truncated {
        snapshot.skip("all Jobs that are gone", "there are too many; name a namespace or a Job");
    }
    let links = jobs.into_iter().take(MAX_JOBS).filter_map(|job| {
        // Whoever deletes a Job has seen it.
        let deletion = deletion(snapshot, &job).filter(|deletion| !deletion.by_person)?;
        let has_ttl = deletion.before.as_ref()?.field("spec").has("ttlSecondsAfterFinished");
        outcome(&deletion).filter(|(state, _)| has_ttl && *state == "Failed")?;
        Some(gone(snapshot, &job)?.about(job))
    });
    links.collect()
}

fn terminations(snapshot: &Snapshot, object: &ObjectRef, since_seconds: Option<u64>) -> Vec<Termination> {
    if !matches!(
        &*object.kind,
        "Pod" | "Job" | "CronJob" | "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet"
    ) {
        return Vec::new();
    }
    let query = EvidenceQuery { since_seconds, logs: true, ..query_for(object) };
    let list: Read<EvidenceList<Termination>> =
        snapshot.document(Request::Document(query.terminations_path()));
    list.map(|list| list.items).unwrap_or_default()
}

fn query_for(object: &ObjectRef) -> EvidenceQuery {
    EvidenceQuery {
        namespace: object.namespace.clone(),
        kind: object.kind.clone(),
        name: object.name.clone(),
        limit: Some(MAX_LINKS as u64),
        ..EvidenceQuery::default()
    }
}

/// The live and the expired Warning Events of an object.
fn warnings(snapshot: &Snapshot, object: &ObjectRef) -> Vec<String> {
    let live = format!(
        "{}?fieldSelector=type%3DWarning",
        rest_path("v1", &object.namespace, <Event as api::Resource>::URL_PATH_SEGMENT, "")
    );
    let lists = [live, query_for(object).events_path()]
        .map(|path| snapshot.document::<Value>(Request::Document(path)).unwrap_or_default());
    let events = lists.iter().flat_map(|list| list.list("items")).filter(|event| {
        let involved = event.field("involvedObject");
        involved.text("kind") == object.kind && involved.text("name") == object.name
    });
    let lines: BTreeSet<String> = events
        .map(|event| format!("Warning Event: {}: {}", event.text("reason"), event.text("message")))
        .collect();
    lines.into_iter().take(MAX_LINKS).collect()
}

fn deletion(snapshot: &Snapshot, job: &ObjectRef) -> Option<Change> {
    let query = ChangeQuery {
        namespace: job.namespace.clone(),
        group: "batch".into(),
        resource: "jobs".into(),
        name: job.name.clone(),
        limit: Some(5),
        objects: true,
        ..ChangeQuery::default()
    };
    let list: ChangeList = snapshot.document(Request::Document(query.to_path())).ok()?;
    list.items.into_iter().find(|change| change.operation == Operation::Delete)
}

/// The final condition of a deleted Job, with its reason.
fn outcome(deletion: &Change) -> Option<(&str, &str)> {
    let conditions = deletion.before.as_ref()?.field("status").list("conditions");
    let last = conditions.iter().find(|condition| {
        matches!(condition.text("type"), "Complete" | "Failed") && condition.text("status") == "True"
    })?;
    Some((last.text("type"), last.text("reason")))
}

fn link(termination: &Termination) -> Link {
    failure(termination).about(ObjectRef::new::<Pod>(&termination.namespace, &termination.pod))
}

fn failure(termination: &Termination) -> Finding {
    let Termination { namespace, pod, exit, .. } = termination;
    let (reason, remedy) = match &*exit.reason {
        "OOMKilled" => (Reason::OOMKilled, "raise the memory limit, and run it again"),
        _ => (Reason::Error, "correct what its last lines report, and run it again"),
    };
    Finding::failing(reason, format!("is gone; {}", describe(termination)))
        .details([format!("it ended at {} on Node {}", exit.finished_at, termination.node)])
        .details(exit.message.lines().take(MAX_LINKS))
        .quoting(log_lines::summary(&log_lines::parse(&exit.log)))
        .remedy(remedy)
        .inspect(kubectl!(namespace, "logs", pod, "-c", exit.container))
}

fn describe(termination: &Termination) -> String {
    let exit = &termination.exit;
    match (&*exit.reason, &*termination.memory_limit) {
        ("OOMKilled", "") => format!("container {} was OOMKilled", exit.container),
        ("OOMKilled", limit) => {
            format!("container {} was OOMKilled at its memory limit of {limit}", exit.container)
        }
        _ => format!("container {} exited with code {}", exit.container, exit.exit_code),
    }
}
