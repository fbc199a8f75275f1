//! What apiextensions-apiserver checks beside the OpenAPI schema: embedded resources, the uniqueness
//! of sets and list maps, and the fields of the scale subresource.

use std::collections::HashMap;

use api::field::shortened;
use api::json::Fields;
use api::schema::ListType;
use api::schema::structural::Structural;
use api::{ErrorList, Path, names};
use serde_json::{Map, Value};

use crate::descriptor::ScalePaths;
use crate::metadata;
use crate::report::Report;

/// The errors of all embedded resources below the root of an object.
pub(in crate::custom) fn embedded_resources(object: &Map<String, Value>, schema: &Structural) -> ErrorList {
    let mut errors = ErrorList::new();
    visit_members(object, schema, &Path::ROOT, &mut |value, schema, path| {
        embedded_resource(value, schema, path, &mut errors);
    });
    errors
}

/// The errors of the embedded resources in a default, which may be one itself.
pub(in crate::custom) fn embedded_in_default(
    default: &Value,
    schema: &Structural,
    path: &Path<'_>,
) -> ErrorList {
    let mut errors = ErrorList::new();
    visit(default, schema, path, &mut |value, schema, path| {
        embedded_resource(value, schema, path, &mut errors)
    });
    errors
}

/// The duplicates in all lists of type `set` or `map`.
pub(in crate::custom) fn list_types(object: &Map<String, Value>, schema: &Structural) -> ErrorList {
    let mut errors = ErrorList::new();
    visit_members(object, schema, &Path::ROOT, &mut |value, schema, path| match (value, &schema.list_type) {
        (Value::Array(items), ListType::Set) => duplicates(items.iter(), path, &mut errors),
        (Value::Array(items), ListType::Map(keys)) => list_map(items, keys, path, &mut errors),
        _ => {}
    });
    errors
}

/// The errors of the fields that a Scale shows. A write to the status does not check the spec's replicas.
pub(in crate::custom) fn scale(
    object: &Map<String, Value>,
    paths: &ScalePaths,
    checks_spec: bool,
) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut report = |steps: &[String], value: Value, detail: String| {
        errors.invalid(&Path::new(&format!(".{}", steps.join("."))), value, detail);
    };
    for steps in [&paths.spec_replicas, &paths.status_replicas].into_iter().skip(usize::from(!checks_spec)) {
        match nested_field(object, steps, "int64").map(|found| found.and_then(Value::as_i64)) {
            Err(why) => report(steps, 0.into(), why),
            Ok(Some(replicas @ ..0)) => {
                report(steps, replicas.into(), "should be a non-negative integer".to_owned())
            }
            Ok(Some(replicas)) if replicas > i32::MAX.into() => {
                report(steps, replicas.into(), format!("should be less than or equal to {}", i32::MAX));
            }
            Ok(_) => {}
        }
    }
    if let Err(why) = nested_field(object, &paths.selector, "string") {
        report(&paths.selector, "".into(), why);
    }
    errors
}

type Visitor<'v> = dyn FnMut(&Value, &Structural, &Path<'_>) + 'v;

fn visit(value: &Value, schema: &Structural, path: &Path<'_>, visitor: &mut Visitor<'_>) {
    visitor(value, schema, path);
    match (value, &schema.items) {
        (Value::Object(map), _) => visit_members(map, schema, path, visitor),
        (Value::Array(items), Some(item_schema)) => {
            for (index, item) in items.iter().enumerate() {
                visit(item, item_schema, &path.index(index), visitor);
            }
        }
        _ => {}
    }
}

fn visit_members(map: &Map<String, Value>, schema: &Structural, path: &Path<'_>, visitor: &mut Visitor<'_>) {
    for (key, value) in map {
        if let Some(property) = schema.properties.get(key) {
            visit(value, property, &path.child(shortened(key)), visitor);
        } else if let Some(Some(additional)) = &schema.additional {
            visit(value, additional, &path.key(key), visitor);
        }
    }
}

fn embedded_resource(resource: &Value, schema: &Structural, path: &Path<'_>, errors: &mut ErrorList) {
    if !schema.is_embedded || !resource.is_object() {
        return;
    }
    for field in ["apiVersion", "kind"] {
        let path = path.child(field);
        match resource.get(field) {
            None => errors.required(&path, ""),
            Some(Value::String(text)) => {
                errors.invalid_all(&path, text, type_meta_error(field, text).into_iter().collect())
            }
            Some(other) => errors.invalid(&path, other.clone(), "must be a string"),
        }
    }
    let (meta, path) = (resource.field("metadata"), path.child("metadata"));
    for (field, is_prefix) in [("generateName", true), ("name", false)] {
        errors.invalid_all(
            &path.child(field),
            meta.text(field),
            names::path_segment(meta.text(field), is_prefix),
        );
    }
    let namespace = meta.text("namespace");
    if !namespace.is_empty() {
        errors.invalid_all(&path.child("namespace"), namespace, names::dns_label(namespace, false));
    }
    errors.not_negative(meta, "generation", &path);
    metadata::common(meta, &path, errors);
    metadata::finalizers(meta, &path.child("finalizers"), errors);
}

fn type_meta_error(field: &str, text: &str) -> Option<String> {
    if text.is_empty() {
        return Some("must not be empty".to_owned());
    }
    if field == "apiVersion" {
        return (text.matches('/').count() > 1).then(|| format!("unexpected GroupVersion string: {text}"));
    }
    let wrong = names::dns1035_label(&text.to_lowercase(), false);
    (!wrong.is_empty())
        .then(|| format!("may have mixed case, but should otherwise match: {}", wrong.join(",")))
}

fn list_map(items: &[Value], keys: &[String], path: &Path<'_>, errors: &mut ErrorList) {
    if let Some(index) = items.iter().position(|item| !item.is_object() && !item.is_null()) {
        let detail = "must be an object for an array of list-type map";
        return errors.invalid(&path.index(index), items[index].clone(), detail);
    }
    let key_of =
        |item: &Value| keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone()))).collect();
    duplicates(items.iter().map(key_of).collect::<Vec<Value>>().iter(), path, errors);
}

/// Reports the second occurrence of each value.
fn duplicates<'v>(values: impl Iterator<Item = &'v Value>, path: &Path<'_>, errors: &mut ErrorList) {
    let mut counts = HashMap::<&Value, usize>::new();
    for (index, value) in values.enumerate() {
        let count = counts.entry(value).or_default();
        *count += 1;
        if *count == 2 {
            errors.duplicate(&path.index(index), value.clone());
        }
    }
}

/// The value at a path, with the errors of upstream's `unstructured.NestedInt64` and `NestedString`.
fn nested_field<'o>(
    object: &'o Map<String, Value>,
    steps: &[String],
    wanted: &str,
) -> Result<Option<&'o Value>, String> {
    let mut members = object;
    for (index, step) in steps.iter().enumerate() {
        let Some(value) = members.get(step) else { break };
        let (shown, found) = match value {
            Value::Null => ("<nil>".to_owned(), "<nil>"),
            Value::Bool(_) => (value.to_string(), "bool"),
            Value::Number(number) => (value.to_string(), if number.is_i64() { "int64" } else { "float64" }),
            Value::String(text) => (text.clone(), "string"),
            Value::Array(_) => (value.to_string(), "[]interface {}"),
            Value::Object(map) if index + 1 < steps.len() => {
                members = map;
                continue;
            }
            Value::Object(_) => (value.to_string(), "map[string]interface {}"),
        };
        let (end, wanted) = match steps.len() - index {
            1 if found == wanted => return Ok(Some(value)),
            1 => (index, wanted),
            _ if value.is_null() => break,
            _ => (index + 1, "map[string]interface{}"),
        };
        let path = steps[..=end].join(".");
        return Err(format!(".{path} accessor error: {shown} is of the type {found}, expected {wanted}"));
    }
    Ok(None)
}
