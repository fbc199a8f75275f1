//! Pods that act on a volume's directory. The kubelet does their work itself, and starts no container.

use api::metav1::OwnerReference;
use api::types::core::v1::{self, ConfigMap, Container, HostPathVolumeSource, PersistentVolume, Volume};
use component_rules::local_path::{CHECK_DIRECTORY, DELETE_DIRECTORY};
use component_rules::volume_trash::{Entry, Operation, TASK};

use super::provision::HOST;
use crate::objects::owners;
use crate::objects::trimmed_pod::Pod;
use crate::storage::cleanup_pods::cleaner;

/// The label of a helper Pod that names its volume.
const VOLUME: &str = "corten.dev/volume";

/// A kind of helper Pod.
pub(super) struct HelperPod {
    /// The container's name, and the prefix of the Pod's.
    name: &'static str,
    /// Tells the kubelet what to do, and names the directory.
    annotation: &'static str,
    /// The same work for a kubelet that does not know the annotation. The directory is appended.
    command: &'static [&'static str],
}

/// Deletes the directory.
pub(super) const CLEAN: HelperPod =
    HelperPod { name: "clean", annotation: DELETE_DIRECTORY, command: &["rm", "-rf", "--"] };
/// Succeeds if the directory exists.
pub(super) const CHECK: HelperPod =
    HelperPod { name: "check", annotation: CHECK_DIRECTORY, command: &["test", "-e"] };

impl HelperPod {
    pub(super) fn name(&self, volume: &PersistentVolume) -> String {
        format!("{}-{}", self.name, owners::name(volume))
    }

    /// The Pod for a volume. It mounts only the parent directory.
    pub(super) fn build(&self, volume: &PersistentVolume, image: &str) -> Option<v1::Pod> {
        let spec = volume.spec.as_ref()?;
        let local = spec.local.as_ref().map(|source| &source.path);
        let path = local.or_else(|| Some(&spec.host_path.as_ref()?.path))?;
        let (root, directory) =
            path.rsplit_once('/').filter(|(root, name)| !root.is_empty() && !name.is_empty())?;
        let command = self.command.iter().map(|&word| word.to_owned());
        let container = Container {
            name: self.name.to_owned(),
            image: Some(image.to_owned()),
            command: Some(command.chain([format!("/volumes/{directory}")]).collect()),
            ..Container::default()
        };
        let mut pod = cleaner(volume, self.name(volume), container, parent_directory(root));
        pod.metadata.labels = Some([(VOLUME.to_owned(), owners::name(volume).to_owned())].into());
        pod.metadata.annotations = Some([(self.annotation.to_owned(), directory.to_owned())].into());
        pod.spec.get_or_insert_default().node_selector =
            Some([(HOST.to_owned(), host(volume)?.to_owned())].into());
        Some(pod)
    }
}

/// The Pod that acts on a trash entry, which `map` stores.
pub(super) fn for_trash(
    map: &ConfigMap,
    entry: &Entry,
    operation: Operation,
    name: String,
    image: &str,
) -> Option<v1::Pod> {
    let container = Container {
        name: "trash".to_owned(),
        image: Some(image.to_owned()),
        // A kubelet without a trash must not report success.
        command: Some(vec!["false".to_owned()]),
        ..Container::default()
    };
    let mut pod = cleaner(&entry.volume, name, container, parent_directory(entry.directory()?.0));
    let owner = OwnerReference { block_owner_deletion: None, ..owners::controller_reference(map) };
    pod.metadata.owner_references = Some(vec![owner]);
    pod.metadata.labels = Some([(VOLUME.to_owned(), entry.name().to_owned())].into());
    let mut task = entry.task(operation);
    // A disk may be too full to move a volume that is to be erased anyway.
    task.is_expendable |= map.metadata.deletion_timestamp.is_some();
    pod.metadata.annotations = Some([(TASK.to_owned(), task.encode())].into());
    // The scheduler would keep it off a Node that has as many Pods as it may.
    pod.spec.get_or_insert_default().node_name = Some(entry.node.clone());
    Some(pod)
}

fn parent_directory(root: &str) -> Volume {
    let source = HostPathVolumeSource { path: root.to_owned(), type_: Some("DirectoryOrCreate".to_owned()) };
    Volume { name: "volumes".to_owned(), host_path: Some(source), ..Volume::default() }
}

/// The volume that a helper Pod is for.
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
