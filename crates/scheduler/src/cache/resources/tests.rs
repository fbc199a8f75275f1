//! What pods ask for.

use serde_json::{Value, json};

use super::*;
use crate::testing::pod_json;

fn cpu(value: Value) -> i64 {
    Requests::of(&pod_json("p", value)).asked.cpu
}

fn container(cpu: &str) -> Value {
    json!({"name": "c", "resources": {"requests": {"cpu": cpu}}})
}

fn sidecar(cpu: &str) -> Value {
    let mut value = container(cpu);
    value["restartPolicy"] = "Always".into();
    value
}

#[test]
fn a_pod_asks_for_its_largest_moment() {
    let one = container("100m");
    for (init, expected) in [
        (vec![], 200),
        (vec![container("150m")], 200),
        (vec![container("300m")], 300),
        (vec![sidecar("50m")], 250),
        (vec![sidecar("50m"), container("300m")], 350),
        (vec![container("300m"), sidecar("50m")], 300),
    ] {
        let spec = json!({"containers": [one, one], "initContainers": init});
        assert_eq!(cpu(spec.clone()), expected, "{init:?}");
        let mut more = spec.clone();
        more["overhead"] = json!({"cpu": "10m"});
        assert_eq!(cpu(more), expected + 10);
        let mut whole = spec;
        whole["resources"] = json!({"requests": {"cpu": "1"}});
        assert_eq!(cpu(whole), 1000);
    }
}

#[test]
fn scores_assume_usual_amounts() {
    let plain = || json!({"name": "c"});
    let zero = || json!({"name": "c", "resources": {"requests": {"cpu": "0", "memory": "0"}}});
    let whole = |name: &str, amount: &str| json!({"containers": [plain()], "resources": {"requests": {name: amount}}});
    let early = |one: Value| json!({"containers": [plain()], "initContainers": [one]});
    let overhead = json!({"cpu": "10m", "memory": "1Mi"});
    // Millicores and mebibytes, as asked for and for scores.
    for (spec, asked, scored) in [
        (json!({"containers": [plain()]}), [0, 0], [100, 200]),
        (json!({"containers": [plain(), container("1")]}), [1000, 0], [1100, 400]),
        (json!({"containers": [zero()]}), [0, 0], [0, 0]),
        (json!({"containers": [plain()], "overhead": overhead}), [10, 1], [110, 201]),
        (early(plain()), [0, 0], [100, 200]),
        (early(json!({"name": "i", "restartPolicy": "Always"})), [0, 0], [200, 400]),
        (whole("cpu", "2"), [2000, 0], [2000, 200]),
        (whole("memory", "1200Mi"), [0, 1200], [100, 1200]),
    ] {
        let requests = Requests::of(&pod_json("p", spec.clone()));
        let found = [&requests.asked, &requests.for_scores].map(|one| [one.cpu, one.memory >> 20]);
        assert_eq!(found, [asked, scored], "{spec}");
    }
}

#[test]
fn amounts_for_the_whole_pod_replace_only_those_of_their_resource() {
    let amounts =
        |cpu: &str, pages: &str| json!({"cpu": cpu, "hugepages-2Mi": pages, "ephemeral-storage": "1Gi"});
    let container = json!({"name": "c", "resources": {"requests": amounts("1", "2Mi")}});
    let whole = json!({"requests": {"hugepages-2Mi": "6Mi"}});
    let pod = pod_json("p", json!({"containers": [container, container], "resources": whole}));
    let asked = Requests::of(&pod).asked;
    let of = ["cpu", "hugepages-2Mi", "ephemeral-storage"].map(|name| asked.of(name));
    assert_eq!(of, [2000, 6 << 20, 2 << 30]);
}

#[test]
fn a_resize_counts_with_its_largest_side() {
    let resized = |asked: &str, allocated: &str, actual: &str, reason: Option<&str>| {
        let mut pod = pod_json("p", json!({"containers": [container(asked)]}));
        let conditions: Vec<Value> = reason
            .map(|reason| json!({"type": "PodResizePending", "status": "True", "reason": reason}))
            .into_iter()
            .collect();
        let status = json!({"conditions": conditions, "containerStatuses": [{
            "name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0,
            "allocatedResources": {"cpu": allocated}, "resources": {"requests": {"cpu": actual}},
        }]});
        pod.status = Some(serde_json::from_value(status).expect("a status"));
        Requests::of(&pod).asked.cpu
    };
    assert_eq!(resized("300m", "200m", "100m", None), 300);
    assert_eq!(resized("100m", "200m", "300m", None), 300);
    assert_eq!(resized("900m", "200m", "100m", Some("Deferred")), 900);
    assert_eq!(resized("900m", "200m", "100m", Some("Infeasible")), 200);
}

#[test]
fn only_resources_that_pods_can_ask_for_count() {
    let map =
        json!({"x.io/gpu": "2", "hugepages-2Mi": "4Mi", "odd": "1", "pods": "110", "requests.x.io/y": "1"});
    let map: Map = serde_json::from_value(map).expect("a map");
    let amounts = Amounts::from_map(Some(&map));
    let present: Vec<_> = amounts.present().collect();
    assert_eq!(present, [("hugepages-2Mi", 4 << 20), ("x.io/gpu", 2)]);
}
