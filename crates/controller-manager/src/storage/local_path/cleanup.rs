//! The end of a volume: a pod on its node takes the directory away, then the
//! volume goes.

use api::types::core::v1::{self, Container, HostPathVolumeSource, PersistentVolume, Volume};
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, Plan};

use super::provision::HOST;
use super::{PROVISIONED_BY, PROVISIONER, Released};
use crate::informers::trimmed_pod::Pod;
use crate::objects::{owners, pods};
use crate::storage::cleanup_pods::{NAMESPACE, PAUSE, cleaner, require_claim_gone, require_unchanged};

/// The label of a cleaning pod that names its volume.
const VOLUME: &str = "corten.dev/volume";
/// Names the directory to delete. The kubelet deletes it itself and never starts the container,
/// which is there for older kubelets.
const DELETE_DIRECTORY: &str = "corten.dev/delete-local-path";

/// Whether a volume of ours is to be taken away.
pub(super) fn is_due(volume: &PersistentVolume) -> bool {
    let made_by = volume.metadata.annotations.as_ref().and_then(|all| all.get(PROVISIONED_BY));
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    // Removing the `claimRef` or its UID makes a volume available again before its phase says so.
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    made_by.is_some_and(|by| by == PROVISIONER)
        && phase == Some("Released")
        && policy == Some("Delete")
        && claim.is_some_and(|claim| claim.uid.as_ref().is_some_and(|uid| !uid.is_empty()))
        && volume.metadata.deletion_timestamp.is_none()
}

/// The name of the pod that takes a volume's directory away.
pub(super) fn pod_name(volume: &PersistentVolume) -> String {
    format!("clean-{}", owners::name(volume))
}

/// The volume that a cleaning pod is for.
pub(super) fn volume_of(pod: &Pod) -> Option<String> {
    pod.metadata.labels.as_ref()?.get(VOLUME).cloned()
}

/// The host name of the node that has a volume's directory.
pub(super) fn host(volume: &PersistentVolume) -> Option<&str> {
    let required = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    let terms = required.node_selector_terms.iter();
    let mut expressions = terms.flat_map(|term| term.match_expressions.iter().flatten());
    expressions.find(|one| one.key == HOST)?.values.as_ref()?.first().map(String::as_str)
}

pub(super) fn plan(released: &Released, now: Timestamp) -> Plan {
    let volume = &*released.volume;
    if !is_due(volume) {
        // A Pod that still waits for its Node would delete data that is now to be kept.
        let obsolete = released.pod.iter().filter(|pod| !pods::is_being_deleted(pod));
        return Plan::of(obsolete.map(|pod| Action::delete(&**pod)).collect());
    }
    let if_still_released = |action: Action| {
        let claim_gone = (!released.is_claim_bound_elsewhere).then(|| require_claim_gone(volume));
        Plan::of(claim_gone.into_iter().chain([require_unchanged(volume), action]).collect())
    };
    if !released.has_node {
        // The directory went with its node.
        return if_still_released(Action::delete(volume));
    }
    let Some(pod) = &released.pod else {
        let pod = cleaning_pod(volume, &released.image);
        return pod.map(|pod| if_still_released(Action::create(&pod))).unwrap_or_default();
    };
    match pods::phase(pod) {
        "Succeeded" => Plan::of(vec![Action::delete(volume)]),
        "Failed" if !pods::is_being_deleted(pod) => {
            if let Some(left) = pods::rest(pod, PAUSE, now) {
                return Plan { actions: Vec::new(), wake_after: Some(left) };
            }
            let text = format!("pod {NAMESPACE}/{} could not delete the directory", pods::name(pod));
            let news = Action::warning(reference(volume), "VolumeFailedDelete", text);
            Plan::of(vec![news, Action::delete(&**pod)])
        }
        _ => Plan::default(),
    }
}

/// A pod that sees only the parent directory, and deletes the volume's in it.
fn cleaning_pod(volume: &PersistentVolume, image: &str) -> Option<v1::Pod> {
    let path = &volume.spec.as_ref()?.host_path.as_ref()?.path;
    let (root, directory) =
        path.rsplit_once('/').filter(|(root, name)| !root.is_empty() && !name.is_empty())?;
    let command = ["rm", "-rf", "--", &format!("/volumes/{directory}")].map(str::to_owned).to_vec();
    let container = Container {
        name: "clean".to_owned(),
        image: Some(image.to_owned()),
        command: Some(command),
        ..Container::default()
    };
    let source = HostPathVolumeSource { path: root.to_owned(), type_: Some("DirectoryOrCreate".to_owned()) };
    let source = Volume { name: "volumes".to_owned(), host_path: Some(source), ..Volume::default() };
    let mut pod = cleaner(volume, pod_name(volume), container, source);
    pod.metadata.labels = Some([(VOLUME.to_owned(), owners::name(volume).to_owned())].into());
    pod.metadata.annotations = Some([(DELETE_DIRECTORY.to_owned(), directory.to_owned())].into());
    pod.spec.get_or_insert_default().node_selector =
        Some([(HOST.to_owned(), host(volume)?.to_owned())].into());
    Some(pod)
}
