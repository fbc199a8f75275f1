//! HorizontalPodAutoscalers that cannot scale.

use api::json::Fields as _;
use api::types::apps::v1::{Deployment, StatefulSet};
use api::types::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition};
use api::types::core::v1::{LimitRange, PodSpec};
use component_rules::typed::{at, condition, items, lookup, number, text, text_or};
use serde_json::{Value, json};

use crate::command::{Impact, Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{GRACE, Read, Snapshot};

/// Seconds until new Pods normally have metrics.
const METRICS_DELAY: i64 = 120;
/// A utilization target up to this percentage is probably a mistake.
const LOW_TARGET: i64 = 20;
/// A utilization from this percentage may mean that the request is too small.
const HIGH_UTILIZATION: i64 = 300;

pub(super) fn explain(snapshot: &Snapshot, autoscaler: &HorizontalPodAutoscaler) -> Read<Finding> {
    let (namespace, target) = (autoscaler.namespace(), at!(autoscaler.spec.scale_target_ref));
    let target = ObjectRef::of_kind(
        text_or(at!(target.api_version), "apps/v1"),
        text(at!(target.kind)),
        namespace,
        text(at!(target.name)),
    );
    let spec = match (target.group(), &*target.kind) {
        ("apps", "Deployment") => snapshot
            .get::<Deployment>(namespace, &target.name)?
            .map(|workload| at!(workload.spec.template.spec)),
        ("apps", "StatefulSet") => snapshot
            .get::<StatefulSet>(namespace, &target.name)?
            .map(|workload| at!(workload.spec.template.spec)),
        _ => Some(None),
    };
    let Some(spec) = spec else {
        return Ok(Finding::failing(
            Reason::FailedGetScale,
            format!("cannot scale {target}, which does not exist"),
        )
        .remedy("correct scaleTargetRef, or delete the autoscaler")
        .choice(Script::patch(
            &autoscaler.reference(),
            &json!({"spec": {"scaleTargetRef": {"name": "<name>"}}}),
        ))
        .suspect(autoscaler.reference(), &["scaleTargetRef"])
        .suspect(target, &[]));
    };
    let failed = ["AbleToScale", "ScalingActive"]
        .into_iter()
        .find_map(|name| condition!(autoscaler, name).filter(|condition| condition.status == "False"));
    let Some(failed) = failed.filter(|&failed| text(at!(failed.reason)) != "ScalingDisabled") else {
        let limit =
            condition!(autoscaler, "ScalingLimited").filter(|limit| limit.status == "True").or(failed);
        return Ok(scaling(snapshot, autoscaler, &target, limit));
    };
    let (reason, message) = (text(at!(failed.reason)), text(at!(failed.message)));
    // A LimitRange may supply the requests, in which case only metrics are missing.
    let has_defaults = !message.contains("missing request")
        && snapshot.names::<LimitRange>(namespace).is_ok_and(|names| !names.is_empty());
    if let Some((container, resource)) = missing_request(autoscaler, spec).filter(|_| !has_defaults) {
        return Ok(Finding::failing(
            Reason::reported(reason),
            format!(
                "cannot compute utilization: container {container} of {target} has no {resource} request"
            ),
        )
        .remedy("set the request, of which utilization is a percentage")
        .with_impacts([Impact::ReplacePods(target.clone()), Impact::ScaleDown(target.clone())])
        .choice(kubectl!(
            namespace,
            "set resources",
            target,
            "-c",
            container,
            "--requests" = format!("{resource}=<{resource}>")
        ))
        .suspect(target, &["resources"]));
    }
    let is_resource = reason.ends_with("ResourceMetric");
    Ok(Finding::failing(Reason::reported(reason), format!("cannot scale: {message}"))
        .remedy(match reason.ends_with("Metric") {
            true if is_resource => "check that the Pods are ready and appear in kubectl top pod",
            true => "install or repair the adapter that serves this metric",
            false => "correct the autoscaler as the error demands",
        })
        .because(is_resource.then_some(Link::Object(target)))
        .once_overdue(!is_resource || snapshot.age(at!(failed.last_transition_time)) > METRICS_DELAY))
}

/// The finding for an autoscaler that works.
fn scaling(
    snapshot: &Snapshot,
    autoscaler: &HorizontalPodAutoscaler,
    target: &ObjectRef,
    limit: Option<&HorizontalPodAutoscalerCondition>,
) -> Finding {
    let says = format!(
        "wants {} replicas of {target}; maxReplicas is {}",
        number(at!(autoscaler.status.desired_replicas)),
        number(at!(autoscaler.spec.max_replicas))
    );
    // With equal bounds, the number of replicas is fixed on purpose.
    let is_capped = text(at!(limit.reason)) == "TooManyReplicas"
        && number(at!(autoscaler.spec.min_replicas)) < number(at!(autoscaler.spec.max_replicas));
    let (metrics, doubt) = readings(autoscaler);
    let finding = match is_capped {
        true => Finding::failing(Reason::TooManyReplicas, format!("holds {target} at maxReplicas"))
            .details([says])
            .details(metrics)
            .remedy(doubt.unwrap_or_else(|| {
                "check the target and the Pods' requests; raise maxReplicas only if the load is real"
                    .to_owned()
            }))
            .suspect(target.clone(), &["resources"])
            .choice(kubectl!(autoscaler.namespace(), "edit", autoscaler.reference()))
            .suspect(autoscaler.reference(), &["spec"])
            .once_overdue(snapshot.is_focused() || snapshot.age(at!(limit.last_transition_time)) > 2 * GRACE),
        false => Finding::healthy(says),
    };
    finding.details(at!(limit.message))
}

/// Each metric's current value and target, and the advice if they point to a mistake and not to load.
fn readings(autoscaler: &HorizontalPodAutoscaler) -> (Vec<String>, Option<String>) {
    let (object, mut lines, mut doubt) = (json!(autoscaler), Vec::new(), None);
    for metric in object.field("spec").list("metrics") {
        let kinds = ["resource", "containerResource", "pods", "object", "external"];
        let Some(kind) = kinds.into_iter().find(|kind| metric.has(kind)) else { continue };
        let name = metric_name(metric.field(kind));
        let statuses = object.field("status").list("currentMetrics");
        let status = statuses.iter().map(|status| status.field(kind)).find(|own| metric_name(own) == name);
        let (target, current) = (metric.field(kind).field("target"), status.map(|own| own.field("current")));
        let Some(wanted) = target.int("averageUtilization") else {
            let field = if target.has("averageValue") { "averageValue" } else { "value" };
            let now = current.map_or("unknown", |current| current.text(field));
            lines.push(format!("{name} is {now}, against a target of {}", target.text(field)));
            continue;
        };
        let Some(now) = current.and_then(|current| current.int("averageUtilization")) else {
            lines.push(format!("{name} has a target of {wanted}% of the request"));
            continue;
        };
        lines.push(format!("{name} is at {now}% of the request, against a target of {wanted}%"));
        if now > wanted && wanted <= LOW_TARGET {
            doubt = Some(format!(
                "the {name} target of {wanted}% is so low that idle Pods exceed it: try one near 70%"
            ));
        } else if now > wanted && now >= HIGH_UTILIZATION && doubt.is_none() {
            doubt = Some(format!(
                "if the load is real, raise maxReplicas; raise the request only if idle Pods use this much \
                 {name}, since that adds no replica"
            ));
        }
    }
    (lines, doubt)
}

fn metric_name(source: &Value) -> &str {
    if source.has("metric") { source.field("metric").text("name") } else { source.text("name") }
}

fn missing_request<'a>(
    autoscaler: &'a HorizontalPodAutoscaler,
    spec: Option<&'a PodSpec>,
) -> Option<(&'a str, &'a str)> {
    let metrics = items(at!(autoscaler.spec.metrics)).filter_map(|metric| at!(metric.resource));
    metrics.filter(|metric| metric.target.type_ == "Utilization").find_map(|metric| {
        // A request defaults to the limit.
        let container = items(at!(spec.containers)).find(|&container| {
            [at!(container.resources.requests), at!(container.resources.limits), at!(spec.resources.requests)]
                .into_iter()
                .all(|list| lookup(list, &metric.name).is_none())
        })?;
        Some((&*container.name, &*metric.name))
    })
}
