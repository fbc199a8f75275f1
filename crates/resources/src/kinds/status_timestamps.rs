//! The timestamps that upstream's status strategies take from the clock.

use std::collections::HashMap;

use api::Object;
use api::json::Fields;
use jiff::Timestamp;

use crate::fields::{default_text, object_in, objects_in};
use crate::{Descriptor, Part};

/// Fills in the timestamps that a write to a subresource left out. Call it after
/// [`Strategy::prepare_update`](crate::Strategy::prepare_update), which has no clock.
pub fn set_status_timestamps(
    kind: &Descriptor,
    part: Part<'_>,
    new: &mut Object,
    old: &Object,
    now: Timestamp,
) {
    match (kind.group.as_str(), kind.resource.as_str(), part) {
        ("", "persistentvolumes", Part::Status) => phase_transition(new, old, &api::time::format(now)),
        ("certificates.k8s.io", "certificatesigningrequests", Part::Status | Part::Other(_)) => {
            conditions(new, old, &api::time::format(now));
        }
        _ => {}
    }
}

fn phase_transition(new: &mut Object, old: &Object, now: &str) {
    const PATH: &[&str] = &["status", "lastPhaseTransitionTime"];
    let (written, stored) = (new.text(PATH), old.text(PATH));
    if new.text(&["status", "phase"]) != old.text(&["status", "phase"]) {
        if written.is_empty() || written == stored {
            new.set_at(PATH, now);
        }
    } else if written.is_empty() && !stored.is_empty() {
        new.set_at(PATH, stored);
    }
}

fn conditions(new: &mut Object, old: &Object, now: &str) {
    let stored = old.field("status").list("conditions").iter().rev();
    let transitions: HashMap<(String, String), &str> = stored
        .filter(|one| one.has("lastTransitionTime"))
        .map(|one| (type_and_status(one), one.text("lastTransitionTime")))
        .collect();
    let Some(status) = object_in(new.as_map_mut(), "status") else { return };
    for condition in objects_in(status, "conditions") {
        let since = transitions.get(&type_and_status(&*condition)).copied().unwrap_or(now);
        default_text(condition, "lastUpdateTime", now);
        default_text(condition, "lastTransitionTime", since);
    }
}

fn type_and_status(condition: &impl Fields) -> (String, String) {
    (condition.text("type").to_owned(), condition.text("status").to_owned())
}
