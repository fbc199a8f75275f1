//! JSON arrays of strings.

use serde_json::Value;

/// The texts of a list, if it is one; what is no text is left out.
pub(crate) fn texts<'a>(list: impl Into<Option<&'a Value>>) -> Vec<String> {
    let items = list.into().and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).map(str::to_owned).collect()
}
