//! How metrics of all kinds are asked for, read and told.

use std::sync::Arc;
use std::time::Duration;

use api::Status;
use client::Target;
use serde_json::{Value, json};

use super::super::metrics;
use super::{conditions, observed, plan_of, reasons, shape};
use crate::informers::metadata::Kind;
use crate::testing::{object, told_status};

/// The items of two pods, each with something of its own.
fn of_two(item: impl Fn(String) -> Value) -> Value {
    let items = ["p0", "p1"].map(|name| item(name.to_owned()));
    json!({"items": items})
}

#[test]
fn metrics_of_all_kinds_call_for_pods_and_are_told() {
    let target = |field: &str, value: &str| {
        let mut target = json!({"type": "any"});
        target[field] = value.into();
        target
    };
    let memory = |kind: &str| {
        let target = target("averageValue", "192Mi");
        let mut spec = json!({"type": kind});
        spec[kind[..1].to_lowercase() + &kind[1..]] =
            json!({"name": "memory", "container": "c", "target": target});
        spec
    };
    let used = || {
        of_two(|name| {
            json!({"metadata": {"name": name}, "timestamp": "2026-11-23T11:59:50Z", "containers": [
                {"name": "c", "usage": {"memory": "256Mi"}}, {"name": "d", "usage": {"memory": "128Mi"}}]})
        })
    };
    let cpu = json!({"type": "ContainerResource", "containerResource": {
        "name": "cpu", "container": "c", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let busy = of_two(|name| {
        json!({"metadata": {"name": name}, "timestamp": "2026-11-23T11:59:50Z",
               "containers": [{"name": "c", "usage": {"cpu": "1"}}]})
    });
    let labels = json!({"matchLabels": {"verb": "GET"},
        "matchExpressions": [{"key": "path", "operator": "In", "values": ["a", "b"]}]});
    let pods = json!({"type": "Pods", "pods": {
        "metric": {"name": "hits", "selector": labels}, "target": target("averageValue", "10")}});
    let hits = of_two(|name| json!({"describedObject": {"name": name}, "value": "20"}));
    let queue = |target: Value, selector: Value| json!({"type": "External", "external": {"metric": {"name": "queue", "selector": selector}, "target": target}});
    let lengths = || json!({"items": [{"value": "30"}, {"value": "10"}]});
    let ingress = |target: Value| {
        json!({"type": "Object", "object": {
            "describedObject": {"kind": "Ingress", "name": "i"}, "metric": {"name": "hits"}, "target": target}})
    };
    let one = || json!({"items": [{"value": "15"}]});
    let selected = "external metric queue(&LabelSelector{MatchLabels:map[string]string{verb: GET,},\
                    MatchExpressions:[]LabelSelectorRequirement{LabelSelectorRequirement{Key:path,Operator:In,Values:[a b],},},})";
    let table = [
        (memory("Resource"), used(), 4, "memory resource", json!({"averageValue": "384Mi"})),
        (memory("ContainerResource"), used(), 3, "memory resource", json!({"averageValue": "256Mi"})),
        (
            cpu,
            busy,
            4,
            "cpu container resource utilization (percentage of request)",
            json!({"averageUtilization": 100, "averageValue": "1"}),
        ),
        (pods, hits, 4, "pods metric hits", json!({"averageValue": "20"})),
        (
            queue(target("value", "20"), Value::Null),
            lengths(),
            4,
            "external metric queue(nil)",
            json!({"value": "40"}),
        ),
        (queue(target("averageValue", "10"), labels), lengths(), 4, selected, json!({"averageValue": "20"})),
        (ingress(target("value", "10")), one(), 3, "Ingress metric hits", json!({"value": "15"})),
        (
            ingress(target("averageValue", "5")),
            one(),
            3,
            "external metric hits(nil)",
            json!({"averageValue": "7500m"}),
        ),
    ];
    for (spec, answer, expected, name, current) in table {
        let kind = spec["type"].clone();
        let mut observed = observed(json!({"spec": {"metrics": [spec]}}), 2, 0);
        observed.metrics = vec![Some(Arc::new(Ok(answer)))];
        let plan = plan_of(&observed);
        let text = format!("New size: {expected}; reason: {name} above target");
        assert_eq!(shape(&plan), (Some(expected), vec![("SuccessfulRescale", text.as_str())]));
        let told = &told_status(&plan)["currentMetrics"][0];
        assert_eq!(told["type"], kind);
        let source = told.as_object().into_iter().flatten().find(|(field, _)| *field != "type");
        assert_eq!(source.map(|(_, source)| &source["current"]), Some(&current), "{name}");
    }
}

#[test]
fn who_is_not_measured_in_full_is_left_out() {
    let pod = |name: &str, containers: Value| json!({"metadata": {"name": name}, "containers": containers});
    let uses = |name: &str, usage: Value| json!({"name": name, "usage": usage});
    let mut first = pod("a", json!([uses("c", json!({"cpu": "100m"})), uses("d", json!({"cpu": "1"}))]));
    first["window"] = "1m30.5s".into();
    let answer = json!({"items": [
        first,
        pod("b", json!([uses("c", json!({"cpu": "1u"})), uses("d", json!({"memory": "1"}))])),
        pod("e", json!([])),
    ]});
    let found = |container: &str| -> Vec<(String, i64)> {
        let samples = metrics::of_resource(&answer, "cpu", container);
        samples.into_iter().map(|(pod, sample)| (pod, sample.value)).collect()
    };
    let named = |pod: &str, value: i64| (pod.to_owned(), value);
    assert_eq!(found(""), [named("a", 1100)]);
    assert_eq!(found("c"), [named("a", 100), named("b", 1)]);
    assert_eq!(metrics::of_resource(&answer, "cpu", "")["a"].window, Duration::from_millis(90_500));
    let custom = json!({"items": [{"describedObject": {"name": "a"}, "value": "1", "windowSeconds": 5},
                                  {"describedObject": {"name": "b"}, "value": "1"}]});
    let windows: Vec<u64> = metrics::of_pods(&custom).values().map(|one| one.window.as_secs()).collect();
    assert_eq!(windows, [5, 60]);
}

#[test]
fn metrics_are_asked_for_by_what_they_are_about_and_their_own_labels() {
    let kind = |group: &str, kind: &str, resource: &str| Kind {
        group: group.to_owned(),
        version: "v1".to_owned(),
        resource: resource.to_owned(),
        kind: kind.to_owned(),
        namespaced: kind != "Namespace",
        verbs: vec![],
    };
    let of = |kind: &str, field: &str, described: Option<&Kind>| {
        let mut spec = json!({"type": kind});
        spec[field] = json!({
            "name": "cpu", "container": "c", "describedObject": {"kind": "any", "name": "other"},
            "metric": {"name": "hits", "selector": {"matchLabels": {"verb": "GET"}}},
            "target": {"type": "Value", "value": "1"},
        });
        let source = metrics::source(&object(spec), "ns", "app=web", described).expect("a source");
        let Target { group, resource, name, subresource, namespace, .. } = source.place;
        assert_eq!(namespace, "ns", "its own");
        let place = [group, resource, name, subresource].join("/");
        [place, source.selection.labels, source.selection.metric_labels]
    };
    let custom = |place: &str| format!("custom.metrics.k8s.io/{place}");
    let table = [
        (of("Resource", "resource", None), "metrics.k8s.io/pods//".to_owned(), "app=web", ""),
        (
            of("ContainerResource", "containerResource", None),
            "metrics.k8s.io/pods//".to_owned(),
            "app=web",
            "",
        ),
        (of("Pods", "pods", None), custom("pods/*/hits"), "app=web", "verb=GET"),
        (of("External", "external", None), "external.metrics.k8s.io/hits//".to_owned(), "verb=GET", ""),
        (
            of("Object", "object", Some(&kind("", "Service", "services"))),
            custom("services/other/hits"),
            "",
            "verb=GET",
        ),
        (
            of("Object", "object", Some(&kind("apps", "Deployment", "deployments"))),
            custom("deployments.apps/other/hits"),
            "",
            "verb=GET",
        ),
        (
            of("Object", "object", Some(&kind("", "Namespace", "namespaces"))),
            custom("metrics/hits/"),
            "",
            "verb=GET",
        ),
    ];
    for (asked, place, labels, own) in table {
        assert_eq!(asked, [place, labels.to_owned(), own.to_owned()]);
    }
}

#[test]
fn what_cannot_be_measured_is_said() {
    let gone = || Err(Status::not_found("metrics.k8s.io", "pods", ""));
    let empty = || Ok(json!({"items": []}));
    let value = || json!({"type": "Value", "value": "1"});
    let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let container = json!({"type": "ContainerResource", "containerResource": {
        "name": "cpu", "container": "c", "target": {"type": "AverageValue", "averageValue": "1"}}});
    let pods = json!({"type": "Pods", "pods": {"metric": {"name": "q"}, "target": {"type": "AverageValue", "averageValue": "1"}}});
    let one = json!({"type": "Object", "object": {
        "metric": {"name": "q"}, "target": value(), "describedObject": {"kind": "Ingress", "name": "i"}}});
    let outside = json!({"type": "External", "external": {"metric": {"name": "q"}, "target": value()}});
    let two = Ok(json!({"items": [{"value": "1"}, {"value": "1"}]}));
    let table = [
        (
            cpu.clone(),
            gone(),
            "FailedGetResourceMetric",
            "failed to get cpu resource metric value: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: ",
        ),
        (
            cpu,
            empty(),
            "FailedGetResourceMetric",
            "failed to get cpu resource metric value: failed to get cpu utilization: unable to get metrics for resource cpu: no metrics returned from resource metrics API",
        ),
        (
            container,
            empty(),
            "FailedGetContainerResourceMetric",
            "failed to get c container metric value: failed to get cpu usage: ",
        ),
        (
            pods,
            empty(),
            "FailedGetPodsMetric",
            "failed to get pods metric value: unable to get metric q: no metrics returned from custom metrics API",
        ),
        (one.clone(), gone(), "FailedGetObjectMetric", "failed to get object metric value: "),
        (one, two, "FailedGetObjectMetric", "failed to get object metric value: "),
        (
            outside,
            gone(),
            "FailedGetExternalMetric",
            "failed to get q external metric value: failed to get external metric q: ",
        ),
        (json!({"type": "CheddarCheese"}), empty(), "InvalidMetricSourceType", ""),
    ];
    for (spec, answer, reason, text) in table {
        let mut observed = observed(json!({"spec": {"metrics": [spec]}}), 4, 100);
        observed.metrics = vec![Some(Arc::new(answer))];
        let plan = plan_of(&observed);
        assert_eq!((shape(&plan).0, reasons(&plan)), (None, vec![reason, "FailedComputeMetricsReplicas"]));
        assert_eq!(conditions(&plan), format!("+SucceededGetScale -{reason}"));
        let said = shape(&plan).1[1].1.to_owned();
        let expected = format!("invalid metrics (1 invalid out of 1), first error is: {text}");
        assert!(said.starts_with(&expected), "{said}");
        assert_eq!(
            told_status(&plan)["currentMetrics"],
            json!([{"type": ""}]),
            "each metric keeps its place"
        );
    }
}

#[test]
fn with_a_metric_missing_a_target_may_only_grow() {
    let metrics = json!({"spec": {"metrics": [
        {"type": "External", "external": {"metric": {"name": "q"}, "target": {"type": "Value", "value": "1"}}},
        {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}]}});
    let failed = "FailedGetExternalMetric";
    let table = [
        (
            1000,
            Some(8),
            vec![failed, "SuccessfulRescale"],
            "+SucceededRescale +ValidMetricFound -DesiredWithinRange",
        ),
        (500, None, vec![failed], "+ReadyForNewScale +ValidMetricFound -DesiredWithinRange"),
        (
            100,
            None,
            vec![failed, "FailedComputeMetricsReplicas"],
            "+SucceededGetScale -FailedGetExternalMetric",
        ),
    ];
    for (usage, size, events, said) in table {
        let mut half = observed(metrics.clone(), 4, usage);
        half.metrics.insert(0, None);
        let plan = plan_of(&half);
        assert_eq!(
            (shape(&plan).0, reasons(&plan), conditions(&plan).as_str()),
            (size, events, said),
            "{usage}"
        );
    }
}
