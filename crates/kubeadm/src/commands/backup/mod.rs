//! `kubeadm backup` and `kubeadm restore`: the whole store as one file, and back.
//!
//! A backup is taken while the cluster works. It stands under its final name only when it is whole
//! and on disk. With a number to keep, the oldest of the same folder go; a systemd timer does this
//! by itself.

mod archive;
mod manifest;
mod restore;
mod rollback;
mod trailer;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use client::{Client, Session};
use jiff::Timestamp;

use crate::cluster::configuration::CONFIG_MAP;
use crate::host::Host;
use crate::host::installation::Installation;
use crate::host::units::{self, BACKUP, Unit};
use crate::host::{files, systemd};
use crate::pki::certificate::Digest;

pub use archive::Passphrase;
use manifest::Manifest;
pub use restore::{Moment, RestoreOptions, restore, restore_confirmed, restore_with};

/// How the names of backups begin, and end.
const PREFIX: &str = "corten-";
const SUFFIX: &str = ".backup";

/// The name of a backup taken now; names sort by time.
#[must_use]
pub fn file_name(now: Timestamp) -> String {
    format!("{PREFIX}{}{SUFFIX}", now.strftime("%Y%m%dT%H%M%SZ"))
}

/// Takes a backup of the store alone into `path`; `progress` hears how many bytes are done, and of how many.
///
/// # Errors
/// The server's refusal, or a disk that cannot take the file.
pub async fn take(client: &Client, path: &Path, progress: &dyn Fn(u64, u64)) -> anyhow::Result<u64> {
    write_atomically(path, async |mut file| download(client, progress, |part| file.write_all(part)).await)
        .await
}

/// Takes a backup with what this host has of the cluster's keys, and returns its size. With a passphrase
/// it is encrypted and suffices to rebuild the control plane. `warn` hears what the backup lacks.
///
/// # Errors
/// As [`take`]; or there is a passphrase, and this host is not a control plane of the session's cluster.
pub async fn take_with_keys(
    host: &Host,
    session: &Session,
    path: &Path,
    passphrase: Option<&Passphrase>,
    progress: &dyn Fn(u64, u64),
    warn: &dyn Fn(&str),
) -> anyhow::Result<u64> {
    let client = Client::new(session, "kubeadm")?;
    if let Some(passphrase) = passphrase {
        let installation = check_own_cluster(host, session).and_then(|()| Installation::require(host));
        let installation =
            installation.context("--passphrase-file needs root on a control plane of the cluster")?;
        let config =
            client.get("kube-system", CONFIG_MAP).await.context("cannot read the cluster's settings")?;
        let manifest = serde_json::to_vec(&Manifest::complete(&installation, config)?)?;
        let overrides =
            [PathBuf::from("/etc/default/kube-apiserver"), host.units.join("kube-apiserver.service.d")];
        for path in overrides.iter().filter(|path| path.exists()) {
            warn(&format!("{} and the files that it names are not in the backup", path.display()));
        }
        return write_atomically(path, async |file| {
            let mut writer = archive::Writer::new(file, passphrase, &manifest)?;
            download(&client, progress, |part| writer.write(part)).await?;
            Ok(writer.finish()?)
        })
        .await;
    }
    match check_own_cluster(host, session).and_then(|()| Manifest::minimal(host)) {
        Ok(manifest) => {
            warn(
                "without --passphrase-file, whoever has the backup can read its Secrets, and it lacks the \
                 CA key that a lost control plane needs",
            );
            write_atomically(path, async |mut file| {
                download(&client, progress, |part| file.write_all(part)).await?;
                Ok(trailer::append(file, &serde_json::to_vec(&manifest)?)?)
            })
            .await
        }
        Err(error) => {
            warn(&format!("the backup has neither the PKI nor the keys of encrypted Secrets: {error:#}"));
            take(&client, path, progress).await
        }
    }
}

/// Keeps this host's keys out of the backup of another cluster.
fn check_own_cluster(host: &Host, session: &Session) -> anyhow::Result<()> {
    ensure!(host.pki.join("sa.key").exists(), "this host is not a control plane");
    let trusted = session.trust.authority().context("the kubeconfig names no CA")?.read()?;
    let own =
        fs::read_to_string(host.pki.join("ca.crt")).context("cannot read this host's CA certificate")?;
    ensure!(
        Digest::of_pem(&own)? == Digest::of_pem(&String::from_utf8_lossy(&trusted))?,
        "the kubeconfig is for another cluster than this host's"
    );
    Ok(())
}

async fn download(
    client: &Client,
    progress: &dyn Fn(u64, u64),
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> anyhow::Result<()> {
    let mut done = 0;
    let taken = client.backup(|part, left| {
        done += part.len() as u64;
        progress(done, done + left);
        write(&part)
    });
    taken.await.map(drop).context("cannot back up the store")
}

/// Creates a file with mode 0600 that gets its name once it is complete and durable; returns its size.
async fn write_atomically(
    path: &Path,
    fill: impl AsyncFnOnce(&File) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let failed = || format!("write {}", path.display());
    let folder = std::path::absolute(path).with_context(failed)?.with_file_name("");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let file =
        tempfile::Builder::new().prefix(PREFIX).suffix(".part").tempfile_in(&folder).with_context(failed)?;
    fill(file.as_file()).await?;
    file.as_file().sync_all().with_context(failed)?;
    let file = file.persist(path).with_context(failed)?;
    files::sync_parent(path).with_context(failed)?;
    Ok(file.metadata()?.len())
}

/// Removes all but the newest backups of a folder; gives those that went.
///
/// # Errors
/// The folder cannot be read, or a file not be removed.
pub fn rotate(folder: &Path, keep: usize) -> anyhow::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let old = superfluous(names.collect(), keep);
    let paths: Vec<PathBuf> = old.iter().map(|name| folder.join(name)).collect();
    for path in &paths {
        fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(paths)
}

fn superfluous(mut names: Vec<String>, keep: usize) -> Vec<String> {
    names.retain(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX));
    names.sort_unstable();
    names.truncate(names.len().saturating_sub(keep));
    names
}

/// The units that take a backup regularly.
#[must_use]
pub fn schedule(program: &Path, folder: &Path, every: &str, keep: usize) -> [Unit; 2] {
    units::backup(program, arguments(folder, keep), every)
}

fn arguments(folder: &Path, keep: usize) -> Vec<String> {
    vec!["backup".to_owned(), format!("--dir={}", folder.display()), format!("--keep={keep}")]
}

/// Has systemd take backups regularly.
///
/// # Errors
/// systemd does not take the units.
pub fn start_schedule(host: &Host, folder: &Path, every: &str, keep: usize) -> anyhow::Result<()> {
    start_schedule_with(host, folder, every, keep, None)
}

/// Like [`start_schedule`], encrypting with the passphrase that a file holds at each run.
///
/// # Errors
/// As [`start_schedule`]; or the file holds no passphrase.
pub fn start_schedule_with(
    host: &Host,
    folder: &Path,
    every: &str,
    keep: usize,
    passphrase_file: Option<&Path>,
) -> anyhow::Result<()> {
    let mut arguments = arguments(folder, keep);
    if let Some(file) = passphrase_file {
        let file = std::path::absolute(file)?;
        ensure!(
            file.is_file() && !file.starts_with("/dev"),
            "--schedule needs a regular file as --passphrase-file"
        );
        Passphrase::read(&file)?;
        arguments.push(format!("--passphrase-file={}", file.display()));
    }
    let checked = Command::new("systemd-analyze").args(["calendar", "--", every]).output();
    if let Ok(checked) = checked {
        ensure!(checked.status.success(), "--schedule {every:?} is not a systemd calendar expression");
    }
    systemd::write(&host.units, &units::backup(&host.program("kubeadm")?, arguments, every))?;
    systemd::systemctl(&["enable", "--quiet", "--now", &format!("{BACKUP}.timer")]).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_backups_go_and_nothing_else() {
        let names = ["corten-2.backup", "corten-1.backup", "corten-3.backup", "notes", "corten-0.part"];
        let names: Vec<String> = names.map(str::to_owned).into();
        assert_eq!(superfluous(names.clone(), 2), ["corten-1.backup"]);
        assert!(superfluous(names, 3).is_empty());
    }

    #[test]
    fn a_directory_is_one_word_of_the_unit() {
        let [service, _] = schedule(Path::new("/bin/kubeadm"), Path::new("/my 100% $HOME"), "daily", 3);
        assert!(service.text.contains(r#""--dir=/my 100%% $$HOME""#), "{}", service.text);
    }

    #[test]
    fn names_sort_by_time() {
        let name = |text: &str| file_name(text.parse().expect("a time"));
        assert_eq!(name("2026-01-02T03:04:05Z"), "corten-20260102T030405Z.backup");
        assert!(name("2026-01-02T03:04:05Z") < name("2026-10-02T03:04:05Z"));
    }
}
