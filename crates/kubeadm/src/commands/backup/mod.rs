//! `kubeadm backup` and `kubeadm restore`: the whole store as one file, and back.
//!
//! A backup is taken while the cluster works. It gets its final name only when it is on disk and verified.
//! Start in `run.rs` for one backup, in `scheduler.rs` for the cluster's schedule, in `retention` for what may
//! be deleted, and in `source.rs`, `plan.rs` and `restore.rs` for the way back.

mod archive;
mod catalog;
mod console;
mod delivery;
mod destination;
mod encryption;
mod identity;
mod inspect;
mod location;
mod manifest;
mod mounts;
mod objects;
mod plan;
mod record;
mod restore;
mod retention;
mod rollback;
mod rotation;
mod run;
mod s3;
mod s3_options;
mod scheduler;
mod source;
mod stale_keys;
mod status;
mod swap;
mod trailer;
mod verify;
mod volumes;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use client::{Client, Session};
use daemon::Clock;
use jiff::Timestamp;
use tempfile::NamedTempFile;

use crate::cluster::backup as settings;
use crate::cluster::configuration::CONFIG_MAP;
use crate::host::installation::Installation;
use crate::host::units::{self, BACKUP, Unit};
use crate::host::{Host, systemd};
use crate::os::files;
use crate::pki::certificate::Digest;

pub use archive::Passphrase;
pub use console::Console;
pub(crate) use inspect::{InspectOptions, list, verify as verify_stored};
use manifest::Manifest;
use record::Record;
pub use restore::{Moment, RestoreOptions, restore, restore_confirmed, restore_with};
pub use run::{BackupOptions, run};
pub use s3_options::S3Options;
pub(crate) use scheduler::set_schedule_with;
pub use scheduler::{remove_schedule, set_schedule};
pub use source::{Source, restore_volumes};
pub use volumes::VolumeOptions;

/// How the names of backups begin, and end.
const PREFIX: &str = "corten-";
const SUFFIX: &str = ".backup";
const PARTIAL_SUFFIX: &str = ".part";

/// The keys that go into a backup, and how they are protected.
#[derive(Clone, Copy)]
enum Contents<'a> {
    /// Without `requires_pki`, a cluster that has lost its quorum gives a backup that cannot rebuild a host.
    Encrypted { passphrase: &'a Passphrase, requires_pki: bool },
    /// The keys of encrypted Secrets, unencrypted.
    KeysInClear,
    /// For the backup of an upgrade, which nobody has asked for.
    WithoutKeys,
}

/// The name of a backup taken now; names sort by time.
#[must_use]
pub fn file_name(now: Timestamp) -> String {
    format!("{PREFIX}{}{SUFFIX}", now.strftime("%Y%m%dT%H%M%SZ"))
}

fn is_backup_name(name: &str) -> bool {
    name.starts_with(PREFIX) && name.ends_with(SUFFIX)
}

/// Takes a backup of the store alone into `path`; `progress` hears how many bytes are done, and of how many.
///
/// # Errors
/// The server's refusal, or a disk that cannot take the file.
pub async fn take(client: &Client, path: &Path, progress: &dyn Fn(u64, u64)) -> anyhow::Result<u64> {
    write_atomically(path, async |mut file| {
        download(client, progress, |part| file.write_all(part)).await?;
        verify::verify(file, None).map(drop)
    })
    .await
}

/// Takes a backup with what this host has of the cluster's keys, and returns its size. With a passphrase
/// it is encrypted and suffices to rebuild the control plane; without one it holds the keys of Secrets in
/// clear. `warn` hears what the backup lacks.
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
    let contents = passphrase
        .map_or(Contents::KeysInClear, |passphrase| Contents::Encrypted { passphrase, requires_pki: true });
    let console = Console { say: &|_| {}, warn, progress };
    write_atomically(path, async |file| fill(host, session, contents, None, file, &console).await.map(drop))
        .await
}

/// Takes an upgrade's backup, apart from all others. It is encrypted if the host has the cluster's
/// passphrase, and otherwise holds no key: a rollback on this host has them already.
pub(crate) async fn take_before_upgrade(
    host: &Host,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let path = settings::upgrade_directory(host).join(file_name(now));
    say(&format!("[upgrade] Taking a backup: {}", path.display()));
    let session = Session::from_file(&host.kubeconfig("super-admin.conf"))?;
    let passphrase = host_passphrase(host)?;
    let contents = passphrase
        .as_ref()
        .map_or(Contents::WithoutKeys, |passphrase| Contents::Encrypted { passphrase, requires_pki: false });
    let console = Console { say, warn: &|_| {}, progress: &|_, _| {} };
    write_atomically(&path, async |file| {
        fill(host, &session, contents, None, file, &console).await.map(drop)
    })
    .await?;
    if passphrase.is_none() {
        say("\t[WARNING Backup]: it is unencrypted and holds no keys; see kubeadm backup --schedule");
    }
    Ok(())
}

/// The part of `kubeadm monitor` that serves backups: volume tasks, and on a control plane the schedule.
pub(crate) async fn serve(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) {
    if host.kubeconfig("super-admin.conf").exists() {
        tokio::join!(
            swap::watch(host, clock, say),
            volumes::serve(host, say),
            scheduler::follow(host, clock, say)
        );
    } else {
        volumes::serve(host, say).await;
    }
}

/// Finishes a restore that a power cut interrupted. It must run before the API server starts.
pub(crate) fn recover_at_boot(host: &Host, now: Timestamp) -> anyhow::Result<()> {
    swap::recover(host, now)
}

/// This host's copy of the cluster's passphrase.
fn host_passphrase(host: &Host) -> anyhow::Result<Option<Passphrase>> {
    let file = settings::passphrase_file(host);
    file.exists().then(|| Passphrase::read(&file)).transpose()
}

/// Writes a backup into an empty file, and verifies it.
async fn fill(
    host: &Host,
    session: &Session,
    contents: Contents<'_>,
    keep: Option<usize>,
    mut file: &File,
    console: &Console<'_>,
) -> anyhow::Result<Option<Record>> {
    let Console { warn, progress, .. } = *console;
    let client = Client::new(session, "kubeadm")?.with_timeout(run::REQUEST_TIMEOUT);
    let passphrase = if let Contents::Encrypted { passphrase, requires_pki } = contents {
        let manifest = encrypted_manifest(host, session, &client, requires_pki, warn).await?;
        let mut writer = archive::Writer::new(file, passphrase, &manifest.encode(keep)?)?;
        download(&client, progress, |part| writer.write(part)).await?;
        writer.finish()?;
        Some(passphrase)
    } else {
        let manifest = unencrypted_manifest(host, session, contents, warn);
        download(&client, progress, |part| file.write_all(part)).await?;
        if let Some(manifest) = manifest {
            trailer::append(file, &manifest.encode(keep)?)?;
        }
        None
    };
    verify::verify(file, passphrase).with_context(|| {
        format!("the backup, with the keys in {}, failed its verification", host.pki.display())
    })
}

async fn encrypted_manifest(
    host: &Host,
    session: &Session,
    client: &Client,
    requires_pki: bool,
    warn: &dyn Fn(&str),
) -> anyhow::Result<Manifest> {
    let installation = check_own_cluster(host, session).and_then(|()| Installation::require(host));
    let installation =
        installation.context("an encrypted backup needs root on a control plane of the cluster")?;
    let overrides =
        [PathBuf::from("/etc/default/kube-apiserver"), host.units.join("kube-apiserver.service.d")];
    for path in overrides.iter().filter(|path| path.exists()) {
        warn(&format!("{} and the files that it names are not in the backup", path.display()));
    }
    match client.get("kube-system", CONFIG_MAP).await.context("cannot read the cluster's settings") {
        Err(error) if !requires_pki => {
            warn(&format!("the backup cannot rebuild a lost control plane: {error:#}"));
            Manifest::minimal(host)
        }
        config => Manifest::complete(&installation, config?),
    }
}

fn unencrypted_manifest(
    host: &Host,
    session: &Session,
    contents: Contents<'_>,
    warn: &dyn Fn(&str),
) -> Option<Manifest> {
    let has_keys = matches!(contents, Contents::KeysInClear);
    let manifest = check_own_cluster(host, session)
        .and_then(|()| if has_keys { Manifest::minimal(host) } else { Manifest::without_keys(host) });
    match &manifest {
        Ok(_) if has_keys => warn(
            "the backup is unencrypted: whoever has it can read its Secrets, and it lacks the CA key that a lost \
             control plane needs. To encrypt backups, give --passphrase-file, or run: kubeadm backup --schedule WHEN",
        ),
        Ok(_) => {}
        Err(error) => {
            warn(&format!("the backup has neither the PKI nor the keys of encrypted Secrets: {error:#}"))
        }
    }
    manifest.ok()
}

/// Whether this is root on a control plane of the session's cluster. A damaged PKI must not make it look like
/// another machine, whose backups lack the keys.
fn has_pki(host: &Host, session: &Session) -> bool {
    let own = ["super-admin.conf", "admin.conf"].map(|name| Session::from_file(&host.kubeconfig(name)).ok());
    let authority = |session: &Session| session.trust.authority()?.read().ok();
    let is_own = |own: &Session| own.server == session.server && authority(own) == authority(session);
    let is_installed = host.units.join(swap::UNIT).exists() && nix::unistd::Uid::effective().is_root();
    is_installed && own.iter().flatten().any(is_own)
        || check_own_cluster(host, session).is_ok()
            && (is_installed || File::open(host.pki.join("sa.key")).is_ok())
}

/// Keeps this host's keys out of the backup of another cluster.
fn check_own_cluster(host: &Host, session: &Session) -> anyhow::Result<()> {
    let is_installed = host.units.join(swap::UNIT).exists();
    ensure!(is_installed || host.pki.join("sa.key").exists(), "this host is not a control plane");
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
    let (mut done, mut unwritten) = (0, None);
    let taken = client.backup(|part, left| {
        done += part.len() as u64;
        progress(done, done + left);
        write(&part).inspect_err(|error| unwritten = Some(error.to_string()))
    });
    let taken = taken.await;
    if let Some(error) = unwritten {
        anyhow::bail!("cannot write to the backup's destination: {error}");
    }
    match taken {
        // etcd's text for a full disk, which the store repeats for etcd's clients.
        Err(status) if status.to_string().contains("database space exceeded") => anyhow::bail!(
            "cannot back up the store: the API server's disk is full, and a backup needs room there for a copy of \
             the store. Free space in its --data-dir, by default /var/lib/corten/store"
        ),
        taken => taken.context("cannot back up the store"),
    }
}

/// Creates a file with mode 0600 that gets its name once it is complete and durable; returns its size.
async fn write_atomically(
    path: &Path,
    fill: impl AsyncFnOnce(&File) -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let failed = || format!("write {}", path.display());
    ensure!(path.is_file() || !path.exists(), "{} is not a regular file", path.display());
    let file = write_partial(path, fill).await?.persist(path).with_context(failed)?;
    files::sync_parent(path).with_context(failed)?;
    Ok(file.metadata()?.len())
}

/// A complete and durable file beside `path`, under a temporary name.
async fn write_partial(
    path: &Path,
    fill: impl AsyncFnOnce(&File) -> anyhow::Result<()>,
) -> anyhow::Result<NamedTempFile> {
    let failed = || format!("write {}", path.display());
    let folder = std::path::absolute(path).with_context(failed)?.with_file_name("");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    remove_partial_files(&folder);
    let file = tempfile::Builder::new()
        .prefix(PREFIX)
        .suffix(PARTIAL_SUFFIX)
        .tempfile_in(&folder)
        .with_context(failed)?;
    // On a file system without locks, other runs cannot lock the file either, and so leave it alone.
    let _ = file.as_file().lock();
    fill(file.as_file()).await?;
    file.as_file().sync_all().with_context(failed)?;
    Ok(file)
}

/// Deletes the files of interrupted runs. A run locks its file before it writes to it.
fn remove_partial_files(folder: &Path) {
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_abandoned = name.starts_with(PREFIX)
            && name.ends_with(PARTIAL_SUFFIX)
            && fs::symlink_metadata(&path).is_ok_and(|found| found.is_file() && found.len() > 0)
            && File::options().write(true).open(&path).is_ok_and(|file| file.try_lock().is_ok());
        if is_abandoned {
            // The next run tries again.
            let _ = fs::remove_file(&path);
        }
    }
}

/// Removes all but the last backups of a folder by name, whichever cluster took them; gives those that went.
/// [`run()`] deletes only what it can prove to be superseded.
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
    names.retain(|name| is_backup_name(name));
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

/// Has a systemd timer of this host take backups. [`set_schedule`] sets the cluster's schedule instead.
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

    #[tokio::test]
    async fn a_run_deletes_the_partial_file_of_an_interrupted_run_but_not_of_a_running_one() {
        let folder = tempfile::tempdir().unwrap();
        let [abandoned, outer, inner] =
            ["corten-x.part", "outer", "inner"].map(|name| folder.path().join(name));
        fs::write(&abandoned, "half").unwrap();
        let written = write_atomically(&outer, async |mut file| {
            file.write_all(b"whole")?;
            write_atomically(&inner, async |_| Ok(())).await.map(drop)
        });
        assert_eq!(written.await.unwrap(), 5);
        assert!(!abandoned.exists() && outer.exists());
    }

    #[test]
    fn names_sort_by_time() {
        let name = |text: &str| file_name(text.parse().expect("a time"));
        assert_eq!(name("2026-01-02T03:04:05Z"), "corten-20260102T030405Z.backup");
        assert!(name("2026-01-02T03:04:05Z") < name("2026-10-02T03:04:05Z"));
    }
}
