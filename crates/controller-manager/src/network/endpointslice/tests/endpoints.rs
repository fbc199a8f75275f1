//! What an endpoint says of its pod.

use serde_json::{Value, json};

use super::{created, plan_of, service};
use crate::testing::{pod, running};

/// The only slice, with this pod and this service.
fn slice(of_service: Value, of_pod: Value) -> Value {
    let mut changes = running("node-1", "10.1.0.1", true);
    api::patch::merge_patch(&mut changes, of_pod);
    created(&plan_of(service(of_service), vec![pod("a", changes)], vec![])).remove(0)
}

/// The change that says how an endpoint is.
fn conditions(ready: bool, serving: bool, terminating: bool) -> Value {
    json!({"conditions": {"ready": ready, "serving": serving, "terminating": terminating}})
}

/// A service, a pod, and how their endpoint differs from the usual one; null: there is none.
type Row = (&'static str, Value, Value, Value);

fn check(table: impl IntoIterator<Item = Row>) {
    let usual = json!({
        "addresses": ["10.1.0.1"],
        "conditions": {"ready": true, "serving": true, "terminating": false},
        "nodeName": "node-1",
        "zone": "a",
        "targetRef": {"kind": "Pod", "namespace": "ns", "name": "a", "uid": "uid-a"},
    });
    for (case, of_service, of_pod, changes) in table {
        let endpoints = slice(of_service, of_pod)["endpoints"].clone();
        if changes.is_null() {
            assert_eq!(endpoints, json!([]), "{case}");
            continue;
        }
        let mut expected = usual.clone();
        api::patch::merge_patch(&mut expected, changes);
        assert_eq!(endpoints, json!([expected]), "{case}");
    }
}

#[test]
fn endpoints_follow_pod_node_and_service() {
    let none = || json!({});
    let unready = || json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    let leaving = || json!({"metadata": {"deletionTimestamp": "2026-11-23T11:59:00Z"}});
    let all = || json!({"spec": {"publishNotReadyAddresses": true}});
    let on = |node: &str| json!({"spec": {"nodeName": node}});
    let called = |name: &str, group: &str| json!({"spec": {"hostname": name, "subdomain": group}});
    check([
        ("as usual", none(), none(), none()),
        ("not ready", none(), unready(), conditions(false, false, false)),
        ("ready, being deleted", none(), leaving(), conditions(false, true, true)),
        ("not ready, wanted all the same", all(), unready(), conditions(true, false, false)),
        ("being deleted, wanted all the same", all(), leaving(), conditions(true, true, true)),
        (
            "never said to be ready",
            none(),
            json!({"status": {"conditions": null}}),
            conditions(false, false, false),
        ),
        ("a node without a zone", none(), on("node-2"), json!({"nodeName": "node-2", "zone": null})),
        ("a node that is gone", none(), on("gone"), Value::Null),
        (
            "a node that is gone, wanted all the same",
            all(),
            on("gone"),
            json!({"nodeName": "gone", "zone": null}),
        ),
        ("no node at all", none(), on(""), json!({"nodeName": null, "zone": null})),
        ("no address yet", all(), json!({"status": {"podIP": null, "podIPs": null}}), Value::Null),
        ("a name of its own", none(), called("a-0", "web"), json!({"hostname": "a-0"})),
        ("a name in another group", none(), called("a-0", "other"), none()),
        ("a group but no name", none(), called("", "web"), none()),
    ]);
}

#[test]
fn endpoints_say_for_whom_they_are_where_traffic_is_to_stay_near() {
    let none = || json!({});
    let unready = || json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    let on = |node: &str| json!({"spec": {"nodeName": node}});
    let near = |wish: &str| json!({"spec": {"trafficDistribution": wish}});
    let mut by_processors = near("PreferClose");
    by_processors["metadata"] = json!({"annotations": {"service.kubernetes.io/topology-mode": "Auto"}});
    let (zone, node) = (json!([{"name": "a"}]), json!([{"name": "node-1"}]));
    let zoned = || json!({"hints": {"forZones": zone}});
    check([
        ("traffic close by", near("PreferClose"), none(), zoned()),
        ("traffic in the zone", near("PreferSameZone"), none(), zoned()),
        (
            "traffic on the node, or else in the zone",
            near("PreferSameNode"),
            none(),
            json!({"hints": {"forZones": zone, "forNodes": node}}),
        ),
        (
            "traffic on the node, which has no zone",
            near("PreferSameNode"),
            on("node-2"),
            json!({"nodeName": "node-2", "zone": null, "hints": {"forNodes": [{"name": "node-2"}]}}),
        ),
        (
            "no zone to keep traffic in",
            near("PreferClose"),
            on("node-2"),
            json!({"nodeName": "node-2", "zone": null}),
        ),
        (
            "nobody is sent to one that is not ready",
            near("PreferSameZone"),
            unready(),
            conditions(false, false, false),
        ),
        ("a zone that is to serve itself anyway", by_processors, none(), none()),
        ("a wish that nobody knows", near("Faraway"), none(), none()),
    ]);
}

#[test]
fn each_family_has_its_addresses() {
    let both = json!({"spec": {"ipFamilies": ["IPv6", "IPv4"]}});
    let addresses = json!({"status": {"podIPs": [{"ip": "10.1.0.1"}, {"ip": "fd00::0:5678:0:0:1"}]}});
    let mut changes = running("node-1", "", true);
    api::patch::merge_patch(&mut changes, addresses);
    let slices = created(&plan_of(service(both), vec![pod("a", changes)], vec![]));
    let shown: Vec<(&Value, &Value)> =
        slices.iter().map(|slice| (&slice["addressType"], &slice["endpoints"][0]["addresses"])).collect();
    assert_eq!(
        shown,
        [(&json!("IPv6"), &json!(["fd00::5678:0:0:1"])), (&json!("IPv4"), &json!(["10.1.0.1"]))]
    );
}

#[test]
fn ports_are_those_that_the_pod_has() {
    let containers = json!({"spec": {
        "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8080},
            {"name": "dns", "containerPort": 53, "protocol": "UDP"}]}],
        "initContainers": [
            {"name": "side", "restartPolicy": "Always", "ports": [{"name": "metrics", "containerPort": 9090}]},
            {"name": "first", "ports": [{"name": "once", "containerPort": 1}]}],
    }});
    let port = |number: i32| json!([{"name": "", "port": number, "protocol": "TCP"}]);
    let by_name = |name: &str| json!([{"port": 80, "targetPort": name}]);
    let whole =
        json!([{"name": "w", "port": 80, "targetPort": 8443, "protocol": "SCTP", "appProtocol": "h2c"}]);
    let table = [
        ("the service's own number", json!([{"port": 80}]), port(80)),
        ("another number", json!([{"port": 80, "targetPort": 8443}]), port(8443)),
        ("by name", by_name("http"), port(8080)),
        ("by name, of a sidecar", by_name("metrics"), port(9090)),
        ("by name, of what ends before the others start", by_name("once"), Value::Null),
        ("by name, for another protocol", by_name("dns"), Value::Null),
        ("by a name that is not there", by_name("none"), Value::Null),
        ("none at all", Value::Null, Value::Null),
        (
            "all that is said of it",
            whole,
            json!([{"name": "w", "port": 8443, "protocol": "SCTP", "appProtocol": "h2c"}]),
        ),
    ];
    for (case, ports, expected) in table {
        let slice = slice(json!({"spec": {"ports": ports, "clusterIP": "None"}}), containers.clone());
        assert_eq!(slice["ports"], expected, "{case}");
        assert_eq!(slice["endpoints"].as_array().map(Vec::len), Some(1), "{case}");
    }
}
