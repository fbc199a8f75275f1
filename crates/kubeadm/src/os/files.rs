//! Atomic, durable file writes: after a power cut a file has its old content or its new one.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
pub(crate) use atomic_file::sync_parent;
use jiff::{SignedDuration, Timestamp};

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
