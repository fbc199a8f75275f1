//! Eviction rates by zone. Many failures in one zone suggest a network partition, so eviction slows or
//! stops.

use std::collections::HashMap;
use std::time::Duration;

use api::types::core::v1::Node;
use jiff::Timestamp;

use crate::objects::nodes;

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
    fn add(&mut self, node: &Node) {
        match nodes::is_ready(node) {
            true => self.ready += 1,
            false => self.not_ready += 1,
        }
    }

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

/// Whether a node has a say in the state of its zone.
pub(super) fn counts(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    !labels.is_some_and(|labels| labels.contains_key("node.kubernetes.io/exclude-disruption"))
}

/// Region and zone of a node.
pub(super) fn of(node: &Node) -> String {
    let label =
        |key: &str| node.metadata.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", |one| one);
    format!("{}/{}", label("topology.kubernetes.io/region"), label("topology.kubernetes.io/zone"))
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
    /// The turn of a node in a zone of these nodes; a turn that is taken is noted.
    pub(super) fn take<'a>(
        &mut self,
        (zone, node): (&str, &str),
        of_zone: impl Iterator<Item = &'a Node>,
        rates: Rates,
        now: Timestamp,
    ) -> Turn {
        let mut state = Zone::default();
        of_zone.for_each(|node| state.add(node));
        let Some(pause) = state.pause(rates) else { return Turn::After(LOOK_AGAIN) };
        if let Some((_, at)) = self.0.get(zone).filter(|(last, _)| last != node) {
            let passed = Duration::try_from(now.duration_since(*at)).unwrap_or_default();
            if passed < pause {
                return Turn::After(pause - passed);
            }
        }
        self.0.insert(zone.to_owned(), (node.to_owned(), now));
        Turn::Now
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use serde_json::json;

    use super::*;
    use crate::testing::{self, now};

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
    fn labels_say_where_a_node_is_and_whether_it_counts() {
        let (region, zone) = ("topology.kubernetes.io/region", "topology.kubernetes.io/zone");
        let table = [
            (json!({}), "/", true),
            (json!({region: "r", zone: "z"}), "r/z", true),
            (json!({zone: "z", "node.kubernetes.io/exclude-disruption": ""}), "/z", false),
        ];
        for (labels, place, has_a_say) in table {
            let node = testing::node("n", json!({"metadata": {"labels": labels}}));
            assert_eq!((&*of(&node), counts(&node)), (place, has_a_say), "{labels}");
        }
    }

    #[test]
    fn nodes_of_a_zone_take_turns() {
        let mut turns = Turns::default();
        let well =
            testing::node("w", json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        let mut take = |zone: &str, node: &str, after: i64| {
            let at = now() + SignedDuration::from_secs(after);
            turns.take((zone, node), [&well].into_iter(), RATES, at)
        };
        assert_eq!(take("a", "n1", 0), Turn::Now);
        assert_eq!(take("a", "n1", 1), Turn::Now, "it may be seen again before it is done");
        assert_eq!(take("a", "n2", 4), Turn::After(Duration::from_secs(7)));
        assert_eq!(take("b", "n3", 4), Turn::Now, "another zone is another matter");
        assert_eq!(take("a", "n2", 11), Turn::Now);
    }
}
