//! The node's part of the volume trash: it moves directories for helper Pods, and erases some when their disk
//! runs short. That needs no API server, because each [`slot`] has its own record.

mod disk_trash;
mod reserve;
mod slot;
#[cfg(test)]
mod tests;
mod victims;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io};

use component_rules::local_path::TRASH_DIRECTORY;
use component_rules::volume_trash::{ERASED, Operation, SHORT, Task};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::blocking;
use crate::cluster::{Cluster, EventMessage};
use crate::host::disk::file_system;
use crate::host::thresholds::Threshold;
use disk_trash::{DiskTrash, Erasure, Sighting, Sightings};
pub(crate) use reserve::Reserve;
use slot::Slot;
use victims::Need;

/// The list of roots, in the kubelet's directory.
const ROOTS_FILE: &str = "volume-trash.json";
const VERSION: u64 = 1;
/// How often free space is checked while the trash has data, and how long a check waits for a disk.
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How often records are read while there is room.
const SCAN_PERIOD: Duration = Duration::from_secs(60);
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

/// The state of one disk's trash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct DiskReport {
    /// The deletions whose data is gone, oldest first.
    erased: Vec<String>,
    /// The directories of volumes, if the disk is near eviction.
    short: Vec<PathBuf>,
    has_data: bool,
}

/// The mode of a sweep. Every mode also reclaims disk space near an eviction threshold.
#[derive(Clone, Copy)]
enum Sweep {
    Check,
    /// Reads the records, and expires.
    Scan,
    /// Gives up any volume on this device, until the threshold is no longer met.
    Relieve(u64, Threshold),
}

/// The trash of every directory of volumes on this node.
pub(crate) struct Trash {
    kubelet_root: PathBuf,
    cluster: Arc<dyn Cluster>,
    settings: OnceLock<Settings>,
    /// The directories of volumes.
    roots: Mutex<BTreeSet<PathBuf>>,
    /// A root was added, or a helper Pod has changed a slot.
    changed: Notify,
    is_saved: AtomicBool,
    /// The devices on which files are being erased to make room.
    freeing: Mutex<BTreeSet<u64>>,
    /// The number of volumes that were evicted from the trash to reclaim disk space.
    evictions: AtomicU64,
    sightings: Mutex<BTreeMap<u64, Sightings>>,
    reports: watch::Sender<BTreeMap<u64, DiskReport>>,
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
            changed: Notify::new(),
            is_saved: AtomicBool::new(true),
            freeing: Mutex::default(),
            evictions: AtomicU64::new(0),
            sightings: Mutex::default(),
            reports: watch::Sender::default(),
        })
    }

    /// Keeps the disks free and reports what was erased, for ever.
    pub(crate) async fn run(self: Arc<Self>, settings: Settings) {
        let node = self.settings.get_or_init(|| settings).node.clone();
        let check = async {
            if self.roots.lock().is_empty() {
                self.changed.notified().await;
            }
            let mut next_scan = Instant::now();
            loop {
                let scans = next_scan <= Instant::now();
                if scans {
                    next_scan = Instant::now() + SCAN_PERIOD;
                }
                self.sweep(if scans { Sweep::Scan } else { Sweep::Check }).await;
                let has_data = self.reports.borrow().values().any(|report| report.has_data);
                let next = if has_data { Instant::now() + CHECK_PERIOD } else { next_scan };
                if tokio::time::timeout_at(next, self.changed.notified()).await.is_ok() {
                    next_scan = Instant::now();
                    // Helper Pods come in bursts.
                    tokio::time::sleep(CHECK_PERIOD / 4).await;
                }
            }
        };
        tokio::join!(check, self.report(&node));
    }

    /// Makes room where a disk is short. Returns whether that still goes on, on the disk of Pods or images.
    pub(crate) async fn make_room(self: &Arc<Self>) -> bool {
        self.sweep(Sweep::Check).await;
        let (Some(settings), freeing) = (self.settings.get(), self.freeing.lock().clone()) else {
            return false;
        };
        !freeing.is_empty()
            && [&self.kubelet_root, &settings.images]
                .into_iter()
                .any(|path| device(path).is_ok_and(|one| freeing.contains(&one)))
    }

    /// Erases volumes of any age on the disk of `path`, in place of evicting a Pod. Returns whether it did.
    pub(crate) async fn relieve(self: &Arc<Self>, path: &Path, threshold: Threshold) -> bool {
        let (Ok(disk), before) = (device(path), self.evictions.load(Ordering::Relaxed)) else { return false };
        self.sweep(Sweep::Relieve(disk, threshold)).await;
        self.evictions.load(Ordering::Relaxed) != before || self.freeing.lock().contains(&disk)
    }

    /// Does a helper Pod's work in a directory of volumes. Returns the size of a volume that it moved in.
    pub(super) async fn perform(self: &Arc<Self>, root: PathBuf, task: Task) -> Result<Option<u64>, String> {
        let (trash, what) =
            (Arc::clone(self), format!("{:?} of volume {} failed", task.operation, task.volume));
        let outcome = blocking::run(move || {
            trash.remember(&root);
            let (slot, directory) = (Slot::new(&root, &task.volume), root.join(&task.directory));
            match task.operation {
                Operation::Trash => trash.put(&root, &slot, &directory, task).map(Some),
                Operation::Restore => slot.take(&directory).map(|()| None),
                Operation::Erase => slot.remove().map(|()| None),
            }
        })
        .await;
        self.changed.notify_one();
        let outcome = outcome.map_err(|error| format!("{what}: {error}"));
        outcome.inspect_err(|message| self.warn("TrashFailed", message.clone()))
    }

    /// Takes a volume that a Pod needs out of the trash, where it is if the cluster was restored from an
    /// earlier backup. From then on its disk is watched, with any trash that `kubeadm reset` has left there.
    pub(super) async fn recover(self: &Arc<Self>, volume: String, directory: &Path) -> io::Result<()> {
        let (trash, path) = (Arc::clone(self), directory.to_owned());
        blocking::with_timeout(directory, move || {
            let Some(root) = path.parent() else { return Ok(()) };
            trash.remember(root);
            let slot = Slot::new(root, &volume);
            if slot.has_data() && !slot::exists(&path)? { slot.take(&path) } else { Ok(()) }
        })
        .await
    }

    /// On a disk that has no room for the record, the volume stays where it is, and the move is retried.
    fn put(&self, root: &Path, slot: &Slot, directory: &Path, mut task: Task) -> io::Result<u64> {
        let bytes = slot.measure(directory)?;
        task.bytes = Some(bytes);
        if let Ok(disk) = device(root) {
            let mut sightings = self.sightings.lock();
            sightings.entry(disk).or_default().insert(task.deletion_id(), Sighting::fresh(Instant::now()));
        }
        match slot.put(directory, &task) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && task.is_expendable => {
                slot::unless_absent(fs::remove_dir_all(directory))?;
                self.announce(&task, Erasure::Evicted);
                slot.put(directory, &task)
            }
            outcome => outcome,
        }
        .map(|()| bytes)
    }

    fn remember(&self, root: &Path) {
        if self.roots.lock().insert(root.to_owned()) {
            self.changed.notify_one();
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
    async fn sweep(self: &Arc<Self>, kind: Sweep) {
        let roots = self.roots.lock().clone();
        let probes = roots.into_iter().map(|root| async move {
            let (path, key) = (root.clone(), root.join(TRASH_DIRECTORY));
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
                    trash.sweep_disk(disk, &roots, kind);
                    Ok(())
                });
                // The next check waits for this one, or repeats it.
                let _ = tokio::time::timeout(CHECK_PERIOD, sweep).await;
            }
        });
        futures::future::join_all(sweeps).await;
    }

    fn sweep_disk(&self, disk: u64, roots: &[PathBuf], kind: Sweep) {
        let (Some(settings), Some(root)) = (self.settings.get(), roots.first()) else { return };
        let has_images = device(&settings.images).is_ok_and(|images| images == disk);
        let is_short = || settings.reserve.is_short(&file_system(root), has_images);
        let mut report = self.reports.borrow().get(&disk).cloned().unwrap_or_default();
        if !matches!(kind, Sweep::Check) || report.has_data && is_short() {
            let (slots, now) = (DiskTrash::list(roots), (container_runtime::time::now(), Instant::now()));
            let trash = DiskTrash::new(slots, self.sightings.lock().entry(disk).or_default(), now);
            let announce = |task: &Task, why: Erasure| {
                if why == Erasure::Evicted {
                    self.freeing.lock().insert(disk);
                }
                self.announce(task, why);
            };
            trash.expire(&announce);
            match kind {
                Sweep::Relieve(pressed, threshold) if pressed == disk => {
                    let is_met = || reserve::is_met(&threshold, &file_system(root));
                    trash.make_room(Need::Eviction, &is_met, &announce);
                }
                _ => trash.make_room(Need::Reserve, &is_short, &announce),
            }
            self.freeing.lock().remove(&disk);
            (report.erased, report.has_data) = (trash.erased(), trash.has_data());
        }
        let is_near = settings.reserve.is_near_eviction(&file_system(root), has_images);
        report.short = if is_near { roots.to_vec() } else { Vec::new() };
        self.reports.send_if_modified(|all| all.insert(disk, report.clone()).as_ref() != Some(&report));
        if matches!(kind, Sweep::Scan) && !self.is_saved.load(Ordering::Relaxed) {
            self.save_roots();
        }
    }

    /// Keeps the Node's annotations current. They are repeated, because the Node may be registered anew.
    async fn report(&self, node: &str) {
        let mut reports = self.reports.subscribe();
        let mut reported = None;
        loop {
            let is_due = tokio::time::timeout(SCAN_PERIOD, reports.changed()).await.is_err();
            let all: Vec<DiskReport> = reports.borrow_and_update().values().cloned().collect();
            // The newest, because an old one may have no entry that anybody would erase.
            let erased = all.iter().flat_map(|report| report.erased.iter().rev().take(MAX_REPORTED));
            let erased = erased.cloned().collect::<Vec<_>>().join(",");
            let short: Vec<_> =
                all.iter().flat_map(|report| &report.short).map(|root| root.to_string_lossy()).collect();
            let is_empty = erased.is_empty() && short.is_empty();
            let patch = json!({"metadata": {"annotations": {
                ERASED: (!erased.is_empty()).then_some(erased),
                SHORT: (!short.is_empty()).then(|| json!(short).to_string()),
            }}});
            let is_known = reported.as_ref() == Some(&patch) && (is_empty || !is_due);
            if !all.is_empty() && !is_known {
                reported = self.cluster.patch_node(node, &patch).await.ok().map(|()| patch);
            }
        }
    }

    fn announce(&self, Task { volume, claim, .. }: &Task, why: Erasure) {
        let (reason, cause) = match why {
            Erasure::Expired => ("TrashExpired", "because it has expired"),
            Erasure::Evicted => {
                self.evictions.fetch_add(1, Ordering::Relaxed);
                ("TrashEvicted", "to free disk space")
            }
        };
        self.warn(reason, format!("Erased volume {volume} of the deleted claim {claim} {cause}"));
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
