use api::Object;
use api::json::Fields as _;
use serde_json::{Value, json};

use super::conversion::{BEHAVIOR, CONDITIONS, CURRENT_METRICS, METRICS, to_v1, to_v2};
use crate::{Catalogue, Part};

fn object(value: Value) -> Object {
    Object::from_value(value).expect("an object")
}

fn cpu(percent: i64) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}}})
}

fn stored() -> Object {
    let pods =
        json!({"metric": {"name": "requests"}, "target": {"type": "AverageValue", "averageValue": "1k"}});
    let hits = json!({
        "metric": {"name": "hits", "selector": {"matchLabels": {"a": "b", "type": "c"}}},
        "describedObject": {"kind": "Service", "name": "s"},
        "target": {"type": "AverageValue", "averageValue": "10"},
    });
    let current = json!({"name": "cpu", "current": {"averageUtilization": 20, "averageValue": "5m"}});
    object(json!({
        "apiVersion": "autoscaling/v2", "metadata": {"name": "web"},
        "spec": {
            "scaleTargetRef": {"kind": "Deployment", "name": "web"}, "minReplicas": 1, "maxReplicas": 3,
            "metrics": [cpu(50), {"type": "Pods", "pods": pods}, {"type": "Object", "object": hits}],
            "behavior": {"scaleUp": {"policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}]}},
        },
        "status": {
            "desiredReplicas": 1, "currentMetrics": [{"type": "Resource", "resource": current}],
            "conditions": [{"type": "AbleToScale", "status": "True", "lastTransitionTime": null, "message": "1<2"}],
        },
    }))
}

#[test]
fn v1_has_in_annotations_what_it_has_no_field_for() {
    let mut v1 = stored();
    to_v1(&mut v1);
    assert_eq!(v1.integer(&["spec", "targetCPUUtilizationPercentage"]), Some(50));
    assert_eq!(v1.integer(&["status", "currentCPUUtilizationPercentage"]), Some(20));
    for (name, expected) in [
        (
            METRICS,
            r#"[{"type":"Pods","pods":{"metricName":"requests","targetAverageValue":"1k"}},{"type":"Object","object":{"target":{"kind":"Service","name":"s"},"metricName":"hits","targetValue":"0","selector":{"matchLabels":{"a":"b","type":"c"}},"averageValue":"10"}}]"#,
        ),
        (
            BEHAVIOR,
            r#"{"ScaleUp":{"StabilizationWindowSeconds":null,"SelectPolicy":null,"Policies":[{"Type":"Pods","Value":4,"PeriodSeconds":15}],"Tolerance":null},"ScaleDown":null}"#,
        ),
        (
            CURRENT_METRICS,
            r#"[{"type":"Resource","resource":{"name":"cpu","currentAverageUtilization":20,"currentAverageValue":"5m"}}]"#,
        ),
        (
            CONDITIONS,
            r#"[{"type":"AbleToScale","status":"True","lastTransitionTime":null,"message":"1\u003c2"}]"#,
        ),
    ] {
        assert_eq!(v1.annotation(name), Some(expected));
    }
}

#[test]
fn a_round_trip_through_v1_only_moves_cpu_to_the_end() {
    let (mut converted, mut expected) = (stored(), stored());
    to_v1(&mut converted);
    to_v2(&mut converted);
    let mut metrics = expected.field("spec").list("metrics").to_vec();
    metrics.rotate_left(1);
    expected.set_at(&["spec", "metrics"], metrics);
    assert_eq!(converted, expected);
}

#[test]
fn partial_objects_get_no_default_but_the_cpu_target() {
    let mistyped = r#"[{"type":"Resource","resource":{"targetAverageUtilization":"many"}}]"#;
    for (v1, percent) in [
        (json!({"spec": {"targetCPUUtilizationPercentage": 50}}), 50),
        (json!({}), 80),
        (json!({"metadata": {"annotations": {METRICS: "{", BEHAVIOR: "{}"}}}), 80),
        (json!({"metadata": {"annotations": {METRICS: mistyped, CONDITIONS: "[1]"}}}), 80),
    ] {
        let mut converted = object(v1);
        to_v2(&mut converted);
        assert_eq!(converted.field("spec"), &json!({"metrics": [cpu(percent)]}));
        assert_eq!((converted.annotations(), converted.get("status")), (None, None));
    }
    let mut empty = Object::default();
    to_v1(&mut empty);
    assert_eq!(empty.into_value(), json!({"apiVersion": "autoscaling/v1"}));
}

#[test]
fn v2_drops_the_round_trip_annotations() {
    let catalogue = Catalogue::built_in();
    let v2 = catalogue.find("autoscaling", "v2", "horizontalpodautoscalers").expect("built in");
    let mut written = object(json!({"metadata": {"annotations": {METRICS: "[]", "a": "b"}}}));
    v2.strategy.default(&mut written);
    assert_eq!(written.field("metadata"), &json!({"annotations": {"a": "b"}}));
}

#[test]
fn a_write_through_v1_keeps_the_annotations_of_the_other_part() {
    let catalogue = Catalogue::built_in();
    let v1 = catalogue.find("autoscaling", "v1", "horizontalpodautoscalers").expect("built in");
    let mut old = stored();
    to_v1(&mut old);
    let names = [METRICS, BEHAVIOR, CURRENT_METRICS, CONDITIONS];
    for (part, expected) in
        [(Part::Main, [false, false, true, true]), (Part::Status, [true, true, false, false])]
    {
        let mut new = old.clone();
        new.remove_at(&["metadata", "annotations"]);
        v1.strategy.prepare_update(part, &mut new, &old);
        assert_eq!(names.map(|name| new.annotation(name) == old.annotation(name)), expected, "{part:?}");
    }
    v1.strategy.prepare_create(&mut old);
    assert_eq!(names.map(|name| old.annotation(name).is_some()), [true, true, false, false]);
}

#[test]
fn the_row_shows_two_targets() {
    let cells = super::row(&stored(), "2026-01-01T00:00:00Z".parse().expect("a time"));
    assert_eq!(cells[2], "cpu: 20%/50%, <unknown>/1k + 1 more...");
}
