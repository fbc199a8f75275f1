//! Keeps a wrong clock from emptying the trash.
//!
//! A running controller acts on an expiry at once. One that it finds long overdue shows that the clock has jumped,
//! that the cluster was off, or that an old backup was restored. Then the entry stays for some hours of running
//! time, in which the clock can be corrected and the volume restored.

use std::collections::HashMap;
use std::time::Duration;

use component_rules::volume_trash::Entry;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// An expiry that is overdue by more than this is doubted.
const LATE: Duration = Duration::from_hours(1);
/// How long it is doubted, at most.
const GRACE: Duration = Duration::from_hours(6);

/// When each late entry was first seen, by the name of its ConfigMap, with its expiry.
#[derive(Default)]
pub(super) struct LateExpiries(Mutex<HashMap<String, (Timestamp, Instant)>>);

impl LateExpiries {
    /// The time by which to judge an entry: `now`, or as long before its expiry as its grace still lasts.
    pub(super) fn time_for(&self, name: &str, entry: &Entry, now: Timestamp) -> Timestamp {
        self.time_at(name, entry, now, Instant::now())
    }

    fn time_at(&self, name: &str, entry: &Entry, now: Timestamp, instant: Instant) -> Timestamp {
        let between = |from, to: Timestamp| Duration::try_from(to.duration_since(from)).unwrap_or_default();
        if between(entry.expires_at, now) <= LATE {
            self.forget(name);
            return now;
        }
        let mut late = self.0.lock();
        let known = late.get(name).filter(|(expiry, _)| *expiry == entry.expires_at);
        let since = known.map_or(instant, |(_, since)| *since);
        late.insert(name.to_owned(), (entry.expires_at, since));
        let left = GRACE.min(between(entry.deleted_at, entry.expires_at)).saturating_sub(instant - since);
        if left.is_zero() { now } else { entry.expires_at.checked_sub(left).unwrap_or(now) }
    }

    pub(super) fn forget(&self, name: &str) {
        self.0.lock().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::now;

    #[test]
    fn a_jump_of_the_clock_erases_nothing_for_hours() {
        let (late, day, start) = (LateExpiries::default(), Duration::from_hours(24), Instant::now());
        let entry = Entry::new(&Default::default(), "n1", now(), now() + day * 7);
        let judge = |time, hours| late.time_at("a", &entry, time, start + Duration::from_hours(hours));
        assert_eq!(judge(entry.expires_at, 0), entry.expires_at, "a punctual expiry");
        let wrong = now() + day * 20;
        assert_eq!(judge(wrong, 0), entry.expires_at - GRACE);
        assert_eq!(judge(now(), 3), now(), "the clock is corrected");
        assert_eq!(judge(wrong, 3), entry.expires_at - GRACE, "and jumps again");
        assert_eq!(judge(wrong, 9), wrong);
    }
}
