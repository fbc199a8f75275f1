//! Keeps a wrong clock from emptying the trash.
//!
//! An entry expires only once all of these say so: the controller manager's wall clock, its running time since it
//! first saw the entry, the API server's time of the entry's creation, and the clock of the entry's node.
//!
//! An entry that is long overdue at first sight shows that the clock has jumped, that the cluster was off, or
//! that an old backup was restored. It stays for some hours, in which the clock can be corrected and the volume
//! restored.

use std::collections::HashMap;
use std::time::Duration;

use api::types::core::v1::{ConfigMap, Node};
use component_rules::volume_trash::Entry;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::objects::{nodes, owners};

/// An expiry that is overdue by more than this is doubted.
const LATE: Duration = Duration::from_hours(1);
/// How long it is doubted, at most.
const GRACE: Duration = Duration::from_hours(6);
/// How far another clock may lag. A kubelet reports its time every five minutes.
const TOLERANCE: Duration = Duration::from_mins(15);
/// How often a lagging node's time is read again.
const RETRY: Duration = Duration::from_mins(5);

/// The running time at which each entry may expire, by the name of its ConfigMap, with its expiry.
#[derive(Default)]
pub(super) struct Expiries(Mutex<HashMap<String, (Timestamp, Instant, Duration)>>);

impl Expiries {
    /// The time by which to judge an entry: as long before its expiry as any clock still gives it.
    pub(super) fn time_for(
        &self,
        (map, entry): (&ConfigMap, &Entry),
        node: Option<&Node>,
        (now, instant): (Timestamp, Instant),
    ) -> Timestamp {
        let between = |from, to: Timestamp| Duration::try_from(to.duration_since(from)).unwrap_or_default();
        let retention = between(entry.deleted_at, entry.expires_at);
        let created = map.metadata.creation_timestamp.as_ref().map_or(entry.deleted_at, |time| time.0);
        let lag = between(entry.deleted_at, created).saturating_sub(TOLERANCE);
        let by_wall_clock = between(now, entry.expires_at.checked_add(lag).unwrap_or(Timestamp::MAX));
        let is_late = between(entry.expires_at, now) > LATE;
        let first = if is_late { GRACE.max(by_wall_clock) } else { by_wall_clock }.min(retention);
        let mut all = self.0.lock();
        let known = all.get(owners::name(map)).filter(|(expiry, ..)| *expiry == entry.expires_at);
        let (_, since, term) = known.copied().unwrap_or((entry.expires_at, instant, first));
        all.insert(owners::name(map).to_owned(), (entry.expires_at, since, term));
        let heartbeat = node.and_then(|node| nodes::condition(node, "Ready")?.last_heartbeat_time.as_ref());
        let is_node_behind = heartbeat.is_some_and(|time| between(time.0, entry.expires_at) > TOLERANCE);
        let left = by_wall_clock.max(term.saturating_sub(instant - since));
        let left = if is_node_behind { left.max(RETRY) } else { left };
        entry.expires_at.checked_sub(left).unwrap_or(Timestamp::MIN)
    }

    pub(super) fn forget(&self, name: &str) {
        self.0.lock().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use api::metav1::Time;
    use serde_json::json;

    use super::*;
    use crate::testing::{node, now};

    #[test]
    fn no_single_clock_expires_an_entry() {
        let (hour, start) = (Duration::from_hours(1), Instant::now());
        let entry = Entry::new(&Default::default(), "n1", now(), now() + hour * 168);
        // In hours: when the API server stored it, then each look's wall clock, running time and node's clock.
        for (case, created, looks, is_expired) in [
            ("punctual", 0, vec![(0, 0, 0), (168, 168, 168)], true),
            ("all clocks jump", 0, vec![(0, 0, 0), (500, 100, 500)], false),
            ("they jump to the expiry", 0, vec![(0, 0, 0), (168, 1, 168)], false),
            ("a start with a wrong clock", 0, vec![(500, 0, 1), (600, 100, 101)], false),
            ("the cluster was off", 0, vec![(500, 0, 500), (505, 5, 505)], false),
            ("and runs for hours", 0, vec![(500, 0, 500), (506, 6, 506)], true),
            ("deleted under a slow clock", 400, vec![(401, 0, 401), (420, 19, 420)], false),
        ] {
            let (expiries, mut map) = (Expiries::default(), entry.to_config_map());
            map.metadata.creation_timestamp = Some(Time(now() + hour * created));
            let judge = |(wall, running, of_node): (u32, u32, u32)| {
                let ready =
                    json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now() + hour * of_node});
                let node = node("n1", json!({"status": {"conditions": [ready]}}));
                expiries.time_for((&map, &entry), Some(&node), (now() + hour * wall, start + hour * running))
            };
            let times: Vec<Timestamp> = looks.into_iter().map(judge).collect();
            assert_eq!(times[1] >= entry.expires_at, is_expired, "{case}");
        }
    }
}
