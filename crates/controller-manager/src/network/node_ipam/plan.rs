//! Which part each node gets.

use std::collections::HashSet;
use std::time::Duration;

use api::types::core::v1::Node;
use client::events::reference;
use ipnet::IpNet;
use reconcile::{Action, ActionGraph};
use serde_json::json;

use super::Observed;
use super::cidrs::Range;
use crate::objects::owners;

/// New allocations in one plan.
const BATCH: usize = 100;

/// The parts that a node has.
pub(super) fn parts_of(node: &Node) -> Vec<IpNet> {
    let Some(spec) = &node.spec else { return Vec::new() };
    let texts = spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr);
    texts.filter_map(|text| text.parse().ok()).collect()
}

/// The parts of a range, those after the one that was given last first.
fn in_turn(range: &Range, newest: Option<IpNet>) -> impl Iterator<Item = IpNet> {
    let parts = range.range.subnets(range.size).into_iter().flatten();
    let is_later = move |part: &IpNet| newest.is_none_or(|newest| *part > newest);
    let later = parts.clone().skip_while(move |part| !is_later(part));
    later.chain(parts.take_while(move |part| !is_later(part)))
}

/// The Nodes that need CIDRs, each with its CIDRs unless a range is exhausted.
pub(super) fn allocate(observed: &Observed) -> Vec<(&Node, Option<Vec<IpNet>>)> {
    let assigned: HashSet<IpNet> = observed.nodes.iter().flat_map(|node| parts_of(node)).collect();
    let taken: HashSet<IpNet> = assigned.iter().chain(observed.pending.values().flatten()).copied().collect();
    // A CIDR that overlaps one of another size is taken as well.
    let overlap = |one: &IpNet, other: &IpNet| one.contains(other) || other.contains(one);
    let is_free = |part: &IpNet| {
        !taken.contains(part)
            && !taken.iter().any(|one| overlap(one, part))
            && !observed.reserved.iter().any(|one| overlap(one, part))
    };
    let is_unassigned = |part: &IpNet| !assigned.iter().any(|one| overlap(one, part));
    let turns = observed.ranges.iter().zip(&observed.newest);
    let mut free: Vec<_> = turns.map(|(range, newest)| in_turn(range, *newest).filter(is_free)).collect();
    let needs = |node: &&Node| parts_of(node).is_empty() && node.metadata.deletion_timestamp.is_none();
    let mut waiting: Vec<&Node> = observed.nodes.iter().map(|node| &**node).filter(needs).collect();
    waiting.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
    let (mut allocations, mut new) = (Vec::new(), 0);
    for node in waiting {
        let pending = observed.pending.get(owners::uid(node));
        if let Some(parts) = pending.filter(|parts| parts.iter().all(is_unassigned)) {
            allocations.push((node, Some(parts.clone())));
        } else if new < BATCH {
            new += 1;
            allocations.push((node, free.iter_mut().map(Iterator::next).collect()));
        }
    }
    allocations
}

pub(super) fn plan(observed: &Observed) -> ActionGraph {
    let mut graph = ActionGraph::default();
    for (node, parts) in allocate(observed) {
        if let Some(parts) = parts {
            let parts: Vec<String> = parts.iter().map(ToString::to_string).collect();
            let change = json!({"spec": {"podCIDR": parts.first(), "podCIDRs": parts}});
            graph.push(Action::patch_unchanged(node, change));
        } else {
            let text = format!("Node {} status is now: CIDRNotAvailable", owners::name(node));
            graph.push(Action::normal(reference(node), "CIDRNotAvailable", text));
            graph.wake(Duration::from_secs(60));
        }
    }
    graph
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use reconcile::Reconciler as _;
    use reconcile::simulation::World;
    use serde_json::Value;

    use super::*;
    use crate::fault_simulation::{Trial, delete};
    use crate::network::node_ipam::{Given, NodeIpam};
    use crate::testing::{context, node, now};

    fn net(text: &str) -> IpNet {
        text.parse().expect("a range")
    }

    fn with(name: &str, parts: &[&str]) -> Arc<Node> {
        Arc::new(node(name, json!({"spec": {"podCIDR": parts.first(), "podCIDRs": parts}})))
    }

    fn observed(ranges: &[(&str, u8)], nodes: Vec<Arc<Node>>) -> Observed {
        let ranges: Vec<Range> =
            ranges.iter().map(|(range, size)| Range { range: net(range), size: *size }).collect();
        Observed { nodes, newest: vec![None; ranges.len()], ranges, reserved: vec![], pending: [].into() }
    }

    /// What each node gets; the reason of an event where it gets nothing.
    fn given(observed: &Observed) -> Vec<String> {
        let one = |action: &Action| match action {
            Action::Patch { patch: client::Patch::Merge(patch), .. } => {
                let parts = patch["spec"]["podCIDRs"].as_array().into_iter().flatten();
                parts.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
            }
            Action::Event(note) => note.reason.clone(),
            other => panic!("{other:?}"),
        };
        plan(observed).actions().into_iter().map(one).collect()
    }

    #[test]
    fn each_node_gets_a_part_that_nobody_has_until_there_is_none() {
        let without = |name: &str| with(name, &[]);
        let nodes =
            vec![with("a", &["10.244.1.0/24"]), without("b"), without("c"), without("d"), without("e")];
        let all = observed(&[("10.244.0.0/22", 24)], nodes);
        assert_eq!(given(&all), ["10.244.0.0/24", "10.244.2.0/24", "10.244.3.0/24", "CIDRNotAvailable"]);
        assert_eq!(plan(&all).wake_after(), Some(Duration::from_secs(60)));
    }

    #[test]
    fn a_node_gets_a_part_of_each_range() {
        let ranges = [("10.0.0.0/22", 24), ("fd00::/62", 64)];
        let dual = observed(&ranges, vec![with("a", &["10.0.0.0/24", "fd00::/64"]), with("b", &[])]);
        assert_eq!(given(&dual), ["10.0.1.0/24 fd00:0:0:1::/64"]);
        let small = observed(&[("10.0.0.0/22", 24), ("fd00::/64", 64)], dual.nodes);
        assert_eq!(given(&small), ["CIDRNotAvailable"]);
    }

    #[test]
    fn what_services_have_or_another_size_covers_is_not_given() {
        let mut with_services = observed(&[("10.0.0.0/22", 24)], vec![with("a", &[])]);
        with_services.reserved = vec![net("10.0.0.0/23")];
        assert_eq!(given(&with_services), ["10.0.2.0/24"]);
        with_services.reserved = vec![net("10.0.0.128/25")];
        assert_eq!(given(&with_services), ["10.0.1.0/24"]);
        let resized = observed(&[("10.0.0.0/22", 24)], vec![with("a", &["10.0.0.0/25"]), with("b", &[])]);
        assert_eq!(given(&resized), ["10.0.1.0/24"]);
    }

    #[test]
    fn a_node_that_goes_or_has_its_part_gets_nothing() {
        let going = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}});
        let by_the_older_field = json!({"spec": {"podCIDR": "10.0.0.0/24"}});
        for changes in [going, by_the_older_field] {
            let all = observed(&[("10.0.0.0/22", 24)], vec![Arc::new(node("a", changes))]);
            assert_eq!(given(&all), [""; 0]);
        }
    }

    #[test]
    fn a_rejected_node_blocks_no_other() {
        let mut world = World::at(now());
        ["a", "b"].iter().for_each(|name| world.put(&node(name, json!({}))));
        let all = observed(&[("10.0.0.0/22", 24)], world.list::<Node>().into_iter().map(Arc::new).collect());
        world.execute(&plan(&all), |action: &Action| {
            action.target().filter(|target| target.name == "a").map(|_| api::Status::bad_request("no"))
        });
        let served: Vec<bool> = world.list::<Node>().iter().map(|node| !parts_of(node).is_empty()).collect();
        assert_eq!(served, [false, true]);
    }

    #[test]
    fn a_cidr_whose_write_may_still_arrive_goes_to_no_other_node() {
        let ipam = NodeIpam {
            nodes: context().caches.nodes(),
            ranges: vec![Range { range: net("10.0.0.0/22"), size: 24 }],
            reserved: Vec::new(),
            given: parking_lot::Mutex::default(),
        };
        let after_adding = |name: &str| {
            ipam.nodes.insert(node(name, json!({})));
            given(&ipam.observe(&api::ObjectKey::new("", "all")).expect("there are ranges"))
        };
        assert_eq!(after_adding("b"), ["10.0.0.0/24"]);
        assert_eq!(after_adding("a"), ["10.0.1.0/24", "10.0.0.0/24"]);
    }

    #[test]
    fn parts_are_given_in_turn() {
        let range = Range { range: net("10.0.0.0/22"), size: 24 };
        let mut memory = Given::default();
        let mut look = |parts: &[&str]| {
            let parts = parts.iter().map(|part| net(part)).collect();
            let newest = memory.look(parts, &[range]);
            in_turn(&range, newest[0]).next().map(|part| part.to_string()).unwrap_or_default()
        };
        assert_eq!(look(&["10.0.1.0/24"]), "10.0.0.0/24", "nobody knows what was given last");
        assert_eq!(look(&["10.0.1.0/24", "10.0.0.0/24"]), "10.0.1.0/24");
        assert_eq!(look(&["10.0.1.0/24", "10.0.0.0/24", "10.0.2.0/24"]), "10.0.3.0/24");
        assert_eq!(look(&["10.0.1.0/24"]), "10.0.3.0/24", "what was left comes last");
        assert_eq!(look(&["10.0.1.0/24", "10.0.3.0/24"]), "10.0.0.0/24");
        assert_eq!(look(&["10.0.1.0/24", "10.0.3.0/24", "10.0.0.0/24"]), "10.0.1.0/24", "it went round");
    }

    #[test]
    fn in_any_order_and_with_faults_no_two_nodes_have_the_same_part() {
        let end = Trial {
            loops: vec![crate::network::node_ipam::start],
            flags: vec!["--allocate-node-cidrs", "--cluster-cidr=10.0.0.0/21,fd00::/61"],
            given: |world| ["a", "b", "c"].iter().for_each(|name| world.put(&node(name, json!({})))),
            deeds: vec![|world| delete::<Node>(world, "", "b"), |world| {
                ["d", "e", "f", "g", "h", "i"].iter().for_each(|name| world.put(&node(name, json!({}))));
                true
            }],
            open: vec!["podCIDR", "podCIDRs"],
            check: |world| {
                let parts: Vec<IpNet> = world.list::<Node>().iter().flat_map(parts_of).collect();
                let all: HashSet<IpNet> = parts.iter().copied().collect();
                // `podCIDR` repeats the first of two.
                assert_eq!((parts.len(), all.len()), (24, 16), "{parts:?}");
            },
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("nodes").len(), 8);
    }
}
