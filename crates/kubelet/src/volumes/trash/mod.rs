//! The node's part of the volume trash: it moves directories for helper Pods, and erases the oldest
//! before their disk runs short. That needs no API server, because each [`slot`] has its own record.

mod reserve;
mod slot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io};

use component_rules::volume_trash::{ERASED, Operation, Task};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::blocking;
use crate::cluster::{Cluster, EventMessage};
use crate::host::disk::file_system;
pub(crate) use reserve::Reserve;
pub(crate) use slot::DIRECTORY;
use slot::Slot;

/// The list of roots, in the kubelet's directory.
const ROOTS_FILE: &str = "volume-trash.json";
const VERSION: u64 = 1;
/// How often free space is checked, and how long a check waits for a disk.
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How often records are read while there is room.
const SCAN_PERIOD: Duration = Duration::from_secs(60);
/// The controller manager erases an entry when it expires, or six hours later if it doubts the clock. The kubelet
/// does so once it has seen the entry expired for this much running time, which no jump of the clock shortens.
const EXPIRY_GRACE: Duration = Duration::from_hours(7);
/// Bounds the Node's annotation. The controller manager's erasures make room for the rest.
const MAX_REPORTED: usize = 100;

/// What the trash needs to know of its node.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) node: String,
    pub(crate) reserve: Reserve,
    /// A directory on the disk of images.
    pub(crate) images: PathBuf,
}

#[derive(Deserialize, Serialize)]
struct RootsFile {
    version: u64,
    #[serde(default)]
    roots: BTreeSet<PathBuf>,
}

/// The trash of every directory of volumes on this node.
pub(crate) struct Trash {
    kubelet_root: PathBuf,
    cluster: Arc<dyn Cluster>,
    settings: OnceLock<Settings>,
    /// The directories of volumes that have a trash.
    roots: Mutex<BTreeSet<PathBuf>>,
    root_added: Notify,
    is_saved: AtomicBool,
    /// Whether a helper Pod has changed a slot since the last scan.
    is_changed: AtomicBool,
    /// The devices on which files are being erased to make room.
    freeing: Mutex<BTreeSet<u64>>,
    /// Since when each deletion has been seen expired, by device.
    expired: Mutex<BTreeMap<u64, BTreeMap<String, Instant>>>,
    /// The deletions whose data is gone, by device, oldest first.
    erased: watch::Sender<BTreeMap<u64, Vec<String>>>,
}

impl Trash {
    pub(super) fn new(kubelet_root: &Path, cluster: Arc<dyn Cluster>) -> Arc<Self> {
        let path = kubelet_root.join(ROOTS_FILE);
        let stored = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<RootsFile>(&bytes).ok());
        let roots = match stored {
            Some(RootsFile { version, .. }) if version > VERSION => {
                tracing::warn!(path = %path.display(), version, "ignoring a file of a newer format version");
                BTreeSet::new()
            }
            stored => stored.map(|file| file.roots).unwrap_or_default(),
        };
        Arc::new(Self {
            kubelet_root: kubelet_root.to_owned(),
            cluster,
            settings: OnceLock::new(),
            roots: Mutex::new(roots),
            root_added: Notify::new(),
            is_saved: AtomicBool::new(true),
            is_changed: AtomicBool::new(false),
            freeing: Mutex::default(),
            expired: Mutex::default(),
            erased: watch::Sender::default(),
        })
    }

    /// Keeps the disks free and reports what was erased, for ever.
    pub(crate) async fn run(self: Arc<Self>, settings: Settings) {
        let node = self.settings.get_or_init(|| settings).node.clone();
        let check = async {
            if self.roots.lock().is_empty() {
                self.root_added.notified().await;
            }
            let mut ticks = tokio::time::interval(CHECK_PERIOD);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            let mut next_scan: Option<Instant> = None;
            loop {
                let now = ticks.tick().await;
                let scans =
                    self.is_changed.swap(false, Ordering::Relaxed) || next_scan.is_none_or(|at| at <= now);
                if scans {
                    next_scan = Some(now + SCAN_PERIOD);
                }
                self.sweep(scans).await;
            }
        };
        tokio::join!(check, self.report(&node));
    }

    /// Makes room where a disk is short. Returns whether that still goes on, on the disk of Pods or images.
    pub(crate) async fn make_room(self: &Arc<Self>) -> bool {
        self.sweep(false).await;
        let (Some(settings), freeing) = (self.settings.get(), self.freeing.lock().clone()) else {
            return false;
        };
        !freeing.is_empty()
            && [&self.kubelet_root, &settings.images]
                .into_iter()
                .any(|path| device(path).is_ok_and(|one| freeing.contains(&one)))
    }

    /// Does a helper Pod's work in a directory of volumes.
    pub(super) async fn perform(self: &Arc<Self>, root: PathBuf, task: Task) -> Result<(), String> {
        let (trash, what) =
            (Arc::clone(self), format!("{:?} of volume {} failed", task.operation, task.volume));
        let outcome = blocking::run(move || {
            trash.remember(&root);
            let (slot, directory) = (Slot::new(&root, &task.volume), root.join(&task.directory));
            match task.operation {
                Operation::Trash => trash.put(&slot, &directory, &task),
                Operation::Restore => slot.take(&directory),
                Operation::Erase => slot.remove(),
            }
        })
        .await;
        self.is_changed.store(true, Ordering::Relaxed);
        let outcome = outcome.map_err(|error| format!("{what}: {error}"));
        outcome.inspect_err(|message| self.warn("TrashFailed", message.clone()))
    }

    /// Takes a volume that a Pod needs out of the trash, where it is if the cluster was restored from an
    /// earlier backup. Also finds the trash that `kubeadm reset` has left beside it.
    pub(super) async fn recover(self: &Arc<Self>, volume: String, directory: &Path) -> io::Result<()> {
        let (trash, path) = (Arc::clone(self), directory.to_owned());
        blocking::with_timeout(directory, move || {
            let Some(root) = path.parent().filter(|root| root.join(DIRECTORY).exists()) else {
                return Ok(());
            };
            trash.remember(root);
            let slot = Slot::new(root, &volume);
            if slot.has_data() && !slot::exists(&path)? { slot.take(&path) } else { Ok(()) }
        })
        .await
    }

    fn put(&self, slot: &Slot, directory: &Path, task: &Task) -> io::Result<()> {
        match slot.put(directory, task) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                // Older entries have made way already.
                slot::unless_absent(fs::remove_dir_all(directory))?;
                self.warn_evicted(task);
                slot.put(directory, task)
            }
            outcome => outcome,
        }
    }

    fn remember(&self, root: &Path) {
        if self.roots.lock().insert(root.to_owned()) {
            self.root_added.notify_one();
            self.save_roots();
        }
    }

    /// The kubelet's disk may be full, so a failure is retried.
    fn save_roots(&self) {
        let file = RootsFile { version: VERSION, roots: self.roots.lock().clone() };
        let path = self.kubelet_root.join(ROOTS_FILE);
        // A task and a sweep may save at once.
        let saved = atomic_file::replace_shared(&path, &serde_json::to_vec(&file).unwrap_or_default(), 0o600);
        if let Err(error) = &saved {
            tracing::warn!(path = %path.display(), %error, "cannot save the directories of the volume trash");
        }
        let is_current = *self.roots.lock() == file.roots;
        self.is_saved.store(saved.is_ok() && is_current, Ordering::Relaxed);
    }

    /// Sweeps each disk on a thread of its own, which goes on if it takes longer than this waits.
    async fn sweep(self: &Arc<Self>, scans: bool) {
        let roots = self.roots.lock().clone();
        let probes = roots.into_iter().map(|root| async move {
            let path = root.join(DIRECTORY);
            let key = path.clone();
            let probe = blocking::with_timeout(&key, move || device(&path));
            Some((tokio::time::timeout(CHECK_PERIOD, probe).await.ok()?.ok()?, root))
        });
        let mut disks: BTreeMap<u64, Vec<PathBuf>> = BTreeMap::new();
        for (disk, root) in futures::future::join_all(probes).await.into_iter().flatten() {
            disks.entry(disk).or_default().push(root);
        }
        let sweeps = disks.into_iter().map(|(disk, roots)| {
            let trash = Arc::clone(self);
            async move {
                let key = PathBuf::from(format!("the trash of device {disk}"));
                let sweep = blocking::with_timeout(&key, move || {
                    trash.sweep_disk(disk, &roots, scans);
                    Ok(())
                });
                // The next check waits for this one, or repeats it.
                let _ = tokio::time::timeout(CHECK_PERIOD, sweep).await;
            }
        });
        futures::future::join_all(sweeps).await;
    }

    fn sweep_disk(&self, disk: u64, roots: &[PathBuf], scans: bool) {
        let (Some(settings), Some(root)) = (self.settings.get(), roots.first()) else { return };
        let has_images = device(&settings.images).is_ok_and(|images| images == disk);
        let is_short = || settings.reserve.is_short(&file_system(root), has_images);
        if scans || is_short() {
            self.scan(disk, roots, container_runtime::time::now(), &is_short);
        }
        if scans && !self.is_saved.load(Ordering::Relaxed) {
            self.save_roots();
        }
    }

    /// Erases what is overdue on one disk, and then the oldest data while `is_short`.
    fn scan(&self, disk: u64, roots: &[PathBuf], now: Timestamp, is_short: &dyn Fn() -> bool) {
        let mut slots: Vec<(Slot, Task)> = roots.iter().flat_map(|root| Slot::list(root)).collect();
        slots.sort_by_key(|(_, task)| task.deleted_at);
        let log = |task: &Task, outcome: io::Result<()>| {
            if let Err(error) = outcome {
                tracing::warn!(volume = %task.volume, %error, "cannot erase a volume in the trash");
            }
        };
        let overdue = self.overdue(disk, slots.iter().map(|(_, task)| task), now);
        for (slot, task) in &slots {
            // Erasing the slots before this one takes long enough for a newer deletion to replace it.
            let is_expired = overdue.contains(&task.deletion_id()) && slot.task().as_ref() == Some(task);
            // `free` resumes what a restart has interrupted.
            log(task, if is_expired { slot.remove() } else { slot.free() });
        }
        for (slot, task) in slots.iter().filter(|(slot, _)| slot.has_data()) {
            if !is_short() {
                break;
            }
            self.freeing.lock().insert(disk);
            let evicted = slot.give_up().and_then(|is_given_up| {
                if is_given_up {
                    self.warn_evicted(task);
                }
                slot.free()
            });
            log(task, evicted);
        }
        self.freeing.lock().remove(&disk);
        let erased = slots.into_iter().filter(|(slot, _)| slot.is_erased());
        let erased: Vec<String> = erased.map(|(_, task)| task.deletion_id()).collect();
        self.erased.send_modify(|all| {
            all.insert(disk, erased);
        });
    }

    /// The deletions that have been expired for [`EXPIRY_GRACE`].
    fn overdue<'a>(
        &self,
        disk: u64,
        tasks: impl Iterator<Item = &'a Task>,
        now: Timestamp,
    ) -> BTreeSet<String> {
        let mut expired = self.expired.lock();
        let seen = expired.entry(disk).or_default();
        let ids = tasks.filter(|task| task.expires_at < now).map(Task::deletion_id);
        *seen = ids.map(|id| (id.clone(), seen.get(&id).copied().unwrap_or_else(Instant::now))).collect();
        seen.iter().filter(|(_, since)| since.elapsed() >= EXPIRY_GRACE).map(|(id, _)| id.clone()).collect()
    }

    /// Keeps the Node's annotation current. It is repeated, because the Node may be registered anew.
    async fn report(&self, node: &str) {
        let mut erased = self.erased.subscribe();
        let mut reported: Option<String> = None;
        loop {
            let is_due = tokio::time::timeout(SCAN_PERIOD, erased.changed()).await.is_err();
            let (has_trash, names) = {
                let all = erased.borrow_and_update();
                // The newest, because an old one may have no entry that anybody would erase.
                let names = all.values().flat_map(|names| names.iter().rev().take(MAX_REPORTED));
                (!all.is_empty(), names.cloned().collect::<Vec<_>>().join(","))
            };
            let is_known = reported.as_ref() == Some(&names) && (names.is_empty() || !is_due);
            if has_trash && !is_known {
                let value = Some(&names).filter(|names| !names.is_empty());
                let patch = json!({"metadata": {"annotations": {ERASED: value}}});
                reported = self.cluster.patch_node(node, &patch).await.ok().map(|()| names);
            }
        }
    }

    fn warn_evicted(&self, task: &Task) {
        let Task { volume, claim, .. } = task;
        self.warn(
            "TrashEvicted",
            format!("Erased volume {volume} of the deleted claim {claim} to free disk space"),
        );
    }

    fn warn(&self, reason: &str, message: String) {
        tracing::warn!("{message}");
        if let Some(settings) = self.settings.get() {
            self.cluster.tell_node(&settings.node, EventMessage::warning(reason, message));
        }
    }
}

fn device(path: &Path) -> io::Result<u64> {
    fs::metadata(path).map(|metadata| metadata.dev())
}
