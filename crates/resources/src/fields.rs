//! Defaulting and semantic comparison of untyped JSON.

use std::collections::HashSet;
use std::sync::LazyLock;

use api::json::Fields;
use api::schema::Shape;
use serde_json::{Map, Value};

/// The error for a field in the metadata of a claim's template.
pub(crate) const CANNOT_BE_SET: &str = "cannot be set";

/// Names that stand for an optional struct in every built-in type that has a struct or a map of that name.
/// Such a field is set even if it is empty, as `emptyDir: {}` and `labelSelector: {}` are.
static OPTIONAL_STRUCTS: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let schema = crate::field_table::schema();
    let fields = || schema.iter().flat_map(|(_, of)| &of.fields);
    let is_optional = |field: &api::schema::Field| field.pointer && matches!(field.shape, Shape::Struct(_));
    let mut names: HashSet<String> =
        fields().filter(|(_, field)| is_optional(field)).map(|(name, _)| name.clone()).collect();
    for (name, field) in fields() {
        if matches!(field.shape, Shape::Struct(_) | Shape::Map(_)) && !is_optional(field) {
            names.remove(name);
        }
    }
    names
});

/// Whether a value is absent, or what Go leaves out: equal as upstream's
/// semantic comparison sees it.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_empty),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Equality in which an absent, null or empty list or map are the same.
pub(crate) fn same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            let same_field = |key: &String| {
                let (one, other) = (one.field(key), other.field(key));
                same(one, other) && (one.is_object() == other.is_object() || !OPTIONAL_STRUCTS.contains(key))
            };
            one.keys().chain(other.keys().filter(|key| !one.contains_key(*key))).all(same_field)
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        (one, other) if is_empty(one) && is_empty(other) => true,
        (one, other) => one == other,
    }
}

/// The object at a field, made where it is absent.
pub(crate) fn object_at<'a>(
    map: &'a mut Map<String, Value>,
    name: &str,
) -> Option<&'a mut Map<String, Value>> {
    let value = map.entry(name.to_owned()).or_insert(Value::Null);
    if value.is_null() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut()
}

/// The object at a field, where there is one.
pub(crate) fn object_in<'a>(
    map: &'a mut Map<String, Value>,
    name: &str,
) -> Option<&'a mut Map<String, Value>> {
    map.get_mut(name)?.as_object_mut()
}

/// The objects of a list, to change.
pub(crate) fn objects_in<'a>(
    map: &'a mut Map<String, Value>,
    name: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    map.get_mut(name).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Sets a field that is absent or null.
pub(crate) fn default_to(map: &mut Map<String, Value>, name: &str, value: impl Into<Value>) {
    let at = map.entry(name.to_owned()).or_insert(Value::Null);
    if at.is_null() {
        *at = value.into();
    }
}

/// Sets a text that is absent or empty.
pub(crate) fn default_text(map: &mut Map<String, Value>, name: &str, value: &str) {
    if map.text(name).is_empty() {
        map.insert(name.to_owned(), value.into());
    }
}

/// Sets a number that is absent or zero.
pub(crate) fn default_number(map: &mut Map<String, Value>, name: &str, value: i64) {
    if map.int(name).unwrap_or_default() == 0 {
        map.insert(name.to_owned(), value.into());
    }
}

/// Equality of decoded values, in which an empty struct differs from an absent one: `selector: {}`
/// selects everything, and no selector selects nothing. An empty list still equals an absent one.
pub(crate) fn identical(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Object(left), Value::Object(right)) => {
            let only_right = right.keys().filter(|key| !left.contains_key(*key));
            left.keys().chain(only_right).all(|key| identical(left.field(key), right.field(key)))
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| identical(left, right))
        }
        (Value::Null, Value::Array(items)) | (Value::Array(items), Value::Null) => items.is_empty(),
        _ => left == right,
    }
}
