//! Whether a schema says of every value what it is, once: only then fields can be pruned
//! and defaulted. Follows `k8s.io/apiextensions-apiserver/pkg/apiserver/schema`.

use api::{ErrorList, Path};
use serde_json::{Value, json};

use crate::report::Report;
use api::json::Fields;

/// Where in a schema a part stands.
#[derive(Clone, Copy, PartialEq)]
enum Level {
    Root,
    Item,
    Field,
}

/// What keeps a schema from being structural, in the order of its texts.
pub(super) fn errors(schema: &Value, path: &Path<'_>) -> ErrorList {
    let mut errors = ErrorList::new();
    invariants(schema, Level::Root, path, &mut errors);
    counterparts(schema, schema, (path, path), &mut errors);
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

fn invariants(schema: &Value, level: Level, path: &Path<'_>, errors: &mut ErrorList) {
    let kind = schema.text("type");
    let items = schema.field("items");
    if items.is_object() {
        invariants(items, Level::Item, &path.child("items"), errors);
    } else if kind == "array" {
        errors.required(&path.child("items"), "must be specified");
    }
    let properties = path.child("properties");
    for (name, of) in schema.entries("properties") {
        invariants(of, Level::Field, &properties.key(name), errors);
    }
    let (additional, at) = (schema.field("additionalProperties"), path.child("additionalProperties"));
    let is_embedded = schema.flag("x-kubernetes-embedded-resource");
    if !additional.is_null() {
        if level == Level::Root {
            errors.forbidden(&at, "must not be used at the root");
        }
        if additional.is_object() {
            invariants(additional, Level::Field, &at, errors);
        }
        if is_embedded {
            errors.forbidden(&at, "must not be used if x-kubernetes-embedded-resource is set");
        }
    }
    let (is_mixed, is_free) =
        (schema.flag("x-kubernetes-int-or-string"), schema.flag("x-kubernetes-preserve-unknown-fields"));
    for field in ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"] {
        if is_mixed && schema.flag(field) {
            errors.invalid(&path.child(field), true, "must be false if x-kubernetes-int-or-string is true");
        }
    }
    rules(schema, is_one_of_both(schema), path, errors);
    if is_embedded && kind != "object" {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        match kind {
            "" => errors.required(&path.child("type"), detail),
            kind => errors.invalid(&path.child("type"), kind, detail),
        }
    } else if kind.is_empty() && !is_mixed && !is_free {
        let detail = match level {
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        errors.required(&path.child("type"), detail);
    }
    if level == Level::Root && !kind.is_empty() && kind != "object" {
        errors.invalid(&path.child("type"), kind, "must be object at the root");
    }
    meta(schema, (level, is_embedded), &properties, errors);
    if is_embedded && !is_free && schema.entries("properties").next().is_none() {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.required(&properties, detail);
    }
}

/// What every resource has is not the schema's to change.
fn meta(schema: &Value, (level, is_embedded): (Level, bool), properties: &Path<'_>, errors: &mut ErrorList) {
    let of = schema.field("properties");
    let is_resource = level == Level::Root || is_embedded;
    for name in ["kind", "apiVersion"] {
        let kind = of.field(name).text("type");
        if is_resource && of.field(name).is_object() && kind != "string" {
            errors.invalid(&properties.key(name).child("type"), kind, "must be string");
        }
    }
    let metadata = of.field("metadata");
    let Some(fields) = metadata.as_object() else { return };
    let at = properties.key("metadata");
    if is_resource && metadata.text("type") != "object" {
        errors.invalid(&at.child("type"), metadata.text("type"), "must be object");
    }
    let says_nothing = |(name, value): (&String, &Value)| match name.as_str() {
        "type" | "default" => true,
        "properties" => value
            .as_object()
            .is_some_and(|all| all.keys().all(|name| name == "name" || name == "generateName")),
        _ => crate::fields::is_empty(value) || *value == false || *value == "",
    };
    if level == Level::Root && !fields.iter().all(says_nothing) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        errors.forbidden(&at, detail);
    }
}

/// Whether `anyOf`, or the first of `allOf`, only says "integer or string".
fn is_one_of_both(schema: &Value) -> (bool, bool) {
    let both = json!([{"type": "integer"}, {"type": "string"}]);
    let first = schema.list("allOf").first();
    (*schema.field("anyOf") == both, first.is_some_and(|first| *first.field("anyOf") == both))
}

/// What restricts values, beside saying what they are.
fn rules(schema: &Value, (skips_any, skips_first): (bool, bool), path: &Path<'_>, errors: &mut ErrorList) {
    for junctor in ["anyOf", "allOf", "oneOf"] {
        if junctor == "anyOf" && skips_any {
            continue;
        }
        let at = path.child(junctor);
        for (index, of) in schema.list(junctor).iter().enumerate() {
            let skips_any = junctor == "allOf" && skips_first && index == 0;
            nested(of, skips_any, &at.index(index), errors);
        }
    }
    nested(schema.field("not"), false, &path.child("not"), errors);
    let pattern = schema.text("pattern");
    if let Err(error) = api::regexp::compile(pattern, api::regexp::SIZE_LIMIT) {
        let detail = format!("must be a valid regular expression, but isn't: {error}: `{pattern}`");
        errors.invalid(&path.child("pattern"), pattern, detail);
    }
}

/// A junctor may restrict values, not say what they are.
fn nested(schema: &Value, skips_any: bool, path: &Path<'_>, errors: &mut ErrorList) {
    if !schema.is_object() {
        return;
    }
    rules(schema, (skips_any, false), path, errors);
    nested(schema.field("items"), false, &path.child("items"), errors);
    let properties = path.child("properties");
    for (name, of) in schema.entries("properties") {
        nested(of, false, &properties.key(name), errors);
    }
    let additional = schema.field("additionalProperties");
    let mut forbid = |field: &str, wanted: &str| {
        errors.forbidden(&path.child(field), format!("must be {wanted} to be structural"));
    };
    if additional.is_object() || *additional == true {
        forbid("additionalProperties", "undefined");
    }
    if schema.has("default") {
        forbid("default", "undefined");
    }
    for field in ["type", "title", "description"] {
        if !schema.text(field).is_empty() {
            forbid(field, "empty");
        }
    }
    for field in [
        "nullable",
        "x-kubernetes-preserve-unknown-fields",
        "x-kubernetes-embedded-resource",
        "x-kubernetes-int-or-string",
    ] {
        if schema.flag(field) {
            forbid(field, "false");
        }
    }
    for field in ["x-kubernetes-list-map-keys", "x-kubernetes-validations"] {
        if !schema.list(field).is_empty() {
            forbid(field, "empty");
        }
    }
    for field in ["x-kubernetes-list-type", "x-kubernetes-map-type"] {
        if schema.has(field) {
            forbid(field, "undefined");
        }
    }
    if schema.field("properties").field("metadata").is_object() {
        errors.forbidden(&properties.key("metadata"), "must not be specified in a nested context");
    }
}

/// What a junctor restricts has to be said outside of it. `at` is where, and from where
/// it is asked for.
fn counterparts(rules: &Value, schema: &Value, at: (&Path<'_>, &Path<'_>), errors: &mut ErrorList) {
    let (place, from) = at;
    if rules.field("not").is_object() {
        nested_counterparts(rules.field("not"), schema, (place, &from.child("not")), errors);
    }
    for junctor in ["allOf", "anyOf", "oneOf"] {
        let from = from.child(junctor);
        for (index, of) in rules.list(junctor).iter().enumerate() {
            nested_counterparts(of, schema, (place, &from.index(index)), errors);
        }
    }
}

fn nested_counterparts(rules: &Value, schema: &Value, at: (&Path<'_>, &Path<'_>), errors: &mut ErrorList) {
    let (place, from) = at;
    if !schema.is_object() {
        return errors.required(place, &format!("because it is defined in {from}"));
    }
    counterparts(rules, schema, at, errors);
    if rules.field("items").is_object() {
        let at = (&place.child("items"), &from.child("items"));
        nested_counterparts(rules.field("items"), schema.field("items"), at, errors);
    }
    let (place, from) = (place.child("properties"), from.child("properties"));
    for (name, of) in rules.entries("properties") {
        let at = (&place.key(name), &from.key(name));
        nested_counterparts(of, schema.field("properties").field(name), at, errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_pattern_is_reported_once() {
        let found = errors(&json!({"type": "object", "pattern": "+("}), &Path::new("schema"));
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].detail.matches("error parsing regexp").count(), 1);
    }
}
