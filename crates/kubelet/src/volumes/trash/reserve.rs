//! How much of a disk the trash leaves free.

use crate::host::disk::FileSystem;
use crate::host::thresholds::{Amount, Signal, Threshold};

/// The distance that the trash keeps from the thresholds.
const MARGIN: Amount = Amount::Percent(5.0);
/// More than a disk can write between two checks.
const MAX_MARGIN: u64 = 5 << 30;

/// The thresholds of eviction and of image garbage collection.
#[derive(Clone, Debug)]
pub(crate) struct Reserve {
    pub(crate) thresholds: Vec<Threshold>,
    /// `--image-gc-high-threshold`.
    pub(crate) image_gc_high: u8,
}

impl Reserve {
    /// Whether a disk is near a threshold. A disk that the kubelet does not use has those of `nodefs`.
    pub(super) fn is_short(&self, disk: &FileSystem, has_images: bool) -> bool {
        self.is_near(disk, has_images, if has_images { 100_u8.saturating_sub(self.image_gc_high) } else { 0 })
    }

    /// The same without image garbage collection.
    pub(super) fn is_near_eviction(&self, disk: &FileSystem, has_images: bool) -> bool {
        self.is_near(disk, has_images, 0)
    }

    fn is_near(&self, disk: &FileSystem, has_images: bool, gc_share: u8) -> bool {
        let wanted = |of_node: Signal, of_images: Signal, whole: u64| {
            let applies = |one: &&Threshold| one.signal == of_node || (has_images && one.signal == of_images);
            self.thresholds.iter().filter(applies).map(|one| one.enough(whole)).max().unwrap_or_default()
        };
        let bytes = wanted(Signal::NodeDisk, Signal::ImageDisk, disk.capacity)
            .max(Amount::Percent(f64::from(gc_share)).of(disk.capacity));
        let inodes = wanted(Signal::NodeInodes, Signal::ImageInodes, disk.inodes);
        // A file system that counts no inodes never runs out of them.
        let is_below = |free: u64, least: u64, whole: u64| {
            whole > 0 && free < least.saturating_add(MARGIN.of(whole).min(MAX_MARGIN))
        };
        is_below(disk.available, bytes, disk.capacity) || is_below(disk.inodes_free, inodes, disk.inodes)
    }
}

/// Whether the eviction manager still finds too little free on a disk.
pub(super) fn is_met(threshold: &Threshold, disk: &FileSystem) -> bool {
    match threshold.signal {
        Signal::NodeInodes | Signal::ImageInodes => disk.inodes_free < threshold.enough(disk.inodes),
        _ => disk.available < threshold.enough(disk.capacity),
    }
}
