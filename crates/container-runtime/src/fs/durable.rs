//! Writes that survive a power cut.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// Replaces a state file atomically: afterwards it has its old or its new content.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let partial = path.with_added_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&partial, path)?;
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

/// Removes a state file and the remains of an interrupted [`write`], if they exist.
pub fn remove(path: &Path) -> io::Result<()> {
    [&path.with_added_extension("partial"), path].into_iter().try_for_each(|path| match std::fs::remove_file(
        path,
    ) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    })
}

/// Syncs the file system of a directory, unless that is outside our mount namespace.
pub async fn sync_file_system(directory: PathBuf) -> io::Result<()> {
    let sync = move || match File::open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        opened => Ok(rustix::fs::syncfs(opened?)?),
    };
    tokio::task::spawn_blocking(sync).await?
}
