//! The checkpoint of a Pod's device allocations, `pods/UID/device-allocations.json`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use container_runtime::fs::durable;
use container_runtime::pod::allocation::Assignment;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const FILE: &str = "device-allocations.json";
const VERSION: u64 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    version: u64,
    /// The sandbox has these too, but a Pod may have no sandbox when the kubelet restarts.
    pub(super) assignments: Vec<Assignment>,
    pub(super) allocations: Vec<Allocation>,
}

/// One successful `Allocate` call.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Allocation {
    pub(super) container: String,
    pub(super) resource: String,
    pub(super) devices: BTreeSet<String>,
    /// The last boot in which the plugin listed these devices as healthy.
    pub(super) boot_id: String,
    /// The `ContainerAllocateResponse`, as protobuf in base64.
    pub(super) response: String,
}

/// The checkpoints of all Pods.
pub(super) struct Checkpoints {
    pods: PathBuf,
    writing: Mutex<()>,
}

impl Checkpoints {
    pub(super) fn new(root: &Path) -> Self {
        Self { pods: root.join("pods"), writing: Mutex::new(()) }
    }

    fn path(&self, uid: &str) -> PathBuf {
        self.pods.join(uid).join(FILE)
    }

    pub(super) fn exists(&self, uid: &str) -> bool {
        self.path(uid).exists()
    }

    /// A missing or damaged checkpoint is empty, so its devices are allocated again.
    pub(super) fn read(&self, uid: &str) -> io::Result<Checkpoint> {
        let path = self.path(uid);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Checkpoint::default()),
            bytes => bytes?,
        };
        let value: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if let Some(version) = value["version"].as_u64().filter(|version| *version > VERSION) {
            let file = path.display();
            return Err(io::Error::other(format!(
                "{file} has version {version}; this kubelet reads {VERSION}"
            )));
        }
        Ok(serde_json::from_value(value).unwrap_or_else(|error| {
            tracing::warn!(file = %path.display(), %error, "ignoring a damaged device checkpoint");
            Checkpoint::default()
        }))
    }

    /// Every readable checkpoint, with its Pod's UID.
    pub(super) fn all(&self) -> Vec<(String, Checkpoint)> {
        let entries = std::fs::read_dir(&self.pods).into_iter().flatten().flatten();
        let uids = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let found = uids.filter_map(|uid| self.read(&uid).ok().map(|checkpoint| (uid, checkpoint)));
        found.filter(|(_, checkpoint)| !checkpoint.allocations.is_empty()).collect()
    }

    /// Stores an allocation in place of the container's earlier one for that resource.
    pub(super) fn insert(&self, uid: &str, assignments: &[Assignment], new: Allocation) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut allocations = self.read(uid)?.allocations;
        allocations.retain(|old| old.container != new.container || old.resource != new.resource);
        allocations.push(new);
        let checkpoint = Checkpoint { version: VERSION, assignments: assignments.to_vec(), allocations };
        std::fs::create_dir_all(self.pods.join(uid))?;
        durable::write(&self.path(uid), &serde_json::to_vec(&checkpoint)?)
    }

    pub(super) fn remove(&self, uid: &str) -> io::Result<()> {
        let _writing = self.writing.lock();
        durable::remove(&self.path(uid))
    }
}
