//! Assigns devices, exclusive CPUs and memory to each container, in that order, on the NUMA nodes that
//! the topology policy selected.

use std::collections::{BTreeMap, BTreeSet};

use api::types::core::v1::{Container, Pod};
use container_runtime::pod::allocation::{Assignment, MemoryBlock};
use container_runtime::pod::numa_mask::NumaMask;
use container_runtime::pod::resources::{Amounts, at_once, of_container};
use container_runtime::pod::{self, QosClass, Role};

use super::cpu_manager::choose_near;
use super::devices::{self, Given, Inventory};
use super::hints::{self, Hint, Policy, merge};
use super::memory_manager::{Held, Memory};
use super::options::{CpuOptions, TopologyOptions};
use super::topology::{Cpus, Distances, Sizes, Topology};
use crate::resource_managers::extended_resources::is_backed_by_claim;
use crate::verdict::Verdict;

/// For whom resources are near to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// For each container by itself.
    #[default]
    Container,
    /// For the pod as a whole.
    Pod,
}

/// The machine, and what it does for containers.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    /// All memory nodes.
    pub nodes: NumaMask,
    /// All processors.
    pub topology: Topology,
    /// How nodes are looked at.
    pub topology_options: TopologyOptions,
    /// How far the nodes are from each other, if that counts.
    pub distances: Distances,
    /// Processors that nobody gets alone; `None`: nobody gets any alone.
    pub reserved: Option<Cpus>,
    /// How processors are given.
    pub cpu_options: CpuOptions,
    /// Memory for pods by node, if containers get theirs from some nodes only.
    pub memory: Option<Memory>,
    /// What happens if resources are not near to each other.
    pub policy: Policy,
    /// For whom that is looked at.
    pub scope: Scope,
}

/// What is to be had alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExclusiveRequest {
    cpus: usize,
    memory: Sizes,
    /// Devices by resource.
    pub devices: BTreeMap<String, usize>,
}

impl ExclusiveRequest {
    fn new(amounts: Amounts) -> Self {
        let mut wanted = Self::default();
        for (name, amount) in amounts.into_iter().filter(|(_, amount)| !amount.is_zero()) {
            let units = u64::try_from(amount.units()).unwrap_or_default();
            let count = usize::try_from(units).unwrap_or(usize::MAX);
            if name == "cpu" {
                wanted.cpus = count;
            } else if is_memory(&name) {
                wanted.memory.insert(name, units);
            } else {
                wanted.devices.insert(name, count);
            }
        }
        wanted
    }
}

fn is_memory(resource: &str) -> bool {
    resource == "memory" || resource.starts_with("hugepages-")
}

/// Other containers of the same pod, and whether the one in question can use what they have.
pub type Siblings<'a> = Vec<(&'a Assignment, bool)>;

/// The siblings of a container that is about to start: without init containers that are
/// done, and with those that start after it, and do not need yet what they have.
#[must_use]
pub fn siblings<'a>(pod: &Pod, container: &str, all: &'a [Assignment]) -> Siblings<'a> {
    let names: Vec<&str> = pod::containers(pod).map(|(_, one)| one.name.as_str()).collect();
    let place = |name: &str| names.iter().position(|other| *other == name);
    let is_later = |one: &Assignment| place(&one.container) > place(container);
    let others = all.iter().filter(|one| one.container != container);
    let lasting = others.filter(|one| is_later(one) || !one.is_passing);
    lasting.map(|one| (one, one.is_passing || is_later(one))).collect()
}

/// The machine as a new container finds it.
pub struct Scene<'a> {
    /// The machine.
    pub machine: &'a Machine,
    /// The devices.
    pub inventory: &'a Inventory,
    /// What other pods have.
    pub others: Vec<&'a [Assignment]>,
}

impl Scene<'_> {
    /// What a container would have alone, of what it asks for.
    fn alone(&self, pod: &Pod, container: &Container) -> Amounts {
        let whole = pod::spec(pod).resources.as_ref();
        let is_shared = whole.is_some_and(|own| own.requests.is_some() || own.limits.is_some());
        let is_guaranteed = !is_shared && pod::qos_class(pod) == QosClass::Guaranteed;
        let mut amounts = of_container(container);
        amounts.retain(|name, amount| match name.as_str() {
            "cpu" => is_guaranteed && self.machine.reserved.is_some() && amount.is_whole(),
            name if is_memory(name) => is_guaranteed && self.machine.memory.is_some(),
            name => self.inventory.contains_key(name) && !is_backed_by_claim(pod, name),
        });
        amounts
    }

    /// What a container wants alone.
    #[must_use]
    pub fn wanted(&self, pod: &Pod, container: &Container) -> ExclusiveRequest {
        ExclusiveRequest::new(self.alone(pod, container))
    }

    /// Places all containers of a new pod.
    ///
    /// # Errors
    /// When the policy refuses it, or there is too little; in upstream's words.
    pub fn place(&self, pod: &Pod) -> Result<Vec<Assignment>, Verdict> {
        let far = || {
            let why = "Resources cannot be allocated with Topology locality";
            Verdict::refused("TopologyAffinityError", why)
        };
        let whole = match (self.machine.policy, self.machine.scope) {
            (Policy::None, _) => Some(Hint { nodes: None, is_preferred: false }),
            (_, Scope::Pod) => {
                let wanted = ExclusiveRequest::new(at_once(pod, |container| self.alone(pod, container)));
                Some(self.hint(&wanted, &Vec::new()).ok_or_else(far)?)
            }
            (_, Scope::Container) => None,
        };
        let mut placed: Vec<Assignment> = Vec::new();
        for (role, container) in pod::containers(pod) {
            let wanted = self.wanted(pod, container);
            let siblings = placed.iter().map(|one| (one, one.is_passing)).collect();
            let hint = match whole {
                Some(hint) => hint,
                None => self.hint(&wanted, &siblings).ok_or_else(far)?,
            };
            let empty = Assignment {
                container: container.name.clone(),
                is_passing: role == Role::Init,
                near: hint.nodes,
                ..Assignment::default()
            };
            self.fits_cores(&wanted, &siblings)?;
            let given = self.give(&wanted, &empty, hint.is_preferred, &siblings, &BTreeMap::new());
            placed.push(given.map_err(|why| {
                let message = format!("Allocate failed due to {why}, which is unexpected");
                Verdict::refused("UnexpectedAdmissionError", message)
            })?);
        }
        placed.retain(|one| !one.is_empty());
        Ok(placed)
    }

    /// The nodes that suit all that is wanted; `None`, if the policy refuses them.
    fn hint(&self, wanted: &ExclusiveRequest, siblings: &Siblings<'_>) -> Option<Hint> {
        let mut hints = Vec::new();
        for (resource, count) in &wanted.devices {
            let places = self.places(resource);
            if places.values().any(|nodes| *nodes != NumaMask::default()) {
                let (free, reusable) = self.devices(resource, siblings);
                hints.push(hints::hints(&places, &free, &reusable, *count));
            }
        }
        if wanted.cpus > 0 {
            let topology = &self.machine.topology;
            let places = topology.all().into_iter().map(|cpu| (cpu, topology.nodes([cpu]))).collect();
            let (free, reusable) = self.cpus(siblings);
            hints.push(hints::hints(&places, &free, &reusable, wanted.cpus));
        }
        if let Some(memory) = self.machine.memory.as_ref().filter(|_| !wanted.memory.is_empty()) {
            let found = memory.hints(self.memory(), held(siblings), &wanted.memory);
            // If there is none the memory itself says so, and better.
            if !found.is_empty() {
                hints.extend(std::iter::repeat_n(found, wanted.memory.len()));
            }
        }
        merge(self.machine.policy, self.machine.nodes, &self.machine.distances, &hints)
    }

    /// Gives a container what it wants: what it had, as far as that still does.
    ///
    /// # Errors
    /// When there is too little.
    pub fn give(
        &self,
        wanted: &ExclusiveRequest,
        had: &Assignment,
        is_preferred: bool,
        siblings: &Siblings<'_>,
        preferred: &BTreeMap<String, Vec<String>>,
    ) -> Result<Assignment, String> {
        if let Some(resource) = had.devices.keys().find(|name| !self.inventory.contains_key(*name)) {
            // Its plugin comes back soon after a restart of the kubelet.
            return Err(format!("cannot allocate unregistered device {resource}"));
        }
        let mut given = Assignment { devices: Given::new(), ..had.clone() };
        for (resource, count) in &wanted.devices {
            let (mut free, reusable) = self.devices(resource, siblings);
            let preferred = preferred.get(resource).map(Vec::as_slice).unwrap_or_default();
            let old = had.devices.get(resource).cloned().unwrap_or_default();
            // A restarted container keeps its devices, whatever their health.
            if old.len() == *count && preferred.is_empty() {
                given.devices.insert(resource.clone(), old);
                continue;
            }
            let first = reusable.clone();
            free.extend(reusable);
            let all = &self.inventory[resource];
            let chosen = devices::choose((resource, *count), all, &free, &first, preferred, had.near)?;
            given.devices.insert(resource.clone(), chosen);
        }
        // An assignment outlives a reboot, after which the machine may have fewer CPUs.
        let existing = self.machine.topology.all();
        let has_lost_cpus = !given.cpus.is_subset(&existing);
        if given.cpus.len() != wanted.cpus || has_lost_cpus {
            let (mut free, reusable) = self.cpus(siblings);
            // Later containers keep theirs, so only an init container may share them.
            if !has_lost_cpus || had.is_passing {
                free.extend(reusable.intersection(&existing));
            }
            given.cpus = choose_near(
                &self.machine.topology,
                &free,
                wanted.cpus,
                had.near,
                self.machine.cpu_options.prefers_one_cache,
            )?;
        }
        if wanted.memory.is_empty() {
            given.memory = MemoryBlock::default();
        } else if let Some(memory) = &self.machine.memory
            && given.memory.sizes != wanted.memory
        {
            let hint = Hint { nodes: had.near, is_preferred };
            given.memory = memory.give(self.memory(), held(siblings), &wanted.memory, hint)?;
        }
        Ok(given)
    }

    /// The devices that a container can choose from: near ones, if they are enough.
    #[must_use]
    pub fn choices(
        &self,
        (resource, count): (&str, usize),
        near: Option<NumaMask>,
        siblings: &Siblings<'_>,
    ) -> Vec<String> {
        let (mut free, reusable) = self.devices(resource, siblings);
        free.extend(reusable);
        let places = self.places(resource);
        let place = |id: &String| places.get(id).copied().unwrap_or_default();
        let is_near = |id: &&String| near.is_none_or(|near| near.meets(place(id)));
        let aligned: Vec<String> = free.iter().filter(is_near).cloned().collect();
        if aligned.len() < count { free.into_iter().collect() } else { aligned }
    }

    fn places(&self, resource: &str) -> BTreeMap<String, NumaMask> {
        let all = self.inventory.get(resource).into_iter().flatten();
        all.map(|(id, device)| (id.clone(), device.nodes.and(self.machine.nodes))).collect()
    }

    /// Devices that work and nobody has, and those that siblings leave.
    fn devices(&self, resource: &str, siblings: &Siblings<'_>) -> (BTreeSet<String>, BTreeSet<String>) {
        let all = self.inventory.get(resource).into_iter().flatten();
        let working = all.filter(|(_, device)| device.works).map(|(id, _)| id.clone()).collect();
        let of = |one: &Assignment| one.devices.get(resource).cloned().unwrap_or_default();
        self.free(working, siblings, of)
    }

    /// Processors that nobody has, and those that siblings leave.
    fn cpus(&self, siblings: &Siblings<'_>) -> (Cpus, Cpus) {
        let reserved = self.machine.reserved.clone().unwrap_or_default();
        let all = self.machine.topology.all().difference(&reserved).copied().collect();
        let (mut free, reusable) = self.free(all, siblings, |one| one.cpus.clone());
        if self.machine.cpu_options.only_whole_cores {
            let all = self.machine.topology.all();
            let taken = all.iter().filter(|cpu| !free.contains(cpu) && !reusable.contains(cpu));
            let shared = self.machine.topology.whole_cores(&taken.copied().collect());
            free.retain(|cpu| !shared.contains(cpu));
        }
        (free, reusable)
    }

    /// Whether a container can have whole cores, if it must.
    fn fits_cores(&self, wanted: &ExclusiveRequest, siblings: &Siblings<'_>) -> Result<(), Verdict> {
        let (threads, requested) = (self.machine.topology.threads(), wanted.cpus);
        if !self.machine.cpu_options.only_whole_cores || requested == 0 {
            return Ok(());
        }
        let refuse =
            |why: String| Err(Verdict::refused("SMTAlignmentError", format!("SMT Alignment Error: {why}")));
        if !requested.is_multiple_of(threads) {
            return refuse(format!("requested {requested} cpus not multiple cpus per core = {threads}"));
        }
        let (free, reusable) = self.cpus(siblings);
        let available = free.len() + reusable.len();
        if available < requested {
            return refuse(format!(
                "not enough free physical CPUs: available physical CPUs = {available}, requested CPUs = {requested}, CPUs per core = {threads}"
            ));
        }
        Ok(())
    }

    fn free<K: Ord + Clone>(
        &self,
        mut all: BTreeSet<K>,
        siblings: &Siblings<'_>,
        of: impl Fn(&Assignment) -> BTreeSet<K>,
    ) -> (BTreeSet<K>, BTreeSet<K>) {
        let mut reusable = BTreeSet::new();
        for (one, is_reusable) in siblings {
            let own = of(one);
            all.retain(|id| !own.contains(id));
            if *is_reusable {
                reusable.extend(own);
            } else {
                reusable.retain(|id| !own.contains(id));
            }
        }
        for one in self.others.iter().copied().flatten() {
            let theirs = of(one);
            all.retain(|id| !theirs.contains(id));
        }
        (all, reusable)
    }

    fn memory(&self) -> impl Iterator<Item = Vec<Held<'_>>> {
        self.others.iter().map(|pod| pod.iter().map(|one| (&one.memory, one.is_passing)).collect())
    }
}

fn held<'a>(siblings: &Siblings<'a>) -> Vec<Held<'a>> {
    siblings.iter().map(|(one, is_reusable)| (&one.memory, *is_reusable)).collect()
}
