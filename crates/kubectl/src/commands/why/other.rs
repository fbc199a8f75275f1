//! Every other kind: what its conditions and events say.

use super::evidence::Evidence;
use super::finding::{Finding, terminating};
use crate::typed::{at, decode, text};

use api::json::Fields as _;
use api::metav1::ObjectMeta;
use serde_json::Value;

/// Conditions of which it is good that they are false.
const BAD: [&str; 6] = ["Fail", "Error", "Pressure", "Unavailable", "Degraded", "Stalled"];

/// The conventional parts of an object of any kind.
pub(super) struct AnyObject {
    metadata: ObjectMeta,
    conditions: Vec<AnyCondition>,
}

#[derive(serde::Deserialize)]
pub(super) struct AnyCondition {
    #[serde(rename = "type")]
    pub(super) type_: String,
    pub(super) status: String,
    pub(super) reason: Option<String>,
    pub(super) message: Option<String>,
}

impl AnyObject {
    pub(super) fn new(json: &Value) -> Self {
        Self {
            metadata: decode(json.field("metadata")).unwrap_or_default(),
            conditions: json.field("status").list("conditions").iter().filter_map(decode).collect(),
        }
    }
}

pub(super) fn explain(object: &AnyObject, evidence: &Evidence) -> Finding {
    if let Some(found) = terminating(&object.metadata) {
        return found;
    }
    let is_wrong = |condition: &&AnyCondition| {
        let is_bad = BAD.iter().any(|bad| text(at!(condition.type_)).contains(bad));
        text(at!(condition.status)) == if is_bad { "True" } else { "False" }
    };
    let wrong = object.conditions.iter().filter(is_wrong);
    let mut wrong = wrong.map(|one| {
        let (kind, status) = (text(at!(one.type_)), text(at!(one.status)));
        format!("{kind} is {status}: {}: {}", text(at!(one.reason)), text(at!(one.message)))
    });
    let warning = evidence.warning(&[]).map(str::to_owned);
    match wrong.next() {
        Some(first) => Finding::new(format!("is unhealthy: {first}")).details(wrong.chain(warning)),
        None => match warning {
            Some(warning) => Finding::new(format!("has a Warning Event: {warning}")),
            None => Finding::new("has no failing conditions or Warning Events"),
        },
    }
}
