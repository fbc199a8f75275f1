//! What is stored about a volume in the trash: a ConfigMap in the API, and a record on its node.

use api::metav1::ObjectMeta;
use api::types::core::v1::{ConfigMap, Node, ObjectReference, PersistentVolume};
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::local_path;

/// The namespace of the entries.
pub const NAMESPACE: &str = "kube-system";
/// The label of every entry.
pub const LABEL: &str = "corten.dev/trash";
/// The label with the namespace of an entry's claim.
pub const CLAIM_NAMESPACE_LABEL: &str = "corten.dev/claim-namespace";
/// Keeps a deleted entry until its node has erased the data.
pub const FINALIZER: &str = "corten.dev/trash";
/// The declared feature of a kubelet that has a trash.
pub const FEATURE: &str = "CortenVolumeTrash";
/// The annotation of a helper Pod that holds its [`Task`].
pub const TASK: &str = "corten.dev/trash-task";
/// The annotation in which a Node lists the data that it no longer has: [`Task::deletion_id`]s and commas.
pub const ERASED: &str = "corten.dev/trash-erased";

const VERSION: u64 = 1;
const KEY: &str = "entry.json";

/// The name of the ConfigMap for a PersistentVolume.
#[must_use]
pub fn entry_name(volume: &str) -> String {
    format!("trash-{volume}")
}

/// Where an entry's directory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The node has yet to move it into the trash.
    Moving,
    /// In the trash.
    Kept,
    /// The node is moving it back.
    Restoring,
}

/// A volume in the trash.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    version: u64,
    /// The PersistentVolume as it was deleted.
    pub volume: PersistentVolume,
    /// The Node that has the directory.
    pub node: String,
    /// When the volume was deleted.
    pub deleted_at: Timestamp,
    /// When the data is erased at the latest.
    pub expires_at: Timestamp,
    /// Where the directory is.
    pub state: State,
    /// Counts the changes of `state`, so that each has its own helper Pod.
    pub step: u64,
    /// The space that the files take, if the node has said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

impl Entry {
    /// The entry for a volume that is about to be deleted.
    #[must_use]
    pub fn new(volume: &PersistentVolume, node: &str, deleted_at: Timestamp, expires_at: Timestamp) -> Self {
        let metadata = ObjectMeta { managed_fields: None, finalizers: None, ..volume.metadata.clone() };
        Self {
            version: VERSION,
            volume: PersistentVolume { metadata, spec: volume.spec.clone(), status: None },
            node: node.to_owned(),
            deleted_at,
            expires_at,
            state: State::Moving,
            step: 0,
            bytes: None,
        }
    }

    /// Reads a ConfigMap.
    ///
    /// # Errors
    /// It is damaged, or a newer release wrote it.
    pub fn read(map: &ConfigMap) -> Result<Self, String> {
        let name = map.metadata.name.as_deref().unwrap_or_default();
        let text = map.data.as_ref().and_then(|data| data.get(KEY));
        let entry = decode::<Self>(text.map_or("", String::as_str)).and_then(|entry| {
            let is_consistent = entry_name(entry.name()) == name && entry.directory().is_some();
            if is_consistent { Ok(entry) } else { Err("it describes another volume".to_owned()) }
        });
        entry.map_err(|why| format!("cannot read the trash entry {NAMESPACE}/{name}: {why}"))
    }

    /// The ConfigMap that stores the entry.
    #[must_use]
    pub fn to_config_map(&self) -> ConfigMap {
        let labels = [
            (LABEL.to_owned(), "true".to_owned()),
            (CLAIM_NAMESPACE_LABEL.to_owned(), self.claim().namespace.unwrap_or_default()),
        ];
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(entry_name(self.name())),
                namespace: Some(NAMESPACE.to_owned()),
                labels: Some(labels.into()),
                finalizers: Some(vec![FINALIZER.to_owned()]),
                ..ObjectMeta::default()
            },
            data: Some([(KEY.to_owned(), serde_json::to_string(self).unwrap_or_default())].into()),
            ..ConfigMap::default()
        }
    }

    /// The name of the PersistentVolume.
    #[must_use]
    pub fn name(&self) -> &str {
        self.volume.metadata.name.as_deref().unwrap_or_default()
    }

    /// The deleted claim.
    #[must_use]
    pub fn claim(&self) -> ObjectReference {
        self.volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default()
    }

    /// The parent and the name of the volume's directory; `None` if the provisioner did not name it.
    #[must_use]
    pub fn directory(&self) -> Option<(&str, &str)> {
        let spec = self.volume.spec.as_ref()?;
        let local = spec.local.as_ref().map(|source| &source.path);
        let (root, name) = local.or_else(|| Some(&spec.host_path.as_ref()?.path))?.rsplit_once('/')?;
        (!root.is_empty() && is_directory_of(name, self.name())).then_some((root, name))
    }

    /// Whether a Node reports that the entry's data is gone.
    #[must_use]
    pub fn is_erased(&self, node: &Node) -> bool {
        let own = self.task(Operation::Trash).deletion_id();
        let erased = node.metadata.annotations.as_ref().and_then(|all| all.get(ERASED));
        erased.is_some_and(|ids| ids.split(',').any(|id| id == own))
    }

    /// Why the entry's Node cannot restore the data.
    #[must_use]
    pub fn node_objection(&self, node: Option<&Node>) -> Option<String> {
        let (volume, name) = (self.name(), &self.node);
        match node {
            None => {
                Some(format!("the volume {volume} is in the trash of the Node {name}, which was deleted"))
            }
            Some(node) if self.is_erased(node) => {
                Some(format!("the Node {name} no longer has the data of the volume {volume}"))
            }
            Some(_) => None,
        }
    }

    /// The work for the entry's node.
    #[must_use]
    pub fn task(&self, operation: Operation) -> Task {
        let claim = self.claim();
        Task {
            version: VERSION,
            operation,
            volume: self.name().to_owned(),
            directory: self.directory().map(|(_, name)| name.to_owned()).unwrap_or_default(),
            claim: format!("{}/{}", claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default()),
            deleted_at: self.deleted_at,
            expires_at: self.expires_at,
            is_expendable: local_path::is_scratch(&self.volume),
            bytes: None,
        }
    }
}

/// What a kubelet does with a volume's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Moves it into the trash.
    Trash,
    /// Moves it back.
    Restore,
    /// Deletes it from the trash.
    Erase,
}

/// The work of a helper Pod. The kubelet keeps that of [`Operation::Trash`] beside the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    version: u64,
    /// What to do.
    pub operation: Operation,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The name of its directory.
    pub directory: String,
    /// `NAMESPACE/NAME` of the deleted claim.
    pub claim: String,
    /// When the volume was deleted.
    pub deleted_at: Timestamp,
    /// When the data is erased at the latest.
    pub expires_at: Timestamp,
    /// The volume was scratch space, or is about to be erased. It has no minimum age.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_expendable: bool,
    /// The space that the files take. The kubelet adds it to its record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

impl Task {
    /// Reads JSON. The names in the result are single path components.
    ///
    /// # Errors
    /// It is damaged, or a newer release wrote it.
    pub fn read(text: &str) -> Result<Self, String> {
        let task: Self = decode(text)?;
        if is_directory_of(&task.directory, &task.volume) {
            Ok(task)
        } else {
            Err(format!("{:?} is not the directory of a local-path volume", task.directory))
        }
    }

    /// `VOLUME@TIME`. The name alone is ambiguous, since a restored volume can be deleted again.
    #[must_use]
    pub fn deletion_id(&self) -> String {
        format!("{}@{}", self.volume, self.deleted_at)
    }

    /// The JSON.
    #[must_use]
    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

fn is_directory_of(directory: &str, volume: &str) -> bool {
    volume.starts_with(local_path::PREFIX)
        && !directory.contains('/')
        && directory.strip_prefix(volume).is_some_and(|rest| rest.starts_with('_'))
}

fn decode<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u64,
    }
    let Versioned { version } = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if version > VERSION {
        return Err(format!("it has format version {version}, and this release reads version {VERSION}"));
    }
    serde_json::from_str(text).map_err(|error| error.to_string())
}
