//! The desired rules of all objects. Objects share chains and set elements, which are reference
//! counted, and compete for frontends (protocol, address and port), which the first one keeps.

use std::collections::{BTreeMap, HashMap, HashSet};

use api::ObjectKey;

use super::ruleset::{Rules, Slot};

#[derive(Debug, Default)]
pub(super) struct DesiredRules {
    objects: BTreeMap<ObjectKey, Rules>,
    /// The complete rules of objects that wait for a frontend.
    blocked: BTreeMap<ObjectKey, Rules>,
    frontends: HashSet<String>,
    references: HashMap<String, usize>,
}

impl DesiredRules {
    pub(super) const fn objects(&self) -> &BTreeMap<ObjectKey, Rules> {
        &self.objects
    }

    /// The rules of the selected objects together.
    pub(super) fn merged(&self, select: impl Fn(&ObjectKey) -> bool) -> Rules {
        let mut all = Rules::default();
        self.objects.iter().filter(|(key, _)| select(key)).for_each(|(_, rules)| all.extend(rules.clone()));
        all
    }

    /// Replaces the rules of some objects. Returns the affected part of the table, before and after.
    pub(super) fn replace(&mut self, mut changed: BTreeMap<ObjectKey, Rules>) -> (Rules, Rules) {
        let (mut old, mut new) = (Rules::default(), Rules::default());
        let was_blocked = std::mem::take(&mut self.blocked);
        for (key, rules) in &was_blocked {
            changed.entry(key.clone()).or_insert_with(|| rules.clone());
        }
        let mut kept = HashMap::new();
        for (key, rules) in &changed {
            let Some(previous) = self.objects.remove(key) else { continue };
            let (held, wanted) = (frontends_of(&previous), frontends_of(rules));
            for released in held.difference(&wanted) {
                self.frontends.remove(released);
            }
            kept.insert(key.clone(), held);
            old.extend(self.count(previous, -1));
        }
        for (key, mut rules) in changed.into_iter().filter(|(_, rules)| !rules.is_empty()) {
            let mut taken = &frontends_of(&rules) - &kept.remove(&key).unwrap_or_default();
            taken.retain(|frontend| !self.frontends.insert(frontend.clone()));
            if !taken.is_empty() {
                if !was_blocked.contains_key(&key) {
                    tracing::warn!(kind = "Service", namespace = %key.namespace, name = %key.name,
                        frontends = ?taken, "another Service uses this address and port");
                }
                self.blocked.insert(key.clone(), rules.clone());
                rules.elements.retain(|slot, _| frontend(slot).is_none_or(|name| !taken.contains(&name)));
            }
            new.extend(self.count(rules.clone(), 1));
            self.objects.insert(key, rules);
        }
        (old, new)
    }

    /// Changes the reference counts, and returns `rules` without what other objects use.
    fn count(&mut self, mut rules: Rules, change: isize) -> Rules {
        let mut is_exclusive = |name: String| {
            let before = self.references.remove(&name).unwrap_or(0);
            let after = before.saturating_add_signed(change);
            if after > 0 {
                self.references.insert(name, after);
            }
            before.min(after) == 0
        };
        rules.chains.retain(|name, _| is_exclusive(name.clone()));
        rules.elements.retain(|(set, key), value| !value.is_empty() || is_exclusive(format!("{set} {key}")));
        rules
    }
}

fn frontends_of(rules: &Rules) -> HashSet<String> {
    rules.elements.keys().filter_map(frontend).collect()
}

/// The frontend that an element belongs to, such as `IPv4 tcp . 10.96.0.1 . 443`.
fn frontend((map, key): &Slot) -> Option<String> {
    let (stem, version) = map.split_at_checked(map.len().checked_sub(1)?)?;
    if let Some((_, protocol)) = stem.split_once("endpoints-") {
        let (_index, destination) = key.split_once(" . ")?;
        return Some(format!("IPv{version} {protocol} . {destination}"));
    }
    matches!(stem, "services" | "empty" | "nodeports" | "emptyports").then(|| format!("IPv{version} {key}"))
}
