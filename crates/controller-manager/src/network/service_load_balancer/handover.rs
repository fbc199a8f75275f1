//! Leaves a Service to another load balancer.
//!
//! A condition records which addresses were published here, so a foreign write shows even if it only
//! removes them, as MetalLB does while it has no address to give. `managedFields` would not show that.

use std::collections::BTreeSet;
use std::time::Duration;

use api::metav1::Condition;
use api::types::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Service};
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, ActionGraph, Step};
use sha2::{Digest as _, Sha256};

use crate::objects::status;

const CONDITION: &str = "corten.dev/NodeLoadBalancer";
const PUBLISHED: &str = "Published";
const REPUBLISHED: &str = "Republished";
const INSTALLED: &str = "OtherLoadBalancerInstalled";
const REMOVED: &str = "OtherLoadBalancerRemoved";
const OVERWRITTEN: &str = "AddressesOverwritten";
/// The pause after a foreign write. Afterwards only a Service without foreign addresses is taken back.
const PAUSE: Duration = Duration::from_secs(300);

/// Whether the Service has the condition.
pub(super) fn is_marked(service: &Service) -> bool {
    condition(service).is_some()
}

/// Whether the Service was left to another load balancer.
pub(super) fn is_handed_over(service: &Service) -> bool {
    condition(service).is_some_and(|condition| condition.status != "True")
}

pub(super) fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|status| status.ingress.as_deref()).unwrap_or_default()
}

/// The plan for a Service that another load balancer has or wants; `None` if it is ours.
pub(super) fn plan(
    service: &Service,
    installed: Option<&str>,
    node_addresses: &BTreeSet<String>,
    now: Timestamp,
) -> Option<ActionGraph> {
    let (current, entries) = (condition(service), ingress(service));
    let reason = current.map(|condition| condition.reason.as_str());
    let addresses: BTreeSet<String> = entries.iter().filter_map(|entry| entry.ip.clone()).collect();
    let is_published = current.is_some_and(|condition| condition.message == published_message(&addresses));
    let has_node_address = !addresses.is_disjoint(node_addresses);
    let is_foreign = !is_published && !entries.is_empty() && !has_node_address;
    // One write that leaves no foreign address is undone at once: the API server clears the addresses
    // when the type changes, and a controller manager of release 0.2 does not update the condition.
    let is_overwritten = !is_published
        && current.is_some_and(|condition| condition.reason == REPUBLISHED && age(condition, now) < PAUSE);
    if let Some(name) = installed {
        // kube-vip would announce the nodes' addresses as its own.
        let withdraws = is_published || (current.is_none() && has_node_address);
        let message = format!(
            "{name} is installed, and assigns the address from its pools instead of the built-in load balancer"
        );
        return Some(step_aside(service, (INSTALLED, message), withdraws, now));
    }
    if is_foreign && matches!(reason, Some(INSTALLED | REMOVED)) {
        let message = format!(
            "the load balancer that assigned the address is gone; to get the nodes' addresses: kubectl -n {} patch \
             service {} --subresource=status --type=merge -p '{{\"status\":{{\"loadBalancer\":null}}}}'",
            service.metadata.namespace.as_deref().unwrap_or_default(),
            service.metadata.name.as_deref().unwrap_or_default(),
        );
        return Some(step_aside(service, (REMOVED, message), false, now));
    }
    if is_foreign || is_overwritten {
        let message = "another controller writes the addresses; to turn the built-in load balancer off, run on each \
                       control plane: kubeadm reconfigure --disable=servicelb";
        return Some(step_aside(service, (OVERWRITTEN, message.to_owned()), false, now));
    }
    let paused = age(current.filter(|condition| condition.reason == OVERWRITTEN)?, now);
    let mut graph = ActionGraph::default();
    graph.wake(PAUSE.checked_sub(paused).filter(|left| !left.is_zero())?);
    Some(graph)
}

/// The write that gives a Service these addresses, with the condition that records them. A Service that
/// `is_ours` keeps the condition when it loses its addresses, so that a foreign write still shows.
pub(super) fn publish(
    service: &Service,
    addresses: &BTreeSet<String>,
    is_ours: bool,
    now: Timestamp,
) -> Option<Action> {
    let entry = |address: &String| LoadBalancerIngress {
        ip: Some(address.clone()),
        ip_mode: Some("VIP".to_owned()),
        ..LoadBalancerIngress::default()
    };
    let present: BTreeSet<String> = ingress(service).iter().filter_map(|entry| entry.ip.clone()).collect();
    let entries = (present != *addresses).then(|| addresses.iter().map(entry).collect::<Vec<_>>());
    let message = published_message(addresses);
    let record = match condition(service) {
        Some(old) if old.message == published_message(&present) => Condition { message, ..old.clone() },
        Some(old) if old.status == "True" || old.reason == OVERWRITTEN => Condition {
            last_transition_time: status::time(now),
            ..new_condition(service, "True", (REPUBLISHED, message), now)
        },
        _ => new_condition(service, "True", (PUBLISHED, message), now),
    };
    let is_recorded = is_ours && (entries.is_some() || !present.is_empty() || is_marked(service));
    write(service, entries, is_recorded.then_some(record))
}

/// The write that only removes the condition.
pub(super) fn unmark(service: &Service) -> Option<Action> {
    write(service, None, None)
}

fn condition(service: &Service) -> Option<&Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == CONDITION)
}

fn age(condition: &Condition, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(condition.last_transition_time.0)).unwrap_or_default()
}

/// The addresses of a large cluster would not fit into a message.
fn published_message(addresses: &BTreeSet<String>) -> String {
    if addresses.is_empty() {
        return "no node can forward for the Service".to_owned();
    }
    let digest = Sha256::digest(Vec::from_iter(addresses.iter().map(String::as_str)).join(",").as_bytes());
    let checksum = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
    format!("the addresses are those of the nodes (checksum {checksum:08x})")
}

fn step_aside(service: &Service, cause: (&str, String), withdraws: bool, now: Timestamp) -> ActionGraph {
    let warning = Action::warning(reference(service), cause.0, cause.1.clone());
    let mut graph = ActionGraph::default();
    if let Some(action) =
        write(service, withdraws.then(Vec::new), Some(new_condition(service, "False", cause, now)))
    {
        graph.push(Step::sequence([action, warning]));
    }
    graph
}

fn new_condition(
    service: &Service,
    state: &str,
    (reason, message): (&str, String),
    now: Timestamp,
) -> Condition {
    let since =
        condition(service).filter(|old| old.reason == reason).map(|old| old.last_transition_time.clone());
    Condition {
        type_: CONDITION.to_owned(),
        status: state.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: since.unwrap_or_else(|| status::time(now)),
        observed_generation: None,
    }
}

/// Replaces the condition and, if `entries` is given, the addresses. `None` if nothing changes.
fn write(
    service: &Service,
    entries: Option<Vec<LoadBalancerIngress>>,
    record: Option<Condition>,
) -> Option<Action> {
    if entries.is_none() && condition(service) == record.as_ref() {
        return None;
    }
    let mut wanted = service.status.clone().unwrap_or_default();
    if let Some(entries) = entries {
        wanted.load_balancer =
            Some(LoadBalancerStatus { ingress: Some(entries).filter(|all| !all.is_empty()) });
    }
    let others = wanted.conditions.take().into_iter().flatten().filter(|other| other.type_ != CONDITION);
    wanted.conditions = Some(others.chain(record).collect::<Vec<_>>()).filter(|all| !all.is_empty());
    status::write_unchanged(service, service.status.as_ref(), &wanted)
}
