//! The mount state of a staged or published CSI volume, stored in its `vol_data.json`.
//!
//! ```text
//! Unmounted --call sent--> Uncertain --success--> Mounted --undo sent, or reboot--> Uncertain
//!     ^------final error------'
//! ```
//!
//! An uncertain volume is never given to a Pod, and is always undone through its driver.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};

use container_runtime::fs::{durable, mounts};
use container_runtime::runtime::sandbox::boot_id;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use super::plan::VolumeRecord;

pub(super) const FILE: &str = "vol_data.json";
const VERSION: &str = "1";
/// The version of a record with `external_target`, which an older kubelet would undo at the wrong path.
const EXTERNAL_VERSION: &str = "2";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MountState {
    Unmounted,
    Uncertain,
    Mounted,
    /// The driver succeeded without creating a mount point at the target.
    MountedInPlace,
}

/// All values are strings, as in upstream's file. Release 0.1 wrote only `record`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Stored {
    #[serde(flatten)]
    record: VolumeRecord,
    state_version: String,
    state: Option<MountState>,
    boot_id: String,
    target: String,
    /// The target, if it is not beside the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    external_target: Option<PathBuf>,
}

/// A staging path or target path with its state.
pub(super) struct TrackedMount {
    pub(super) record: VolumeRecord,
    pub(super) target: PathBuf,
    /// Holds the record.
    directory: PathBuf,
    state: MountState,
}

impl TrackedMount {
    /// The state of the target `name` in a directory. A new one is recorded as unmounted, and is at
    /// `external` if that is given. A known one stays where the driver was told.
    pub(super) fn open(
        directory: &Path,
        name: &str,
        external: Option<PathBuf>,
        record: VolumeRecord,
    ) -> io::Result<Self> {
        let target = directory.join(name);
        if let Some(known) = Self::load(directory)? {
            let target = if known.is_external() { known.target.clone() } else { target };
            return Ok(Self { record, target, ..known });
        }
        std::fs::create_dir_all(directory)?;
        let mut new = Self {
            record,
            target: external.unwrap_or(target),
            directory: directory.to_owned(),
            state: MountState::Unmounted,
        };
        new.set(MountState::Unmounted)?;
        Ok(new)
    }

    /// `None` if the directory has no valid record.
    pub(super) fn load(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FILE);
        let document: serde_json::Value = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => serde_json::from_slice(&bytes?).unwrap_or_default(),
        };
        if let Some(version) =
            document.get("stateVersion").filter(|version| *version != VERSION && *version != EXTERNAL_VERSION)
        {
            return Err(io::Error::other(format!(
                "{} has state version {version}, which needs a newer kubelet",
                path.display()
            )));
        }
        let stored = Stored::deserialize(document).unwrap_or_default();
        if stored.record.driver_name.is_empty() {
            return Ok(None);
        }
        let is_target = |name: &&str| stored.target == *name || !is_absent(&directory.join(name));
        let target = directory.join(["device", "globalmount"].into_iter().find(is_target).unwrap_or("mount"));
        let target = stored.external_target.unwrap_or(target);
        let state = match stored.state {
            Some(MountState::Unmounted) => MountState::Unmounted,
            Some(MountState::MountedInPlace) if stored.boot_id == boot_id() => MountState::MountedInPlace,
            Some(MountState::Mounted) | None if mounts::is_mounted(&target) => MountState::Mounted,
            _ => MountState::Uncertain,
        };
        Ok(Some(Self { record: stored.record, target, directory: directory.to_owned(), state }))
    }

    fn is_external(&self) -> bool {
        !self.target.starts_with(&self.directory)
    }

    pub(super) const fn is_mounted(&self) -> bool {
        matches!(self.state, MountState::Mounted | MountState::MountedInPlace)
    }

    /// Whether the driver certainly has nothing to undo.
    pub(super) const fn is_unmounted(&self) -> bool {
        matches!(self.state, MountState::Unmounted)
    }

    /// Call before a request to stage or publish.
    pub(super) fn begin(&mut self) -> io::Result<()> {
        self.set(MountState::Uncertain)
    }

    pub(super) fn succeed(&mut self) -> io::Result<()> {
        self.set(if mounts::is_mounted(&self.target) {
            MountState::Mounted
        } else {
            MountState::MountedInPlace
        })
    }

    /// The state stays uncertain if the driver may still be working, or has left something behind.
    pub(super) fn fail(&mut self, status: &Status) -> io::Result<()> {
        let may_continue = status.source().is_some()
            || matches!(
                status.code(),
                Code::Cancelled
                    | Code::DeadlineExceeded
                    | Code::Unavailable
                    | Code::ResourceExhausted
                    | Code::Aborted
            );
        let is_empty = || {
            is_absent(&self.target)
                || std::fs::read_dir(&self.target).is_ok_and(|mut entries| entries.next().is_none())
        };
        if may_continue || mounts::is_mounted(&self.target) || !is_empty() {
            Ok(())
        } else {
            self.set(MountState::Unmounted)
        }
    }

    /// Call before a request to unstage or unpublish. Returns whether that request is needed.
    pub(super) fn begin_undo(&mut self) -> bool {
        // A full disk must not keep a Pod from being removed.
        if self.is_mounted()
            && let Err(error) = self.begin()
        {
            tracing::warn!(volume = self.record.name, %error, "cannot record the volume's state");
        }
        self.state != MountState::Unmounted
    }

    /// Removes the target, which must be empty, and the record.
    pub(super) fn remove(&self) -> io::Result<()> {
        mounts::unmount_below(&self.target)?;
        match std::fs::symlink_metadata(&self.target) {
            Ok(metadata) if !metadata.is_dir() => std::fs::remove_file(&self.target)?,
            _ => mounts::remove_empty(&self.target)?,
        }
        durable::remove(&self.directory.join(FILE))?;
        mounts::remove_empty(&self.directory)
    }

    fn set(&mut self, state: MountState) -> io::Result<()> {
        self.state = state;
        let target = self.target.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let stored = Stored {
            record: self.record.clone(),
            state_version: if self.is_external() { EXTERNAL_VERSION } else { VERSION }.to_owned(),
            state: Some(state),
            boot_id: boot_id(),
            target,
            external_target: self.is_external().then(|| self.target.clone()),
        };
        durable::write(&self.directory.join(FILE), &serde_json::to_vec(&stored)?)
    }
}

/// A broken mount is not absent, although `lstat` fails on it.
fn is_absent(path: &Path) -> bool {
    std::fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
