//! Node indexes, so that neither a failed Node nor a volume scans all Nodes.

use api::types::core::v1::Node;
use client::Informer;
use client::informer::IndexTerms;

use crate::objects::nodes;

const READY: &str = "ready by zone";
const NOT_READY: &str = "not ready by zone";
/// Stands for a zone in [`count`].
pub(crate) const ALL_ZONES: &str = "";

/// Nodes by their attached iSCSI and Fibre Channel disks.
pub(crate) const ATTACHED_DISK: &str = "attached disk";

pub(super) const ALL: [(&str, IndexTerms<Node>); 3] = [
    (READY, |node| terms(node, true)),
    (NOT_READY, |node| terms(node, false)),
    (ATTACHED_DISK, |node| nodes::attached_disks(node).map(str::to_owned).collect()),
];

/// The Ready and the not Ready Nodes of a zone, without those excluded from disruption checks.
pub(crate) fn count(nodes: &Informer<Node>, zone: &str) -> [usize; 2] {
    [READY, NOT_READY].map(|index| nodes.count_indexed(index, zone).unwrap_or_default())
}

/// `REGION/ZONE`. The deprecated labels take precedence, as in upstream's `GetZoneKey`.
pub(crate) fn zone(node: &Node) -> String {
    [
        ["failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"],
        ["failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"],
    ]
    .map(|keys| keys.iter().find_map(|key| label(node, key)).unwrap_or_default())
    .join("/")
}

fn terms(node: &Node, is_ready: bool) -> Vec<String> {
    if nodes::is_ready(node) != is_ready || label(node, "node.kubernetes.io/exclude-disruption").is_some() {
        return Vec::new();
    }
    vec![zone(node), ALL_ZONES.to_owned()]
}

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.metadata.labels.as_ref()?.get(key)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing;

    #[test]
    fn counts_follow_zone_readiness_and_exclusion() {
        let (region, zone) = ("topology.kubernetes.io/region", "topology.kubernetes.io/zone");
        let nodes = Informer::empty(ALL.into());
        for (name, labels, ready) in [
            ("unlabelled", json!({}), "True"),
            ("ready", json!({region: "r", zone: "z"}), "True"),
            ("lost", json!({region: "r", zone: "z"}), "True"),
            ("lost", json!({region: "r", "failure-domain.beta.kubernetes.io/zone": "z"}), "Unknown"),
            ("excluded", json!({zone: "z", "node.kubernetes.io/exclude-disruption": ""}), "False"),
        ] {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            nodes.insert(testing::node(name, json!({"metadata": {"labels": labels}, "status": status})));
        }
        assert_eq!(
            ["/", "r/z", "/z", ALL_ZONES].map(|zone| count(&nodes, zone)),
            [[1, 0], [1, 1], [0, 0], [2, 1]]
        );
    }
}
