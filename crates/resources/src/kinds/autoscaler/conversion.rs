//! Conversion between `autoscaling/v1` and `v2`, after `pkg/apis/autoscaling/v1/conversion.go`.
//!
//! Server-side apply converts partial objects, so any field may be absent.

use api::Object;
use api::json::Fields;
use serde_json::{Map, Value, json};

use super::metrics::{self, Side};
use crate::fields::{default_to, object_at, object_in};
use crate::tables;

pub(super) const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
pub(super) const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
pub(super) const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
pub(super) const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";

/// The annotations that are part of the spec in v1.
pub(super) const SPEC_ANNOTATIONS: [&str; 2] = [METRICS, BEHAVIOR];
/// The annotations that are part of the status in v1.
pub(super) const STATUS_ANNOTATIONS: [&str; 2] = [CURRENT_METRICS, CONDITIONS];
/// The round-trip annotations, which are never stored.
pub(super) const ANNOTATIONS: [&str; 6] = [
    METRICS,
    BEHAVIOR,
    CURRENT_METRICS,
    CONDITIONS,
    "autoscaling.alpha.kubernetes.io/scale-down-tolerance",
    "autoscaling.alpha.kubernetes.io/scale-up-tolerance",
];

const DEFAULT_CPU_UTILIZATION: i64 = 80;
/// The order in which Go writes the fields of the structs in the annotations.
const FIELD_ORDER: &[&str] = &[
    "type",
    "status",
    "lastTransitionTime",
    "reason",
    "message",
    "target",
    "kind",
    "name",
    "apiVersion",
    "metricName",
    "metricSelector",
    "targetValue",
    "currentValue",
    "targetAverageUtilization",
    "currentAverageUtilization",
    "targetAverageValue",
    "currentAverageValue",
    "selector",
    "averageValue",
    "container",
    "matchLabels",
    "matchExpressions",
    "ScaleUp",
    "ScaleDown",
    "StabilizationWindowSeconds",
    "SelectPolicy",
    "Policies",
    "Tolerance",
    "Type",
    "Value",
    "PeriodSeconds",
];

/// Removes the named annotations and returns them.
pub(super) fn take_annotations(object: &mut Object, names: &[&str]) -> Map<String, Value> {
    let mut taken = Map::new();
    for &name in names {
        if let Some(text) = object.remove_at(&["metadata", "annotations", name]) {
            taken.insert(name.to_owned(), text);
        }
    }
    if !taken.is_empty() && object.annotations().is_some_and(Map::is_empty) {
        object.remove_at(&["metadata", "annotations"]);
    }
    taken
}

pub(super) fn to_v1(object: &mut Object) {
    object.set("apiVersion", "autoscaling/v1");
    take_annotations(object, &ANNOTATIONS);
    let mut annotations: Vec<(&str, Value)> = Vec::new();
    if let Some(spec) = object_in(object.as_map_mut(), "spec") {
        let all = take_list(spec, "metrics");
        if let Some(percent) = all.iter().find_map(|metric| cpu_utilization(metric, "target")) {
            spec.insert("targetCPUUtilizationPercentage".into(), percent.into());
        }
        let others = all.iter().filter(|metric| cpu_utilization(metric, "target").is_none());
        annotations.push((METRICS, others.map(|metric| metrics::to_v1(metric, Side::Spec)).collect()));
        if let Some(behavior) = spec.remove("behavior").filter(Value::is_object) {
            // Earlier releases stored the annotation's own spelling.
            annotations.push((BEHAVIOR, internal_behavior(&uncapitalized(behavior))));
        }
    }
    if let Some(status) = object_in(object.as_map_mut(), "status") {
        let all = take_list(status, "currentMetrics");
        if let Some(percent) = all.iter().rev().find_map(|metric| cpu_utilization(metric, "current")) {
            status.insert("currentCPUUtilizationPercentage".into(), percent.into());
        }
        annotations
            .push((CURRENT_METRICS, all.iter().map(|metric| metrics::to_v1(metric, Side::Status)).collect()));
        annotations.push((CONDITIONS, Value::Array(take_list(status, "conditions"))));
        default_to(status, "currentReplicas", 0);
    }
    for (name, value) in annotations {
        if !value.as_array().is_some_and(Vec::is_empty) {
            object.set_at(&["metadata", "annotations", name], go_json(&value));
        }
    }
}

/// An annotation that cannot be decoded is dropped, as upstream drops it.
pub(super) fn to_v2(object: &mut Object) {
    object.set("apiVersion", "autoscaling/v2");
    let annotations = take_annotations(object, &ANNOTATIONS);
    let parsed = |name: &str| serde_json::from_str::<Value>(annotations.text(name)).ok();
    if let Some(spec) = object_at(object.as_map_mut(), "spec") {
        let others = parsed(METRICS)
            .and_then(|list| decode_list(&list, "MetricSpec", |one| metrics::to_v2(one, Side::Spec)));
        let mut all = others.unwrap_or_default();
        all.iter_mut().for_each(metrics::set_target_type);
        let percent = spec.remove("targetCPUUtilizationPercentage").and_then(|percent| percent.as_i64());
        // Upstream has this default in the conversion, where all metrics are known.
        if let Some(percent) = percent.or(all.is_empty().then_some(DEFAULT_CPU_UTILIZATION)) {
            let target = json!({"type": "Utilization", "averageUtilization": percent});
            all.push(json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}));
        }
        spec.insert("metrics".into(), Value::Array(all));
        let behavior =
            parsed(BEHAVIOR).and_then(|one| decode(uncapitalized(one), "HorizontalPodAutoscalerBehavior"));
        if let Some(behavior) = behavior.filter(|one| one.has("scaleUp") || one.has("scaleDown")) {
            spec.insert("behavior".into(), behavior);
        }
    }
    let current = parsed(CURRENT_METRICS)
        .and_then(|list| decode_list(&list, "MetricStatus", |one| metrics::to_v2(one, Side::Status)));
    let conditions = parsed(CONDITIONS)
        .and_then(|list| decode_list(&list, "HorizontalPodAutoscalerCondition", Value::clone));
    if object.has("status") || current.is_some() || conditions.is_some() {
        status_to_v2(object, current, conditions.unwrap_or_default());
    }
}

fn status_to_v2(object: &mut Object, current: Option<Vec<Value>>, conditions: Vec<Value>) {
    let Some(status) = object_at(object.as_map_mut(), "status") else { return };
    let percent = status.remove("currentCPUUtilizationPercentage").and_then(|percent| percent.as_i64());
    let cpu = percent.map(|percent| {
        json!({"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": percent}}})
    });
    // The annotation has the CPU metric too, with its raw value.
    let current = current.unwrap_or_else(|| cpu.into_iter().collect());
    status.insert(
        "currentMetrics".into(),
        if current.is_empty() { Value::Null } else { Value::Array(current) },
    );
    if !conditions.is_empty() {
        status.insert("conditions".into(), Value::Array(conditions));
    }
    if status.int("currentReplicas") == Some(0) {
        status.remove("currentReplicas");
    }
}

fn take_list(map: &mut Map<String, Value>, name: &str) -> Vec<Value> {
    match map.remove(name) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// The percentage of a v2 metric that v1 has a field for; `values` is `target` or `current`.
fn cpu_utilization(metric: &Value, values: &str) -> Option<i64> {
    let resource = metric.field("resource");
    let is_cpu = metric.text("type") == "Resource" && resource.text("name") == "cpu";
    resource.field(values).int("averageUtilization").filter(|_| is_cpu)
}

/// The value as the struct `name` of v2, if its types fit.
fn decode(mut value: Value, name: &str) -> Option<Value> {
    let schema = tables::schema();
    let shape = schema.find(&format!("autoscaling/v2.{name}"))?;
    api::schema::conform(&schema, shape, value.as_object_mut()?).ok()?;
    Some(value)
}

fn decode_list(list: &Value, name: &str, convert: fn(&Value) -> Value) -> Option<Vec<Value>> {
    let items = list.as_array().filter(|items| items.iter().all(Value::is_object))?;
    items.iter().map(|item| decode(convert(item), name)).collect()
}

/// The behavior annotation holds upstream's internal type, which has no JSON tags.
fn internal_behavior(behavior: &Value) -> Value {
    let policy = |one: &Value| json!({"Type": one.field("type"), "Value": one.field("value"), "PeriodSeconds": one.field("periodSeconds")});
    let rules = |name: &str| {
        let rules = behavior.field(name);
        let policies: Option<Vec<Value>> =
            rules.field("policies").as_array().map(|all| all.iter().map(policy).collect());
        rules.is_object().then(|| {
            json!({
                "StabilizationWindowSeconds": rules.field("stabilizationWindowSeconds"),
                "SelectPolicy": rules.field("selectPolicy"),
                "Policies": policies,
                "Tolerance": rules.field("tolerance"),
            })
        })
    };
    json!({"ScaleUp": rules("scaleUp"), "ScaleDown": rules("scaleDown")})
}

/// Go decodes `ScaleUp` and `scaleUp` alike.
fn uncapitalized(value: Value) -> Value {
    match value {
        Value::Array(items) => Value::Array(items.into_iter().map(uncapitalized).collect()),
        Value::Object(fields) => {
            let mut renamed = Map::new();
            for (mut name, value) in fields {
                if let Some(first) = name.get_mut(..1) {
                    first.make_ascii_lowercase();
                }
                renamed.insert(name, uncapitalized(value));
            }
            Value::Object(renamed)
        }
        other => other,
    }
}

/// JSON as Go writes it: clients compare the annotations as text.
fn go_json(value: &Value) -> String {
    in_field_order(value).replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

fn in_field_order(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(in_field_order).collect();
            format!("[{}]", items.join(","))
        }
        Value::Object(map) => {
            let mut fields: Vec<(&String, &Value)> = map.iter().collect();
            fields.sort_by_key(|field| {
                FIELD_ORDER.iter().position(|name| *name == field.0.as_str()).unwrap_or(usize::MAX)
            });
            let mut texts = Vec::new();
            for (name, value) in fields {
                let text = if name == "matchLabels" { value.to_string() } else { in_field_order(value) };
                texts.push(format!("{}:{text}", Value::from(name.as_str())));
            }
            format!("{{{}}}", texts.join(","))
        }
        other => other.to_string(),
    }
}
