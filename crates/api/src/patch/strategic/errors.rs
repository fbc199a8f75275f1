//! The errors of a strategic merge, with values printed as Go's `%v` does.

use serde_json::{Map, Value};

use crate::status::Details;
use crate::{Reason, Status};

/// An error that upstream's `interpretStrategicMergePatchError` does not know: 500 without a reason.
pub(super) fn server_error(message: impl Into<String>) -> Status {
    Status::new(Reason::Unknown, message)
}

pub(super) fn unknown_directive(directive: &Value, map: &Map<String, Value>) -> Status {
    server_error(format!("unknown patch type: {} in map: {}", go_format(directive), go_map(map)))
}

pub(super) fn no_merge_key(item: &Map<String, Value>, merge_key: &str) -> Status {
    server_error(format!("map: {} does not contain declared merge key: {merge_key}", go_map(item)))
}

pub(super) fn list_of_lists() -> Status {
    let message = "the server rejected our request due to an error in our request";
    Status::new(Reason::Invalid, message).with_details(Details::default())
}

pub(super) fn wrong_type(expected: &str, found: &Value) -> Status {
    server_error(format!("expected a {expected}, but received a {}", go_type(found)))
}

pub(super) fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "%!s(<nil>)",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_i64() => "int64",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

pub(super) fn go_list(items: &[Value]) -> String {
    format!("[{}]", items.iter().map(go_format).collect::<Vec<_>>().join(" "))
}

fn go_map(map: &Map<String, Value>) -> String {
    let members: Vec<String> = map.iter().map(|(key, value)| format!("{key}:{}", go_format(value))).collect();
    format!("map[{}]", members.join(" "))
}

fn go_format(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => go_list(items),
        Value::Object(map) => go_map(map),
        other => other.to_string(),
    }
}
