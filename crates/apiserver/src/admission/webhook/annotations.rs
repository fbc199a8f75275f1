//! Audit annotations of webhook calls. `place` is the end of their keys, such as `round_0_index_1`.

use serde_json::Value;

use super::registration::Webhook;
use super::review::Answer;
use crate::filters::audit;

/// Records the webhook's own annotations, or that it failed open. `step` is `mutation` or `validating`.
pub(super) fn record_response(webhook: &Webhook, answer: &Answer, step: &str, place: &str) {
    for (key, value) in &answer.annotations {
        audit::annotate(format!("{}/{key}", webhook.name), || value.clone());
    }
    if answer.has_failed {
        let key = format!("failed-open.{step}.webhook.admission.k8s.io/{place}");
        audit::annotate(key, || webhook.name.clone());
    }
}

pub(super) fn record_mutation(webhook: &Webhook, place: &str, mutated: bool) {
    audit::annotate(format!("mutation.webhook.admission.k8s.io/{place}"), || {
        format!(r#"{{{},"mutated":{mutated}}}"#, names(webhook))
    });
}

/// A patch may hold secrets, so it is recorded only where the request's object is.
pub(super) fn record_patch(webhook: &Webhook, place: &str, patch: &[u8]) {
    audit::annotate_at_request_level(format!("patch.webhook.admission.k8s.io/{place}"), || {
        let patch: Value = serde_json::from_slice(patch).unwrap_or_default();
        format!(r#"{{{},"patch":{patch},"patchType":"JSONPatch"}}"#, names(webhook))
    });
}

/// The first members of a value. Consumers compare these values as text, so the order is upstream's.
fn names(webhook: &Webhook) -> String {
    let configuration = Value::from(webhook.id.split('/').next().unwrap_or_default());
    format!(r#""configuration":{configuration},"webhook":{}"#, Value::from(webhook.name.as_str()))
}
