//! Puts a new backup into a directory, a bucket or standard output, under a name that no other backup has.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use jiff::{SignedDuration, Timestamp};

use super::destination::Destination;
use super::location::Location;
use super::{file_name, write_atomically, write_partial};
use crate::os::files;

/// How long a look at the other backups may take. The upload reports a bucket that cannot be reached.
pub(super) const LISTING_TIMEOUT: Duration = Duration::from_secs(5);
const SECOND: SignedDuration = SignedDuration::from_secs(1);

pub(super) enum Name {
    /// The user's, which replaces a file of that name.
    Given(String),
    /// That of this time, or of the next second that is free.
    Timestamped(Timestamp),
}

/// Has `write` fill a file, in `staging` unless the destination is a directory. Returns its name and size.
/// Without a destination, it goes to standard output.
pub(super) async fn deliver(
    destination: Option<&Destination>,
    name: Name,
    staging: &Path,
    write: impl AsyncFnOnce(&File) -> anyhow::Result<()>,
) -> anyhow::Result<(String, u64)> {
    if let Some(Location::Local(directory)) = destination.map(|destination| &destination.location) {
        return match name {
            Name::Given(name) => {
                write_atomically(&directory.join(&name), write).await.map(|bytes| (name, bytes))
            }
            Name::Timestamped(time) => write_new(directory, time, write).await,
        };
    }
    let mut file = tempfile::tempfile_in(staging)
        .with_context(|| format!("cannot create a temporary file in {}", staging.display()))?;
    write(&file).await?;
    let bytes = file.metadata()?.len();
    let Some(destination) = destination else {
        file.rewind()?;
        let copied = io::copy(&mut file, &mut io::stdout().lock()).and_then(|_| io::stdout().flush());
        return copied.map(|()| (String::new(), bytes)).context("cannot write to standard output");
    };
    let name = match name {
        Name::Given(name) => name,
        Name::Timestamped(time) => unused_name(destination, time).await?,
    };
    destination.upload(&name, &file).await.map(|()| (name, bytes))
}

/// Control planes that mount one directory take their backups in the same second.
async fn write_new(
    directory: &Path,
    mut time: Timestamp,
    write: impl AsyncFnOnce(&File) -> anyhow::Result<()>,
) -> anyhow::Result<(String, u64)> {
    let mut partial = write_partial(&directory.join(file_name(time)), write).await?;
    let bytes = partial.as_file().metadata()?.len();
    loop {
        let path = directory.join(file_name(time));
        let persisted = match partial.persist_noclobber(&path) {
            Err(refused) if refused.error.kind() == io::ErrorKind::AlreadyExists || path.exists() => {
                (partial, time) = (refused.file, time.checked_add(SECOND)?);
                continue;
            }
            // Some file systems have neither hard links nor an exclusive rename.
            Err(unsupported) => unsupported.file.persist(&path),
            Ok(file) => Ok(file),
        };
        let synced = persisted.map_err(io::Error::from).and_then(|_| files::sync_parent(&path));
        return synced
            .map(|()| (file_name(time), bytes))
            .with_context(|| format!("write {}", path.display()));
    }
}

async fn unused_name(destination: &Destination, mut time: Timestamp) -> anyhow::Result<String> {
    // Credentials may allow writing without listing.
    let listing = tokio::time::timeout(LISTING_TIMEOUT, destination.backups()).await;
    let taken = listing.ok().and_then(Result::ok).unwrap_or_default();
    while taken.contains(&file_name(time)) {
        time = time.checked_add(SECOND)?;
    }
    Ok(file_name(time))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::NOW;

    #[tokio::test]
    async fn a_backup_never_replaces_one_that_appeared_while_it_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let other = folder.path().join(file_name(NOW));
        let written = write_new(folder.path(), NOW, async |mut file| {
            std::fs::write(&other, "of another host")?;
            Ok(file.write_all(b"own")?)
        });
        assert_eq!(written.await.unwrap(), (file_name(NOW + SECOND), 3));
        assert_eq!(std::fs::read_to_string(&other).unwrap(), "of another host");
    }
}
