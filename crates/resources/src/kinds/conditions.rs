//! Validation of `metav1.Condition` lists (upstream's `ValidateConditions`).

use std::collections::HashSet;

use api::json::Fields;
use api::{ErrorList, FieldError, Object, Path, names};
use serde_json::Value;

use crate::Part;
use crate::report::Report;

/// The longest reason, in bytes.
const MAX_REASON: usize = 1024;
/// The longest message, in bytes.
const MAX_MESSAGE: usize = 32 * 1024;

/// Validates `status.conditions` on a write to `/status`.
pub(super) fn status_update(part: Part<'_>, new: &Object, _old: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    if part == Part::Status {
        validate(
            new.field("status").list("conditions"),
            &Path::new("status").child("conditions"),
            &mut errors,
        );
    }
    errors
}

pub(super) fn validate(conditions: &[Value], path: &Path<'_>, errors: &mut ErrorList) {
    let mut types = HashSet::new();
    for (index, one) in conditions.iter().enumerate() {
        let (name, at) = (one.text("type"), path.index(index));
        if !types.insert(name) {
            errors.duplicate(&at.child("type"), name);
        }
        condition(one, &at, errors);
    }
}

fn condition(condition: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let name = condition.text("type");
    errors.invalid_all(&path.child("type"), name, names::qualified(name));
    errors.one_of(&path.child("status"), condition.text("status"), &["False", "True", "Unknown"]);
    if let Some(generation) = condition.int("observedGeneration").filter(|generation| *generation < 0) {
        errors.invalid(
            &path.child("observedGeneration"),
            generation,
            "must be greater than or equal to zero",
        );
    }
    errors.required_text(condition, "lastTransitionTime", path);
    reason(condition.text("reason"), &path.child("reason"), errors);
    if condition.text("message").len() > MAX_MESSAGE {
        errors.push(FieldError::too_long(&path.child("message"), MAX_MESSAGE));
    }
}

fn reason(reason: &str, path: &Path<'_>, errors: &mut ErrorList) {
    const RULE: &str = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'";
    const EXAMPLES: [&str; 5] = ["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"];
    const PATTERN: &str = "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?";
    if reason.is_empty() {
        errors.required(path, "");
        return;
    }
    let is_valid = reason.starts_with(|first: char| first.is_ascii_alphabetic())
        && reason.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b',' | b':'))
        && !reason.ends_with([',', ':']);
    if !is_valid {
        errors.invalid(path, reason, names::shape_message(RULE, &EXAMPLES, PATTERN));
    }
    if reason.len() > MAX_REASON {
        errors.push(FieldError::too_long(path, MAX_REASON));
    }
}
