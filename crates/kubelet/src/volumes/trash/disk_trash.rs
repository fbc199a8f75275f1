//! The trash of one disk: what expires, and what gives way.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use component_rules::volume_trash::{MINIMUM_AGE, Task};
use jiff::Timestamp;
use tokio::time::Instant;

use super::slot::Slot;
use super::victims::{self, Kept, Need};
use crate::host::disk;

/// The controller manager erases an entry when it expires, or six hours later if it doubts the clock.
const EXPIRY_GRACE: Duration = Duration::from_hours(7);
/// After a restart only the wall clock tells a volume's age, so each counts as young for this long.
const RESTART_GRACE: Duration = Duration::from_hours(1);

/// How long a deletion has been in the trash, by a clock that does not jump.
#[derive(Clone)]
pub(super) struct Sighting {
    since: Instant,
    age_before: Duration,
    bytes: Arc<OnceLock<u64>>,
}

/// The sightings of one disk, by [`Task::deletion_id`].
pub(super) type Sightings = BTreeMap<String, Sighting>;

/// Why a volume was erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Erasure {
    Expired,
    Evicted,
}

/// The slots of one disk at one moment, oldest first.
pub(super) struct DiskTrash {
    slots: Vec<(Slot, Task, Sighting)>,
    now: Timestamp,
    instant: Instant,
}

impl Sighting {
    /// Of a volume that this process has just moved in.
    pub(super) fn fresh(since: Instant) -> Self {
        Self { since, age_before: Duration::ZERO, bytes: Arc::default() }
    }
}

impl DiskTrash {
    /// Takes the slots of a disk, and brings its `sightings` up to date.
    pub(super) fn new(
        mut slots: Vec<(Slot, Task)>,
        sightings: &mut Sightings,
        (now, instant): (Timestamp, Instant),
    ) -> Self {
        slots.sort_by_key(|(_, task)| task.deleted_at);
        let sighting = |task: &Task| {
            let age = Duration::try_from(now.duration_since(task.deleted_at)).unwrap_or_default();
            let age_before = age.min(MINIMUM_AGE.saturating_sub(RESTART_GRACE));
            sightings
                .get(&task.deletion_id())
                .cloned()
                .unwrap_or(Sighting { age_before, ..Sighting::fresh(instant) })
        };
        let seen: Vec<Sighting> = slots.iter().map(|(_, task)| sighting(task)).collect();
        let slots: Vec<_> =
            slots.into_iter().zip(seen).map(|((slot, task), seen)| (slot, task, seen)).collect();
        // A volume may have moved in since the slots were listed.
        sightings.retain(|_, seen| instant.saturating_duration_since(seen.since) < RESTART_GRACE);
        sightings.extend(slots.iter().map(|(_, task, seen)| (task.deletion_id(), seen.clone())));
        Self { slots, now, instant }
    }

    pub(super) fn list(roots: &[PathBuf]) -> Vec<(Slot, Task)> {
        roots.iter().flat_map(|root| Slot::list(root)).collect()
    }

    /// Erases what no controller manager has erased, as when its entry was lost in a restore. The node's wall
    /// clock is no proof, so the whole retention must also have passed in running time.
    pub(super) fn expire(&self, announce: &dyn Fn(&Task, Erasure)) {
        for (slot, task, seen) in &self.slots {
            let term = victims::retention(task).saturating_add(EXPIRY_GRACE);
            let waited = self.instant.saturating_duration_since(seen.since);
            let outcome = if task.expires_at >= self.now || waited < term {
                // This resumes what a restart has interrupted.
                slot.free()
            } else if waited >= term.saturating_mul(2)
                && !slot.has_data()
                && slot.task().as_ref() == Some(task)
            {
                slot.remove()
            } else {
                erase(slot, task, Erasure::Expired, announce)
            };
            log(task, outcome);
        }
    }

    /// Erases the volumes that may go for this need, while `is_short`.
    pub(super) fn make_room(
        &self,
        need: Need,
        is_short: &dyn Fn() -> bool,
        announce: &dyn Fn(&Task, Erasure),
    ) {
        if !is_short() {
            return;
        }
        let (mut slots, mut kept) = (Vec::new(), Vec::new());
        for (slot, task, seen) in self.slots.iter().filter(|(slot, ..)| slot.has_data()) {
            let age = seen.age_before.saturating_add(self.instant.saturating_duration_since(seen.since));
            // The records of earlier releases have no size.
            let bytes =
                task.bytes.unwrap_or_else(|| *seen.bytes.get_or_init(|| disk::measure(&slot.data()).bytes));
            kept.push(Kept { task, bytes, age });
            slots.push(slot);
        }
        while let Some(index) = victims::next(&kept, need).filter(|_| is_short()) {
            let (slot, task) = (slots.swap_remove(index), kept.swap_remove(index).task);
            log(task, erase(slot, task, Erasure::Evicted, announce));
        }
    }

    pub(super) fn has_data(&self) -> bool {
        self.slots.iter().any(|(slot, ..)| slot.has_data())
    }

    /// The deletions whose data is gone.
    pub(super) fn erased(&self) -> Vec<String> {
        let erased = self.slots.iter().filter(|(slot, ..)| slot.is_erased());
        erased.map(|(_, task, _)| task.deletion_id()).collect()
    }
}

/// Leaves the slot as a marker, from which the Node reports the loss.
fn erase(slot: &Slot, task: &Task, why: Erasure, announce: &dyn Fn(&Task, Erasure)) -> io::Result<()> {
    // Erasing the slots before this one takes long enough for a newer deletion to replace it.
    let is_same = slot.task().is_some_and(|current| current.deletion_id() == task.deletion_id());
    if is_same && slot.give_up()? {
        announce(task, why);
    }
    slot.free()
}

fn log(task: &Task, outcome: io::Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(volume = %task.volume, %error, "cannot erase a volume in the trash");
    }
}
