//! Topology aware routing: zone hints in proportion to each zone's CPU (upstream:
//! `k8s.io/endpointslice/topologycache`).

use std::collections::{BTreeMap, HashMap};

use api::Quantity;
use api::types::core::v1::{Node, Service};
use api::types::discovery::v1::{Endpoint, EndpointHints, EndpointSlice, ForZone};
use client::events::reference;
use reconcile::Action;

use super::Observed;
use super::packing::uid_of;
use crate::objects::nodes;

/// Annotations by which services ask for it, the oldest first.
const MODES: [&str; 2] =
    ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
/// Nodes that run no workloads do not count.
const ROLES: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
/// How much more than its share an endpoint may have to bear.
const OVERLOAD: f64 = 0.2;

/// Whether a service asks for it.
pub(super) fn is_wanted(service: &Service) -> bool {
    let annotations = service.metadata.annotations.as_ref();
    let mode = MODES.iter().find_map(|name| annotations?.get(*name));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// The processors, in thousandths, that a node adds to its zone; `None`: it does not count.
pub(super) fn weight(node: &Node) -> Option<i64> {
    let labels = node.metadata.labels.as_ref();
    if !nodes::is_ready(node) || ROLES.iter().any(|role| labels.is_some_and(|all| all.contains_key(*role))) {
        return None;
    }
    let cpu = node.status.as_ref().and_then(|status| status.allocatable.as_ref()?.get("cpu"));
    Some(cpu.and_then(|cpu| Quantity::try_from(cpu).ok()).map_or(0, Quantity::millis))
}

/// Each zone's share of all processors.
fn shares(observed: &Observed) -> Result<BTreeMap<String, f64>, String> {
    let mut zones: BTreeMap<String, i64> = BTreeMap::new();
    for node in &observed.nodes {
        let Some(weight) = weight(node) else { continue };
        let Some(zone) = nodes::zone(node).filter(|_| weight > 0) else {
            zones.clear();
            break;
        };
        let total = zones.entry(zone).or_default();
        *total = i64::saturating_add(*total, weight);
    }
    match zones.len() {
        0 => {
            let text =
                "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes";
            return Err(text.to_owned());
        }
        1 => return Err("Nodes only ready in one zone".to_owned()),
        _ => {}
    }
    let all: i64 = zones.values().copied().fold(0, i64::saturating_add);
    Ok(zones.into_iter().map(|(zone, weight)| (zone, weight as f64 / all as f64)).collect())
}

/// How many endpoints are to serve a zone.
struct Allotment {
    least: usize,
    most: usize,
    ideal: f64,
}

fn allot(shares: BTreeMap<String, f64>, endpoints: usize) -> Result<BTreeMap<String, Allotment>, String> {
    let count = format!("({endpoints} endpoints, {} zones)", shares.len());
    if shares.len() > endpoints {
        return Err(format!("Insufficient number of endpoints {count}"));
    }
    let least = |share: f64| (share * endpoints as f64 / (1.0 + OVERLOAD)).ceil() as usize;
    let bound: usize = shares.values().map(|share| least(*share)).sum();
    let Some(free) = endpoints.checked_sub(bound) else {
        let text =
            "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold";
        return Err(format!("{text} {count}"));
    };
    let allotment = |share: f64| {
        let least = least(share);
        Allotment { least, most: least + free, ideal: (share * endpoints as f64).max(least as f64) }
    };
    Ok(shares.into_iter().map(|(zone, share)| (zone, allotment(share))).collect())
}

fn hinted(endpoint: &Endpoint) -> Option<&str> {
    let zones = endpoint.hints.as_ref()?.for_zones.as_ref()?;
    zones.first().map(|zone| zone.name.as_str())
}

/// The zones that endpoints serve now, if each has one and no zone has too few or too many.
fn settled(
    ready: &[&mut Endpoint],
    existing: &[&EndpointSlice],
    allotments: &BTreeMap<String, Allotment>,
) -> Option<Vec<String>> {
    let known = existing.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let known: HashMap<&str, &str> =
        known.filter_map(|endpoint| Some((uid_of(endpoint), hinted(endpoint)?))).collect();
    let zones: Vec<String> = ready
        .iter()
        .map(|one| known.get(uid_of(one)).map(|zone| (*zone).to_owned()))
        .collect::<Option<_>>()?;
    let fits = |(zone, allotment): (&String, &Allotment)| {
        let count = zones.iter().filter(|one| *one == zone).count();
        (allotment.least..=allotment.most).contains(&count)
    };
    (zones.iter().all(|zone| allotments.contains_key(zone)) && allotments.iter().all(fits)).then_some(zones)
}

/// Gives each endpoint its own zone, and some the zones that have too few.
fn distribute(
    ready: &[&mut Endpoint],
    allotments: &BTreeMap<String, Allotment>,
) -> Result<Vec<String>, String> {
    let own = |one: &&mut Endpoint| one.zone.clone().filter(|zone| !zone.is_empty());
    let zones: Option<Vec<String>> = ready.iter().map(own).collect();
    let mut zones = zones.ok_or("One or more endpoints do not have a zone specified")?;
    // What each zone has beyond its share.
    let mut surplus: BTreeMap<String, f64> =
        allotments.iter().map(|(zone, allotment)| (zone.clone(), -allotment.ideal)).collect();
    zones.iter().for_each(|zone| *surplus.entry(zone.clone()).or_default() += 1.0);
    loop {
        let order = |one: &(&String, &f64), two: &(&String, &f64)| one.1.total_cmp(two.1);
        let (giver, taker) = (surplus.iter().max_by(order), surplus.iter().min_by(order));
        let (Some((from, gives)), Some((to, lacks))) = (giver, taker) else { return Ok(zones) };
        let (gives, lacks) = (*gives, -lacks);
        if gives < 0.5 || lacks < 0.5 || (gives < 1.0 && lacks < 1.0) {
            return Ok(zones);
        }
        let (from, to) = (from.clone(), to.clone());
        let Some(place) = zones.iter().rposition(|zone| *zone == from) else { return Ok(zones) };
        zones[place].clone_from(&to);
        surplus.insert(from, gives - 1.0);
        surplus.insert(to, 1.0 - lacks);
    }
}

/// Says of the endpoints of one family which zones they serve, if the service asks for it; and
/// tells in an event when it begins, or why it cannot be.
pub(super) fn hint(
    observed: &Observed,
    family: &str,
    endpoints: Vec<&mut Endpoint>,
    existing: &[&EndpointSlice],
) -> Option<Action> {
    let service = &*observed.service;
    if !is_wanted(service) {
        return None;
    }
    let is_ready = |one: &&mut Endpoint| one.conditions.as_ref().is_some_and(|one| one.ready == Some(true));
    let ready: Vec<&mut Endpoint> = endpoints.into_iter().filter(is_ready).collect();
    let zones = shares(observed).and_then(|shares| allot(shares, ready.len())).and_then(|allotments| {
        settled(&ready, existing, &allotments).map_or_else(|| distribute(&ready, &allotments), Ok)
    });
    let zones = match zones {
        Ok(zones) => zones,
        Err(why) => {
            let text = format!("{why}, addressType: {family}");
            return Some(Action::warning(reference(service), "TopologyAwareHintsDisabled", text));
        }
    };
    for (endpoint, name) in ready.into_iter().zip(zones) {
        let for_zones = Some(vec![ForZone { name }]);
        endpoint.hints = Some(EndpointHints { for_zones, ..EndpointHints::default() });
    }
    let is_news =
        !existing.iter().flat_map(|slice| slice.endpoints.iter().flatten()).any(|one| hinted(one).is_some());
    is_news.then(|| {
        let text = format!("Topology Aware Hints has been enabled, addressType: {family}");
        Action::normal(reference(service), "TopologyAwareHintsEnabled", text)
    })
}
