//! Merges topology hints under a topology manager policy.

use std::collections::{BTreeMap, BTreeSet};

use container_runtime::pod::numa_mask::NumaMask;

use super::topology::Distances;

/// Nodes from which a resource can be had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hint {
    /// The nodes; `None`: any.
    pub nodes: Option<NumaMask>,
    /// No fewer nodes would do.
    pub is_preferred: bool,
}

impl Hint {
    /// Both at once.
    fn and(self, other: Self) -> Self {
        let is_same = self.nodes.is_none() || other.nodes.is_none() || self.nodes == other.nodes;
        Self {
            nodes: match (self.nodes, other.nodes) {
                (Some(own), Some(others)) => Some(own.and(others)),
                (own, others) => own.or(others),
            },
            is_preferred: self.is_preferred && other.is_preferred && is_same,
        }
    }
}

/// What becomes of a pod whose resources are not all near to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Nobody looks.
    #[default]
    None,
    /// It is taken on.
    BestEffort,
    /// It is refused, if they could be nearer on an empty machine.
    Restricted,
    /// It is refused, if one node does not do.
    SingleNumaNode,
}

/// The nodes that suit all resources best; `None`, if the policy refuses them. A resource
/// with an empty list of hints cannot be had near anything. Of as many nodes the nearest to
/// each other are best.
#[must_use]
pub fn merge(policy: Policy, all: NumaMask, distances: &Distances, resources: &[Vec<Hint>]) -> Option<Hint> {
    let mut resources = resources.to_vec();
    for hints in &mut resources {
        if hints.is_empty() {
            hints.push(Hint { nodes: None, is_preferred: false });
        }
        if policy == Policy::SingleNumaNode {
            hints.retain(|hint| hint.is_preferred && hint.nodes.is_none_or(|nodes| nodes.count() == 1));
        }
    }
    // As many nodes as the neediest resource takes at least: where nothing is preferred,
    // fewer would starve it, and more help nobody.
    let least = |hints: &Vec<Hint>| hints.iter().filter_map(|hint| Some(hint.nodes?.count())).min();
    let aim = resources.iter().filter_map(least).max().unwrap_or(0);
    let mut merged = BTreeSet::from([Hint { nodes: None, is_preferred: true }]);
    for hints in &resources {
        merged = merged.iter().flat_map(|one| hints.iter().map(move |other| one.and(*other))).collect();
    }
    let rank = |hint: &Hint| {
        let nodes = hint.nodes.unwrap_or(all);
        let count = match nodes.count() {
            count if hint.is_preferred => (0, count),
            count if count <= aim => (1, aim - count),
            count => (2, count),
        };
        (count, distances.within(nodes), nodes)
    };
    let known = merged.into_iter().map(|hint| Hint { nodes: Some(hint.nodes.unwrap_or(all)), ..hint });
    let best = known
        .filter(|hint| hint.nodes != Some(NumaMask::default()))
        .min_by_key(rank)
        .unwrap_or(Hint { nodes: Some(all), is_preferred: false });
    match policy {
        Policy::None | Policy::BestEffort => Some(best),
        Policy::Restricted => Some(best).filter(|hint| hint.is_preferred),
        // All nodes are no constraint.
        Policy::SingleNumaNode => Some(Hint { nodes: best.nodes.filter(|nodes| *nodes != all), ..best })
            .filter(|hint| hint.is_preferred),
    }
}

/// Where `count` things can be had that are near to nodes each. `reusable` ones are the
/// pod's already, and have to be among them.
#[must_use]
pub fn hints<K: Ord>(
    places: &BTreeMap<K, NumaMask>,
    free: &BTreeSet<K>,
    reusable: &BTreeSet<K>,
    count: usize,
) -> Vec<Hint> {
    let all = places.values().fold(NumaMask::default(), |all, one| all.or(*one));
    let place = |id: &K| places.get(id).copied().unwrap_or_default();
    let mut least = all.count();
    let mut found = Vec::new();
    for nodes in all.subsets() {
        if places.values().filter(|place| place.meets(nodes)).count() >= count {
            least = least.min(nodes.count());
        }
        let mut own = reusable.iter().map(place).filter(|place| *place != NumaMask::default());
        let near = free.iter().filter(|id| place(id).meets(nodes)).count();
        let is_enough = near + own.clone().count() >= count;
        if is_enough && own.all(|place| place.meets(nodes)) {
            found.push(nodes);
        }
    }
    let hint = |nodes: NumaMask| Hint { nodes: Some(nodes), is_preferred: nodes.count() == least };
    found.into_iter().map(hint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(list: &[u32]) -> NumaMask {
        list.iter().copied().collect()
    }

    fn hint(list: &[u32], is_preferred: bool) -> Hint {
        Hint { nodes: Some(nodes(list)), is_preferred }
    }

    #[test]
    fn sets() {
        let all = nodes(&[0, 2, 5]);
        assert_eq!((all.count(), all.subsets().count()), (3, 7));
        assert_eq!(all.iter().collect::<Vec<_>>(), [0, 2, 5]);
        assert_eq!(nodes(&[64, 200]), NumaMask::default());
        assert_eq!(NumaMask::default().subsets().count(), 0);
    }

    /// Cases of upstream's behaviour on two nodes: hints by resource, and what each policy
    /// makes of them.
    #[test]
    fn policies() {
        let any = |is_preferred| Hint { nodes: None, is_preferred };
        let (zero, one, both) = (hint(&[0], true), hint(&[1], true), hint(&[0, 1], false));
        let wide = hint(&[0, 1], true);
        let unaligned = hint(&[0], false);
        // Resources; best effort; restricted; one node.
        let cases = [
            (vec![], Some(wide), Some(wide), Some(any(true))),
            (vec![vec![any(true)]], Some(wide), Some(wide), Some(any(true))),
            (vec![vec![]], Some(both), None, None),
            (vec![vec![zero, one, both]], Some(zero), Some(zero), Some(zero)),
            (vec![vec![zero, both], vec![zero, one, both]], Some(zero), Some(zero), Some(zero)),
            (vec![vec![zero, both], vec![one, both]], Some(unaligned), None, None),
            (vec![vec![zero], vec![one]], Some(both), None, None),
            (vec![vec![wide], vec![zero, one, both]], Some(both), None, None),
            (vec![vec![wide], vec![wide]], Some(wide), Some(wide), None),
            (vec![vec![one, both], vec![]], Some(hint(&[1], false)), None, None),
        ];
        for (resources, best_effort, restricted, single) in cases {
            let merge = |policy| merge(policy, nodes(&[0, 1]), &Distances::default(), &resources);
            assert_eq!(merge(Policy::BestEffort), best_effort, "best-effort: {resources:?}");
            assert_eq!(merge(Policy::Restricted), restricted, "restricted: {resources:?}");
            assert_eq!(merge(Policy::SingleNumaNode), single, "single-numa-node: {resources:?}");
        }
    }

    #[test]
    fn the_nearest_of_as_many() {
        let distance = |from: u32, to: u32| if from == to { 10 } else { 40 - u64::from(from + to) };
        let pairs = (0..4).flat_map(|from| (0..4).map(move |to| (from, to)));
        let distances = Distances(pairs.map(|(from, to)| ((from, to), distance(from, to))).collect());
        let hints = vec![vec![hint(&[0, 1], true), hint(&[1, 2], true), hint(&[2, 3], true)]];
        let of = |distances: &Distances| merge(Policy::BestEffort, nodes(&[0, 1, 2, 3]), distances, &hints);
        assert_eq!(of(&Distances::default()), Some(hint(&[0, 1], true)));
        assert_eq!(of(&distances), Some(hint(&[2, 3], true)));
    }

    #[test]
    fn as_near_as_it_goes() {
        // Two things near each of two nodes, one near neither.
        let places = BTreeMap::from([
            (1, nodes(&[0])),
            (2, nodes(&[0])),
            (3, nodes(&[1])),
            (4, nodes(&[1])),
            (5, NumaMask::default()),
        ]);
        let cases = [
            (vec![1, 2, 3, 4], vec![], 2, vec![hint(&[0, 1], false), hint(&[1], true), hint(&[0], true)]),
            (vec![1, 3, 4], vec![], 2, vec![hint(&[0, 1], false), hint(&[1], true)]),
            (vec![1, 3], vec![], 2, vec![hint(&[0, 1], false)]),
            (vec![1, 2, 3, 4], vec![], 3, vec![hint(&[0, 1], true)]),
            (vec![3, 4], vec![1], 2, vec![hint(&[0, 1], false)]),
            (vec![2, 3, 4], vec![1], 2, vec![hint(&[0, 1], false), hint(&[0], true)]),
            (vec![1, 5], vec![], 2, vec![]),
        ];
        for (free, reusable, count, expected) in cases {
            let (free, reusable) = (free.into_iter().collect(), reusable.into_iter().collect());
            assert_eq!(
                hints(&places, &free, &reusable, count),
                expected,
                "{count} of {free:?}, {reusable:?}"
            );
        }
    }
}
