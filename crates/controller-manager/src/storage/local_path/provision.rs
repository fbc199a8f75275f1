//! The volume for a claim.

use api::metav1::ObjectMeta;
use api::types::core::v1::{
    HostPathVolumeSource, LocalVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use client::events::reference;
use client::verbs::target;
use component_rules::local_path::{PREFIX, SCRATCH};
use reconcile::{Action, Plan, Precondition, ResultEvents};
use serde_json::json;

use super::{PROVISIONED_BY, PROVISIONER, PendingClaim};
use crate::objects::owners;
use crate::storage::cleanup_pods::require_unchanged;

/// The label that holds a node's host name.
pub(super) const HOST: &str = "kubernetes.io/hostname";
const WANTED_OF: &str = "volume.kubernetes.io/storage-provisioner";
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The declared feature of a kubelet that creates a volume's directory once, whatever the volume's type.
const LOCAL_VOLUMES: &str = "CortenLocalVolumes";
/// The longest file name. Object names are ASCII.
const NAME_MAX: usize = 255;

fn annotation<'a>(claim: &'a PersistentVolumeClaim, name: &str) -> Option<&'a str> {
    claim.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Whether a claim waits for a volume of ours.
pub(super) fn is_ours(claim: &PersistentVolumeClaim) -> bool {
    let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
    annotation(claim, WANTED_OF) == Some(PROVISIONER)
        && named.is_empty()
        && claim.metadata.deletion_timestamp.is_none()
}

/// The name of a claim's StorageClass. The deprecated annotation takes precedence.
pub(super) fn class_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    annotation(claim, BETA_CLASS).or_else(|| claim.spec.as_ref()?.storage_class_name.as_deref())
}

/// The node that the scheduler chose for a claim.
pub(super) fn selected_node(claim: &PersistentVolumeClaim) -> Option<&str> {
    annotation(claim, SELECTED_NODE)
}

/// The host name by which volumes stay on a node.
pub(super) fn host_name(node: &Node) -> &str {
    let labels = node.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(HOST)).map_or_else(|| owners::name(node), String::as_str)
}

/// Whether a Node's kubelet creates and checks directories. Other kubelets need `DirectoryOrCreate`.
pub(super) fn manages_directories(node: &Node) -> bool {
    declares(node, LOCAL_VOLUMES)
}

/// Whether a Node lists a feature in `status.declaredFeatures`.
pub(super) fn declares(node: &Node, name: &str) -> bool {
    let mut features = node.status.iter().flat_map(|status| status.declared_features.iter().flatten());
    features.any(|feature| feature == name)
}

/// The name of the volume for a claim.
pub(super) fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("{PREFIX}{}", owners::uid(claim))
}

/// Why a claim cannot be had.
fn objection(wanted: &PendingClaim) -> Option<&'static str> {
    let spec = wanted.claim.spec.clone().unwrap_or_default();
    let modes = spec.access_modes.unwrap_or_default();
    if wanted.class.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer") {
        return Some("the StorageClass needs volumeBindingMode WaitForFirstConsumer");
    }
    if spec.volume_mode.as_deref() == Some("Block") {
        return Some("only volumes of mode Filesystem are supported");
    }
    if spec.selector.is_some() || spec.data_source.is_some() || spec.data_source_ref.is_some() {
        return Some("claims with a selector or a data source are not supported");
    }
    if spec.volume_attributes_class_name.is_some_and(|name| !name.is_empty()) {
        return Some("claims with a VolumeAttributesClass are not supported");
    }
    let is_of_one_node = |mode: &String| matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod");
    (!modes.iter().all(is_of_one_node))
        .then_some("only the access modes ReadWriteOnce and ReadWriteOncePod are supported")
}

pub(super) fn plan(wanted: &PendingClaim) -> Plan {
    let claim = &*wanted.claim;
    if let Some(why) = objection(wanted) {
        let text =
            format!("failed to provision volume with StorageClass {:?}: {why}", owners::name(&*wanted.class));
        return Plan::of(vec![Action::warning(reference(claim), "ProvisioningFailed", text)]);
    }
    let Some(node) = &wanted.node else {
        return selected_node(claim).map(|node| reschedule(claim, node)).unwrap_or_default();
    };
    // A stale claim may be gone, and its volume cleaned up, already.
    Plan::of(vec![
        require_unchanged(claim),
        Action::create(&volume(wanted, node, volume_name(claim))).announced(ResultEvents {
            about: reference(claim),
            success: Some(("ProvisioningSucceeded", "Successfully provisioned volume {name}".to_owned())),
            failure: Some(("ProvisioningFailed", "failed to save volume: {error}".to_owned())),
        }),
    ])
}

/// Lets the scheduler choose again if the selected Node is gone.
fn reschedule(claim: &PersistentVolumeClaim, node: &str) -> Plan {
    Plan::of(vec![
        Action::Require(Precondition::Absent { target: target::<Node>("", node), uid: String::new() }),
        Action::patch_unchanged(claim, json!({"metadata": {"annotations": {SELECTED_NODE: null}}})),
    ])
}

/// Whether a claim is that of a generic ephemeral volume.
fn is_ephemeral(claim: &PersistentVolumeClaim) -> bool {
    claim.metadata.owner_references.iter().flatten().any(|owner| {
        (owner.api_version.as_str(), owner.kind.as_str(), owner.controller) == ("v1", "Pod", Some(true))
            && owners::name(claim).starts_with(&format!("{}-", owner.name))
    })
}

fn volume(wanted: &PendingClaim, node: &Node, name: String) -> PersistentVolume {
    let (claim, class) = (&*wanted.claim, &*wanted.class);
    let spec = claim.spec.clone().unwrap_or_default();
    let root = class.parameters.as_ref().and_then(|parameters| parameters.get("path"));
    let root = root.unwrap_or(&wanted.root).trim_end_matches('/').to_owned();
    let mut directory = format!("{name}_{}_{}", owners::namespace(claim), owners::name(claim));
    directory.truncate(NAME_MAX);
    let path = format!("{root}/{directory}");
    let (local, host_path) = if manages_directories(node) {
        (Some(LocalVolumeSource { path, fs_type: None }), None)
    } else {
        (None, Some(HostPathVolumeSource { path, type_: Some("DirectoryOrCreate".to_owned()) }))
    };
    let here = NodeSelectorRequirement {
        key: HOST.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![host_name(node).to_owned()]),
    };
    let term = NodeSelectorTerm { match_expressions: Some(vec![here]), ..NodeSelectorTerm::default() };
    let scratch = is_ephemeral(claim).then(|| (SCRATCH.to_owned(), "true".to_owned()));
    let annotations = scratch.into_iter().chain([(PROVISIONED_BY.to_owned(), PROVISIONER.to_owned())]);
    PersistentVolume {
        metadata: ObjectMeta {
            name: Some(name),
            annotations: Some(annotations.collect()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            capacity: spec.resources.and_then(|resources| resources.requests),
            access_modes: spec.access_modes,
            claim_ref: Some(reference(claim)),
            host_path,
            local,
            mount_options: class.mount_options.clone(),
            node_affinity: Some(VolumeNodeAffinity {
                required: Some(NodeSelector { node_selector_terms: vec![term] }),
            }),
            persistent_volume_reclaim_policy: Some(
                class.reclaim_policy.clone().unwrap_or_else(|| "Delete".to_owned()),
            ),
            storage_class_name: class.metadata.name.clone(),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    }
}
