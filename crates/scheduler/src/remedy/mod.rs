//! What would let a pod have a node that refused it, for people: the least to do, with the
//! command where there is one. [`remedy`] is about one node, [`general_remedy`] about what is
//! against all.

mod placing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::Quantity;
use api::types::core::v1::Node;

use crate::objection::{Objection, Shortage};
use crate::pod_info::PodInfo;

/// A pod, and a node that refused it.
#[derive(Clone, Copy)]
pub struct Case<'a> {
    /// The pod.
    pub pod: &'a PodInfo,
    /// The node's name.
    pub node: &'a str,
    /// The node as it is now; `None`: it is gone, or nobody knows it.
    pub known: Option<&'a Arc<Node>>,
}

/// What would change a plugin's mind about a node. `None`: it cannot be said.
#[must_use]
pub fn remedy(plugin: &str, objection: &Objection, case: Case<'_>) -> Option<String> {
    let Case { pod, node, .. } = case;
    let said = objection.reasons.first().map_or("", |reason| &*reason.text);
    let text = match plugin {
        "NodeUnschedulable" => format!("open {node} to pods again: kubectl uncordon {node}"),
        "NodeName" => format!("the pod asks for another node than {node} by name: take spec.nodeName away"),
        "TaintToleration" => placing::taint(case),
        "NodeAffinity" => placing::node_affinity(said, case),
        "NodePorts" => placing::ports(case),
        "NodeResourcesFit" => return resources(objection, node),
        "PodTopologySpread" => placing::spread(said, case),
        "InterPodAffinity" => placing::other_pods(said, node),
        "NodeVolumeLimits" => {
            let shortage = objection.reasons.first().and_then(|reason| reason.shortage.as_ref());
            let driver = shortage.map_or("this driver", |shortage| &*shortage.of);
            format!(
                "{node} can have no more volumes of {driver}: end a pod there that has one, or add a node"
            )
        }
        "VolumeRestrictions" if said.contains("ReadWriteOncePod") => {
            "another pod has the claim, which only one may use: end that pod, or give each its own".to_owned()
        }
        "VolumeRestrictions" => {
            format!(
                "a pod on {node} has a disk of this one, which only one may have: end it, or use another node"
            )
        }
        "VolumeZone" => format!(
            "the pod's volume is in another zone than {node}: make room on a node of the volume's zone, or add one"
        ),
        "VolumeBinding" => volumes(said, node),
        "DynamicResources" => devices(said, node),
        "NodeDeclaredFeatures" => format!("the kubelet of {node} cannot do what the pod needs: update it"),
        crate::extender::NAME => {
            format!("a scheduler extender refuses {node}: ask whoever runs it ({})", pod.scheduler())
        }
        _ => return None,
    };
    Some(text)
}

/// What would help where a plugin is against every node, or against all that it does not name.
#[must_use]
pub fn general_remedy(plugin: &str, objection: &Objection, pod: &PodInfo) -> Option<String> {
    let said = objection.reasons.first().map_or("", |reason| &*reason.text);
    let text = match plugin {
        "NodeAffinity" => {
            "the pod's node affinity names nodes that are not there, or exclude each other: correct the names"
                .to_owned()
        }
        "VolumeRestrictions" | "VolumeZone" | "VolumeBinding" => claims(said, pod),
        "DynamicResources" => claims_for_devices(said),
        "SchedulingGates" => "whoever set the gates has to remove them".to_owned(),
        crate::gangs::NAME => gang(said, pod)?,
        _ => return None,
    };
    Some(text)
}

/// What is short, all of it: less would not help.
fn resources(objection: &Objection, node: &str) -> Option<String> {
    let short: Vec<&Shortage> = objection.reasons.iter().filter_map(|one| one.shortage.as_ref()).collect();
    if short.is_empty() {
        return None;
    }
    if !objection.can_be_evicted_away {
        let all: Vec<String> =
            short.iter().map(|one| format!("{} of {}", amount(one, one.asked), one.of)).collect();
        let all = all.join(" and ");
        return Some(format!(
            "{node} is too small for {all}: let the pod ask for less, or add a larger node"
        ));
    }
    if let [Shortage { of, .. }] = short.as_slice()
        && of == "pods"
    {
        return Some(format!("{node} has as many pods as it takes: end one there, or add a node"));
    }
    let missing: Vec<String> = short
        .iter()
        .map(|one| format!("{} of {}", amount(one, one.asked.saturating_sub(one.left)), one.of))
        .collect();
    let missing = missing.join(" and ");
    let left: Vec<String> = short
        .iter()
        .filter(|one| one.left > 0)
        .map(|one| format!("{} of {}", amount(one, one.left), one.of))
        .collect();
    Some(match left.len() == short.len() {
        true => format!("free {missing} on {node}, or let the pod ask for at most {}", left.join(" and ")),
        false => format!("free {missing} on {node}, or add a node"),
    })
}

fn amount(shortage: &Shortage, number: i64) -> Quantity {
    match &*shortage.of {
        "cpu" => Quantity::from_millis(number),
        "memory" | "ephemeral-storage" => Quantity::from_bytes(number),
        _ => Quantity::from_units(number),
    }
}

fn volumes(said: &str, node: &str) -> String {
    if said.contains("node affinity") {
        return format!(
            "the pod's volume cannot be used on {node}: make room on a node where it can (kubectl describe pv)"
        );
    }
    if said.contains("free storage") {
        return format!("the storage that {node} reaches is full: free some, or ask for a smaller volume");
    }
    if said.contains("non-existent") {
        return "the volume of a claim was deleted: delete the claim too, and make it anew".to_owned();
    }
    format!(
        "no volume suits the pod's claims on {node}, and none can be made there: add one, or use another storage class"
    )
}

fn devices(said: &str, node: &str) -> String {
    if said.contains("resourceclaim not available") {
        return format!(
            "the devices that the pod's claim was given are not on {node}: make room where they are"
        );
    }
    if said.contains("extended resource claim") {
        return "a claim of an earlier attempt is being deleted: the pod is tried again after it".to_owned();
    }
    format!("{node} has no free device as the pod asks for: see kubectl get resourceslices,resourceclaims")
}

fn claims(said: &str, pod: &PodInfo) -> String {
    if said.contains("waiting for ephemeral volume controller") {
        return "kube-controller-manager makes the claim: see whether it runs".to_owned();
    }
    if said.starts_with("persistentvolumeclaim") && said.ends_with("not found") {
        return "make the claim, or correct its name in the pod".to_owned();
    }
    let names: Vec<String> = pod.claims().map(|(name, _)| format!("pvc/{name}")).collect();
    format!("the pod waits for its claims: kubectl why {} -n {}", names.join(" "), pod.namespace())
}

fn claims_for_devices(said: &str) -> String {
    if said.contains("not created yet") {
        return "kube-controller-manager makes the claim from its template: see whether both are there"
            .to_owned();
    }
    if said.contains("not found") || said.contains("does not exist") {
        return "make what is missing, or correct its name: kubectl get resourceclaims,deviceclasses"
            .to_owned();
    }
    if said.contains("in use") {
        return "others use the claim's devices, and no more pods may: end one of those".to_owned();
    }
    "see the pod's claims: kubectl describe resourceclaims".to_owned()
}

fn gang(said: &str, pod: &PodInfo) -> Option<String> {
    let group = crate::gangs::group_of(pod)?.name;
    Some(if said.contains("pod group") {
        format!("make the pod group {group}, or correct its name in the pod")
    } else if said.contains("minCount") {
        format!("the gang is not complete: make the rest of its pods, or lower minCount of podgroup {group}")
    } else {
        format!("make room for all pods of the gang at once, or lower minCount of podgroup {group}")
    })
}
