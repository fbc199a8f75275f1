//! A host's journal of a rotation. A step is recorded before any file changes, so that the host can finish it
//! after a crash, even if its API server cannot start until then.

use std::path::PathBuf;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::keys::{Keys, Recipient};
use super::protocol::{Phase, Step};
use crate::commands::credentials::{decode_versioned, encode_versioned, read};
use crate::host::Host;
use crate::pki::write_secret;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct State {
    /// The current rotation; empty if there is none.
    pub(super) id: String,
    pub(super) done: Option<Phase>,
    pub(super) pending: Option<Step>,
    pub(super) recipient: Option<Recipient>,
    pub(super) keys: Keys,
    /// Earlier rotations. A restored backup may announce one of them again.
    pub(super) past: Vec<String>,
}

fn file(host: &Host) -> PathBuf {
    host.kubelet_pki().join("rotation.json")
}

impl State {
    pub(super) fn read(host: &Host) -> anyhow::Result<Self> {
        let path = file(host);
        if path.exists() {
            decode_versioned(&read(&path)?, &path.to_string_lossy())
        } else {
            Ok(Self::default())
        }
    }

    pub(super) fn write(&self, host: &Host) -> anyhow::Result<()> {
        write_secret(&file(host), &encode_versioned(self)?)
    }

    /// Ends the current rotation, and drops its keys.
    pub(super) fn close(&mut self) {
        let Self { id, mut past, .. } = std::mem::take(self);
        past.extend((!id.is_empty()).then_some(id));
        self.past = past;
    }
}

/// Deletes the journal, so that a worker with a new identity repeats the current phase, and no earlier step.
pub(in crate::commands::credentials) fn forget(host: &Host) -> anyhow::Result<()> {
    let path = file(host);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}
