//! Rules for horizontal pod autoscalers (`ValidateHorizontalPodAutoscaler`), in their
//! stored form.

use api::{ErrorList, Object, Path, Quantity};
use serde_json::Value;

use super::pod::resources::container_resource_name;
use crate::kinds::quantities::quantity;
use crate::report::Report;
use crate::{Part, metadata};
use api::json::Fields;
use api::names;

const METRICS: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];
/// The fields that say what is measured, in the order in which they are looked at.
const SOURCES: [&str; 5] = ["object", "external", "pods", "resource", "containerResource"];
/// In seconds.
const LONGEST_WINDOW: i64 = 3600;
const LONGEST_PERIOD: i64 = 1800;

/// Rules for an autoscaler, and for a change of one.
pub(super) fn autoscaler(new: &Object, old: Option<&Object>) -> ErrorList {
    let mut errors = ErrorList::new();
    let (spec, path) = (new.field("spec"), Path::new("spec"));
    let before = old.map(|old| old.field("spec"));
    let fewest = i64::from(before.and_then(|spec| spec.int("minReplicas")) != Some(0));
    let (least, most) = (spec.int("minReplicas"), spec.int("maxReplicas").unwrap_or_default());
    if let Some(least) = least.filter(|least| *least < fewest) {
        let detail = format!("must be greater than or equal to {fewest}");
        errors.invalid(&path.child("minReplicas"), least, detail);
    }
    let at = path.child("maxReplicas");
    match most {
        0 => errors.required(&at, "must be set and greater than 0"),
        ..0 => errors.invalid(&at, most, "must be greater than or equal to 1"),
        _ => {}
    }
    if least.is_some_and(|least| most < least) {
        errors.invalid(&at, most, "must be greater than or equal to `minReplicas`");
    }
    // What was wrong before may stay.
    let was_wrong = before.is_some_and(|spec| wrong_version(spec.field("scaleTargetRef"), true).is_some());
    let needs_group =
        (!was_wrong).then(|| spec.field("scaleTargetRef").text("kind") != "ReplicationController");
    reference(spec.field("scaleTargetRef"), needs_group, &path.child("scaleTargetRef"), &mut errors);
    let (metrics, at) = (spec.list("metrics"), path.child("metrics"));
    for (index, one) in metrics.iter().enumerate() {
        metric(one, &at.index(index), &mut errors);
    }
    let can_wake = metrics.iter().any(|one| matches!(one.text("type"), "Object" | "External"));
    if least == Some(0) && !can_wake {
        let detail =
            "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.forbidden(&at, detail);
    }
    // Release 0.2 stored the behavior annotation of `autoscaling/v1` unchecked.
    if before.is_some_and(|before| before.field("behavior") == spec.field("behavior")) {
        return errors;
    }
    for direction in ["scaleUp", "scaleDown"] {
        let behavior = path.child("behavior");
        speed(spec.field("behavior").field(direction), &behavior.child(direction), &mut errors);
    }
    errors
}

/// Rules for a change.
pub(super) fn autoscaler_update(part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
    if part == Part::Main {
        return autoscaler(new, Some(old));
    }
    let mut errors = ErrorList::new();
    for field in ["currentReplicas", "desiredReplicas"] {
        errors.not_negative(new.field("status"), field, &Path::new("status"));
    }
    errors
}

/// What is wrong with the `apiVersion` of a reference.
fn wrong_version(of: &Value, needs_group: bool) -> Option<String> {
    let version = of.text("apiVersion");
    if version.matches('/').count() > 1 {
        return Some(format!("unexpected GroupVersion string: {version}"));
    }
    let has_group = version.split_once('/').is_some_and(|(group, _)| !group.is_empty());
    (needs_group && !has_group).then(|| "apiVersion must specify API group".to_owned())
}

/// A reference to an object; `needs_group` says how its version is looked at, if at all.
fn reference(of: &Value, needs_group: Option<bool>, path: &Path<'_>, errors: &mut ErrorList) {
    for field in ["kind", "name"] {
        segment(of.text(field), "", &path.child(field), errors);
    }
    if let Some(why) = needs_group.and_then(|needs_group| wrong_version(of, needs_group)) {
        errors.invalid(&path.child("apiVersion"), of.text("apiVersion"), why);
    }
}

/// A name that must be given and can be part of a path.
fn segment(text: &str, missing: &str, path: &Path<'_>, errors: &mut ErrorList) {
    if text.is_empty() {
        errors.required(path, missing);
    } else {
        errors.invalid_all(path, text, names::path_segment(text, false));
    }
}

fn metric(of: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (kind, at) = (of.text("type"), path.child("type"));
    if kind.is_empty() {
        errors.required(&at, "must specify a metric source type");
    }
    errors.one_of(&at, kind, &METRICS);
    let given: Vec<&str> = SOURCES.into_iter().filter(|name| of.has(name)).collect();
    if let Some(first) = given.first() {
        source(first, of.field(first), &path.child(first), errors);
    }
    let expected = SOURCES.into_iter().find(|name| name.eq_ignore_ascii_case(kind));
    match expected {
        Some(name) if !of.has(name) => {
            errors.required(&path.child(name), "must populate information for the given metric source");
        }
        Some(_) => {}
        None => errors.one_of(&at, kind, &METRICS),
    }
    if given.len() > 1 {
        for name in given.iter().filter(|name| Some(**name) != expected) {
            errors.forbidden(&path.child(name), "must populate the given metric source only");
        }
    }
}

/// What is measured, and what it shall be.
fn source(name: &str, of: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    if name == "object" {
        reference(of.field("describedObject"), Some(false), &path.child("describedObject"), errors);
    }
    if matches!(name, "object" | "external" | "pods") {
        let metric = path.child("metric");
        segment(of.field("metric").text("name"), "must specify a metric name", &metric.child("name"), errors);
    } else if of.text("name").is_empty() {
        errors.required(&path.child("name"), "must specify a resource name");
    } else if name == "containerResource" {
        container_resource_name(of.text("name"), &path.child("name"), errors);
    }
    if name == "containerResource" {
        let (container, at) = (of.text("container"), path.child("container"));
        match container {
            "" => errors.required(&at, "must specify a container"),
            container => errors.invalid_all(&at, container, names::label(container)),
        }
    }
    let (target, at) = (of.field("target"), path.child("target"));
    wanted(target, &at, errors);
    let has = |field: &str| target.has(field);
    let is_resource = matches!(name, "resource" | "containerResource");
    let missing = match name {
        "object" if !has("value") && !has("averageValue") => {
            ("averageValue", "must set either a target value or averageValue")
        }
        "external" if !has("value") && !has("averageValue") => {
            ("averageValue", "must set either a target value for metric or a per-pod target")
        }
        "pods" if !has("averageValue") => ("averageValue", "must specify a positive target averageValue"),
        _ if is_resource && !has("averageUtilization") && !has("averageValue") => {
            ("averageUtilization", "must set either a target raw value or a target utilization")
        }
        _ => ("", ""),
    };
    if !missing.0.is_empty() {
        errors.required(&at.child(missing.0), missing.1);
    }
    if name == "external" && has("value") && has("averageValue") {
        let detail = "may not set both a target value for metric and a per-pod target";
        errors.forbidden(&at.child("value"), detail);
    }
    if is_resource && has("averageUtilization") && has("averageValue") {
        let detail = "may not set both a target raw value and a target utilization";
        errors.forbidden(&at.child("averageValue"), detail);
    }
}

fn wanted(target: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (kind, at) = (target.text("type"), path.child("type"));
    if kind.is_empty() {
        errors.required(&at, "must specify a metric target type");
    }
    if !matches!(kind, "Utilization" | "Value" | "AverageValue") {
        errors.invalid(&at, kind, "must be either Utilization, Value, or AverageValue");
    }
    for field in ["value", "averageValue"].into_iter().filter(|field| target.has(field)) {
        let amount = quantity(target.field(field));
        if amount <= Quantity::ZERO {
            errors.invalid(&path.child(field), amount.to_string(), "must be positive");
        }
    }
    if let Some(percent) = target.int("averageUtilization").filter(|percent| *percent < 1) {
        errors.invalid(&path.child("averageUtilization"), percent, "must be greater than 0");
    }
}

/// Rules for how quickly pods come or go.
fn speed(rules: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    if rules.is_null() {
        return;
    }
    let at = path.child("stabilizationWindowSeconds");
    match rules.int("stabilizationWindowSeconds") {
        Some(seconds @ ..0) => errors.invalid(&at, seconds, "must be greater than or equal to zero"),
        Some(seconds) if seconds > LONGEST_WINDOW => {
            errors.invalid(&at, seconds, format!("must be less than or equal to {LONGEST_WINDOW}"));
        }
        _ => {}
    }
    if rules.has("selectPolicy") {
        errors.one_of(&path.child("selectPolicy"), rules.text("selectPolicy"), &["Disabled", "Max", "Min"]);
    }
    let (policies, list) = (rules.list("policies"), path.child("policies"));
    if policies.is_empty() {
        errors.required(&list, "must specify at least one Policy");
    }
    for (index, policy) in policies.iter().enumerate() {
        let at = list.index(index);
        errors.one_of(&at.child("type"), policy.text("type"), &["Percent", "Pods"]);
        for field in ["value", "periodSeconds"] {
            let number = policy.int(field).unwrap_or_default();
            if number <= 0 {
                errors.invalid(&at.child(field), number, "must be greater than zero");
            }
        }
        let period = policy.int("periodSeconds").unwrap_or_default();
        if period > LONGEST_PERIOD {
            let detail = format!("must be less than or equal to {LONGEST_PERIOD}");
            errors.invalid(&at.child("periodSeconds"), period, detail);
        }
    }
    if rules.has("tolerance") && quantity(rules.field("tolerance")) < Quantity::ZERO {
        let tolerance = rules.field("tolerance").clone();
        errors.invalid(&path.child("tolerance"), tolerance, metadata::NOT_NEGATIVE);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn told(changes: Value, old: Option<Value>) -> Vec<String> {
        let made = |changes: Value| {
            let mut spec = json!({
                "minReplicas": 1, "maxReplicas": 3,
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"},
            });
            api::patch::merge_patch(&mut spec, changes);
            Object::from_value(json!({"spec": spec})).expect("an object")
        };
        let old = old.map(made);
        autoscaler(&made(changes), old.as_ref()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn autoscalers() {
        let resource = |target: Value| {
            let source = json!({"name": "cpu", "target": target});
            json!({"metrics": [{"type": "Resource", "resource": source}]})
        };
        assert_eq!(told(resource(json!({"type": "Utilization", "averageUtilization": 50})), None), [""; 0]);
        let table = [
            (
                json!({"minReplicas": 0}),
                vec![
                    "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1",
                    "spec.metrics: Forbidden: must specify at least one Object or External metric to support scaling to zero replicas",
                ],
            ),
            (
                json!({"maxReplicas": 0}),
                vec![
                    "spec.maxReplicas: Required value: must be set and greater than 0",
                    "spec.maxReplicas: Invalid value: 0: must be greater than or equal to `minReplicas`",
                ],
            ),
            (
                json!({"scaleTargetRef": {"apiVersion": "v1", "name": ""}}),
                vec![
                    "spec.scaleTargetRef.name: Required value",
                    "spec.scaleTargetRef.apiVersion: Invalid value: \"v1\": apiVersion must specify API group",
                ],
            ),
            (
                resource(json!({"type": "Value", "averageValue": "0"})),
                vec!["spec.metrics[0].resource.target.averageValue: Invalid value: \"0\": must be positive"],
            ),
            (
                resource(json!({})),
                vec![
                    "spec.metrics[0].resource.target.type: Required value: must specify a metric target type",
                    "spec.metrics[0].resource.target.type: Invalid value: \"\": must be either Utilization, Value, or AverageValue",
                    "spec.metrics[0].resource.target.averageUtilization: Required value: must set either a target raw value or a target utilization",
                ],
            ),
            (
                json!({"metrics": [{"type": "Pods"}]}),
                vec![
                    "spec.metrics[0].pods: Required value: must populate information for the given metric source",
                ],
            ),
            (
                json!({"behavior": {"scaleUp": {"selectPolicy": "x", "policies": [{"type": "Pods", "value": 1, "periodSeconds": 1801}]}}}),
                vec![
                    "spec.behavior.scaleUp.selectPolicy: Unsupported value: \"x\": supported values: \"Disabled\", \"Max\", \"Min\"",
                    "spec.behavior.scaleUp.policies[0].periodSeconds: Invalid value: 1801: must be less than or equal to 1800",
                ],
            ),
        ];
        for (changes, expected) in table {
            assert_eq!(told(changes.clone(), None), expected, "{changes}");
        }
        let old = json!({"scaleTargetRef": {"apiVersion": null}});
        assert_eq!(told(old.clone(), Some(old)), [""; 0], "what was taken once may stay");
    }
}
