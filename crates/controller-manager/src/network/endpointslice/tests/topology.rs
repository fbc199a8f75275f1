//! Which zone each endpoint serves.

use std::sync::Arc;

use api::types::discovery::v1::{Endpoint, EndpointSlice};
use reconcile::Action;
use serde_json::{Value, json};

use super::{observed, service};
use crate::network::endpointslice::topology::{hint, is_wanted};
use crate::testing::{node, object};

/// Nodes in these zones, with so many processors.
fn nodes(zones: &[(&str, &str)]) -> Vec<Value> {
    let one = |(zone, cpu): &(&str, &str)| json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}, "status": {"allocatable": {"cpu": cpu}}});
    zones.iter().map(one).collect()
}

/// Ready endpoints in these zones; `-` is none, a capital letter one that is not ready.
fn endpoints(zones: &str) -> Vec<Endpoint> {
    let one = |(number, zone): (usize, char)| {
        let zone = (zone != '-').then_some(zone);
        object(json!({"addresses": [], "zone": zone.map(|zone| zone.to_ascii_lowercase().to_string()),
            "conditions": {"ready": !zone.is_some_and(|zone| zone.is_uppercase())},
            "targetRef": {"uid": number.to_string()}}))
    };
    zones.chars().enumerate().map(one).collect()
}

/// The zones that endpoints serve, and the event.
fn served(nodes: &[Value], zones: &str, before: &str) -> (String, String) {
    let wish = json!({"metadata": {"annotations": {"service.kubernetes.io/topology-mode": "Auto"}}});
    let mut observed = observed(service(wish), vec![], vec![]);
    let known = nodes.iter().enumerate();
    observed.nodes = known.map(|(number, one)| Arc::new(node(&format!("n{number}"), one.clone()))).collect();
    let mut existing = endpoints(before);
    for endpoint in &mut existing {
        endpoint.hints = Some(object(json!({"forZones": [{"name": endpoint.zone}]})));
    }
    let slice = EndpointSlice { endpoints: Some(existing), ..EndpointSlice::default() };
    let mut endpoints = endpoints(zones);
    let told = match hint(&observed, "IPv4", endpoints.iter_mut().collect(), &[&slice]) {
        Some(Action::Event(note)) => format!("{}: {}", note.reason, note.message),
        _ => String::new(),
    };
    let zone = |one: &Endpoint| {
        let zones = one.hints.as_ref().and_then(|hints| hints.for_zones.as_ref());
        zones.map_or_else(|| "-".to_owned(), |zones| zones[0].name.clone())
    };
    (endpoints.iter().map(zone).collect(), told)
}

#[test]
fn zones_have_endpoints_by_their_processors() {
    let even = || nodes(&[("a", "4"), ("b", "4")]);
    let with = |changes: Value| {
        let mut all = even();
        let mut other = nodes(&[("c", "4")]).remove(0);
        api::patch::merge_patch(&mut other, changes);
        all.push(other);
        all
    };
    let unready = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    let control = json!({"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}});
    let table = [
        ("each its own", even(), "aabb", "aabb"),
        ("one helps out", even(), "aaab", "aabb"),
        ("by processors, not by nodes", nodes(&[("a", "4"), ("b", "2")]), "aaaaab", "aaaabb"),
        ("nodes of a zone count together", nodes(&[("a", "2"), ("b", "2"), ("a", "2")]), "aaaaab", "aaaabb"),
        ("who is not ready serves nobody", even(), "aAbB", "a-b-"),
        ("nodes that are not ready do not count", with(unready), "aabb", "aabb"),
        ("nor do those that run no workloads", with(control), "aabb", "aabb"),
        ("endpoints in a zone without nodes", even(), "ccab", "baab"),
    ];
    for (case, nodes, zones, expected) in table {
        let news = "TopologyAwareHintsEnabled: Topology Aware Hints has been enabled, addressType: IPv4";
        assert_eq!(served(&nodes, zones, ""), (expected.to_owned(), news.to_owned()), "{case}");
    }
}

#[test]
fn it_is_told_why_zones_cannot_serve_themselves() {
    let even = || nodes(&[("a", "4"), ("b", "4")]);
    let nowhere = json!({"status": {"allocatable": {"cpu": "4"}}});
    let unclear = "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes";
    let table = [
        ("no nodes", vec![], "ab", unclear),
        ("a node without processors", nodes(&[("a", "4"), ("b", "4"), ("b", "0")]), "ab", unclear),
        ("a node without a zone", [even(), vec![nowhere]].concat(), "ab", unclear),
        ("a single zone", nodes(&[("a", "4")]), "aa", "Nodes only ready in one zone"),
        (
            "fewer endpoints than zones",
            even(),
            "aB",
            "Insufficient number of endpoints (1 endpoints, 2 zones)",
        ),
        (
            "no fair share",
            nodes(&[("a", "2"), ("b", "2"), ("c", "2")]),
            "aabc",
            "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold \
             (4 endpoints, 3 zones)",
        ),
        ("an endpoint without a zone", even(), "aab-", "One or more endpoints do not have a zone specified"),
    ];
    for (case, nodes, zones, why) in table {
        let told = format!("TopologyAwareHintsDisabled: {why}, addressType: IPv4");
        assert_eq!(served(&nodes, zones, ""), ("-".repeat(zones.len()), told), "{case}");
    }
}

#[test]
fn what_is_near_enough_stays_as_it_is() {
    let even = nodes(&[("a", "4"), ("b", "4")]);
    let table = [
        ("near enough", "aaaabbbb", "baaaabbb", "baaaabbb"),
        ("too many for one zone", "aaaabbbb", "aaaaaabb", "aaaabbbb"),
        ("a zone that is gone", "aaaabbbb", "aaacbbbb", "aaaabbbb"),
        ("one more", "aaaabbbbb", "baaaabbb", "aaaabbbbb"),
    ];
    for (case, zones, before, expected) in table {
        assert_eq!(served(&even, zones, before), (expected.to_owned(), String::new()), "{case}");
    }
}

#[test]
fn services_ask_for_it_by_either_annotation() {
    let (old, new) = ("service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode");
    let table = [
        (json!({}), false),
        (json!({new: "Auto"}), true),
        (json!({new: "auto"}), true),
        (json!({new: "Disabled"}), false),
        (json!({old: "Auto"}), true),
        (json!({old: "Disabled", new: "Auto"}), false),
    ];
    for (annotations, expected) in table {
        let service = service(json!({"metadata": {"annotations": annotations}}));
        assert_eq!(is_wanted(&service), expected, "{annotations}");
    }
}
