//! Eviction rates by zone. Many failures in one zone suggest a network partition, so eviction slows or
//! stops.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;

/// What an operator says of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rates {
    /// Nodes a second that lose their pods in a zone that is well, or wholly down.
    pub(super) healthy: f64,
    /// The same in a large zone of which much is down; in a small one none does.
    pub(super) unhealthy: f64,
    /// The share of nodes from which on much is down.
    pub(super) threshold: f64,
    /// Up to so many nodes a zone is small.
    pub(super) small: usize,
}

/// A zone's nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Zone {
    pub(super) ready: usize,
    pub(super) not_ready: usize,
}

impl Zone {
    /// The time between two nodes that lose their pods; `None`: none does.
    fn pause(self, rates: Rates) -> Option<Duration> {
        let all = self.ready + self.not_ready;
        let much =
            self.ready > 0 && self.not_ready > 2 && self.not_ready as f64 / all as f64 >= rates.threshold;
        let rate = match much {
            false => rates.healthy,
            true if all > rates.small => rates.unhealthy,
            true => 0.0,
        };
        (rate > 0.0).then(|| Duration::from_secs_f64(1.0 / rate))
    }
}

/// Whether, and when, a node may lose its pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// Now.
    Now,
    /// Not before that has passed.
    After(Duration),
}

/// Time after which a node that is not well is looked at again: what becomes of it depends on how
/// the others are.
pub(super) const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// Who had the last turn in each zone, and when.
#[derive(Debug, Default)]
pub(super) struct Turns(HashMap<String, (String, Timestamp)>);

impl Turns {
    /// The turn of a node in a zone in this state; a turn that is taken is noted.
    pub(super) fn take(
        &mut self,
        (zone, node): (&str, &str),
        state: Zone,
        rates: Rates,
        now: Timestamp,
    ) -> Turn {
        let Some(pause) = state.pause(rates) else { return Turn::After(LOOK_AGAIN) };
        if let Some((last, at)) = self.0.get(zone) {
            let passed = Duration::try_from(now.duration_since(*at)).unwrap_or_default();
            // A Node whose taint is rejected must not extend its turn with each retry.
            if passed < pause {
                return if last == node { Turn::Now } else { Turn::After(pause - passed) };
            }
        }
        self.0.insert(zone.to_owned(), (node.to_owned(), now));
        Turn::Now
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;
    use crate::testing::now;

    const RATES: Rates = Rates { healthy: 0.1, unhealthy: 0.01, threshold: 0.55, small: 50 };

    #[test]
    fn the_state_of_a_zone_decides_the_pace() {
        let pause = |ready, not_ready| Zone { ready, not_ready }.pause(RATES).map(|pause| pause.as_secs());
        assert_eq!(pause(9, 1), Some(10));
        assert_eq!(pause(0, 5), Some(10), "all of it is down: that is no partition of the zone");
        assert_eq!(pause(1, 2), Some(10), "too few to say");
        assert_eq!(pause(4, 6), None, "a small zone of which much is down");
        assert_eq!(pause(40, 60), Some(100), "a large one");
    }

    #[test]
    fn nodes_of_a_zone_take_turns() {
        let mut turns = Turns::default();
        let mut take = |zone: &str, node: &str, after: i64| {
            let at = now() + SignedDuration::from_secs(after);
            turns.take((zone, node), Zone { ready: 1, not_ready: 0 }, RATES, at)
        };
        assert_eq!(take("a", "n1", 0), Turn::Now);
        assert_eq!(take("a", "n1", 1), Turn::Now, "it may be seen again before it is done");
        assert_eq!(take("a", "n2", 4), Turn::After(Duration::from_secs(6)), "a retry extends no turn");
        assert_eq!(take("b", "n3", 4), Turn::Now, "another zone is another matter");
        assert_eq!(take("a", "n2", 11), Turn::Now);
    }
}
