//! Kinds without a rule of their own: finalizers, conventional conditions and Warning Events.

use api::json::Fields as _;
use api::metav1::ObjectMeta;
use component_rules::typed::{at, joined};
use serde::Deserialize;
use serde_json::{Value, json};

use super::parse::mentions;
use crate::command::kubectl;
use crate::finding::Finding;
use crate::object_ref::{ObjectRef, rest_path};
use crate::snapshot::{GRACE, Read, Request, Snapshot, optional};

#[derive(Deserialize)]
struct AnyObject {
    metadata: ObjectMeta,
    /// A custom resource's status may have any shape.
    #[serde(default)]
    status: Value,
}

pub(super) fn explain(snapshot: &Snapshot, object: &ObjectRef) -> Read<Option<Finding>> {
    let path =
        rest_path(&object.api_version, &object.namespace, &snapshot.resource_of(object)?, &object.name);
    let Some(AnyObject { metadata, status }) = optional(snapshot.document(Request::Document(path)))? else {
        return Ok(None);
    };
    if metadata.deletion_timestamp.is_some() {
        return Ok(Some(terminating(snapshot, object, &metadata)));
    }
    // Gateway API keeps conditions for each parent and listener.
    let holders = [&status].into_iter().chain(status.list("parents")).chain(status.list("listeners"));
    let mut failing =
        holders.flat_map(|holder| holder.list("conditions")).filter(|condition| {
            match condition.text("status") {
                "True" => is_negative(condition.text("type")),
                "False" => {
                    !is_negative(condition.text("type"))
                        && !mentions(
                            condition.text("type"),
                            &["progressing", "reconciling", "issuing", "paused", "suspended", "terminating"],
                        )
                }
                _ => false,
            }
        });
    let describe = |condition: &Value| {
        format!("{} is {}: {}", condition.text("type"), condition.text("status"), condition.text("message"))
    };
    let finding = match failing.next() {
        Some(first) => Finding::failing(first.text("reason"), format!("is unhealthy: {}", describe(first)))
            .details(failing.map(describe))
            .inspect(kubectl!(&object.namespace, "describe", object))
            .suspect(object.clone(), &["spec"]),
        None => Finding::healthy(format!(
            "has no failing conditions; there are no further checks for the kind {}",
            object.kind
        )),
    };
    Ok(Some(
        finding.details(snapshot.warning(&metadata, &[]).map(|message| format!("Warning Event: {message}"))),
    ))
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
        "" => Finding::unknown("Terminating", "is Terminating")
            .details(
                at!(metadata.deletion_grace_period_seconds)
                    .map(|seconds| format!("its grace period is {seconds}s")),
            )
            .details(snapshot.warning(metadata, &["FailedKillPod", "FailedPreStopHook"]))
            .inspect(kubectl!(&object.namespace, "describe", object)),
        names => Finding::failing("Finalizers", format!("is Terminating, blocked by finalizers: {names}"))
            .remedy("check the controllers that own these finalizers; removing them skips their cleanup")
            .choice(kubectl!(
                &object.namespace,
                "patch",
                object,
                "--type=merge",
                "-p",
                json!({"metadata": {"finalizers": null}})
            )),
    };
    finding.once_overdue(snapshot.age(at!(metadata.deletion_timestamp)) > GRACE)
}
