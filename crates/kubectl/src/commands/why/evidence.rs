//! The input of a diagnosis, besides its object.

use api::types::core::v1::Event;

use super::verdict::Verdict;
use crate::related::Related;
use crate::typed::{at, text};

#[derive(Default)]
pub(super) struct Evidence {
    pub(super) related: Related,
    pub(super) verdict: Option<Verdict>,
    /// The last lines from a crashed container.
    pub(super) log: Vec<String>,
}

impl Evidence {
    /// The newest Warning Event with one of these reasons, or with any if none are given.
    pub(super) fn warning(&self, reasons: &[&str]) -> Option<&str> {
        self.warnings(reasons).next()
    }

    /// The messages of those Events, newest first.
    pub(super) fn warnings(&self, reasons: &[&str]) -> impl Iterator<Item = &str> + use<'_> {
        let mut events: Vec<&Event> = self.related.events.iter().collect();
        events.retain(|event| {
            text(at!(event.type_)) == "Warning"
                && (reasons.is_empty() || reasons.contains(&text(at!(event.reason))))
        });
        events.sort_by_key(|event| {
            at!(event.last_timestamp).map(|time| time.0).or(at!(event.event_time).map(|time| time.0))
        });
        events.into_iter().rev().map(|event| text(at!(event.message)).trim())
    }
}
