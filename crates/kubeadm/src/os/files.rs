//! Atomic, durable file writes: after a power cut a file has its old content or its new one.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
pub(crate) use atomic_file::sync_parent;
use jiff::{SignedDuration, Timestamp};
use serde::de::DeserializeOwned;

/// Replaces a file, or creates it with its directory, with exactly the given mode.
///
/// # Errors
/// The file cannot be written; then it is unchanged.
pub fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> anyhow::Result<()> {
    (path.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| atomic_file::replace_shared(path, content.as_ref(), mode))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// How the name of a replaced store or key starts, or its extension. A member that follows a restore uses it too.
pub(crate) const ARCHIVE_PREFIX: &str = "before-";

/// An unused `PATH.before-TIME` for what `path` holds now. If the name is taken, it uses a later second,
/// so that the names still sort by age.
pub(crate) fn archive_path(path: &Path, mut time: Timestamp) -> anyhow::Result<PathBuf> {
    loop {
        let archive =
            path.with_added_extension(format!("{ARCHIVE_PREFIX}{}", time.strftime("%Y%m%dT%H%M%SZ")));
        if archive.symlink_metadata().is_err() {
            return Ok(archive);
        }
        time = time.checked_add(SignedDuration::from_secs(1))?;
    }
}

/// Deletes a file, if it exists.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    atomic_file::remove(path).with_context(|| format!("cannot remove {}", path.display()))
}

/// The text of a file; `None` only if it does not exist.
pub(crate) fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// A JSON file whose field `version` is at most `newest`; `None` only if it does not exist.
pub(crate) fn read_versioned<T: DeserializeOwned>(path: &Path, newest: u64) -> anyhow::Result<Option<T>> {
    #[derive(serde::Deserialize)]
    struct Versioned {
        version: u64,
    }
    let parse = |text: String| {
        let Versioned { version } = serde_json::from_str(&text)?;
        ensure!(version <= newest, "its version {version} needs a newer kubeadm");
        Ok(serde_json::from_str(&text)?)
    };
    read(path)?.map(parse).transpose().with_context(|| format!("cannot read {}", path.display()))
}
