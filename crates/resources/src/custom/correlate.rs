//! Finds a value's old counterpart, for ratcheting and `oldSelf`, as upstream's `CorrelatedObject` does.

use std::collections::BTreeMap;

use api::schema::ListType;
use api::schema::structural::Structural;
use serde_json::{Value, json};

use super::prune::member_schema;

/// The key of an item in a list of type `map`, if it has all its key fields.
pub(super) fn key_of(list: &Structural, item: &Value) -> Option<String> {
    let ListType::Map(keys) = &list.list_type else { return None };
    let values: Vec<&Value> = keys.iter().map(|key| item.get(key)).collect::<Option<_>>()?;
    Some(json!(values).to_string())
}

/// The old items by key. The first of several with one key counts.
pub(super) fn olds_by_key<'o>(list: &Structural, old: Option<&'o Value>) -> BTreeMap<String, &'o Value> {
    let items = old.and_then(Value::as_array).into_iter().flatten().rev();
    items.filter_map(|item| Some((key_of(list, item)?, item))).collect()
}

/// Whether errors about a value are ratcheted. The order of a list of type `map` does not count,
/// and a field without a schema counts as changed.
pub(super) fn is_unchanged(new: &Value, old: &Value, schema: &Structural) -> bool {
    match (new, old, &schema.list_type, &schema.items) {
        (Value::Object(new), Value::Object(old), ..) => {
            new.len() == old.len()
                && new.iter().zip(old).all(|((key, new), (old_key, old))| {
                    key == old_key
                        && member_schema(schema, key).is_some_and(|member| is_unchanged(new, old, member))
                })
        }
        (Value::Array(items), Value::Array(old_items), ListType::Map(_), Some(item_schema)) => {
            if items.len() != old_items.len() {
                return false;
            }
            let olds = olds_by_key(schema, Some(old));
            items.iter().all(|item| {
                let old = key_of(schema, item).and_then(|key| olds.get(&key));
                old.is_some_and(|old| is_unchanged(item, old, item_schema))
            })
        }
        _ => new == old,
    }
}
