//! How long a node may keep what it was told.

use api::types::core::v1::Node;
use reconcile::{Action, Plan};
use serde_json::json;

const TTL: &str = "node.alpha.kubernetes.io/ttl";

/// A range of sizes, in nodes, and its time in seconds.
struct Step {
    fewest: usize,
    most: usize,
    seconds: u32,
}

/// The ranges overlap, so that a cluster at a border does not go back and forth.
const STEPS: [Step; 5] = [
    Step { fewest: 0, most: 100, seconds: 0 },
    Step { fewest: 90, most: 500, seconds: 15 },
    Step { fewest: 450, most: 1000, seconds: 30 },
    Step { fewest: 900, most: 2000, seconds: 60 },
    Step { fewest: 1800, most: usize::MAX, seconds: 300 },
];

/// Where a cluster of a size is, that was at a step: it leaves it only where it must.
pub(super) fn step(mut step: usize, count: usize) -> usize {
    while count > STEPS[step].most {
        step += 1;
    }
    while count < STEPS[step].fewest {
        step -= 1;
    }
    step
}

pub(super) fn plan(node: &Node, step: usize) -> Plan {
    let told = node.metadata.annotations.as_ref().and_then(|all| all.get(TTL));
    let seconds = STEPS[step].seconds;
    if told.and_then(|text| text.parse::<u32>().ok()) == Some(seconds) {
        return Plan::default();
    }
    Plan::of(vec![Action::patch(node, json!({"metadata": {"annotations": {TTL: seconds.to_string()}}}))])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault_simulation::{Trial, merge};

    #[test]
    fn the_time_grows_with_the_cluster_and_does_not_flap() {
        let mut at = 0;
        let seconds = [1, 100, 101, 95, 89, 501, 460, 449, 5000, 1800, 1799, 0].map(|count| {
            at = step(at, count);
            STEPS[at].seconds
        });
        assert_eq!(seconds, [0, 0, 15, 15, 0, 30, 30, 15, 300, 300, 60, 0]);
    }

    #[test]
    fn a_node_is_told_what_it_does_not_know() {
        let told = |annotations: serde_json::Value, step| {
            let node = crate::testing::node("n", json!({"metadata": {"annotations": annotations}}));
            let Plan { actions, .. } = plan(&node, step);
            actions.first().map(|action| match action {
                Action::Patch { patch: client::Patch::Merge(patch), .. } => {
                    patch["metadata"]["annotations"][TTL].as_str().map(str::to_owned)
                }
                other => panic!("{other:?}"),
            })
        };
        assert_eq!(told(json!({TTL: "0"}), 0), None);
        assert_eq!(told(json!({TTL: "0"}), 1), Some(Some("15".to_owned())));
        assert_eq!(told(json!({TTL: "long"}), 0), Some(Some("0".to_owned())));
        assert_eq!(told(json!(null), 4), Some(Some("300".to_owned())));
    }

    #[test]
    fn in_any_order_and_with_faults_every_node_is_told() {
        let end = Trial {
            loops: vec![crate::nodes::node_ttl::start],
            given: |world| {
                ["a", "b"].iter().for_each(|name| world.put(&crate::testing::node(name, json!({}))))
            },
            deeds: vec![|world| {
                merge::<Node>(world, "", "a", json!({"metadata": {"annotations": {TTL: "7"}}}))
            }],
            ..Trial::default()
        }
        .endure();
        assert!(end.objects.values().all(|node| node["metadata"]["annotations"][TTL] == "0"));
    }
}
