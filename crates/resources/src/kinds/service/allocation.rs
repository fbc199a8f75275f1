//! What a service needs of the cluster's addresses and node ports, and what of
//! it survives a change. Pure: the API server allocates.

use std::collections::{HashMap, HashSet};

use api::Object;
use serde_json::Value;

use super::is_external;
use crate::fields::{object_in, objects_in, same};
use api::json::Fields;

/// Whether the service has an address of its own, or says that it has none.
#[must_use]
pub fn needs_cluster_ip(service: &Object) -> bool {
    matches!(service.field("spec").text("type"), "ClusterIP" | "NodePort" | "LoadBalancer")
}

/// Whether the service asked for no address.
#[must_use]
pub fn is_headless(service: &Object) -> bool {
    let spec = service.field("spec");
    spec.text("clusterIP") == "None" || spec.list("clusterIPs").first().is_some_and(|one| one == "None")
}

/// Whether its ports may have node ports.
#[must_use]
pub fn has_node_ports(service: &Object) -> bool {
    matches!(service.field("spec").text("type"), "NodePort" | "LoadBalancer")
}

/// Whether each port needs a node port.
#[must_use]
pub fn needs_node_port(service: &Object) -> bool {
    let spec = service.field("spec");
    match spec.text("type") {
        "NodePort" => true,
        "LoadBalancer" => spec.field("allocateLoadBalancerNodePorts").as_bool().unwrap_or(true),
        _ => false,
    }
}

/// Whether the service needs a node port for health checks.
#[must_use]
pub fn needs_health_check(service: &Object) -> bool {
    let spec = service.field("spec");
    spec.text("type") == "LoadBalancer" && spec.text("externalTrafficPolicy") == "Local"
}

/// The node ports that are named, with their protocols.
#[must_use]
pub fn requested_node_ports(service: &Object) -> Vec<(i64, String)> {
    let ports = service.field("spec").list("ports").iter();
    ports
        .map(|port| (port.int("nodePort").unwrap_or_default(), port.text("protocol").to_owned()))
        .filter(|(number, _)| *number != 0)
        .collect()
}

/// Brings `clusterIP` and `clusterIPs` together: the older field leads.
pub(super) fn normalize(service: &mut Object, old: Option<&Object>) {
    let field = |of: &Object| of.field("spec").text("clusterIP").to_owned();
    let list = |of: &Object| of.field("spec").list("clusterIPs").to_vec();
    let (one, all) = (field(service), list(service));
    match old {
        None if !one.is_empty() && all.is_empty() => {
            service.set_at(&["spec", "clusterIPs"], vec![Value::from(one)])
        }
        None => {}
        // A client that knows only `clusterIP` drops the list.
        Some(old) if field(old) == one && all.is_empty() && !list(old).is_empty() => {
            service.set_at(&["spec", "clusterIPs"], list(old));
        }
        Some(old) if field(old) != one && list(old) == all => {
            if one.is_empty() {
                service.remove_at(&["spec", "clusterIPs"]);
            } else {
                service.set_at(&["spec", "clusterIPs"], vec![Value::from(one)]);
            }
        }
        Some(_) => {}
    }
}

/// Keeps what was allocated where the client left it out.
pub(super) fn keep(new: &mut Object, old: &Object) {
    let before = old.field("spec").clone();
    let (ip, ports, check) = (
        needs_cluster_ip(old) && needs_cluster_ip(new),
        needs_node_port(old) && needs_node_port(new),
        needs_health_check(old) && needs_health_check(new),
    );
    let Some(spec) = object_in(new.as_map_mut(), "spec") else { return };
    if ip {
        if spec.text("clusterIP").is_empty() && before.has("clusterIP") {
            spec.insert("clusterIP".into(), before.field("clusterIP").clone());
        }
        if spec.list("clusterIPs").is_empty()
            && let Some(list) = before.get("clusterIPs")
        {
            spec.insert("clusterIPs".into(), list.clone());
        }
    }
    if ports {
        keep_node_ports(spec, &before);
    }
    if check && spec.int("healthCheckNodePort").unwrap_or_default() == 0 && before.has("healthCheckNodePort")
    {
        spec.insert("healthCheckNodePort".into(), before.field("healthCheckNodePort").clone());
    }
}

/// A port keeps its number by its name, unless another has asked for that number.
fn keep_node_ports(spec: &mut serde_json::Map<String, Value>, before: &Value) {
    let number = |port: &Value| port.int("nodePort").filter(|number| *number != 0);
    let named: HashSet<i64> = spec.list("ports").iter().filter_map(number).collect();
    let old: HashMap<&str, Option<i64>> =
        before.list("ports").iter().map(|port| (port.text("name"), number(port))).collect();
    for port in objects_in(spec, "ports") {
        let kept = old.get(port.text("name")).copied().flatten();
        if port.int("nodePort").unwrap_or_default() == 0
            && let Some(kept) = kept.filter(|kept| !named.contains(kept))
        {
            port.insert("nodePort".into(), kept.into());
        }
    }
}

/// Drops what the new type has no use for and the client did not touch.
pub(super) fn drop_unneeded(new: &mut Object, old: &Object) {
    let before = old.field("spec").clone();
    let untouched = |new: &Object, field: &str| same(new.field("spec").field(field), before.field(field));
    let mut dropped: Vec<&str> = Vec::new();
    if needs_cluster_ip(old) && !needs_cluster_ip(new) {
        if untouched(new, "clusterIPs") && untouched(new, "clusterIP") {
            dropped.extend(["clusterIP", "clusterIPs"]);
        }
        dropped.extend(["ipFamilies", "ipFamilyPolicy"].into_iter().filter(|field| untouched(new, field)));
    }
    if needs_health_check(old) && !needs_health_check(new) && untouched(new, "healthCheckNodePort") {
        dropped.push("healthCheckNodePort");
    }
    let balanced = |of: &Object| of.field("spec").text("type") == "LoadBalancer";
    if balanced(old) && !balanced(new) {
        let fields = ["allocateLoadBalancerNodePorts", "loadBalancerClass"];
        dropped.extend(fields.into_iter().filter(|field| untouched(new, field)));
    }
    let external = |of: &Object| is_external(of.field("spec"));
    if external(old) && !external(new) && untouched(new, "externalTrafficPolicy") {
        dropped.push("externalTrafficPolicy");
    }
    let ports = has_node_ports(old) && !has_node_ports(new);
    if !balanced(new) {
        new.set_at(&["status", "loadBalancer"], serde_json::json!({}));
    }
    let Some(spec) = object_in(new.as_map_mut(), "spec") else { return };
    for field in dropped {
        spec.remove(field);
    }
    if ports {
        let numbers = |spec: &Value| -> HashSet<i64> {
            spec.list("ports")
                .iter()
                .filter_map(|port| port.int("nodePort"))
                .filter(|one| *one != 0)
                .collect()
        };
        let (was, now) = (numbers(&before), numbers(&Value::Object(spec.clone())));
        if now.is_subset(&was) {
            for port in objects_in(spec, "ports") {
                port.remove("nodePort");
            }
        }
    }
}
