//! What the scheduler said of a pod that has no node.

use api::Quantity;
use serde_json::Value;

use super::finding::{Finding, items, text};

/// Nodes that are told of one by one; the closest to fitting come first.
const MOST: usize = 10;

/// The finding for a scheduler's record.
pub(super) fn explain(verdict: &Value) -> Finding {
    let mut refusals: Vec<&Value> = items(&verdict["refusals"]).collect();
    refusals.sort_by_key(|refusal| missing(refusal));
    let lines = refusals.iter().take(MOST).map(|refusal| {
        let reasons: Vec<String> = items(&refusal["reasons"]).map(reason).collect();
        format!("{}: {} ({})", text(&refusal["node"]), reasons.join(", "), text(&refusal["plugin"]))
    });
    let mut details: Vec<String> = lines.collect();
    if refusals.len() > MOST {
        details.push(format!("and {} more nodes: -o json shows them", refusals.len() - MOST));
    }
    let general = &verdict["general"];
    if !general.is_null() {
        let reasons: Vec<&str> = items(&general["reasons"]).map(|one| text(&one["text"])).collect();
        let whom = if general["isAgainstAll"] == true { "all nodes" } else { "the other nodes" };
        details.push(format!("{whom}: {}", reasons.join(", ")));
    }
    let eviction = &verdict["eviction"];
    if !eviction.is_null() {
        let victims: Vec<&str> = items(&eviction["victims"]).map(text).collect();
        let node = text(&eviction["node"]);
        details.push(format!("room is being made on {node}: {} must go", victims.join(", ")));
    }
    let found = Finding::new(format!("has no node: {}", text(&verdict["message"]))).details(details);
    // What would change it on the closest node is the least to do.
    let remedies = refusals.first().map(|refusal| text(&refusal["remedy"]));
    match remedies.or_else(|| Some(text(&general["remedy"]))).filter(|remedy| !remedy.is_empty()) {
        Some(remedy) => found.remedy(remedy),
        None => found,
    }
}

/// How far a node is from fitting: what pods cannot make room for comes last, then the
/// larger shortage.
fn missing(refusal: &Value) -> (bool, i64) {
    let short = items(&refusal["reasons"]).filter_map(|reason| {
        let shortage = &reason["shortage"];
        let (asked, left) = (shortage["asked"].as_i64()?, shortage["left"].as_i64()?);
        // In percent, as cores and bytes cannot be compared.
        Some((asked - left).saturating_mul(100) / asked.max(1))
    });
    (refusal["canBeEvictedAway"] != true, short.max().unwrap_or(0))
}

fn reason(reason: &Value) -> String {
    let (shortage, said) = (&reason["shortage"], text(&reason["text"]));
    let (Some(asked), Some(left)) = (shortage["asked"].as_i64(), shortage["left"].as_i64()) else {
        return said.to_owned();
    };
    let amount = |number: i64| match text(&shortage["of"]) {
        "cpu" => Quantity::from_millis(number),
        "memory" | "ephemeral-storage" => Quantity::from_bytes(number),
        _ => Quantity::from_units(number),
    };
    format!("{said}: asks for {}, {} left", amount(asked), amount(left.max(0)))
}
