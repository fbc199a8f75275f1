//! The report of a migration: every object that is not an exact copy, by reason.

use std::collections::BTreeMap;

use super::inventory::Key;

const EXAMPLES: usize = 5;

/// A section of the report, from the least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Replaced,
    Skipped,
    Changed,
    Check,
    Failed,
}

#[derive(Default)]
pub(super) struct Report(BTreeMap<Outcome, BTreeMap<String, Vec<Key>>>);

impl Report {
    pub(super) fn add(&mut self, outcome: Outcome, reason: &str, key: &Key) {
        let reason = reason.replace(char::is_control, " ");
        self.0.entry(outcome).or_default().entry(reason).or_default().push(key.clone());
    }

    pub(super) fn keys(&self, outcome: Outcome) -> impl Iterator<Item = &Key> {
        self.0.get(&outcome).into_iter().flat_map(BTreeMap::values).flatten()
    }

    pub(super) fn print(&self, lists_all: bool, say: &dyn Fn(&str)) {
        for (outcome, reasons) in &self.0 {
            let (title, shown) = match outcome {
                Outcome::Replaced => ("Not copied, because this cluster has its own:", 0),
                Outcome::Skipped => ("Not copied:", EXAMPLES),
                Outcome::Changed => ("Copied with a change:", EXAMPLES),
                Outcome::Check => ("To check:", EXAMPLES),
                Outcome::Failed => ("FAILED:", EXAMPLES),
            };
            say(&format!("\n{title}"));
            for (reason, keys) in reasons {
                say(&format!("{:>7}  {reason}", keys.len()));
                let shown = if lists_all { keys.len() } else { shown };
                keys.iter().take(shown).for_each(|key| say(&format!("           {key}")));
                if (1..keys.len()).contains(&shown) {
                    say("           ... (--list-all shows the rest)");
                }
            }
        }
        say("");
    }
}
