//! The two keys of the repository: the password that nodes get, and the cluster's passphrase.
//!
//! Each can add the other again, so neither a deleted Secret nor a deleted backup locks the volumes away.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use tempfile::NamedTempFile;

use super::restic::{self, Repository, Snapshot};
use crate::cluster::backup::{passphrase_file, passphrase_files};
use crate::commands::backup::archive::Passphrase;
use crate::commands::backup::destination::Destination;
use crate::host::Host;

/// Makes the nodes' password a key of the repository, if a passphrase of this host opens that.
pub(super) async fn ensure_password(host: &Host, repository: &Repository) -> anyhow::Result<()> {
    if repository.opens(host).await? {
        return Ok(());
    }
    let opened = open_with(host, repository, passphrase_files(host)).await?;
    let opened =
        opened.context("the repository of volumes belongs to another cluster: no passphrase opens it")?;
    let password = private_file(repository.password().as_bytes())?;
    opened.set_key(host, "add", password.path()).await
}

/// Makes the host's passphrase a key, in the place of the one that it replaced: restic tries at most 20 keys.
pub(super) async fn ensure_passphrase(host: &Host, repository: &Repository) -> anyhow::Result<()> {
    let current = passphrase_file(host);
    if repository.with_password_file(&current).opens(host).await? {
        return Ok(());
    }
    let earlier = passphrase_files(host).into_iter().filter(|file| *file != current).collect();
    match open_with(host, repository, earlier).await? {
        Some(opened) => opened.set_key(host, "passwd", &current).await,
        None => repository.set_key(host, "add", &current).await,
    }
}

/// As [`read_snapshots`], and checks that the repository has every file that they need.
pub(in crate::commands::backup) async fn check_snapshots(
    host: &Host,
    destination: &Destination,
    given: Option<&Passphrase>,
) -> anyhow::Result<Option<Vec<Snapshot>>> {
    open_snapshots(host, destination, given, true).await
}

/// Lists the snapshots with `given`, or else with the host's passphrase. `None` if there is no repository.
pub(in crate::commands::backup) async fn read_snapshots(
    host: &Host,
    destination: &Destination,
    given: Option<&Passphrase>,
) -> anyhow::Result<Option<Vec<Snapshot>>> {
    open_snapshots(host, destination, given, false).await
}

async fn open_snapshots(
    host: &Host,
    destination: &Destination,
    given: Option<&Passphrase>,
    checks: bool,
) -> anyhow::Result<Option<Vec<Snapshot>>> {
    if !restic::exists(destination).await? {
        return Ok(None);
    }
    let given = given.map(|passphrase| private_file(&passphrase.to_line())).transpose()?;
    let file = given.as_ref().map_or_else(|| passphrase_file(host), |file| file.path().to_owned());
    ensure!(file.exists(), "it is encrypted; give --passphrase-file");
    let repository = Repository::new(destination, "")?.with_password_file(&file);
    ensure!(
        repository.opens(host).await?,
        "the passphrase does not open it; its cluster's next backup with --volumes adds that key"
    );
    if checks {
        repository.run(host, &["check", "--no-lock"]).await?;
    }
    Ok(Some(repository.snapshots(host).await?))
}

async fn open_with(
    host: &Host,
    repository: &Repository,
    files: Vec<PathBuf>,
) -> anyhow::Result<Option<Repository>> {
    for file in files.into_iter().filter(|file| Passphrase::read(file).is_ok()) {
        let candidate = repository.with_password_file(&file);
        if candidate.opens(host).await? {
            return Ok(Some(candidate));
        }
    }
    Ok(None)
}

fn private_file(content: &[u8]) -> anyhow::Result<NamedTempFile> {
    let write = |mut file: NamedTempFile| file.write_all(content).map(|()| file);
    NamedTempFile::new().and_then(write).context("cannot write a password file for restic")
}
