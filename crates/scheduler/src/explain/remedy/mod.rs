//! Remedies for rejections: [`remedy`] for one Node, [`general_remedy`] for those that apply to all.

mod placing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::Quantity;
use api::types::core::v1::Node;

use crate::cache::pod_info::PodInfo;
use crate::interface::reason_code::ReasonCode;
use crate::interface::rejection::{Rejection, Shortage};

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
pub fn remedy(plugin: &str, objection: &Rejection, case: Case<'_>) -> Option<String> {
    let Case { pod, node, .. } = case;
    let code = ReasonCode::of(objection);
    let text = match plugin {
        "NodeUnschedulable" => format!("{node} is cordoned: kubectl uncordon {node}"),
        "NodeName" => format!("spec.nodeName names another node than {node}: remove the field"),
        "TaintToleration" => placing::taint(case),
        "NodeAffinity" => placing::node_affinity(code, case),
        "NodePorts" => placing::ports(case),
        "NodeResourcesFit" => return resources(objection, node),
        "PodTopologySpread" => placing::spread(code, case),
        "InterPodAffinity" => placing::other_pods(code, node),
        "NodeVolumeLimits" => {
            let shortage = objection.reasons.first().and_then(|reason| reason.shortage.as_ref());
            let driver = shortage.map_or("this driver", |shortage| &*shortage.of);
            format!(
                "{node} has reached the volume limit of {driver}: delete a pod there that uses one, or add \
            a node"
            )
        }
        "VolumeRestrictions" if code == Some(ReasonCode::ReadWriteOncePodConflict) => {
            "another pod uses the ReadWriteOncePod claim: delete that pod, or give each its own claim"
                .to_owned()
        }
        "VolumeRestrictions" => {
            format!("a pod on {node} uses the same exclusive disk: delete it, or use another node")
        }
        "VolumeZone" => format!(
            "the pod's volume is in another zone than {node}: free resources on a node of the volume's \
            zone, or add one"
        ),
        "VolumeBinding" => volumes(code, node),
        "DynamicResources" => devices(code, node),
        "NodeDeclaredFeatures" => {
            format!("the kubelet of {node} lacks a feature that the pod needs: upgrade it")
        }
        crate::framework::profile::EXTENDER_NAME => {
            format!("a scheduler extender rejects {node} ({})", pod.scheduler())
        }
        _ => return None,
    };
    Some(text)
}

/// What would help where a plugin is against every node, or against all that it does not name.
#[must_use]
pub fn general_remedy(plugin: &str, objection: &Rejection, pod: &PodInfo) -> Option<String> {
    let code = ReasonCode::of(objection);
    let text = match plugin {
        "NodeAffinity" => {
            "the pod's node affinity names missing or conflicting nodes: correct the names".to_owned()
        }
        "VolumeRestrictions" | "VolumeZone" | "VolumeBinding" => claims(code, pod),
        "DynamicResources" => claims_for_devices(code),
        "SchedulingGates" => "the controller that set spec.schedulingGates has to remove them".to_owned(),
        crate::cache::gangs::NAME => gang(code, pod)?,
        _ => return None,
    };
    Some(text)
}

/// What is short, all of it: less would not help.
fn resources(objection: &Rejection, node: &str) -> Option<String> {
    let short: Vec<&Shortage> = objection.reasons.iter().filter_map(|one| one.shortage.as_ref()).collect();
    if short.is_empty() {
        return None;
    }
    if !objection.can_be_evicted_away {
        let all: Vec<String> =
            short.iter().map(|one| format!("{} of {}", amount(one, one.asked), one.of)).collect();
        let all = all.join(" and ");
        return Some(format!(
            "{node} is too small for {all}: lower the pod's requests, or add a larger node"
        ));
    }
    if let [Shortage { of, .. }] = short.as_slice()
        && of == "pods"
    {
        return Some(format!("{node} has reached its pod limit: delete a pod there, or add a node"));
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
        true => format!("free {missing} on {node}, or lower the pod's requests to {}", left.join(" and ")),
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

fn volumes(code: Option<ReasonCode>, node: &str) -> String {
    if code == Some(ReasonCode::VolumeNodeConflict) {
        return format!(
            "the PersistentVolume's node affinity excludes {node}: free resources on a node that it \
            allows (kubectl describe pv)"
        );
    }
    if code == Some(ReasonCode::NotEnoughStorage) {
        return format!(
            "the storage capacity available to {node} is too small: free some, or request a smaller \
            volume"
        );
    }
    if code == Some(ReasonCode::VolumeNotFound) {
        return "the claim's PersistentVolume was deleted: delete and recreate the claim".to_owned();
    }
    format!(
        "no PersistentVolume matches the pod's claims on {node}, and none can be provisioned: add \
            one, or use another StorageClass"
    )
}

fn devices(code: Option<ReasonCode>, node: &str) -> String {
    if code == Some(ReasonCode::ClaimNotOnNode) {
        return format!(
            "the devices allocated to the pod's ResourceClaim are not on {node}: free resources on \
            their node"
        );
    }
    if code == Some(ReasonCode::LeftoverClaim) {
        return "the ResourceClaim of an earlier attempt is being deleted: the pod is retried afterwards"
            .to_owned();
    }
    format!(
        "{node} has no free device that matches the request: see kubectl get \
            resourceslices,resourceclaims"
    )
}

fn claims(code: Option<ReasonCode>, pod: &PodInfo) -> String {
    if code == Some(ReasonCode::EphemeralPvcNotCreated) {
        return "kube-controller-manager creates the claim: check that it is running".to_owned();
    }
    if code == Some(ReasonCode::PvcNotFound) {
        return "create the claim, or correct its name in the pod".to_owned();
    }
    let names: Vec<String> = pod.claims().map(|(name, _)| format!("pvc/{name}")).collect();
    format!("the pod waits for its claims: kubectl why {} -n {}", names.join(" "), pod.namespace())
}

fn claims_for_devices(code: Option<ReasonCode>) -> String {
    if code == Some(ReasonCode::ResourceClaimNotCreated) {
        return "kube-controller-manager creates the claim: check that it is running and that the \
            ResourceClaimTemplate exists"
            .to_owned();
    }
    if matches!(code, Some(ReasonCode::ResourceClaimNotFound | ReasonCode::DeviceClassNotFound)) {
        return "create the missing object, or correct its name: kubectl get resourceclaims,deviceclasses"
            .to_owned();
    }
    if code == Some(ReasonCode::ResourceClaimInUse) {
        return "the ResourceClaim has reached its limit of consumers: delete one of those pods".to_owned();
    }
    "see the pod's claims: kubectl describe resourceclaims".to_owned()
}

fn gang(code: Option<ReasonCode>, pod: &PodInfo) -> Option<String> {
    let group = crate::cache::gangs::group_of(pod)?.name;
    Some(if code == Some(ReasonCode::PodGroupNotFound) {
        format!("create the PodGroup {group}, or correct its name in the pod")
    } else if code == Some(ReasonCode::GangIncomplete) {
        format!(
            "the gang is not complete: create the rest of its pods, or lower minCount of podgroup \
            {group}"
        )
    } else {
        format!("free resources for all pods of the gang, or lower minCount of podgroup {group}")
    })
}
