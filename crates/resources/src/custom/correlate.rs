//! Finds the old value of an item of a list of type `map`, for ratcheting and `oldSelf`.

use std::collections::BTreeMap;

use api::schema::ListType;
use api::schema::structural::Structural;
use serde_json::{Value, json};

/// What tells an element of a list of maps from the others.
pub(super) fn key_of(list: &Structural, item: &Value) -> Option<String> {
    let ListType::Map(keys) = &list.list_type else { return None };
    let items = list.items.as_ref()?;
    let of = |key: &String| {
        let default = || items.properties.get(key).and_then(|of| of.default.clone());
        item.get(key).cloned().or_else(default).unwrap_or_default()
    };
    Some(json!(keys.iter().map(of).collect::<Vec<Value>>()).to_string())
}

pub(super) fn olds_by_key<'o>(list: &Structural, old: Option<&'o Value>) -> BTreeMap<String, &'o Value> {
    let items = old.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(|item| Some((key_of(list, item)?, item))).collect()
}
