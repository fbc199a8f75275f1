//! A node's part in volume backups: it performs the task that its Node's annotation names.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::openapi::ByteString;
use api::types::core::v1::{Node, Secret};
use api::{Reason, Status};
use client::{Client, Informer, Patch, Scope};
use component_rules::local_path;
use daemon::{Clock as _, SystemClock};
use serde_json::json;
use tokio::process::Command;
use tokio::sync::watch;

use super::export::{self, EXPORT};
use super::restic::{Repository, Snapshot};
use super::task::{Action, HEARTBEAT, OUTCOME_KEY, Outcome, STAGING, TASK, TASK_KEY, Task};
use crate::cluster::backup::{NAMESPACE, decode, encode};
use crate::commands::backup::mounts;
use crate::commands::join;
use crate::host::{Host, node};
use crate::os::files;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPTS: u32 = 60;
const LOST_AND_FOUND: &str = "lost+found";

/// Performs this node's tasks until the process ends. It reconnects when the node's kubeconfig changes.
pub(in crate::commands::backup) async fn serve(host: &Host, say: &dyn Fn(&str)) {
    let kubeconfig = || fs::read(host.kubeconfig("kubelet.conf")).ok();
    loop {
        let current = kubeconfig();
        let changed = async {
            loop {
                tokio::time::sleep(HEARTBEAT).await;
                if kubeconfig() != current {
                    break;
                }
            }
        };
        // The monitor's other loop reports a host without its files.
        let (Ok(client), Ok(name)) = (join::own_client(host), node::installed_name(host)) else {
            tokio::time::sleep(HEARTBEAT).await;
            continue;
        };
        let client = client.with_timeout(REQUEST_TIMEOUT);
        tokio::select! {
            () = follow_node(host, &client, &name, say) => {}
            () = changed => {}
        }
    }
}

async fn follow_node(host: &Host, client: &Client, name: &str, say: &dyn Fn(&str)) {
    let scope = Scope { fields: format!("metadata.name={name}"), ..Scope::default() };
    let (informer, (sender, mut tasks)) =
        (Informer::<Node>::start(client, scope), watch::channel(None::<String>));
    informer.subscribe(move |change| {
        let task = change.new.and_then(|node| node.metadata.annotations.as_ref()?.get(TASK).cloned());
        sender.send_if_modified(|current| std::mem::replace(current, task.clone()) != task);
    });
    loop {
        let task = tasks.borrow_and_update().clone();
        let work = async {
            if let Some(name) = &task
                && let Err(error) = execute(host, client, name).await
            {
                say(&format!("error: the volume task {name}: {error:#}"));
            }
            std::future::pending::<()>().await;
        };
        // A coordinator cancels a task by changing the annotation. The informer holds the sender open.
        tokio::select! {
            () = work => {}
            _ = tasks.changed() => {}
        }
    }
}

async fn execute(host: &Host, client: &Client, name: &str) -> anyhow::Result<()> {
    let secret = retry(async || client.get::<Secret>(NAMESPACE, name).await).await?;
    let Some(json) = secret.data.as_ref().and_then(|data| data.get(TASK_KEY)) else { return Ok(()) };
    let performed = tokio::select! {
        performed = perform(host, &json.0) => performed,
        () = send_heartbeats(client, name) => return Ok(()),
    };
    let outcome =
        performed.unwrap_or_else(|error| Outcome { error: Some(format!("{error:#}")), ..Outcome::default() });
    let outcome = ByteString(encode(&outcome)?.into_bytes());
    let patch = Patch::Merge(json!({"data": {TASK_KEY: null, OUTCOME_KEY: outcome}}));
    retry(async || client.patch::<Secret>(NAMESPACE, name, &patch).await).await.map(drop)
}

/// Outlasts an API server's restart, and the moment until it has seen the task's RoleBinding.
async fn retry(request: impl AsyncFn() -> Result<Secret, Status>) -> anyhow::Result<Secret> {
    for _ in 1..ATTEMPTS {
        if let Ok(secret) = request().await {
            return Ok(secret);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(request().await?)
}

/// Returns when the task has been deleted.
async fn send_heartbeats(client: &Client, name: &str) {
    loop {
        tokio::time::sleep(HEARTBEAT).await;
        let time = ByteString(SystemClock.now().to_string().into_bytes());
        let patch = Patch::Merge(json!({"data": {"heartbeat": time}}));
        // The coordinator tolerates a few lost heartbeats.
        let sent = client.patch::<Secret>(NAMESPACE, name, &patch).await;
        if sent.is_err_and(|status| status.reason == Reason::NotFound || status.reason == Reason::Forbidden) {
            return;
        }
    }
}

async fn perform(host: &Host, json: &[u8]) -> anyhow::Result<Outcome> {
    let Task { expires, action } = decode(json, "the task")?;
    ensure!(SystemClock.now() < expires, "the task expired at {expires:.0}; check this host's clock");
    perform_action(host, action, &mounts::read_fstab()?).await
}

/// What lies in the mount point of a disk that is not mounted is not the volume, whatever it holds.
async fn perform_action(host: &Host, action: Action, fstab: &str) -> anyhow::Result<Outcome> {
    let check_mounted = |path: &str| mounts::check_fstab(fstab, Path::new(path));
    if let Action::Save { path, .. }
    | Action::Restore { path, .. }
    | Action::Refill { path, .. }
    | Action::SetAside { path } = &action
    {
        check_mounted(path)?;
    }
    let mut outcome = Outcome::default();
    match &action {
        Action::FindMissing { paths, .. } => paths.iter().try_for_each(|path| take_from_trash(path))?,
        Action::Restore { path, .. } => take_from_trash(path)?,
        _ => {}
    }
    match action {
        Action::FindMissing { paths, reads_exports } => {
            for path in paths {
                // A link to a disk that is not mounted, or a stale mount, is no more present than nothing.
                if fs::metadata(&path).is_err() || check_mounted(&path).is_err() {
                    outcome.missing.push(path);
                } else if is_empty(Path::new(&path)).is_ok_and(|is_empty| is_empty) {
                    outcome.empty.push(path);
                } else if reads_exports && let Some(found) = export::fingerprint(Path::new(&path)).await? {
                    outcome.exports.insert(path, found);
                }
            }
        }
        Action::ListVolumes { roots } => {
            for root in roots.iter().filter(|root| !is_missing(root)) {
                outcome.found.extend(list_volumes(root).with_context(|| format!("cannot read {root}"))?);
            }
        }
        Action::Save { repository, path, mut tags, has_hook, old_export } => {
            let directory = directory_to_save(&path, has_hook, old_export).await?;
            let secrets = [host.configuration.clone(), host.data.clone()];
            check_not_system(Path::new(&directory), &secrets)?;
            if is_empty(Path::new(&directory))? {
                tags.push("empty=true".to_owned());
            }
            repository.back_up(host, &directory, &tags).await?;
        }
        Action::Restore { path, .. } if !is_missing(&path) => {
            let unreachable =
                || format!("{path} is a link or a mount that leads nowhere; mount its disk, or remove it");
            fs::metadata(&path).with_context(unreachable)?;
        }
        Action::Restore { repository, path, snapshot } => {
            restore(host, &repository, Path::new(&path), &snapshot).await?;
            outcome.missing.push(path);
        }
        Action::Refill { repository, path, snapshot } => {
            refill(host, &repository, Path::new(&path), &snapshot).await?;
        }
        Action::SetAside { path } => {
            let aside = files::archive_path(Path::new(&path), SystemClock.now())?;
            let renamed = fs::rename(&path, &aside).and_then(|()| files::sync_parent(&aside));
            renamed.with_context(|| format!("cannot rename {path}"))?;
            outcome.found.push(aside.display().to_string());
        }
    }
    Ok(outcome)
}

/// A restore can bind a volume again that went to the trash after the backup. Its data there is newer than any
/// snapshot, and would expire unless a Pod mounted it.
fn take_from_trash(path: &str) -> anyhow::Result<()> {
    let directory = Path::new(path);
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some((volume, _)) =
        name.split_once('_').filter(|_| name.starts_with(local_path::PREFIX) && is_missing(path))
    else {
        return Ok(());
    };
    match fs::rename(local_path::trashed_data(&directory.with_file_name(""), volume), directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        moved => moved
            .and_then(|()| files::sync_parent(directory))
            .with_context(|| format!("cannot take {path} out of the trash")),
    }
}

fn list_volumes(root: &str) -> std::io::Result<Vec<String>> {
    let mut entries = fs::read_dir(root)?.collect::<std::io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name().to_string_lossy().starts_with(local_path::PREFIX));
    Ok(entries.iter().map(|entry| entry.path().display().to_string()).collect())
}

fn is_missing(path: &str) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
}

/// A new file system has `lost+found`, and an interrupted [`refill`] leaves its staging directory.
fn is_empty(directory: &Path) -> anyhow::Result<bool> {
    let unreadable = || format!("cannot read {}", directory.display());
    for entry in fs::read_dir(directory).with_context(unreadable)? {
        let name = entry.with_context(unreadable)?.file_name();
        if name != LOST_AND_FOUND && name != STAGING {
            return Ok(false);
        }
    }
    Ok(true)
}

/// An export stands for its volume only if the hook has just written to it.
async fn directory_to_save(
    volume: &str,
    has_hook: bool,
    old_export: Option<String>,
) -> anyhow::Result<String> {
    // An operator may have linked the volume to another disk. Links inside it are the Pod's, and not followed.
    let volume = fs::canonicalize(volume).with_context(|| format!("cannot find {volume}"))?;
    ensure!(volume.is_dir(), "{} is not a directory", volume.display());
    let export = if has_hook { export::fingerprint(&volume).await? } else { None };
    let is_exported = export.is_some() && export != old_export;
    Ok(if is_exported { volume.join(EXPORT) } else { volume }.display().to_string())
}

/// Every node can read the repository, so the cluster's keys and its store must not get there, whatever links
/// lead to them.
fn check_not_system(resolved: &Path, secrets: &[PathBuf]) -> anyhow::Result<()> {
    let overlaps = |secret: &PathBuf| {
        let secret = fs::canonicalize(secret).unwrap_or_else(|_| secret.clone());
        secret.starts_with(resolved) || resolved.starts_with(secret)
    };
    ensure!(
        !super::inventory::is_system(resolved) && !secrets.iter().any(overlaps),
        "{} holds files of the system or of the cluster; annotate its PersistentVolume with \
         backup.corten.dev/skip=true",
        resolved.display()
    );
    Ok(())
}

/// The directory gets its name only when it is complete, because its Pod starts as soon as it exists.
async fn restore(
    host: &Host,
    repository: &Repository,
    path: &Path,
    snapshot: &Snapshot,
) -> anyhow::Result<()> {
    let staging = staging_beside(path, snapshot)?;
    let restored = download(host, repository, &staging, snapshot).await?;
    // A rename would replace an empty directory, and a Pod that has mounted that would never see the data.
    ensure!(
        is_missing(&path.to_string_lossy()),
        "{} was created during the restore, and stays as it is",
        path.display()
    );
    fs::rename(&restored, path)
        .and_then(|()| files::sync_parent(path))
        .with_context(|| format!("cannot create {}", path.display()))?;
    remove_staging(&staging).await
}

/// The directory may be a mount point, so the files are staged inside it.
async fn refill(
    host: &Host,
    repository: &Repository,
    path: &Path,
    snapshot: &Snapshot,
) -> anyhow::Result<()> {
    let volume = fs::canonicalize(path).with_context(|| format!("cannot find {}", path.display()))?;
    check_not_system(&volume, &[host.configuration.clone(), host.data.clone()])?;
    ensure!(is_empty(&volume)?, "{} is not empty, and stays as it is", path.display());
    let staging = volume.join(STAGING);
    let restored = download(host, repository, &staging, snapshot).await?;
    move_into_empty(&restored, &volume).with_context(|| format!("cannot fill {}", path.display()))?;
    remove_staging(&staging_beside(path, snapshot)?).await?;
    remove_staging(&staging).await
}

fn move_into_empty(restored: &Path, volume: &Path) -> anyhow::Result<()> {
    ensure!(is_empty(volume)?, "something has written to it during the restore");
    for entry in fs::read_dir(restored)?.collect::<std::io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        let target = volume.join(&name);
        if name != STAGING && !(name == LOST_AND_FOUND && target.exists()) {
            fs::rename(entry.path(), target)?;
        }
    }
    let saved = fs::metadata(restored)?;
    std::os::unix::fs::chown(volume, Some(saved.uid()), Some(saved.gid()))?;
    fs::set_permissions(volume, saved.permissions())?;
    Ok(fs::File::open(volume)?.sync_all()?)
}

fn staging_beside(path: &Path, snapshot: &Snapshot) -> anyhow::Result<PathBuf> {
    let volume =
        snapshot.tag("volume").filter(|name| !name.contains('/')).context("the snapshot names no volume")?;
    Ok(path.with_file_name(format!("{volume}{STAGING}")))
}

/// Returns the volume's directory in `staging`, verified and on disk.
async fn download(
    host: &Host,
    repository: &Repository,
    staging: &Path,
    snapshot: &Snapshot,
) -> anyhow::Result<PathBuf> {
    remove_staging(staging).await?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(staging);
    created.with_context(|| format!("cannot create {}", staging.display()))?;
    let target = staging.display().to_string();
    repository.run(host, &["restore", "--no-lock", "--verify", "--target", &target, &snapshot.id]).await?;
    let restored = find_restored(staging, snapshot)?;
    let synced = Command::new("sync").arg("--file-system").arg(staging).status().await;
    ensure!(synced.context("cannot run sync")?.success(), "cannot write {target} to disk");
    Ok(restored)
}

/// A staging directory that came back after a power cut would mark the volume's restore as interrupted.
async fn remove_staging(staging: &Path) -> anyhow::Result<()> {
    match tokio::fs::remove_dir_all(staging).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| files::sync_parent(staging))
            .with_context(|| format!("cannot remove {}", staging.display())),
    }
}

/// restic restores a directory below its original path. An export gets the owner and mode of its volume.
fn find_restored(staging: &Path, snapshot: &Snapshot) -> anyhow::Result<PathBuf> {
    let original = snapshot.paths.first().context("the snapshot has no path")?;
    let mut restored = fs::canonicalize(staging)?;
    restored.extend(original.components().filter(|component| matches!(component, Component::Normal(_))));
    ensure!(
        restored.is_dir() && fs::canonicalize(&restored)? == restored,
        "the snapshot does not hold the directory {}",
        original.display()
    );
    if restored.ends_with(EXPORT) {
        let volume = fs::metadata(restored.with_file_name(""))?;
        std::os::unix::fs::chown(&restored, Some(volume.uid()), Some(volume.gid()))?;
        fs::set_permissions(&restored, volume.permissions())?;
    }
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;
    use crate::fixtures::NOW;

    #[tokio::test]
    async fn an_export_is_saved_only_if_the_hook_wrote_it_and_never_through_a_link() {
        let root = tempfile::tempdir().unwrap();
        let volume = root.path().canonicalize().unwrap().display().to_string();
        let export = format!("{volume}/{EXPORT}");
        let saved = async |has_hook, old| directory_to_save(&volume, has_hook, old).await.unwrap();
        let dump = |text: &str| files::write(&Path::new(&export).join("db/dump"), text, 0o600).unwrap();
        symlink(&volume, &export).unwrap();
        dump("through a link");
        assert_eq!(saved(true, None).await, volume);
        fs::remove_file(&export).unwrap();
        dump("");
        assert_eq!(saved(true, None).await, volume, "an export without data");
        dump("monday");
        assert_eq!([saved(true, None).await, saved(false, None).await], [export.clone(), volume.clone()]);
        let monday = export::fingerprint(root.path()).await.unwrap();
        assert_eq!(saved(true, monday.clone()).await, volume, "a leftover");
        dump("friday");
        assert_eq!(saved(true, monday).await, export);
    }

    #[tokio::test]
    async fn a_link_without_its_target_is_missing_and_nothing_is_restored_over_it() {
        let root = tempfile::tempdir().unwrap();
        let (host, path) = (crate::fixtures::host(root.path()), root.path().join("db").display().to_string());
        symlink(root.path().join("disk/db"), &path).unwrap();
        let run = async |action| {
            perform(&host, encode(&Task { expires: jiff::Timestamp::MAX, action }).unwrap().as_bytes()).await
        };
        let found = run(Action::FindMissing { paths: vec![path.clone()], reads_exports: false }).await;
        assert_eq!(found.unwrap().missing, [path.as_str()]);
        let repository =
            serde_json::from_value(json!({"url": root.path().join("none"), "password": "x"})).unwrap();
        let restored =
            run(Action::Restore { repository, path, snapshot: Snapshot::fixture("a", "volume=db") }).await;
        assert!(restored.err().unwrap().to_string().contains("leads nowhere"));
    }

    #[tokio::test]
    async fn the_keys_of_the_cluster_are_not_saved_through_a_link() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        ["etc/keys/pki", "data"].iter().for_each(|name| fs::create_dir_all(at(name)).unwrap());
        let targets = [at("data"), at("etc"), at("etc/keys"), at("etc/keys/pki"), "/".into(), "/proc".into()];
        for (index, target) in targets.iter().enumerate() {
            let link = at(&format!("link{index}"));
            symlink(target, &link).unwrap();
            let resolved = directory_to_save(link.to_str().unwrap(), false, None).await.unwrap();
            assert_eq!(
                check_not_system(Path::new(&resolved), &[at("etc/keys")]).is_ok(),
                index == 0,
                "{target:?}"
            );
        }
    }

    #[test]
    fn a_restored_export_has_the_mode_of_its_volume() {
        let staging = tempfile::tempdir().unwrap();
        let volume = staging.path().join("srv/pvc-1");
        DirBuilder::new().recursive(true).mode(0o700).create(volume.join(EXPORT)).unwrap();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o777)).unwrap();
        symlink("pvc-1", staging.path().join("srv/link")).unwrap();
        let find = |path: &str| {
            let snapshot =
                Snapshot { id: String::new(), time: NOW, paths: vec![path.into()], tags: Vec::new() };
            find_restored(staging.path(), &snapshot)
        };
        let restored = find("/srv/pvc-1/.corten-backup").unwrap();
        assert_eq!(fs::metadata(restored).unwrap().mode() & 0o777, 0o777);
        assert!(find("/srv/link").is_err() && find("/srv/pvc-2").is_err());
    }

    #[tokio::test]
    async fn a_bound_volume_in_the_trash_comes_back_instead_of_being_missing() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let written = [
            (".trash/pvc-1/data/rows", "newest"),
            (".trash/pvc-2/data/rows", "old"),
            ("pvc-2_shop_db/rows", "live"),
            (".trash/pvc-3/erased/rows", "given up"),
        ];
        written.iter().for_each(|(file, text)| files::write(&at(file), text, 0o600).unwrap());
        let paths: Vec<_> = (1..=3).map(|n| at(&format!("pvc-{n}_shop_db")).display().to_string()).collect();
        let task = Task {
            expires: jiff::Timestamp::MAX,
            action: Action::FindMissing { paths: paths.clone(), reads_exports: false },
        };
        let host = crate::fixtures::host(root.path());
        assert_eq!(perform(&host, encode(&task).unwrap().as_bytes()).await.unwrap().missing, paths[2..]);
        assert_eq!(fs::read_to_string(at("pvc-1_shop_db/rows")).unwrap(), "newest");
        assert_eq!(fs::read_to_string(at("pvc-2_shop_db/rows")).unwrap(), "live");
    }

    #[tokio::test]
    async fn a_restore_leaves_an_existing_directory_alone() {
        let root = tempfile::tempdir().unwrap();
        let (host, rows) = (crate::fixtures::host(root.path()), root.path().join("disk/rows"));
        files::write(&rows, "live", 0o600).unwrap();
        let repository =
            serde_json::from_value(json!({"url": root.path().join("none"), "password": "x"})).unwrap();
        let (path, snapshot) =
            (root.path().join("disk").display().to_string(), Snapshot::fixture("a", "volume=disk"));
        let task =
            Task { expires: jiff::Timestamp::MAX, action: Action::Restore { repository, path, snapshot } };
        assert!(perform(&host, encode(&task).unwrap().as_bytes()).await.unwrap().missing.is_empty());
        assert_eq!(fs::read_to_string(rows).unwrap(), "live");
    }

    #[tokio::test]
    async fn a_volume_on_an_unmounted_disk_is_missing_and_is_neither_saved_nor_restored() {
        let root = tempfile::tempdir().unwrap();
        let (host, disk) = (crate::fixtures::host(root.path()), root.path().join("disk"));
        files::write(&disk.join("rows"), "fresh", 0o600).unwrap();
        let (path, fstab) = (disk.display().to_string(), format!("/dev/b {} ext4", disk.display()));
        let find = Action::FindMissing { paths: vec![path.clone()], reads_exports: false };
        assert_eq!(perform_action(&host, find, &fstab).await.unwrap().missing, [path.as_str()]);
        let repository = || {
            serde_json::from_value::<Repository>(json!({"url": root.path().join("none"), "password": "x"}))
                .unwrap()
        };
        let snapshot = Snapshot::fixture("a", "volume=db");
        for action in [
            Action::Restore { repository: repository(), path: format!("{path}/db"), snapshot },
            Action::SetAside { path: path.clone() },
            Action::Save {
                repository: repository(),
                path,
                tags: Vec::new(),
                has_hook: false,
                old_export: None,
            },
        ] {
            let error = perform_action(&host, action, &fstab).await.err().unwrap();
            assert!(error.to_string().contains("is not mounted"), "{error}");
        }
    }

    #[tokio::test]
    async fn an_empty_directory_is_named_and_only_an_empty_one_is_filled() {
        let root = tempfile::tempdir().unwrap();
        let (host, disk) = (crate::fixtures::host(root.path()), root.path().join("disk"));
        let (path, restored) = (disk.display().to_string(), disk.join(STAGING).join("srv/db"));
        files::write(&restored.join("rows"), "saved", 0o600).unwrap();
        fs::create_dir(disk.join(LOST_AND_FOUND)).unwrap();
        let find = || Action::FindMissing { paths: vec![path.clone()], reads_exports: false };
        assert_eq!(perform_action(&host, find(), "").await.unwrap().empty, [path.as_str()]);
        move_into_empty(&restored, &disk).unwrap();
        assert!(perform_action(&host, find(), "").await.unwrap().empty.is_empty());
        files::write(&restored.join("rows"), "older", 0o600).unwrap();
        assert!(move_into_empty(&restored, &disk).is_err());
        assert_eq!(fs::read_to_string(disk.join("rows")).unwrap(), "saved");
    }
}
