//! Reads the fields that several rules need. Objects stay untyped, so that those of any Kubernetes
//! version, and the incomplete ones of simulations, can be checked.

use api::{LabelSelector, Object};
use serde_json::Value;

pub(crate) fn items<'a>(object: &'a Object, path: &[&str]) -> &'a [Value] {
    object.at(path).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

pub(crate) fn controller_uid(object: &Object) -> Option<&str> {
    object.owner_references().find(|owner| owner.controller).map(|owner| owner.uid)
}

pub(crate) fn has_condition(object: &Object, kind: &str) -> bool {
    items(object, &["status", "conditions"]).iter().any(|one| one["type"] == kind && one["status"] == "True")
}

pub(crate) fn replicas(object: &Object) -> i64 {
    object.integer(&["spec", "replicas"]).unwrap_or(1)
}

pub(crate) fn is_observed(object: &Object) -> bool {
    object.integer(&["status", "observedGeneration"]) == Some(object.generation())
}

pub(crate) fn is_finished(pod: &Object) -> bool {
    matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
}

pub(crate) fn is_active(pod: &Object) -> bool {
    !is_finished(pod) && !pod.is_terminating()
}

pub(crate) fn is_serving(pod: &Object) -> bool {
    is_active(pod) && has_condition(pod, "Ready")
}

/// An object's `spec.selector`; one that is missing selects nothing.
pub(crate) fn selector(owner: &Object) -> Option<LabelSelector> {
    let selector = serde_json::from_value(owner.at(&["spec", "selector"])?.clone()).ok()?;
    LabelSelector::from_api(Some(&selector)).ok()
}

pub(crate) fn selects(owner: &Object, pod: &Object) -> bool {
    selector(owner).is_some_and(|selector| selector.matches(&pod.labels()))
}

/// The values that no other object may have at the same time, each with its invariant.
pub(crate) fn exclusive_values(object: &Object) -> Vec<(&'static str, String)> {
    let texts = |path: &[&str]| items(object, path).iter().filter_map(Value::as_str);
    let mut values = Vec::new();
    match object.kind() {
        "Service" => {
            let addresses = texts(&["spec", "clusterIPs"]).filter(|address| *address != "None");
            values.extend(addresses.map(|address| ("unique-ip", format!("cluster IP {address}"))));
            let ports = items(object, &["spec", "ports"]).iter().filter_map(|port| port["nodePort"].as_i64());
            let ports = ports.chain(object.integer(&["spec", "healthCheckNodePort"]));
            values.extend(ports.map(|port| ("unique-port", format!("node port {port}"))));
        }
        "Node" => values.extend(texts(&["spec", "podCIDRs"]).map(|cidr| ("unique-cidr", cidr.to_owned()))),
        "PersistentVolumeClaim" if object.text(&["status", "phase"]) == "Bound" => {
            values.push((
                "unique-binding",
                format!("PersistentVolume {}", object.text(&["spec", "volumeName"])),
            ));
        }
        "ResourceClaim" => {
            let results = items(object, &["status", "allocation", "devices", "results"]).iter();
            let exclusive = results.filter(|one| one["adminAccess"] != true && one["shareID"].is_null());
            let device = |one: &Value| format!("device {}/{}/{}", one["driver"], one["pool"], one["device"]);
            values.extend(exclusive.map(|one| ("unique-binding", device(one))));
        }
        "Pod" => values = exclusive_values_of_pod(object),
        _ => {}
    }
    values
}

fn exclusive_values_of_pod(pod: &Object) -> Vec<(&'static str, String)> {
    let mut values = Vec::new();
    // The status of a Pod that is not Ready may still show the address of a sandbox that is gone.
    if is_serving(pod) && pod.at(&["spec", "hostNetwork"]) != Some(&Value::Bool(true)) {
        let addresses = items(pod, &["status", "podIPs"]).iter().filter_map(|one| one["ip"].as_str());
        values.extend(addresses.map(|address| ("unique-ip", format!("Pod IP {address}"))));
    }
    let node = pod.text(&["spec", "nodeName"]);
    if !node.is_empty() && is_serving(pod) {
        let containers = items(pod, &["spec", "containers"]).iter();
        let ports = containers.flat_map(|container| container["ports"].as_array().into_iter().flatten());
        for port in ports.filter(|port| port["hostPort"].as_i64().is_some_and(|port| port > 0)) {
            let (address, protocol) = (port["hostIP"].as_str().unwrap_or_default(), &port["protocol"]);
            values.push((
                "unique-port",
                format!("host port {address}:{} {protocol} on {node}", port["hostPort"]),
            ));
        }
    }
    // A StatefulSet's Pod keeps both fields when it is released or orphaned.
    let (prefix, hostname) = (pod.text(&["metadata", "generateName"]), pod.text(&["spec", "hostname"]));
    let is_of_set =
        pod.labels().is_some_and(|labels| labels.contains_key("statefulset.kubernetes.io/pod-name"));
    if is_of_set && !prefix.is_empty() && hostname.starts_with(prefix) {
        values.push(("one-pod-per-ordinal", format!("hostname {hostname}.{}", pod.namespace())));
    }
    values
}
