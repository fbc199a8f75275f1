//! Keeps every stored object readable: limits on what is written, and the repair of what release
//! 0.1.0 wrote beyond them.

use api::nesting::{MAX_DECODED_DEPTH, MAX_STORED_DEPTH};
use api::{FieldError, Object, Path};
use resources::Descriptor;
use serde_json::Value;

/// Refuses an object that nests too deep. One that is stored too deep may stay so, unless decoding
/// cut it off: writing that back would lose data, which is acceptable only while it is deleted.
pub(super) fn depth_error(new: &Object, old: Option<&Object>) -> Option<FieldError> {
    let depth = new.depth();
    let is_ratcheted =
        |old: &Object| depth <= old.depth() && (depth < MAX_DECODED_DEPTH || old.is_terminating());
    if depth <= MAX_STORED_DEPTH || old.is_some_and(is_ratcheted) {
        return None;
    }
    let detail =
        format!("nesting depth {depth}, including managedFields, exceeds the maximum of {MAX_STORED_DEPTH}");
    Some(FieldError::forbidden(&Path::ROOT, detail))
}

/// Moves timestamps with a negative year to the year 0, as decoding a request does. Otherwise
/// every update would seem to change them, even in immutable fields.
pub(super) fn repair_timestamps(kind: &Descriptor, object: &mut Object) {
    if object.as_map().values().any(has_negative_year)
        && let Err(error) = kind.conform(object)
    {
        tracing::warn!(kind = kind.kind, name = object.name(), %error, "cannot repair stored timestamps");
    }
}

/// Whether a string in `json` begins like a negative number. Much cheaper than a walk of the object.
pub(super) fn may_have_negative_year(json: &[u8]) -> bool {
    memchr::memmem::find_iter(json, b"\"-").any(|at| json.get(at + 2).is_some_and(u8::is_ascii_digit))
}

fn has_negative_year(value: &Value) -> bool {
    match value {
        Value::String(text) => api::time::has_negative_year(text),
        Value::Array(items) => items.iter().any(has_negative_year),
        Value::Object(fields) => fields.values().any(has_negative_year),
        _ => false,
    }
}
