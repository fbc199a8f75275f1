//! One metric of a HorizontalPodAutoscaler in the shapes of `autoscaling/v1` and `v2`.

use api::Object;
use api::json::Fields;
use serde_json::{Value, json};

/// Whether a metric is an item of `spec.metrics` or of `status.currentMetrics`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Spec,
    Status,
}

/// A field of a metric source: its name in v1, and its dotted path in v2.
type Renamed = (&'static str, &'static str);

const SOURCES: [&str; 5] = ["object", "pods", "resource", "containerResource", "external"];

pub(super) fn to_v1(metric: &Value, side: Side) -> Value {
    let mut converted = Object::default();
    converted.set("type", metric.text("type"));
    for source in SOURCES.into_iter().filter(|source| metric.has(source)) {
        converted.set(source, json!({}));
        for &(v1, v2) in identity(source).iter().chain(values(source, side)) {
            let found = v2.split('.').fold(metric.field(source), |value, step| value.field(step));
            if let Some(value) = or_zero(found, source, v1) {
                converted.set_at(&[source, v1], value);
            }
        }
    }
    converted.into_value()
}

/// The metric in v2, without the type of its target: see [`set_target_type`].
pub(super) fn to_v2(metric: &Value, side: Side) -> Value {
    let mut converted = Object::default();
    converted.set("type", metric.field("type").clone());
    for source in SOURCES.into_iter().filter(|source| metric.has(source)) {
        converted.set(source, json!({}));
        for &(v1, v2) in identity(source).iter().chain(values(source, side)) {
            if let Some(value) = or_zero(metric.field(source).field(v1), source, v1) {
                let path: Vec<&str> = std::iter::once(source).chain(v2.split('.')).collect();
                converted.set_at(&path, value);
            }
        }
    }
    converted.into_value()
}

/// v1 has no type of target: it follows from the values. Quantities must be canonical.
pub(super) fn set_target_type(metric: &mut Value) {
    for source in SOURCES {
        let target = metric.get_mut(source).and_then(|source| source.get_mut("target"));
        let Some(target) = target.and_then(Value::as_object_mut) else { continue };
        let kind = match source {
            "object" if !target.has("averageValue") => "Value",
            "external" if target.has("value") => "Value",
            "resource" | "containerResource" if target.has("averageUtilization") => "Utilization",
            _ => "AverageValue",
        };
        // v1 cannot omit this value, and validation refuses a zero.
        if source == "object" && kind == "AverageValue" && target.text("value") == "0" {
            target.remove("value");
        }
        target.insert("type".into(), kind.into());
    }
}

/// The fields that say what is measured.
fn identity(source: &str) -> &'static [Renamed] {
    match source {
        "object" => {
            &[("target", "describedObject"), ("metricName", "metric.name"), ("selector", "metric.selector")]
        }
        "pods" => &[("metricName", "metric.name"), ("selector", "metric.selector")],
        "external" => &[("metricName", "metric.name"), ("metricSelector", "metric.selector")],
        "resource" => &[("name", "name")],
        _ => &[("name", "name"), ("container", "container")],
    }
}

/// The fields that hold target or current values.
fn values(source: &str, side: Side) -> &'static [Renamed] {
    match (side, source) {
        (Side::Spec, "object") => &[("targetValue", "target.value"), ("averageValue", "target.averageValue")],
        (Side::Spec, "pods") => &[("targetAverageValue", "target.averageValue")],
        (Side::Spec, "external") => {
            &[("targetValue", "target.value"), ("targetAverageValue", "target.averageValue")]
        }
        (Side::Spec, _) => &[
            ("targetAverageUtilization", "target.averageUtilization"),
            ("targetAverageValue", "target.averageValue"),
        ],
        (Side::Status, "object") => {
            &[("currentValue", "current.value"), ("averageValue", "current.averageValue")]
        }
        (Side::Status, "pods") => &[("currentAverageValue", "current.averageValue")],
        (Side::Status, "external") => {
            &[("currentValue", "current.value"), ("currentAverageValue", "current.averageValue")]
        }
        (Side::Status, _) => &[
            ("currentAverageUtilization", "current.averageUtilization"),
            ("currentAverageValue", "current.averageValue"),
        ],
    }
}

/// The value, or zero for an absent quantity that v1 cannot omit.
fn or_zero(value: &Value, source: &str, v1: &str) -> Option<Value> {
    if !value.is_null() {
        return Some(value.clone());
    }
    let is_required = matches!(
        (source, v1),
        ("object", "targetValue")
            | ("pods", "targetAverageValue")
            | ("object" | "external", "currentValue")
            | ("pods" | "resource" | "containerResource", "currentAverageValue")
    );
    is_required.then(|| Value::from("0"))
}
