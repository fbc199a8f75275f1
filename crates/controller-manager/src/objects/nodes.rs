//! Node conditions, taints and zones.

use api::types::core::v1::{Node, NodeCondition, PodSpec, Taint};
use component_rules::node_affinity::RequiredNodeAffinity;

/// The taint by which an operator says that a node that is down is off: nothing runs there.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// A condition of its status.
#[must_use]
pub fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// Whether it says that it is ready; one that never said how it is, is not.
#[must_use]
pub fn is_ready(node: &Node) -> bool {
    condition(node, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Whether an operator says that nothing runs there any more.
#[must_use]
pub fn is_out_of_service(node: &Node) -> bool {
    taints(node).any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Its zone.
#[must_use]
pub fn zone(node: &Node) -> Option<String> {
    let zone = node.metadata.labels.as_ref()?.get("topology.kubernetes.io/zone")?;
    (!zone.is_empty()).then(|| zone.clone())
}

/// Its taints.
pub fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

/// The iSCSI and Fibre Channel disks in its `volumesAttached`, by unique name.
pub(crate) fn attached_disks(node: &Node) -> impl Iterator<Item = &str> {
    let attached = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    attached
        .map(|volume| volume.name.as_str())
        .filter(|name| name.starts_with("kubernetes.io/iscsi/") || name.starts_with("kubernetes.io/fc/"))
}

/// Whether a Node matches a Pod's node selector and required node affinity.
#[must_use]
pub fn satisfies(node: &Node, pod: &PodSpec) -> bool {
    RequiredNodeAffinity::of(pod).is_none_or(|required| required.matches(node))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{node, object};

    #[test]
    fn selectors_and_affinity_both_count() {
        let node = node("a", json!({"metadata": {"labels": {"zone": "x", "size": "4"}}}));
        let affinity = |expression: serde_json::Value| {
            json!({"containers": [], "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}}})
        };
        let table = [
            (json!({"containers": []}), true),
            (json!({"containers": [], "nodeSelector": {"zone": "x"}}), true),
            (json!({"containers": [], "nodeSelector": {"zone": "y"}}), false),
            (affinity(json!({"key": "zone", "operator": "In", "values": ["x", "y"]})), true),
            (affinity(json!({"key": "zone", "operator": "NotIn", "values": ["x"]})), false),
            (affinity(json!({"key": "size", "operator": "Gt", "values": ["3"]})), true),
            (affinity(json!({"key": "gone", "operator": "Exists"})), false),
        ];
        for (spec, expected) in table {
            assert_eq!(satisfies(&node, &object(spec.clone())), expected, "{spec}");
        }
    }
}
