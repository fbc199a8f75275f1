//! Horizontal pod autoscalers: `autoscaling/v1` is a view of the stored v2 form.
//! What v1 has no field for travels in its annotations, as upstream does it.

mod conversion;
mod metrics;
#[cfg(test)]
mod tests;

use api::schema::StructId;
use api::{ErrorList, Object};
use jiff::Timestamp;
use serde_json::Value;

use super::{cells, defaults, scaling};
use crate::fields::{default_to, object_at};
use crate::{Part, Strategy, metadata, tables};
use api::json::Fields;

/// The behaviour of `autoscaling/v2`.
pub(super) struct Autoscaler(pub(super) StructId);
/// The behaviour of `autoscaling/v1`.
pub(super) struct AutoscalerV1(pub(super) StructId);

impl Strategy for Autoscaler {
    fn default(&self, object: &mut Object) {
        conversion::take_annotations(object, &conversion::ANNOTATIONS);
        defaults::autoscaler(object);
    }

    fn prepare_create(&self, object: &mut Object) {
        metadata::reset_status(&tables::schema(), self.0, object);
    }

    fn validate_create(&self, object: &Object) -> ErrorList {
        scaling::autoscaler(object, None)
    }

    fn validate_update(&self, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
        scaling::autoscaler_update(part, new, old)
    }

    fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        row(object, now)
    }
}

impl AutoscalerV1 {
    fn stored(&self, object: &Object) -> Object {
        let mut stored = object.clone();
        self.to_stored(&mut stored);
        stored
    }
}

impl Strategy for AutoscalerV1 {
    fn default(&self, object: &mut Object) {
        if let Some(spec) = object_at(object.as_map_mut(), "spec") {
            default_to(spec, "minReplicas", 1);
        }
        // The field manager and admission see what upstream's internal version can hold.
        conversion::to_v2(object);
        conversion::to_v1(object);
    }

    fn prepare_create(&self, object: &mut Object) {
        conversion::take_annotations(object, &conversion::STATUS_ANNOTATIONS);
        metadata::reset_status(&tables::schema(), self.0, object);
    }

    fn prepare_update(&self, part: Part<'_>, new: &mut Object, old: &Object) {
        metadata::keep_other_parts(part, new, old);
        let kept =
            if part == Part::Main { conversion::STATUS_ANNOTATIONS } else { conversion::SPEC_ANNOTATIONS };
        conversion::take_annotations(new, &kept);
        for name in kept {
            if let Some(text) = old.annotation(name) {
                new.set_at(&["metadata", "annotations", name], text);
            }
        }
    }

    fn validate_create(&self, object: &Object) -> ErrorList {
        scaling::autoscaler(&self.stored(object), None)
    }

    fn validate_update(&self, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
        scaling::autoscaler_update(part, &self.stored(new), &self.stored(old))
    }

    fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        row(&self.stored(object), now)
    }

    fn from_stored(&self, object: &mut Object) {
        conversion::to_v1(object);
    }

    fn to_stored(&self, object: &mut Object) {
        conversion::to_v2(object);
    }

    fn converts(&self) -> bool {
        true
    }
}

/// The row of a stored object.
fn row(object: &Object, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (object.field("spec"), object.field("status"));
    let target = spec.field("scaleTargetRef");
    let number = |of: &Value, name: &str| of.int(name).unwrap_or_default();
    let least = spec.int("minReplicas").map_or_else(|| "<unset>".to_owned(), |least| least.to_string());
    vec![
        object.name().into(),
        format!("{}/{}", target.text("kind"), target.text("name")).into(),
        targets(spec.list("metrics"), status.list("currentMetrics")).into(),
        least.into(),
        number(spec, "maxReplicas").into(),
        number(status, "currentReplicas").into(),
        metadata::age(object, now).into(),
    ]
}

/// Observed and wanted values, two metrics at most.
fn targets(specs: &[Value], statuses: &[Value]) -> String {
    if specs.is_empty() {
        return "<none>".to_owned();
    }
    let all: Vec<String> =
        specs.iter().enumerate().map(|(index, spec)| metric(spec, statuses.get(index))).collect();
    match all.len() {
        0..=2 => all.join(", "),
        count => format!("{} + {} more...", all[..2].join(", "), count - 2),
    }
}

fn metric(spec: &Value, status: Option<&Value>) -> String {
    let source = match spec.text("type") {
        "External" => "external",
        "Pods" => "pods",
        "Object" => "object",
        "Resource" => "resource",
        "ContainerResource" => "containerResource",
        _ => return "<unknown type>".to_owned(),
    };
    let target = spec.field(source).field("target");
    let null = Value::Null;
    let current = status.unwrap_or(&null).field(source).field("current");
    let average = cells::or(current.text("averageValue"), "<unknown>");
    let of_resource = source.to_lowercase().ends_with("resource");
    let name = spec.field(source).text("name");
    if target.has("averageValue") {
        let wanted = target.text("averageValue");
        return match source {
            "pods" => format!("{average}/{wanted}"),
            _ if of_resource => format!("{name}: {average}/{wanted}"),
            _ => format!("{average}/{wanted} (avg)"),
        };
    }
    if of_resource {
        let percent = |of: &Value, none: &str| {
            of.int("averageUtilization").map_or_else(|| none.to_owned(), |value| format!("{value}%"))
        };
        return format!("{name}: {}/{}", percent(current, "<unknown>"), percent(target, "<auto>"));
    }
    format!("{}/{}", cells::or(current.text("value"), "<unknown>"), target.text("value"))
}
