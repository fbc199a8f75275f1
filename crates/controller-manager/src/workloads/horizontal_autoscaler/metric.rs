//! What one metric of an autoscaler calls for.

use std::collections::BTreeMap;

use api::Quantity;
use api::openapi::apimachinery::pkg::api::resource::Quantity as Text;
use api::types::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, MetricIdentifier, MetricSpec, MetricStatus,
    MetricTarget, MetricValueStatus, ObjectMetricStatus, PodsMetricStatus, ResourceMetricStatus,
};

use super::metrics;
use super::usage::{Fleet, Found, Goal, requests};
use crate::informers::live_queries::Answer;

/// The size that a metric calls for.
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// The metric in words.
    pub(super) name: String,
    pub(super) status: MetricStatus,
}

/// Why a metric calls for nothing: a reason for machines, and for people.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Unable {
    pub(super) reason: &'static str,
    pub(super) message: String,
    /// What failed, for people.
    pub(super) what: String,
}

/// What fails when a metric cannot be had.
fn attempt(spec: &MetricSpec) -> String {
    let what = match (&spec.resource, &spec.container_resource, &spec.external) {
        (Some(source), _, _) => format!("{} resource metric value", source.name),
        (_, Some(source), _) => format!("{} container metric value", source.container),
        (_, _, Some(source)) => {
            let name = &source.metric.name;
            let again = match source.target.average_value {
                Some(_) => format!("{name} external metric"),
                None => format!("external metric {name}"),
            };
            format!("{name} external metric value: failed to get {again}")
        }
        _ if spec.pods.is_some() => "pods metric value".to_owned(),
        _ => "object metric value".to_owned(),
    };
    format!("failed to get {what}")
}

/// The reason that goes with a kind of metric.
fn reason(spec: &MetricSpec) -> &'static str {
    match spec.type_.as_str() {
        "Resource" => "FailedGetResourceMetric",
        "ContainerResource" => "FailedGetContainerResourceMetric",
        "Pods" => "FailedGetPodsMetric",
        "Object" => "FailedGetObjectMetric",
        "External" => "FailedGetExternalMetric",
        _ => "InvalidMetricSourceType",
    }
}

/// What a metric calls for; `shared` is the number of pods that share an average.
pub(super) fn propose(
    spec: &MetricSpec,
    answer: Option<&Answer>,
    fleet: &Fleet<'_>,
    shared: i32,
) -> Result<Proposal, Unable> {
    let found = match spec.type_.as_str() {
        "Resource" | "ContainerResource" => of_resource(spec, answer, fleet),
        "Pods" => of_pods(spec, answer, fleet),
        "Object" => of_object(spec, answer, fleet, shared),
        "External" => of_outside(spec, answer, fleet, shared),
        kind => Err(format!("unknown metric source type {kind:?}")),
    };
    found.map_err(|message| Unable { reason: reason(spec), message, what: attempt(spec) })
}

/// What one of the metrics APIs said; in words, why it said nothing.
fn said<'a>(answer: Option<&'a Answer>, what: &str, api: &str) -> Result<&'a serde_json::Value, String> {
    match answer.map(|answer| &**answer) {
        Some(Ok(value)) if value["items"].as_array().is_none_or(Vec::is_empty) => {
            Err(format!("unable to get {what}: no metrics returned from {api} metrics API"))
        }
        Some(Ok(value)) => Ok(value),
        Some(Err(status)) => {
            Err(format!("unable to get {what}: unable to fetch metrics from {api} metrics API: {status}"))
        }
        None => Err(format!("unable to get {what}: no metrics API is registered for it")),
    }
}

fn millis(quantity: &Text) -> i64 {
    Quantity::try_from(quantity).map_or(0, Quantity::millis)
}

fn amount(thousandths: i64, is_binary: bool) -> Text {
    let is_whole = thousandths % 1000 == 0;
    Text::from(if is_binary && is_whole {
        Quantity::from_bytes(thousandths / 1000)
    } else {
        Quantity::from_millis(thousandths)
    })
}

fn average(found: Found, is_binary: bool) -> MetricValueStatus {
    MetricValueStatus {
        average_utilization: found.utilization,
        average_value: Some(amount(found.usage, is_binary)),
        value: None,
    }
}

fn status(spec: &MetricSpec) -> MetricStatus {
    MetricStatus { type_: spec.type_.clone(), ..MetricStatus::default() }
}

fn of_resource(spec: &MetricSpec, answer: Option<&Answer>, fleet: &Fleet<'_>) -> Result<Proposal, String> {
    let (name, container, target) = match (&spec.resource, &spec.container_resource) {
        (_, Some(source)) if spec.type_ == "ContainerResource" => {
            (&source.name, source.container.as_str(), &source.target)
        }
        (Some(source), _) => (&source.name, "", &source.target),
        _ => return Err("invalid resource metric source".to_owned()),
    };
    let kind = if target.average_value.is_some() { "usage" } else { "utilization" };
    let failed = |why: String| format!("failed to get {name} {kind}: {why}");
    let measured = said(answer, &format!("metrics for resource {name}"), "resource").map_err(failed)?;
    let samples = metrics::of_resource(measured, name, container);
    let (goal, requests, what) = match (&target.average_value, target.average_utilization) {
        (Some(value), _) => (Goal::Amount(millis(value)), Ok(BTreeMap::new()), "resource"),
        (None, Some(percent)) => {
            let requests = requests(fleet.pods, container, name);
            let what = if container.is_empty() {
                "resource utilization (percentage of request)"
            } else {
                "container resource utilization (percentage of request)"
            };
            (Goal::Percent(percent), requests, what)
        }
        _ => {
            let text = "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set";
            return Err(text.to_owned());
        }
    };
    let found = fleet.by_pods(samples, name == "cpu", goal, requests).map_err(failed)?;
    let current = average(found, name == "memory");
    let mut told = status(spec);
    if container.is_empty() {
        told.resource = Some(ResourceMetricStatus { name: name.clone(), current });
    } else {
        let container = container.to_owned();
        told.container_resource =
            Some(ContainerResourceMetricStatus { name: name.clone(), container, current });
    }
    Ok(Proposal { replicas: found.replicas, name: format!("{name} {what}"), status: told })
}

fn of_pods(spec: &MetricSpec, answer: Option<&Answer>, fleet: &Fleet<'_>) -> Result<Proposal, String> {
    let source = spec.pods.as_ref().ok_or("invalid pods metric source")?;
    let name = &source.metric.name;
    let measured = said(answer, &format!("metric {name}"), "custom")?;
    let goal =
        source.target.average_value.as_ref().ok_or("invalid pods metric source: no average value target")?;
    let goal = Goal::Amount(millis(goal));
    let found = fleet.by_pods(metrics::of_pods(measured), false, goal, Ok(BTreeMap::new()))?;
    let current = average(found, false);
    let pods = Some(PodsMetricStatus { metric: source.metric.clone(), current });
    let status = MetricStatus { pods, ..status(spec) };
    Ok(Proposal { replicas: found.replicas, name: format!("pods metric {name}"), status })
}

/// What a single value calls for, alone or shared by the pods.
fn of_value(
    value: i64,
    target: &MetricTarget,
    fleet: &Fleet<'_>,
    shared: i32,
) -> Result<(i32, MetricValueStatus), String> {
    if let Some(average) = &target.average_value {
        let found = fleet.by_share(value, millis(average), shared);
        let average_value = Some(amount(found.usage, false));
        return Ok((found.replicas, MetricValueStatus { average_value, ..MetricValueStatus::default() }));
    }
    let wanted = target
        .value
        .as_ref()
        .ok_or("invalid metric source: neither a value target nor an average value target was set")?;
    let found = fleet.by_value(value, millis(wanted))?;
    let value = Some(amount(found.usage, false));
    Ok((found.replicas, MetricValueStatus { value, ..MetricValueStatus::default() }))
}

/// A metric with its selector, as upstream prints both.
fn external(metric: &MetricIdentifier) -> String {
    let Some(selector) = &metric.selector else { return format!("external metric {}(nil)", metric.name) };
    let labels = selector.match_labels.iter().flatten().map(|(label, value)| format!("{label}: {value},"));
    let expressions = selector.match_expressions.iter().flatten().map(|one| {
        let values = one.values.as_deref().unwrap_or_default().join(" ");
        format!("LabelSelectorRequirement{{Key:{},Operator:{},Values:[{values}],}},", one.key, one.operator)
    });
    format!(
        "external metric {}(&LabelSelector{{MatchLabels:map[string]string{{{}}},MatchExpressions:[]LabelSelectorRequirement{{{}}},}})",
        metric.name,
        labels.collect::<String>(),
        expressions.collect::<String>()
    )
}

fn of_object(
    spec: &MetricSpec,
    answer: Option<&Answer>,
    fleet: &Fleet<'_>,
    shared: i32,
) -> Result<Proposal, String> {
    let source = spec.object.as_ref().ok_or("invalid object metric source")?;
    let (name, object) = (&source.metric.name, &source.described_object);
    let what = format!("metric {name}: on {} {}", object.kind, object.name);
    let answer = said(answer, &what, "custom")?;
    let results = answer["items"].as_array().map_or(0, Vec::len);
    if results > 1 {
        return Err(format!(
            "unable to get {what}: the custom metrics API server returned {results} results when we asked for exactly one"
        ));
    }
    let value = metrics::total(answer).ok_or(format!("unable to get {what}: no value"))?;
    let (replicas, current) = of_value(value, &source.target, fleet, shared)?;
    let told =
        ObjectMetricStatus { current, described_object: object.clone(), metric: source.metric.clone() };
    let status = MetricStatus { object: Some(told), ..status(spec) };
    let name = match source.target.average_value {
        Some(_) => external(&source.metric),
        None => format!("{} metric {name}", object.kind),
    };
    Ok(Proposal { replicas, name, status })
}

fn of_outside(
    spec: &MetricSpec,
    answer: Option<&Answer>,
    fleet: &Fleet<'_>,
    shared: i32,
) -> Result<Proposal, String> {
    let source = spec.external.as_ref().ok_or("invalid external metric source")?;
    let name = &source.metric.name;
    let what = format!("external metric {name}");
    let value =
        metrics::total(said(answer, &what, "external")?).ok_or(format!("unable to get {what}: no value"))?;
    let (replicas, current) = of_value(value, &source.target, fleet, shared)?;
    let told = ExternalMetricStatus { current, metric: source.metric.clone() };
    let status = MetricStatus { external: Some(told), ..status(spec) };
    Ok(Proposal { replicas, name: external(&source.metric), status })
}
