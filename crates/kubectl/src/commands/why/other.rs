//! Every other kind: what its conditions and events say.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, items, leaving, text};

/// Conditions of which it is good that they are false.
const BAD: [&str; 6] = ["Fail", "Error", "Pressure", "Unavailable", "Degraded", "Stalled"];

pub(super) fn asks(_: &Value) -> Vec<Ask> {
    vec![Ask::Events]
}

pub(super) fn explain(object: &Value, evidence: &Evidence) -> Finding {
    if let Some(found) = leaving(object) {
        return found;
    }
    let is_wrong = |condition: &&Value| {
        let is_bad = BAD.iter().any(|bad| text(&condition["type"]).contains(bad));
        condition["status"] == if is_bad { "True" } else { "False" }
    };
    let wrong = items(&object["status"]["conditions"]).filter(is_wrong);
    let mut wrong = wrong.map(|one| {
        let (kind, status) = (text(&one["type"]), text(&one["status"]));
        format!("{kind} is {status}: {}: {}", text(&one["reason"]), text(&one["message"]))
    });
    let warning = evidence.warning(0, &[]).map(str::to_owned);
    match wrong.next() {
        Some(first) => Finding::new(format!("is not well: {first}")).details(wrong.chain(warning)),
        None => match warning {
            Some(warning) => Finding::new(format!("had trouble: {warning}")),
            None => Finding::new("says of nothing that is wrong"),
        },
    }
}
