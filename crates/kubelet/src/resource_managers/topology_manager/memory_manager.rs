//! The memory manager's Static policy: pins Guaranteed Pods to NUMA nodes. A container that needs
//! several gets a group, which then serves only containers of that group.

use std::collections::BTreeMap;

use container_runtime::pod::allocation::MemoryBlock;
use container_runtime::pod::numa_mask::NumaMask;

use super::hints::Hint;
use super::topology::Sizes;

/// A container's memory, and whether the containers after it use the same again.
pub type Held<'a> = (&'a MemoryBlock, bool);

/// What there is for pods, by memory node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory(pub BTreeMap<u32, Sizes>);

/// What is kept from pods on a node: `0:memory=1Gi`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    node: u32,
    sizes: Sizes,
}

impl std::str::FromStr for Reservation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text:?} is not NODE:RESOURCE=AMOUNT");
        let (node, sizes) = text.split_once(':').ok_or_else(malformed)?;
        let size = |part: &str| {
            let (resource, amount) = part.split_once('=').ok_or_else(malformed)?;
            let amount: api::Quantity = amount.parse().map_err(|error| format!("{resource}: {error}"))?;
            let bytes =
                u64::try_from(amount.units()).map_err(|_| format!("{resource} cannot be negative"))?;
            Ok((resource.trim().to_owned(), bytes))
        };
        let sizes = sizes.split(',').map(size).collect::<Result<_, String>>()?;
        Ok(Self { node: node.trim().parse().map_err(|_| malformed())?, sizes })
    }
}

/// What is left of a node.
#[derive(Clone, Debug)]
struct Left {
    free: Sizes,
    /// The nodes that its containers have, if it has any.
    group: Option<NumaMask>,
}

/// What containers that have ended leave to the next of their pod, by place and resource.
type Reusable = BTreeMap<(NumaMask, String), u64>;

/// What remains of nodes, and what the last of the pods can use again.
struct Remains {
    nodes: BTreeMap<u32, Left>,
    reusable: Reusable,
}

impl Remains {
    fn new(memory: &Memory) -> Self {
        let left = |(node, sizes): (&u32, &Sizes)| (*node, Left { free: sizes.clone(), group: None });
        Self { nodes: memory.0.iter().map(left).collect(), reusable: Reusable::new() }
    }

    fn take<'a>(&mut self, pod: impl IntoIterator<Item = Held<'a>>) {
        self.reusable.clear();
        for (block, is_passing) in pod {
            for (resource, size) in &block.sizes {
                let again = self.reusable.entry((block.nodes, resource.clone())).or_default();
                let mut rest = size.saturating_sub(*again);
                *again = if is_passing { (*again).max(*size) } else { again.saturating_sub(*size) };
                for node in block.nodes.iter() {
                    let Some(left) = self.nodes.get_mut(&node) else { continue };
                    left.group = Some(block.nodes);
                    let free = left.free.entry(resource.clone()).or_default();
                    let taken = rest.min(*free);
                    *free -= taken;
                    rest -= taken;
                }
            }
        }
    }

    fn free(&self, nodes: NumaMask, resource: &str) -> u64 {
        let of = |node: u32| self.nodes.get(&node)?.free.get(resource).copied();
        nodes.iter().filter_map(of).sum()
    }

    /// Whether nodes can serve as a group beside the groups that there are.
    fn is_open(&self, nodes: NumaMask) -> bool {
        let groups = nodes.iter().filter_map(|node| self.nodes.get(&node)?.group);
        groups.into_iter().all(|group| group == nodes)
    }
}

impl Memory {
    /// What is left for pods of the memory that nodes have, huge pages among it. `kept` is how
    /// much the node keeps from pods in all.
    ///
    /// # Errors
    /// When the reservations are not of this machine, or do not add up to `kept`.
    pub fn new(
        mut nodes: BTreeMap<u32, Sizes>,
        reservations: &[Reservation],
        kept: u64,
    ) -> Result<Self, String> {
        for sizes in nodes.values_mut() {
            let pages: u64 = sizes.iter().filter(|(name, _)| *name != "memory").map(|(_, size)| size).sum();
            sizes.entry("memory".to_owned()).and_modify(|size| *size = size.saturating_sub(pages));
        }
        let mut total = Sizes::from([("memory".to_owned(), 0)]);
        for Reservation { node, sizes } in reservations {
            let own = nodes.get_mut(node).ok_or_else(|| {
                format!("the reserved memory configuration references a NUMA node {node} that does not exist on this machine")
            })?;
            for (resource, size) in sizes {
                *total.entry(resource.clone()).or_default() += size;
                own.entry(resource.clone()).and_modify(|left| *left = left.saturating_sub(*size));
            }
        }
        for (resource, size) in total {
            let expected = if resource == "memory" { kept } else { 0 };
            if size != expected {
                return Err(format!(
                    "--reserved-memory: the total amount {size} of type {resource:?} is not equal to the value {expected} determined by Node Allocatable feature"
                ));
            }
        }
        if kept == 0 {
            return Err("the Static memory manager policy needs --reserved-memory".to_owned());
        }
        Ok(Self(nodes))
    }

    /// All nodes.
    #[must_use]
    pub fn nodes(&self) -> NumaMask {
        self.0.keys().copied().collect()
    }

    fn remains<'a>(
        &self,
        others: impl IntoIterator<Item = Vec<Held<'a>>>,
        own: impl IntoIterator<Item = Held<'a>>,
    ) -> Remains {
        let mut remains = Remains::new(self);
        others.into_iter().for_each(|pod| remains.take(pod));
        remains.take(own);
        remains
    }

    fn hints_of(&self, remains: &Remains, wanted: &Sizes) -> Vec<Hint> {
        let all = self.nodes();
        let has = |nodes: NumaMask, resource: &str| -> u64 {
            nodes.iter().filter_map(|node| self.0.get(&node)?.get(resource).copied()).sum()
        };
        let mut least = all.count();
        let mut found = Vec::new();
        for nodes in all.subsets() {
            if wanted.iter().any(|(resource, size)| has(nodes, resource) < *size) {
                continue;
            }
            least = least.min(nodes.count());
            let fits = |(resource, size): (&String, &u64)| {
                let again = remains.reusable.get(&(nodes, resource.clone())).copied().unwrap_or(0);
                remains.free(nodes, resource) + again >= *size
            };
            if remains.is_open(nodes) && wanted.iter().all(fits) {
                found.push(nodes);
            }
        }
        let hint = |nodes: NumaMask| Hint { nodes: Some(nodes), is_preferred: nodes.count() == least };
        found.into_iter().map(hint).collect()
    }

    /// From where a container can get its memory, beside other pods and what its own has
    /// already; nothing, if from nowhere.
    #[must_use]
    pub fn hints<'a>(
        &self,
        others: impl IntoIterator<Item = Vec<Held<'a>>>,
        own: impl IntoIterator<Item = Held<'a>>,
        wanted: &Sizes,
    ) -> Vec<Hint> {
        self.hints_of(&self.remains(others, own), wanted)
    }

    /// Gives a container memory: from the nodes of the hint, or from more of them, if they
    /// have too little.
    ///
    /// # Errors
    /// When there is too little, or it would be less near than the hint promised; in
    /// upstream's words.
    pub fn give<'a>(
        &self,
        others: impl IntoIterator<Item = Vec<Held<'a>>>,
        own: impl IntoIterator<Item = Held<'a>>,
        wanted: &Sizes,
        hint: Hint,
    ) -> Result<MemoryBlock, String> {
        let remains = self.remains(others, own);
        let failed = |why: &str| Err(format!("[memorymanager] {why}"));
        let best = |within: NumaMask| {
            let hints = self.hints_of(&remains, wanted).into_iter();
            let wider = hints.filter_map(|one| Some((one.nodes?, one.is_preferred)));
            wider
                .filter(|(nodes, _)| nodes.and(within) == within)
                .min_by_key(|(nodes, is_preferred)| (!is_preferred, nodes.count(), *nodes))
        };
        let mut chosen = hint.nodes;
        if chosen.is_none() {
            let Some((nodes, is_preferred)) = best(NumaMask::default()) else {
                return failed(
                    "failed to get the default NUMA affinity, no NUMA nodes with enough memory is available",
                );
            };
            if hint.is_preferred && !is_preferred {
                return failed("failed to find the default preferred hint");
            }
            chosen = Some(nodes);
        }
        let mut nodes = chosen.unwrap_or_default();
        let is_short = wanted.iter().any(|(resource, size)| remains.free(nodes, resource) < *size);
        let is_of_group = nodes.count() == 1 && !remains.is_open(nodes);
        if is_short || is_of_group {
            let Some((more, is_preferred)) = best(nodes) else {
                return failed("failed to find NUMA nodes to extend the current topology hint");
            };
            if hint.is_preferred && !is_preferred {
                return failed("failed to find the extended preferred hint");
            }
            nodes = more;
        }
        if !remains.is_open(nodes) {
            return failed("preferred hint violates NUMA node allocation");
        }
        Ok(MemoryBlock { nodes, sizes: wanted.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn nodes(list: &[u32]) -> NumaMask {
        list.iter().copied().collect()
    }

    fn sizes(memory: u64) -> Sizes {
        [("memory".to_owned(), memory * GIB)].into()
    }

    fn block(list: &[u32], memory: u64) -> MemoryBlock {
        MemoryBlock { nodes: nodes(list), sizes: sizes(memory) }
    }

    /// Two nodes of 4 GiB.
    fn machine() -> Memory {
        Memory([(0, sizes(4)), (1, sizes(4))].into())
    }

    #[test]
    fn containers_get_memory_near_each_other() {
        let any = Hint { nodes: None, is_preferred: false };
        let to = |list: &[u32], is_preferred| Hint { nodes: Some(nodes(list)), is_preferred };
        // Others; wanted; hint; the nodes given.
        let cases = [
            (vec![], 4, any, Ok(nodes(&[0]))),
            (vec![block(&[0], 2)], 4, any, Ok(nodes(&[1]))),
            (vec![], 6, any, Ok(nodes(&[0, 1]))),
            (vec![], 2, to(&[1], true), Ok(nodes(&[1]))),
            (vec![block(&[0, 1], 5)], 3, any, Ok(nodes(&[0, 1]))),
            (vec![block(&[0, 1], 5)], 3, to(&[0], true), Err("extended preferred hint")),
            (vec![block(&[0], 1)], 6, any, Err("no NUMA nodes with enough memory")),
            (vec![block(&[0], 3)], 2, to(&[0], false), Err("extend the current topology hint")),
            (vec![block(&[0], 1)], 2, to(&[0, 1], false), Err("violates NUMA node allocation")),
            (vec![block(&[0, 1], 5)], 1, to(&[1], false), Ok(nodes(&[0, 1]))),
            (vec![], 9, any, Err("no NUMA nodes with enough memory")),
        ];
        for (others, wanted, hint, expected) in cases {
            let held = others.iter().map(|block| vec![(block, false)]);
            let given = machine().give(held, [], &sizes(wanted), hint);
            match expected {
                Ok(nodes) => assert_eq!(given.map(|block| block.nodes), Ok(nodes), "{wanted} by {others:?}"),
                Err(why) => assert!(given.clone().is_err_and(|said| said.contains(why)), "{why}: {given:?}"),
            }
        }
    }

    #[test]
    fn reservations() {
        let node =
            |memory: u64| Sizes::from([("memory".to_owned(), memory), ("hugepages-2Mi".to_owned(), GIB)]);
        let new = |reserved: &[&str], kept| {
            let reserved: Result<Vec<Reservation>, String> = reserved.iter().map(|one| one.parse()).collect();
            Memory::new([(0, node(4 * GIB)), (1, node(4 * GIB))].into(), &reserved?, kept)
        };
        assert_eq!(
            new(&["0:memory=1Gi", "1:memory=512Mi"], GIB + GIB / 2),
            Ok(Memory([(0, node(2 * GIB)), (1, node(2 * GIB + GIB / 2))].into()))
        );
        let bad: [(&[&str], u64, &str); 6] = [
            (&["0:memory=1Gi"], 2 * GIB, "not equal to the value 2147483648"),
            (&["2:memory=1Gi"], GIB, "NUMA node 2 that does not exist"),
            (&["0:memory=1Gi,hugepages-2Mi=2Mi"], GIB, "\"hugepages-2Mi\" is not equal to the value 0"),
            (&[], 0, "needs --reserved-memory"),
            (&["memory=1Gi"], GIB, "is not NODE:RESOURCE=AMOUNT"),
            (&["0:memory=-1"], GIB, "cannot be negative"),
        ];
        for (reserved, kept, why) in bad {
            assert!(new(reserved, kept).is_err_and(|said| said.contains(why)), "{why}");
        }
    }

    #[test]
    fn what_init_containers_leave_is_used_again() {
        let (init, main) = (block(&[0], 3), block(&[0], 4));
        let hints = |own: Vec<Held<'_>>, wanted| {
            let hints = machine().hints([], own, &sizes(wanted)).into_iter();
            hints.filter(|hint| hint.is_preferred).filter_map(|hint| hint.nodes).collect::<Vec<_>>()
        };
        assert_eq!(hints(vec![(&init, true)], 4), [nodes(&[1]), nodes(&[0])]);
        assert_eq!(hints(vec![(&init, false)], 4), [nodes(&[1])], "a sidecar leaves nothing");
        assert_eq!(hints(vec![(&init, true), (&main, false)], 1), [nodes(&[1])]);
        let other = [vec![(&init, true), (&main, false)]];
        assert_eq!(machine().hints(other, [], &sizes(4)).len(), 1, "both together had no more than 4 GiB");
    }
}
