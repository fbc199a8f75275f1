//! Resource requests and allocatable amounts as integers.
//!
//! The formula for a pod is upstream's `PodRequests`: the sum of its containers
//! and sidecars, or the largest moment of its start if that is more; amounts for
//! the whole pod replace the sum where the pod has them; overhead comes on top.
//! A container that is being resized counts with the largest of what it asks
//! for, what the node has promised, and what it still has.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use api::Quantity;
use api::openapi::apimachinery::pkg::api::resource::Quantity as Text;
pub use component_rules::pod_resources::is_extended;
use component_rules::pod_resources::{
    ContainerRole, PodResources, Requirements, ResourceList, is_pod_level, parse_list, raise,
};

use crate::cache::pod::{Container, ContainerStatus, Pod, Resources};

/// What is assumed, for scores only, of a container that asks for no processor time.
const USUAL_MILLICORES: i64 = 100;
/// What is assumed, for scores only, of a container that asks for no memory.
const USUAL_MEMORY: i64 = 200 << 20;

type Map = BTreeMap<String, Text>;

/// Amounts. Processor time is in thousandths of a core, the rest in whole units.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    /// Processor time, millicores.
    pub cpu: i64,
    /// Memory, bytes.
    pub memory: i64,
    /// Local disk, bytes.
    pub ephemeral_storage: i64,
    /// Huge pages, extended resources, and what else has a name of that kind.
    pub others: BTreeMap<String, i64>,
}

impl Amounts {
    /// Amounts from the API's map; texts that are no quantity count as nothing
    /// (the API server lets none pass), and so do names that no pod can ask for.
    #[must_use]
    pub fn from_map(map: Option<&Map>) -> Self {
        Self::from_list(parse_list(map))
    }

    fn from_list(list: ResourceList) -> Self {
        let mut amounts = Self::default();
        for (name, quantity) in list {
            match name.as_str() {
                "cpu" => amounts.cpu = quantity.millis(),
                "memory" => amounts.memory = quantity.units(),
                "ephemeral-storage" => amounts.ephemeral_storage = quantity.units(),
                other if is_counted(other) => {
                    amounts.others.insert(other.to_owned(), quantity.units());
                }
                _ => {}
            }
        }
        amounts
    }

    /// The amount of a resource by its name.
    #[must_use]
    pub fn of(&self, name: &str) -> i64 {
        match name {
            "cpu" => self.cpu,
            "memory" => self.memory,
            "ephemeral-storage" => self.ephemeral_storage,
            other => self.others.get(other).copied().unwrap_or(0),
        }
    }

    /// The resources of which there is any, with their amounts.
    pub fn present(&self) -> impl Iterator<Item = (&str, i64)> {
        let core =
            [("cpu", self.cpu), ("memory", self.memory), ("ephemeral-storage", self.ephemeral_storage)];
        let others = self.others.iter().map(|(name, amount)| (name.as_str(), *amount));
        core.into_iter().chain(others).filter(|(_, amount)| *amount != 0)
    }

    /// Adds other amounts.
    pub fn add(&mut self, other: &Self) {
        self.merge(other, i64::saturating_add);
    }

    /// Takes other amounts away.
    pub fn subtract(&mut self, other: &Self) {
        self.merge(other, i64::saturating_sub);
        if !other.others.is_empty() {
            self.others.retain(|_, amount| *amount != 0);
        }
    }

    fn merge(&mut self, other: &Self, join: fn(i64, i64) -> i64) {
        self.cpu = join(self.cpu, other.cpu);
        self.memory = join(self.memory, other.memory);
        self.ephemeral_storage = join(self.ephemeral_storage, other.ephemeral_storage);
        for (name, amount) in &other.others {
            let own = self.others.entry(name.clone()).or_default();
            *own = join(*own, *amount);
        }
    }
}

/// Whether a resource beside the three of every node is counted.
#[must_use]
pub fn is_counted(name: &str) -> bool {
    is_extended(name)
        || name.starts_with("hugepages-")
        || name.contains("kubernetes.io/")
        || name.starts_with("attachable-volumes-")
}

/// What a pod takes of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// What it asks for.
    pub asked: Amounts,
    /// The same, with usual amounts for containers that ask for nothing: what
    /// scores count it with while it is on a node.
    pub for_scores: Amounts,
}

impl Requests {
    /// The requests of a pod.
    #[must_use]
    pub fn of(pod: &Pod) -> Self {
        let asked = total(pod, Usual::default());
        let whole = whole_pod(pod).is_some();
        let usual =
            Usual { cpu: !(whole && is_named(pod, "cpu")), memory: !(whole && is_named(pod, "memory")) };
        let for_scores = if usual == Usual::default() { asked.clone() } else { total(pod, usual) };
        Self { asked, for_scores }
    }

    /// What scores count a pod with that is looking for a node.
    #[must_use]
    pub fn scored(pod: &Pod) -> Amounts {
        total(pod, Usual { cpu: true, memory: true })
    }
}

/// For which resources usual amounts are assumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usual {
    cpu: bool,
    memory: bool,
}

fn total(pod: &Pod, usual: Usual) -> Amounts {
    let Some(spec) = &pod.spec else { return Amounts::default() };
    let regular = spec.containers.iter().map(|container| (ContainerRole::Regular, container));
    let init = spec.init_containers.iter().flatten();
    let init = init.map(|container| (ContainerRole::of_init(container.restart_policy.as_deref()), container));
    let requirements = |requests| Requirements { requests, limits: ResourceList::new() };
    let containers = regular
        .chain(init)
        .map(|(role, container)| (role, requirements(container_requests(pod, role, container, usual))));
    let resources = PodResources {
        containers: containers.collect(),
        pod_level: requirements(pod_level_requests(pod)),
        overhead: parse_list(spec.overhead.as_ref()),
    };
    Amounts::from_list(resources.requests())
}

fn container_requests(pod: &Pod, role: ContainerRole, container: &Container, usual: Usual) -> ResourceList {
    let mut requests =
        parse_list(container.resources.as_ref().and_then(|resources| resources.requests.as_ref()));
    if let Some(status) = status_of(pod, &container.name).filter(|_| role != ContainerRole::Init) {
        include_resize(&mut requests, pod, status.resources.as_ref(), status.allocated_resources.as_ref());
    }
    if usual.cpu {
        requests.entry("cpu".to_owned()).or_insert(Quantity::from_millis(USUAL_MILLICORES));
    }
    if usual.memory {
        requests.entry("memory".to_owned()).or_insert(Quantity::from_units(USUAL_MEMORY));
    }
    requests
}

fn pod_level_requests(pod: &Pod) -> ResourceList {
    let Some(desired) = whole_pod(pod) else { return ResourceList::new() };
    let mut requests = parse_list(Some(desired));
    if let Some(status) = &pod.status {
        include_resize(&mut requests, pod, status.resources.as_ref(), status.allocated_resources.as_ref());
    }
    requests.retain(|name, _| desired.contains_key(name));
    requests
}

/// During an in-place resize, the largest of the desired, allocated and actual requests counts.
fn include_resize(
    requests: &mut ResourceList,
    pod: &Pod,
    actual: Option<&Resources>,
    allocated: Option<&Map>,
) {
    let Some(actual) = actual else { return };
    if is_resize_infeasible(pod) {
        requests.clear();
    }
    raise(requests, &parse_list(actual.requests.as_ref()));
    raise(requests, &parse_list(allocated));
}

/// The requests for the whole pod, if it has any that count.
fn whole_pod(pod: &Pod) -> Option<&Map> {
    let requests = pod.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    requests.keys().any(|name| is_pod_level(name)).then_some(requests)
}

/// Whether anything of a pod names a resource among its requests.
fn is_named(pod: &Pod, name: &str) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let lists = containers.filter_map(|one| one.resources.as_ref()?.requests.as_ref());
    lists.chain(whole_pod(pod)).chain(&spec.overhead).any(|list| list.contains_key(name))
}

fn status_of<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let lists = [&status.container_statuses, &status.init_container_statuses];
    lists.into_iter().flatten().flatten().find(|one| one.name == container)
}

fn is_resize_infeasible(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let pending = conditions.into_iter().find(|condition| condition.type_ == "PodResizePending");
    pending.is_some_and(|condition| condition.reason.as_deref() == Some("Infeasible"))
}

/// Whether an init container keeps running beside the others.
#[must_use]
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}
