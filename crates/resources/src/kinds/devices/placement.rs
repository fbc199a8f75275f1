//! Validation shared by a ResourceSlice and its devices: counter sets and node selection.

use api::{ErrorList, Path};
use serde_json::Value;

use crate::kinds::pod::scheduling::node_selector;
use crate::report::Report;
use api::json::Fields;
use api::names;

const MAX_COUNTERS: usize = 32;

/// Counters, and the field that names their set.
pub(super) fn named_counters(of: &Value, name: &str, path: &Path<'_>, errors: &mut ErrorList) {
    let (text, at) = (of.text(name), path.child(name));
    if text.is_empty() {
        errors.required(&at, "");
    } else {
        errors.invalid_all(&at, text, names::label(text));
    }
    let (counters, at) = (of.field("counters").as_object(), path.child("counters"));
    let Some(counters) = counters.filter(|counters| !counters.is_empty()) else {
        errors.required(&at, "");
        return;
    };
    if counters.len() > MAX_COUNTERS {
        errors.push(api::FieldError::too_many(&at, counters.len(), MAX_COUNTERS));
        return;
    }
    for name in counters.keys() {
        errors.invalid_all(&at, name, names::label(name));
    }
}

/// The ways that are taken to say where devices are, each by its rules.
pub(super) fn ways_of(
    of: &Value,
    fields: &[&str],
    empty: &str,
    path: &Path<'_>,
    errors: &mut ErrorList,
) -> Vec<String> {
    let mut found = Vec::new();
    for field in fields.iter().filter(|field| of.has(field)) {
        let (value, at) = (of.field(field), path.child(field));
        match value {
            Value::String(name) if name.is_empty() => {
                errors.invalid(&at, "", empty);
                continue;
            }
            Value::String(name) => errors.invalid_all(&at, name, names::subdomain(name)),
            Value::Bool(false) => {
                errors.invalid(&at, false, "must be either unset or set to true");
                continue;
            }
            Value::Object(_) => node_selector(value, &at, errors),
            _ => {}
        }
        found.push(format!("`{field}`"));
    }
    found
}
