//! The scheduler's reasons for an unschedulable Pod.

use super::finding::Finding;
use crate::typed::{at, is_true, items, text};

use api::Quantity;
use serde::Deserialize;

/// Nodes that are told of one by one; the closest to fitting come first.
const MAX_OBJECTS: usize = 10;

/// A Pod's `verdict` subresource.
#[derive(Deserialize)]
pub(super) struct Verdict {
    message: String,
    refusals: Option<Vec<Rejection>>,
    general: Option<Rejection>,
    eviction: Option<Preemption>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rejection {
    node: Option<String>,
    plugin: Option<String>,
    reasons: Option<Vec<Reason>>,
    remedy: Option<String>,
    can_be_evicted_away: Option<bool>,
    is_against_all: Option<bool>,
}

#[derive(Deserialize)]
struct Reason {
    text: String,
    shortage: Option<Shortage>,
}

#[derive(Deserialize)]
struct Shortage {
    of: String,
    asked: Option<i64>,
    left: Option<i64>,
}

#[derive(Deserialize)]
struct Preemption {
    node: String,
    victims: Option<Vec<String>>,
}

/// The finding for a scheduler's record.
pub(super) fn explain(verdict: &Verdict) -> Finding {
    let mut refusals: Vec<_> = items(at!(verdict.refusals)).collect();
    refusals.sort_by_key(|refusal| missing(refusal));
    let lines = refusals.iter().take(MAX_OBJECTS).map(|refusal| {
        let reasons: Vec<String> = items(at!(refusal.reasons)).map(reason).collect();
        format!("{}: {} ({})", text(at!(refusal.node)), reasons.join(", "), text(at!(refusal.plugin)))
    });
    let mut details: Vec<String> = lines.collect();
    if refusals.len() > MAX_OBJECTS {
        details.push(format!("and {} more Nodes", refusals.len() - MAX_OBJECTS));
    }
    let general = at!(verdict.general);
    if general.is_some() {
        let reasons: Vec<&str> = items(at!(general.reasons)).map(|one| text(at!(one.text))).collect();
        let whom = if is_true(at!(general.is_against_all)) { "all nodes" } else { "the other nodes" };
        details.push(format!("{whom}: {}", reasons.join(", ")));
    }
    let eviction = at!(verdict.eviction);
    if eviction.is_some() {
        let victims: Vec<&str> = items(at!(eviction.victims)).map(text).collect();
        let node = text(at!(eviction.node));
        details.push(format!("preempting {} on {node}", victims.join(", ")));
    }
    let found =
        Finding::new(format!("is Pending (Unschedulable): {}", text(at!(verdict.message)))).details(details);
    // What would change it on the closest node is the least to do.
    let remedies = refusals.first().map(|refusal| text(at!(refusal.remedy)));
    match remedies.or_else(|| Some(text(at!(general.remedy)))).filter(|remedy| !remedy.is_empty()) {
        Some(remedy) => found.remedy(remedy),
        None => found,
    }
}

/// How far a node is from fitting: what pods cannot make room for comes last, then the
/// larger shortage.
fn missing(refusal: &Rejection) -> (bool, i64) {
    let short = items(at!(refusal.reasons)).filter_map(|reason| {
        let shortage = at!(reason.shortage);
        let (asked, left) = (at!(shortage.asked).copied()?, at!(shortage.left).copied()?);
        // In percent, as cores and bytes cannot be compared.
        Some((asked - left).saturating_mul(100) / asked.max(1))
    });
    (!is_true(at!(refusal.can_be_evicted_away)), short.max().unwrap_or(i64::MAX))
}

fn reason(reason: &Reason) -> String {
    let (shortage, said) = (at!(reason.shortage), text(at!(reason.text)));
    let (Some(asked), Some(left)) = (at!(shortage.asked).copied(), at!(shortage.left).copied()) else {
        return said.to_owned();
    };
    let amount = |number: i64| match text(at!(shortage.of)) {
        "cpu" => Quantity::from_millis(number),
        "memory" | "ephemeral-storage" => Quantity::from_bytes(number),
        _ => Quantity::from_units(number),
    };
    format!("{said}: requests {}, {} left", amount(asked), amount(left.max(0)))
}
