//! Kinds without a rule of their own: finalizers, conventional conditions and Warning Events.

use api::json::Fields as _;
use api::metav1::{ObjectMeta, Time};
use component_rules::typed::{at, joined};
use serde::Deserialize;
use serde_json::{Value, json};

use super::parse::mentions;
use super::{MAX_LINKS, operators};
use crate::command::kubectl;
use crate::finding::Finding;
use crate::object_ref::{ObjectRef, rest_path};
use crate::reason::Reason;
use crate::snapshot::{GRACE, RECENT, Read, Request, Snapshot, optional};

#[derive(Deserialize)]
struct AnyObject {
    metadata: ObjectMeta,
    /// A custom resource's status may have any shape.
    #[serde(default)]
    status: Value,
    #[serde(default)]
    spec: Value,
}

/// The ends of the condition types that are bad when they are false.
const POSITIVE: &[&str] = &[
    "Ready",
    "Available",
    "Synced",
    "Healthy",
    "Accepted",
    "Admitted",
    "Programmed",
    "ResolvedRefs",
    "Established",
    "Reconciled",
    "Released",
    "Succeeded",
    "Valid",
];
/// In the reason of a resource that was switched off.
const STOPPED: &[&str] =
    &["suspend", "paused", "hibernat", "scaledtozero", "scaleddown", "disabled", "stopped", "completed"];
/// In the reason of a state that passes by itself.
const TRANSITIONAL: &[&str] = &[
    "progress",
    "pending",
    "creating",
    "provisioning",
    "reconciling",
    "initializing",
    "starting",
    "updating",
];

/// A failure that a resource reports.
pub(super) struct Failure<'a> {
    reason: &'a str,
    text: String,
    since: Option<Time>,
}

pub(super) fn explain(snapshot: &Snapshot, object: &ObjectRef) -> Read<Option<Finding>> {
    let path =
        rest_path(&object.api_version, &object.namespace, &snapshot.resource_of(object)?, &object.name);
    let Some(AnyObject { metadata, status, spec }) = optional(snapshot.document(Request::Document(path)))?
    else {
        return Ok(None);
    };
    if metadata.deletion_timestamp.is_some() {
        return Ok(Some(terminating(snapshot, object, &metadata)));
    }
    let failures = failures(&spec, &status);
    let finding = match failures.split_first() {
        Some((first, others)) => {
            let patience = if mentions(first.reason, TRANSITIONAL) { RECENT } else { GRACE };
            Finding::failing(Reason::reported(first.reason), format!("is unhealthy: {}", first.text))
                .details(others.iter().take(MAX_LINKS).map(|other| &other.text))
                .remedy("correct what the status reports; the log of its controller may say more")
                .inspect(kubectl!(&object.namespace, "describe", object))
                .suspect(object.clone(), &["spec"])
                .once_overdue(snapshot.is_focused() || snapshot.age(first.since.as_ref()) > patience)
        }
        None if is_behind(metadata.generation, &spec, &status) => Finding::notice(
            Reason::NotObserved,
            "has a spec that its controller has not processed: observedGeneration is behind",
        ),
        None if status.is_null() && !spec.is_null() && object.group().contains('.') => {
            Finding::healthy("has no status: either its kind has none, or no controller has processed it")
        }
        None => Finding::healthy(format!(
            "has no failing conditions; there are no further checks for the kind {}",
            object.kind
        )),
    };
    let is_waiting = object.group().contains('.')
        && (!failures.is_empty() || is_unprocessed(metadata.generation, &spec, &status))
        && (snapshot.is_focused() || snapshot.is_past_grace(&metadata));
    let operators = if is_waiting { operators::stopped(snapshot, object, &metadata) } else { Vec::new() };
    Ok(Some(
        finding
            .because(operators)
            .details(snapshot.warning(&metadata, &[]).map(|message| format!("Warning Event: {message}"))),
    ))
}

fn is_behind(generation: Option<i64>, spec: &Value, status: &Value) -> bool {
    let observed = status.int("observedGeneration");
    observed.is_some() && observed < generation && !spec.flag("suspend") && !spec.flag("paused")
}

/// Whether a custom resource shows no sign that a controller has seen its spec.
pub(super) fn is_unprocessed(generation: Option<i64>, spec: &Value, status: &Value) -> bool {
    (status.is_null() && !spec.is_null()) || is_behind(generation, spec, status)
}

/// The failures in a status that follows one of the usual conventions.
pub(super) fn failures<'a>(spec: &Value, status: &'a Value) -> Vec<Failure<'a>> {
    if spec.flag("suspend") || spec.flag("paused") {
        return Vec::new();
    }
    // Gateway API keeps conditions for each parent and listener.
    let holders = [status].into_iter().chain(status.list("parents")).chain(status.list("listeners"));
    let failing = holders.flat_map(|holder| holder.list("conditions")).filter(|condition| {
        let (name, reason) = (condition.text("type"), condition.text("reason"));
        let is_bad_if_true = is_negative(name) && !name.starts_with("No");
        match condition.text("status") {
            "True" => is_bad_if_true,
            "False" if is_bad_if_true || mentions(reason, STOPPED) => false,
            "False" => {
                (POSITIVE.iter().any(|end| name.ends_with(end)) && !name.starts_with("Not"))
                    || (mentions(reason, &["fail", "error", "invalid"]) && !reason.starts_with("No"))
            }
            _ => false,
        }
    });
    let mut failures = Vec::from_iter(failing.map(|condition| Failure {
        reason: Some(condition.text("reason")).filter(|reason| !reason.is_empty()).unwrap_or("Unhealthy"),
        text: format!(
            "{} is {}: {}",
            condition.text("type"),
            condition.text("status"),
            condition.text("message")
        ),
        since: api::time::parse(condition.text("lastTransitionTime")).map(Time),
    }));
    let states = [(status, "phase"), (status, "state"), (status.field("health"), "status")];
    let states = states.into_iter().filter(|(holder, field)| {
        let state = holder.text(field).to_lowercase();
        ["fail", "error", "degraded", "invalid", "unhealthy"].iter().any(|start| state.starts_with(start))
    });
    failures.extend(states.map(|(holder, field)| Failure {
        reason: holder.text(field),
        text: format!("{field} is {}: {}", holder.text(field), holder.text("message")),
        since: None,
    }));
    failures
}

/// Whether a condition type is bad when it is true.
pub(super) fn is_negative(condition: &str) -> bool {
    mentions(
        condition,
        &[
            "fail",
            "error",
            "pressure",
            "unavailable",
            "unreachable",
            "degraded",
            "stalled",
            "denied",
            "conflicted",
            "deadlock",
            "readonly",
            "problem",
        ],
    )
}

pub(super) fn terminating(snapshot: &Snapshot, object: &ObjectRef, metadata: &ObjectMeta) -> Finding {
    let finding = match &*joined(at!(metadata.finalizers), ", ") {
        "" => Finding::unknown(Reason::Terminating, "is Terminating")
            .details(
                at!(metadata.deletion_grace_period_seconds)
                    .map(|seconds| format!("its grace period is {seconds}s")),
            )
            .details(snapshot.warning(metadata, &["FailedKillPod", "FailedPreStopHook"]))
            .inspect(kubectl!(&object.namespace, "describe", object)),
        names => {
            Finding::failing(Reason::Finalizers, format!("is Terminating, blocked by finalizers: {names}"))
                .remedy("check the controllers that own these finalizers; removing them skips their cleanup")
                .choice(
                    kubectl!(
                        &object.namespace,
                        "patch",
                        object,
                        "--type=merge",
                        "-p",
                        json!({"metadata": {"finalizers": null}})
                    )
                    .deleting(object),
                )
        }
    };
    let is_overdue = snapshot.age(at!(metadata.deletion_timestamp)) > GRACE;
    let operators = if is_overdue { operators::stopped(snapshot, object, metadata) } else { Vec::new() };
    finding.because(operators).once_overdue(is_overdue)
}
