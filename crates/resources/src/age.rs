//! The AGE column of tables.

use api::Object;
use jiff::Timestamp;

/// The object's age as tables show it.
#[must_use]
pub fn age(object: &Object, now: Timestamp) -> String {
    since(object.text(&["metadata", "creationTimestamp"]), now)
}

/// How long ago a time was, as tables show it.
#[must_use]
pub(crate) fn since(time: &str, now: Timestamp) -> String {
    match api::time::parse(time) {
        Some(time) => api::time::human_duration(now.as_second() - time.as_second()),
        None => "<unknown>".to_owned(),
    }
}
