//! Data that release 0.2 stored below `additionalProperties: true`.
//!
//! Upstream prunes every object below such a key to `{}`, and so does a request here. What is already
//! stored must outlast that: a write keeps each stored value that it has changed only by this pruning.

use std::collections::HashMap;

use api::Object;
use api::schema::structural::Structural;
use serde_json::{Map, Value};

use super::prune::prune_request;

/// Puts back into `new` what pruning has taken from the values of `old`.
pub(super) fn restore(new: &mut Object, old: &Object, schema: &Structural) {
    let mut pruned = old.clone();
    if prune_request(pruned.as_map_mut(), schema).is_ok_and(|unknown| !unknown.is_empty()) {
        members(new.as_map_mut(), pruned.as_map(), old.as_map());
    }
}

fn members(new: &mut Map<String, Value>, pruned: &Map<String, Value>, old: &Map<String, Value>) {
    for (key, new) in new {
        if let Some((pruned, old)) = pruned.get(key).zip(old.get(key)) {
            value(new, pruned, old);
        }
    }
}

fn value(new: &mut Value, pruned: &Value, old: &Value) {
    match (new, pruned, old) {
        (new, ..) if new == pruned => old.clone_into(new),
        (Value::Object(new), Value::Object(pruned), Value::Object(old)) => members(new, pruned, old),
        (Value::Array(new), Value::Array(pruned), Value::Array(old)) => {
            // Items that have only moved are found by their value, in order; the others by their index.
            let mut unchanged: HashMap<&Value, Vec<&Value>> = HashMap::new();
            for (pruned, old) in pruned.iter().zip(old).rev() {
                unchanged.entry(pruned).or_default().push(old);
            }
            let has_same_length = new.len() == old.len();
            for (index, item) in new.iter_mut().enumerate() {
                match unchanged.get_mut(&*item).and_then(Vec::pop) {
                    Some(old) => old.clone_into(item),
                    None if has_same_length => value(item, &pruned[index], &old[index]),
                    None => {}
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::custom::prune::prune_stored;

    #[test]
    fn a_write_keeps_what_an_earlier_release_stored() {
        let free = json!({"type": "object", "additionalProperties": true});
        let item = json!({"type": "object", "properties": {"name": {"type": "string"}, "cfg": free}});
        let schema = Structural::read(
            &json!({"type": "object", "properties": {"items": {"type": "array", "items": item}}}),
        );
        let item = |name: &str| json!({"name": name, "cfg": {"db": {"host": name}, "n": 1}});
        let object = |items: Value| Object::from_value(json!({"items": items})).unwrap();
        let mut old = object(json!([item("a"), item("b")]));
        prune_stored(old.as_map_mut(), &schema);
        let edited = json!({"name": "a", "cfg": {"db": {"host": "a"}, "n": 2}});
        for (sent, stored) in [
            (json!([item("a"), item("b")]), json!([item("a"), item("b")])),
            (json!([item("b")]), json!([item("b")])),
            (json!([edited, {"name": "b", "cfg": {}}]), json!([edited, {"name": "b", "cfg": {}}])),
            (
                json!([item("c"), item("b"), item("a")]),
                json!([{"name": "c", "cfg": {"db": {}, "n": 1}}, item("b"), item("a")]),
            ),
        ] {
            let mut new = object(sent);
            prune_request(new.as_map_mut(), &schema).unwrap();
            restore(&mut new, &old, &schema);
            assert_eq!(new, object(stored));
        }
    }
}
