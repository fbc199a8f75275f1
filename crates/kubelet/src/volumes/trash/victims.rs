//! Which volume the trash gives up next when its disk is short. Pure.
//!
//! **Invariant.** Unless the node would otherwise evict Pods, no volume goes that is younger than the minimum
//! age, except scratch space, and none of a namespace that uses less than an equal share of the trash.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use component_rules::volume_trash::{MINIMUM_AGE, Task};

/// Why space is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The disk is near a threshold.
    Reserve,
    /// The eviction manager has chosen a Pod.
    Eviction,
}

/// A volume whose data is in the trash.
pub(super) struct Kept<'a> {
    pub(super) task: &'a Task,
    pub(super) bytes: u64,
    pub(super) age: Duration,
}

impl Kept<'_> {
    fn namespace(&self) -> &str {
        self.task.claim.split('/').next().unwrap_or_default()
    }
}

/// How long the trash is to keep a volume.
pub(super) fn retention(task: &Task) -> Duration {
    Duration::try_from(task.expires_at.duration_since(task.deleted_at)).unwrap_or_default()
}

/// The index of the next victim: scratch space first, and the oldest volume of the largest namespace.
pub(super) fn next(kept: &[Kept<'_>], need: Need) -> Option<usize> {
    let mut usage: BTreeMap<&str, u64> = BTreeMap::new();
    for one in kept {
        let bytes = usage.entry(one.namespace()).or_default();
        *bytes = bytes.saturating_add(one.bytes);
    }
    let total = usage.values().fold(0, |total: u64, bytes| total.saturating_add(*bytes));
    let share = total.checked_div(usage.len() as u64)?;
    let rank = |one: &Kept<'_>| {
        let bytes = usage[one.namespace()];
        let class = if one.task.is_expendable {
            0
        } else if bytes >= share && one.age >= MINIMUM_AGE.min(retention(one.task)) {
            1
        } else if need == Need::Eviction {
            2
        } else {
            return None;
        };
        Some((class, Reverse(bytes), one.task.deleted_at))
    };
    let ranked = kept.iter().enumerate().filter_map(|(index, one)| Some((rank(one)?, index)));
    ranked.min().map(|(_, index)| index)
}
