//! ResourceQuota usage and scopes, shared by quota admission and the quota controller (upstream:
//! `pkg/quota/v1/evaluator/core`).

mod devices;
mod scopes;

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Map, Value};

pub use devices::{as_resources, paid_by_pod, pod_of};
pub use scopes::covers;

use crate::json::Fields as _;
use crate::pod_resources::{ContainerRole, PodResources, is_extended, raise};
pub use crate::pod_resources::{ResourceList as Amounts, add, list_from_json as amounts};
use crate::{Object, Quantity};

const BY_CLASS: &str = ".storageclass.storage.k8s.io/";
/// What every container has to say where a quota limits it.
const EXPLICIT: [&str; 6] =
    ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
/// Resources that are counted under a name of their own too, beside `count/...`.
const NAMED: [&str; 5] = ["configmaps", "secrets", "replicationcontrollers", "resourcequotas", "services"];

/// The JSON map of amounts.
#[must_use]
pub fn to_json(amounts: &Amounts) -> Value {
    let write = |(name, amount): (&String, &Quantity)| (name.clone(), amount.to_string().into());
    Value::Object(amounts.iter().map(write).collect::<Map<_, _>>())
}

/// `name=amount,...`, in the order of names.
#[must_use]
pub fn to_text(amounts: &Amounts) -> String {
    let pairs: Vec<String> = amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect();
    pairs.join(",")
}

fn list<'a>(object: &'a Object, path: &[&str]) -> &'a [Value] {
    object.at(path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The effective requests and limits of a Pod, without its overhead.
#[must_use]
pub fn pod_resources(pod: &Object) -> (Amounts, Amounts) {
    let resources = PodResources { overhead: Amounts::new(), ..PodResources::from_json(pod.field("spec")) };
    (resources.requests(), resources.limits())
}

/// The name under which a resource's objects are counted.
#[must_use]
pub fn count_name(group: &str, resource: &str) -> String {
    if group.is_empty() { format!("count/{resource}") } else { format!("count/{resource}.{group}") }
}

/// The other names under which objects are counted, each of them one.
#[must_use]
pub fn named_count(group: &str, resource: &str) -> Option<&'static str> {
    NAMED.into_iter().find(|name| group.is_empty() && *name == resource)
}

/// What an object uses.
#[must_use]
pub fn usage(group: &str, resource: &str, object: &Object, now: Timestamp) -> Amounts {
    let one = Quantity::from_units(1);
    let mut used = Amounts::from([(count_name(group, resource), one)]);
    used.extend(named_count(group, resource).map(|name| (name.to_owned(), one)));
    match (group, resource) {
        ("", "pods") if is_charged(object, now) => {
            let resources = charged_resources(object);
            used.insert("pods".to_owned(), one);
            used.extend(compute(&resources.requests(), &resources.limits()));
        }
        ("", "services") => used.extend(service(object)),
        ("", "persistentvolumeclaims") => used.extend(claim(object)),
        ("resource.k8s.io", "resourceclaims") => used.extend(devices::by_class(object)),
        _ => {}
    }
    used
}

/// A Pod's resources, which during an in-place resize are the larger of each container's spec and
/// status. The spec of an infeasible resize does not count.
fn charged_resources(pod: &Object) -> PodResources {
    let (spec, status) = (pod.field("spec"), pod.field("status"));
    let mut conditions = status.list("conditions").iter();
    let is_infeasible =
        conditions.any(|one| one["type"] == "PodResizePending" && one["reason"] == "Infeasible");
    let mut resources = PodResources::from_json(spec);
    let statuses = status.list("containerStatuses").iter().chain(status.list("initContainerStatuses"));
    let statuses: BTreeMap<&str, _> = statuses.rev().map(|one| (one.text("name"), one)).collect();
    let containers = spec.list("containers").iter().chain(spec.list("initContainers"));
    for ((role, charged), container) in resources.containers.iter_mut().zip(containers) {
        let Some(&actual) = statuses.get(container.text("name")) else { continue };
        if *role == ContainerRole::Init || actual["resources"].is_null() {
            continue;
        }
        if is_infeasible {
            for resizable in ["cpu", "memory"] {
                charged.requests.remove(resizable);
                charged.limits.remove(resizable);
            }
        }
        raise(&mut charged.requests, &amounts(&actual["resources"]["requests"]));
        raise(&mut charged.requests, &amounts(&actual["allocatedResources"]));
        raise(&mut charged.limits, &amounts(&actual["resources"]["limits"]));
    }
    resources
}

/// Whether a pod has not ended, nor outlived the time that its deletion gives it.
fn is_charged(pod: &Object, now: Timestamp) -> bool {
    if matches!(pod.text(&["status", "phase"]), "Failed" | "Succeeded") {
        return false;
    }
    let grace = pod.integer(&["metadata", "deletionGracePeriodSeconds"]);
    let deleted = pod.deletion_timestamp().and_then(|time| time.parse::<Timestamp>().ok());
    match (deleted, grace) {
        // The time of deletion has the time given added already; upstream adds it again.
        (Some(deleted), Some(grace)) => {
            // No such time: it never comes.
            deleted.checked_add(jiff::SignedDuration::from_secs(grace)).map_or(true, |end| now <= end)
        }
        _ => true,
    }
}

fn compute(requests: &Amounts, limits: &Amounts) -> Amounts {
    let mut used = Amounts::new();
    for (name, amount) in requests {
        let is_basic = matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage");
        if is_basic || name.starts_with("hugepages-") {
            used.insert(name.clone(), *amount);
        }
        if is_basic || name.starts_with("hugepages-") || devices::is_resource(name) {
            used.insert(format!("requests.{name}"), *amount);
        }
    }
    for name in ["cpu", "memory", "ephemeral-storage"] {
        used.extend(limits.get(name).map(|amount| (format!("limits.{name}"), *amount)));
    }
    used
}

fn service(service: &Object) -> Amounts {
    let ports = list(service, &["spec", "ports"]);
    let kind = service.text(&["spec", "type"]);
    let allocates = service.at(&["spec", "allocateLoadBalancerNodePorts"]) != Some(&Value::Bool(false));
    let node_ports = match kind {
        "LoadBalancer" if !allocates => {
            ports.iter().filter(|port| port["nodePort"].as_i64().unwrap_or_default() != 0).count()
        }
        "NodePort" | "LoadBalancer" => ports.len(),
        _ => 0,
    };
    let units = |count: usize| Quantity::from_units(i64::try_from(count).unwrap_or(i64::MAX));
    Amounts::from([
        ("services.nodeports".to_owned(), units(node_ports)),
        ("services.loadbalancers".to_owned(), units(usize::from(kind == "LoadBalancer"))),
    ])
}

fn claim(claim: &Object) -> Amounts {
    let mut used = Amounts::from([("persistentvolumeclaims".to_owned(), Quantity::from_units(1))]);
    let read = |path: &[&str]| claim.text(path).parse::<Quantity>().ok();
    let allocated = read(&["status", "allocatedResources", "storage"]);
    if let Some(asked) = read(&["spec", "resources", "requests", "storage"]) {
        let size = allocated.map_or(asked, |allocated| allocated.max(asked));
        // Whole bytes only.
        let size = if size.is_whole() { size } else { Quantity::from_units(size.units()) };
        used.insert("requests.storage".to_owned(), size);
    }
    let class = claim
        .annotation("volume.beta.kubernetes.io/storage-class")
        .unwrap_or_else(|| claim.text(&["spec", "storageClassName"]));
    if !class.is_empty() {
        let of_class = used.iter().map(|(name, amount)| (format!("{class}{BY_CLASS}{name}"), *amount));
        used.extend(of_class.collect::<Vec<_>>());
    }
    used
}

/// Whether a quota's resource is one that objects of a kind can use.
#[must_use]
pub fn is_used_by(group: &str, resource: &str, name: &str) -> bool {
    if name == count_name(group, resource) || named_count(group, resource) == Some(name) {
        return true;
    }
    match (group, resource) {
        ("", "pods") => {
            let basic =
                name.strip_prefix("requests.").or_else(|| name.strip_prefix("limits.")).unwrap_or(name);
            let asked = name.strip_prefix("requests.");
            matches!(basic, "cpu" | "memory" | "ephemeral-storage")
                || name == "pods"
                || asked.unwrap_or(name).starts_with("hugepages-")
                || asked.is_some_and(devices::is_resource)
        }
        ("", "services") => matches!(name, "services.nodeports" | "services.loadbalancers"),
        ("", "persistentvolumeclaims") => {
            let name = name.split_once(BY_CLASS).map_or(name, |(_, name)| name);
            matches!(name, "persistentvolumeclaims" | "requests.storage")
        }
        ("resource.k8s.io", "resourceclaims") => devices::is_used_by_claims(name),
        _ => false,
    }
}

/// What the containers of a pod have to say because quotas limit it.
///
/// # Errors
/// What is missing, as people are told it.
pub fn require_explicit(pod: &Object, limited: &[&str]) -> Result<(), String> {
    if pod
        .at(&["spec", "resources"])
        .is_some_and(|whole| whole.as_object().is_some_and(|one| !one.is_empty()))
    {
        return Ok(());
    }
    let mut missing: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let containers = list(pod, &["spec", "containers"]).iter().chain(list(pod, &["spec", "initContainers"]));
    for container in containers {
        let said = compute(
            &amounts(&container["resources"]["requests"]),
            &amounts(&container["resources"]["limits"]),
        );
        let needed = limited.iter().filter(|name| EXPLICIT.contains(name));
        for name in needed.filter(|name| !said.contains_key(**name)) {
            missing.entry(name).or_default().push(container["name"].as_str().unwrap_or_default().to_owned());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let told = missing.into_iter().map(|(name, mut containers)| {
        containers.sort();
        containers.dedup();
        format!("{name} for: {}", containers.join(","))
    });
    Err(format!("must specify {}", told.collect::<Vec<_>>().join("; ")))
}

#[cfg(test)]
mod tests;
