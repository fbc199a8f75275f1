//! The CPU manager's static policy: selects exclusive CPUs.

use std::collections::{BTreeMap, BTreeSet};

use container_runtime::pod::numa_mask::NumaMask;

use super::topology::{CpuInfo, Cpus, Topology};

/// What of the machine a processor is in, by number: a node, a socket, a cache, a core.
type Part = fn(&CpuInfo) -> (u32, u32);
/// Processors by a part of the machine.
type Groups = BTreeMap<(u32, u32), Cpus>;

const fn node(place: &CpuInfo) -> (u32, u32) {
    (place.node, 0)
}

const fn socket(place: &CpuInfo) -> (u32, u32) {
    (place.socket, 0)
}

const fn cache(place: &CpuInfo) -> (u32, u32) {
    (place.socket, place.cache)
}

const fn core(place: &CpuInfo) -> (u32, u32) {
    (place.socket, place.core)
}

fn groups(topology: &Topology, cpus: &Cpus, part: Part) -> Groups {
    let mut groups = Groups::new();
    for cpu in cpus {
        groups.entry(topology.0.get(cpu).map(part).unwrap_or_default()).or_default().insert(*cpu);
    }
    groups
}

/// The two largest parts of the machine, the larger one first.
fn largest(topology: &Topology) -> [Part; 2] {
    let all = topology.all();
    let count = |part| groups(topology, &all, part).len();
    if count(socket) < count(node) { [socket, node] } else { [node, socket] }
}

/// Processors that are being chosen.
struct Choice<'a> {
    topology: &'a Topology,
    largest: [Part; 2],
    free: Cpus,
    chosen: Cpus,
    count: usize,
}

impl Choice<'_> {
    fn missing(&self) -> usize {
        self.count - self.chosen.len()
    }

    fn take(&mut self, cpus: Cpus) {
        self.free.retain(|cpu| !cpus.contains(cpu));
        self.chosen.extend(cpus);
    }

    /// What is free of each part. First come those of which the least is left, so that others
    /// stay whole; and all of one larger part before the next.
    fn in_order(&self, part: Part) -> Vec<Cpus> {
        let parts = [self.largest[0], self.largest[1], part];
        let free = parts.map(|part| groups(self.topology, &self.free, part));
        let rank = |members: &Cpus| {
            let place = members.first().and_then(|cpu| self.topology.0.get(cpu));
            [0, 1, 2].map(|level| {
                let id = place.map(parts[level]).unwrap_or_default();
                (free[level].get(&id).map_or(0, Cpus::len), id)
            })
        };
        let mut all: Vec<Cpus> = free[2].values().cloned().collect();
        all.sort_by_cached_key(rank);
        all
    }

    /// Takes parts that are free as a whole, as long as they are not too large.
    fn take_whole(&mut self, part: Part) {
        let whole: BTreeSet<Cpus> = groups(self.topology, &self.topology.all(), part).into_values().collect();
        for members in self.in_order(part) {
            if members.len() <= self.missing() && whole.contains(&members) {
                self.take(members);
            }
        }
    }

    /// Leaves out all but the fullest cache whose free cores do for the rest, if there is one.
    fn keep_to_one_cache(&mut self) {
        let cores = groups(self.topology, &self.topology.all(), core);
        let is_whole = |cpu: &u32| {
            let own = self.topology.0.get(cpu).and_then(|place| cores.get(&core(place)));
            own.is_some_and(|own| own.is_subset(&self.free))
        };
        let whole = self.free.iter().copied().filter(is_whole).collect();
        let caches = groups(self.topology, &whole, cache);
        let enough = caches.into_values().filter(|members| members.len() >= self.missing());
        if let Some(best) = enough.min_by_key(Cpus::len) {
            self.free = best;
        }
    }

    /// Takes single processors: first from cores that are no longer whole, so that whole ones stay.
    fn take_singles(&mut self) {
        let rest = self.in_order(core).into_iter().flatten().take(self.missing()).collect();
        self.take(rest);
    }
}

/// Chooses processors out of the free ones: whole sockets and memory nodes, then whole cores,
/// then the rest of cores that are in use already, as near to each other as that goes; if
/// wanted, those that share a cache. `None` if there are too few.
#[must_use]
pub fn choose(topology: &Topology, free: &Cpus, count: usize, prefers_one_cache: bool) -> Option<Cpus> {
    if free.len() < count {
        return None;
    }
    let largest = largest(topology);
    let mut choice = Choice { topology, largest, free: free.clone(), chosen: Cpus::new(), count };
    largest.into_iter().for_each(|part| choice.take_whole(part));
    if prefers_one_cache {
        choice.take_whole(cache);
        choice.keep_to_one_cache();
    }
    choice.take_whole(core);
    choice.take_singles();
    Some(choice.chosen)
}

/// Chooses processors near the nodes, as far as there are any, then of the others.
///
/// # Errors
/// When there are too few, in upstream's words.
pub fn choose_near(
    topology: &Topology,
    free: &Cpus,
    count: usize,
    near: Option<NumaMask>,
    prefers_one_cache: bool,
) -> Result<Cpus, String> {
    let is_near = |cpu: &&u32| near.is_some_and(|nodes| nodes.meets(topology.nodes([**cpu])));
    let aligned: Cpus = free.iter().filter(is_near).copied().collect();
    let mut chosen =
        choose(topology, &aligned, count.min(aligned.len()), prefers_one_cache).unwrap_or_default();
    let others = free.difference(&chosen).copied().collect();
    let rest = choose(topology, &others, count - chosen.len(), prefers_one_cache);
    chosen.extend(rest.ok_or_else(|| {
        let available = free.len();
        format!("not enough cpus available to satisfy request: requested={count}, available={available}")
    })?);
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource_managers::topology_manager::topology::{format, parse};

    /// Two sockets of four cores with two processors each: 0 and 8 are one core.
    fn machine() -> Topology {
        let place =
            |cpu: u32| CpuInfo { node: cpu % 8 / 4, socket: cpu % 8 / 4, core: cpu % 8, cache: cpu % 8 / 2 };
        Topology((0..16).map(|cpu| (cpu, place(cpu))).collect())
    }

    #[test]
    fn what_belongs_together_stays_together() {
        let cases = [
            ("0-15", 8, Some("0-3,8-11")),
            ("1-15", 8, Some("4-7,12-15")),
            ("0-15", 2, Some("0,8")),
            ("1-15", 1, Some("8")),
            ("1-15", 3, Some("1,8-9")),
            ("0,1", 3, None),
        ];
        for (free, count, expected) in cases {
            let chosen =
                choose(&machine(), &parse(free).expect(free), count, false).map(|cpus| format(&cpus));
            assert_eq!(chosen.as_deref(), expected, "{count} of {free}");
        }
    }

    /// Upstream's cases: on two sockets whose processors take turns, and on two sockets with two
    /// memory nodes each.
    #[test]
    fn what_is_broken_already_goes_first() {
        let turns = |cpu: u32| CpuInfo { node: cpu % 2, socket: cpu % 2, core: cpu % 6, cache: 0 };
        let turns = Topology((0..12).map(|cpu| (cpu, turns(cpu))).collect());
        let wide =
            |cpu: u32| CpuInfo { node: cpu % 40 / 10, socket: cpu % 40 / 20, core: cpu % 40, cache: 0 };
        let wide = Topology((0..80).map(|cpu| (cpu, wide(cpu))).collect());
        for (topology, free, count, expected) in [
            (&turns, "1-5,7-11", 1, "2"),
            (&turns, "0-11", 6, "0,2,4,6,8,10"),
            (&turns, "0-11", 8, "0-2,4,6-8,10"),
            (&wide, "0-79", 20, "0-9,40-49"),
            (&wide, "0-79", 40, "0-19,40-59"),
            (&wide, "10-39,50-79", 20, "10-19,50-59"),
            (&wide, "0-79", 60, "0-29,40-69"),
            (&wide, "1-39,41-79", 60, "10-39,50-79"),
            (&wide, "0-79", 64, "0-31,40-71"),
        ] {
            let chosen = choose(topology, &parse(free).expect(free), count, false).map(|cpus| format(&cpus));
            assert_eq!(chosen.as_deref(), Some(expected), "{count} of {free}");
        }
    }

    /// Each two cores share a cache.
    #[test]
    fn cores_that_share_a_cache_are_given_together() {
        let cases = [
            ("0-15", 4, Some("0-1,8-9")),
            ("1-15", 4, Some("2-3,10-11")),
            // Only one core is free of the first cache: it does for one.
            ("1-15", 2, Some("1,9")),
            ("1-15", 3, Some("2-3,10")),
            // No cache has enough: whole cores, then.
            ("1,3,5,9,11,13", 4, Some("1,5,9,13")),
        ];
        for (free, count, expected) in cases {
            let chosen = choose(&machine(), &parse(free).expect(free), count, true).map(|cpus| format(&cpus));
            assert_eq!(chosen.as_deref(), expected, "{count} of {free}");
        }
    }

    #[test]
    fn near_nodes_come_first() {
        let cases = [
            ("0-15", 2, Some(1), Ok("4,12")),
            ("0-15", 2, None, Ok("0,8")),
            ("0-3,12", 2, Some(1), Ok("0,12")),
            (
                "0-3",
                5,
                Some(0),
                Err("not enough cpus available to satisfy request: requested=5, available=4"),
            ),
        ];
        for (free, count, near, expected) in cases {
            let near = near.map(|node: u32| [node].into_iter().collect());
            let chosen = choose_near(&machine(), &parse(free).expect(free), count, near, false);
            let chosen = chosen.map(|cpus| format(&cpus));
            assert_eq!(chosen, expected.map(str::to_owned).map_err(str::to_owned), "{count} of {free}");
        }
    }
}
