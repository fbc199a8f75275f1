//! What the schema does not have is removed, and named.

use api::schema::{TypeMismatch, conform};
use serde_json::{Map, Value};

use crate::tables;
use api::schema::structural::Structural;

/// What was found on the way.
#[derive(Debug, Default)]
pub(super) struct Pruned {
    /// Paths of fields that the schema does not have; they were removed.
    pub(super) unknown: Vec<String>,
    /// The first metadata of an embedded object that is none.
    pub(super) mismatch: Option<TypeMismatch>,
}

/// Removes what metadata never has; gives its paths.
pub(super) fn metadata(map: &mut Map<String, Value>, path: &str) -> Result<Vec<String>, TypeMismatch> {
    let schema = tables::schema();
    let Some(shape) = schema.find("meta/v1.ObjectMeta") else { return Ok(Vec::new()) };
    let found = conform(&schema, shape, map)?;
    Ok(found.unknown.into_iter().map(|field| format!("{path}.{field}")).collect())
}

/// Removes unknown fields of an object below `path`.
pub(super) fn prune(
    map: &mut Map<String, Value>,
    of: &Structural,
    is_resource: bool,
    path: &str,
    found: &mut Pruned,
) {
    let below = |key: &str| {
        let key = api::field::shortened(key);
        if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
    };
    map.retain(|key, value| {
        if is_resource && matches!(key.as_str(), "apiVersion" | "kind" | "metadata") {
            return true;
        }
        let schema = match (of.properties.get(key), &of.additional) {
            (Some(schema), _) => Some(&**schema),
            (None, Some(Some(schema))) => Some(&**schema),
            (None, Some(None)) => return true,
            (None, None) => None,
        };
        match schema {
            Some(schema) => {
                value_below(value, schema, &below(key), found);
                true
            }
            None if of.preserves_unknown => true,
            None => {
                found.unknown.push(below(key));
                false
            }
        }
    });
}

fn value_below(value: &mut Value, of: &Structural, path: &str, found: &mut Pruned) {
    match value {
        Value::Object(map) => {
            if of.is_embedded
                && let Some(Value::Object(inner)) = map.get_mut("metadata")
            {
                match metadata(inner, &format!("{path}.metadata")) {
                    Ok(unknown) => found.unknown.extend(unknown),
                    Err(error) => found.mismatch = found.mismatch.take().or(Some(error)),
                }
            }
            prune(map, of, of.is_embedded, path, found);
        }
        Value::Array(items) => {
            let Some(schema) = &of.items else { return };
            for (index, item) in items.iter_mut().enumerate() {
                value_below(item, schema, &format!("{path}[{index}]"), found);
            }
        }
        _ => {}
    }
}
