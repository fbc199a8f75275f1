//! Defaulting of custom resources, following apiextensions-apiserver's `schema/defaulting`.

use api::schema::structural::Structural;
use serde_json::{Map, Value};

use super::prune::{member_schema, prune_default, repair_metadata};

/// Sets the defaults of missing fields, and of nulls that are not `nullable`.
pub(super) fn fill(map: &mut Map<String, Value>, schema: &Structural) {
    for (name, property) in &schema.properties {
        if let Some(default) = property.default.as_ref().filter(|_| !map.contains_key(name)) {
            map.insert(name.clone(), default.clone());
        }
    }
    for (key, value) in map.iter_mut() {
        let Some(member) = member_schema(schema, key) else { continue };
        fill_value(value, member);
        // Only here may a default have unknown fields.
        if let (true, "metadata", Value::Object(metadata)) = (schema.is_embedded, key.as_str(), value) {
            repair_metadata(metadata);
        }
    }
}

/// Prunes every default of a schema by that schema. Those of `additionalProperties` were never validated.
pub(super) fn prune_defaults(schema: &mut Structural) {
    if let Some(mut default) = schema.default.take() {
        prune_default(&mut default, schema);
        schema.default = Some(default);
    }
    let is_embedded = schema.is_embedded;
    let properties = schema.properties.iter_mut().filter(|(name, _)| !(is_embedded && *name == "metadata"));
    let elements = schema.items.iter_mut().chain(schema.additional.iter_mut().flatten());
    properties.map(|(_, property)| property).chain(elements).for_each(|child| prune_defaults(child));
}

fn fill_value(value: &mut Value, schema: &Structural) {
    if let Some(default) = schema.default.as_ref().filter(|_| value.is_null() && !schema.is_nullable) {
        value.clone_from(default);
    }
    match (value, &schema.items) {
        (Value::Object(map), _) => fill(map, schema),
        (Value::Array(items), Some(item_schema)) => {
            items.iter_mut().for_each(|item| fill_value(item, item_schema))
        }
        _ => {}
    }
}
