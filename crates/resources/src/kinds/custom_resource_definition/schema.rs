//! What the schema of a version may say, and of its rules which are cheap enough.

use std::collections::HashSet;

use api::{ErrorList, Path};
use serde_json::{Value, json};

use super::expressions::{self, Total};
use super::{internal, structural};
use crate::custom;
use crate::report::Report;
use api::json::Fields;
use api::schema::structural::Structural;

/// The deepest schema: deeper ones are refused before anything walks through them.
const MAX_DEPTH: usize = 100;
const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
/// What a root may say where the status has a schema of its own.
const AT_ROOT: [&str; 22] = [
    "Description",
    "Type",
    "Format",
    "Title",
    "Maximum",
    "ExclusiveMaximum",
    "Minimum",
    "ExclusiveMinimum",
    "MaxLength",
    "MinLength",
    "Pattern",
    "MaxItems",
    "MinItems",
    "UniqueItems",
    "MultipleOf",
    "Required",
    "Items",
    "Properties",
    "ExternalDocs",
    "Example",
    "XPreserveUnknownFields",
    "XValidations",
];

/// Rules for the `schema` of a version, or of all.
pub(super) fn validation(of: &Value, has_status: bool, path: &Path<'_>, errors: &mut ErrorList) {
    let (schema, path) = (of.field("openAPIV3Schema"), path.child("openAPIV3Schema"));
    if !schema.is_object() {
        return;
    }
    if is_deeper_than(schema, MAX_DEPTH) {
        return errors.forbidden(&path, "the schema nests too deeply");
    }
    let mut found = ErrorList::new();
    if has_status {
        root_with_status(schema, &path, &mut found);
    }
    if schema.flag("nullable") {
        found.forbidden(&path.child("nullable"), "nullable cannot be true at the root");
    }
    let unsupported = unsupported(schema);
    let mut is_sound = unsupported.is_none();
    if is_sound {
        let mut wrong = structural::errors(schema, &path);
        if wrong.is_empty() {
            defaults(schema, &[], true, &path, &mut wrong);
        }
        is_sound = wrong.is_empty();
        found.extend(wrong);
    }
    let mut walk = Walk { schema: ErrorList::new(), rules: ErrorList::new(), total: Total::default() };
    let root = Node { is_root: true, rules_apply: is_sound, times: Some(1), ..Node::default() };
    walk.node(schema, &root, &path);
    found.extend(walk.schema);
    found.extend(walk.rules);
    if let Some(why) = unsupported.filter(|_| found.is_empty()) {
        found.invalid(&path, "", why);
    }
    walk.total.report(&path, &mut found);
    errors.extend(found);
}

fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let Some(below) = levels.checked_sub(1) else { return true };
    let is_schema = |value: &Value| value.is_object() && is_deeper_than(value, below);
    ["items", "additionalProperties", "additionalItems", "not"]
        .iter()
        .any(|name| is_schema(value.field(name)))
        || ["allOf", "anyOf", "oneOf", "items"].iter().any(|name| value.list(name).iter().any(is_schema))
        || ["properties", "patternProperties", "definitions", "dependencies"]
            .iter()
            .any(|name| value.entries(name).any(|(_, value)| is_schema(value)))
}

/// The status is checked by its own part of the schema: nothing else may be said of it.
fn root_with_status(schema: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    for field in internal::set_fields(schema) {
        if field == "Type" {
            if schema.text("type") != "object" {
                let detail = "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
                return errors.invalid(&path.child("type"), schema.text("type"), detail);
            }
        } else if !AT_ROOT.contains(&field) {
            let detail = format!(
                "only [{}] fields are allowed at the root of the schema if the status subresource is enabled",
                AT_ROOT.join(" ")
            );
            return errors.invalid_shown(path, &internal::schema(schema), &detail);
        }
    }
}

/// What no structural schema can be made of.
fn unsupported(schema: &Value) -> Option<String> {
    for (field, shown) in [
        ("id", "id"),
        ("$schema", "schema"),
        ("$ref", "$ref"),
        ("patternProperties", "patternProperties"),
        ("dependencies", "dependencies"),
        ("additionalItems", "additionalItems"),
        ("definitions", "definitions"),
    ] {
        let is_set = match schema.field(field) {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Object(map) => !map.is_empty() || field == "additionalItems",
            _ => true,
        };
        if is_set {
            return Some(format!("OpenAPIV3Schema '{shown}' is not supported"));
        }
    }
    if *schema.field("x-kubernetes-preserve-unknown-fields") == false {
        let why = "internal error: 'x-kubernetes-preserve-unknown-fields' must be true or undefined";
        return Some(why.to_owned());
    }
    if schema.field("items").is_array() {
        return Some("OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned());
    }
    parts(schema).find_map(unsupported)
}

/// The schemas right below a schema.
fn parts(schema: &Value) -> impl Iterator<Item = &Value> {
    let one = ["items", "additionalProperties", "not"].map(|name| schema.field(name));
    let several = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|name| schema.list(name));
    let named = schema.entries("properties").map(|(_, of)| of);
    one.into_iter().chain(several).chain(named).filter(|of| of.is_object())
}

/// Whether a version's schema has defaults.
pub(super) fn has_defaults(version: &Value) -> bool {
    fn any(schema: &Value) -> bool {
        schema.has("default") || parts(schema).any(any)
    }
    any(version.below(&["schema", "openAPIV3Schema"]))
}

/// The formats in a definition that are not known, and so not checked.
pub(super) fn unknown_formats(spec: &Value) -> Vec<String> {
    fn collect(schema: &Value, found: &mut Vec<String>) {
        let format = schema.text("format");
        let is_known = match schema.text("type") {
            _ if format.is_empty() => true,
            "" | "string" => api::schema::format::is_known(format),
            "integer" => matches!(format, "int32" | "int64"),
            "number" => matches!(format, "float" | "double"),
            _ => false,
        };
        if !is_known {
            found.push(format.to_owned());
        }
        for part in parts(schema) {
            collect(part, found);
        }
    }
    let mut found = Vec::new();
    let schemas: Vec<&Value> =
        spec.list("versions").iter().map(|version| version.below(&["schema", "openAPIV3Schema"])).collect();
    let is_shared = schemas.iter().all(|one| crate::fields::same(one, schemas[0]));
    for schema in schemas.iter().take(if is_shared { 1 } else { schemas.len() }) {
        collect(schema, &mut found);
    }
    found
}

/// Defaults have to be what the schema allows, and nothing more. Inside the `apiVersion`, `kind` or
/// `metadata` of a resource, `meta_path` leads there from the resource; `None` is a list's item.
fn defaults(
    schema: &Value,
    meta_path: &[Option<&str>],
    is_root: bool,
    path: &Path<'_>,
    errors: &mut ErrorList,
) {
    if let Some(default) = schema.get("default").filter(|default| !default.is_null()) {
        let (path, is_in_meta) = (path.child("default"), !meta_path.is_empty());
        let wrap = |inner: Value, step: &Option<&str>| match step {
            Some(name) => json!({*name: inner}),
            None => json!([inner]),
        };
        let resource = is_in_meta.then(|| meta_path.iter().rev().fold(default.clone(), wrap));
        match resource.and_then(custom::embedded_default_error) {
            Some(why) => {
                errors.invalid(&path, default.clone(), format!("must result in valid metadata: {why}"))
            }
            None => {
                errors.extend(custom::default_errors(default, &Structural::read(schema), is_in_meta, &path))
            }
        }
    }
    let is_resource = is_root || schema.flag("x-kubernetes-embedded-resource");
    let below = |step| match step {
        Some("apiVersion" | "kind" | "metadata") if is_resource => vec![step],
        _ if meta_path.is_empty() => Vec::new(),
        _ => [meta_path, &[step]].concat(),
    };
    if schema.field("items").is_object() {
        defaults(schema.field("items"), &below(None), false, &path.child("items"), errors);
    }
    let properties = path.child("properties");
    for (name, of) in schema.entries("properties") {
        defaults(of, &below(Some(name.as_str())), false, &properties.key(name), errors);
    }
}

/// What is known of the place of a schema in another.
#[derive(Clone, Default)]
struct Node {
    is_root: bool,
    /// Whether its rules are compiled: not in junctors, nor in a schema that is wrong.
    rules_apply: bool,
    /// How many values of it an object can have, if anything limits them.
    times: Option<u64>,
    /// Why there may be no defaults.
    no_defaults: Option<String>,
    is_in_meta: bool,
    /// The outermost part whose values cannot be told apart from one update to the next.
    uncorrelatable: Option<String>,
}

struct Walk {
    schema: ErrorList,
    rules: ErrorList,
    total: Total,
}

impl Walk {
    fn node(&mut self, schema: &Value, at: &Node, path: &Path<'_>) {
        let before = self.schema.len();
        self.words(schema, at, path);
        if schema.flag("uniqueItems") {
            let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.schema.forbidden(&path.child("uniqueItems"), detail);
        }
        self.below(schema, at, path);
        kinds(schema, path, &mut self.schema);
        if schema.text("x-kubernetes-list-type") == "map" {
            keys(schema, path, &mut self.schema);
        }
        items_of_sets(schema, path, &mut self.schema);
        let rules = schema.list("x-kubernetes-validations");
        if rules.is_empty() {
            return;
        }
        let list = path.child("x-kubernetes-validations");
        let structural = Structural::read(schema);
        for (index, rule) in rules.iter().enumerate() {
            expressions::texts(rule, &structural, &list.index(index), &mut self.schema);
        }
        // What is said of a wrong schema's rules would not help.
        if at.rules_apply && self.schema.len() == before {
            let place = expressions::Place {
                is_root: at.is_root,
                times: at.times,
                uncorrelatable: at.uncorrelatable.as_deref(),
            };
            expressions::check(&structural, &place, (&list, &mut self.rules), &mut self.total);
        }
    }

    /// Words of other schema languages, and of this one where they must not stand.
    fn words(&mut self, schema: &Value, at: &Node, path: &Path<'_>) {
        let errors = &mut self.schema;
        let kind = schema.text("type");
        if !kind.is_empty() {
            errors.one_of(&path.child("type"), kind, &TYPES);
        }
        if let Some(why) = at.no_defaults.as_ref().filter(|_| schema.has("default")) {
            errors.forbidden(&path.child("default"), format!("must not be set {why}"));
        }
        for name in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
            let is_set = match schema.field(name) {
                Value::Null => false,
                Value::String(text) => name == "$ref" || !text.is_empty(),
                Value::Object(map) => !map.is_empty() || matches!(name, "additionalItems" | "dependencies"),
                _ => true,
            };
            if is_set {
                errors.forbidden(&path.child(name), format!("{name} is not supported"));
            }
        }
        if kind == "null" {
            let detail = "type cannot be set to null, use nullable as an alternative";
            errors.forbidden(&path.child("type"), detail);
        }
        if schema.field("items").is_array() {
            errors.forbidden(&path.child("items"), "items must be a schema object and not an array");
        }
        if at.is_in_meta && schema.flag("x-kubernetes-embedded-resource") {
            let at = path.child("x-kubernetes-embedded-resource");
            errors.forbidden(&at, "must not be used inside of resource meta");
        }
    }

    fn below(&mut self, schema: &Value, at: &Node, path: &Path<'_>) {
        let times = |limit: &str| Some(at.times?.saturating_mul(schema.int(limit)?.max(0).cast_unsigned()));
        let inner = Node { is_root: false, ..at.clone() };
        let (additional, place) = (schema.field("additionalProperties"), path.child("additionalProperties"));
        let has_properties = schema.entries("properties").next().is_some();
        if !additional.is_null() && has_properties && *additional != true {
            self.schema.forbidden(&place, "additionalProperties and properties are mutual exclusive");
        }
        if additional.is_object() {
            let mut inner = Node { times: times("maxProperties"), ..inner.clone() };
            if at.is_in_meta {
                inner.no_defaults =
                    Some("inside additionalProperties applying to object metadata".to_owned());
            }
            self.node(additional, &inner, &place);
        }
        let properties = path.child("properties");
        for (name, of) in schema.entries("properties") {
            let mut inner = inner.clone();
            let is_resource = at.is_root || schema.flag("x-kubernetes-embedded-resource");
            if is_resource && matches!(name.as_str(), "metadata" | "kind" | "apiVersion") {
                inner.is_in_meta = true;
                if at.is_root {
                    inner.no_defaults = Some(format!("in top-level {name}"));
                }
            }
            self.node(of, &inner, &properties.key(name));
        }
        let plain = Node { rules_apply: false, ..inner.clone() };
        if schema.field("not").is_object() {
            self.node(schema.field("not"), &plain, &path.child("not"));
        }
        for junctor in ["allOf", "oneOf", "anyOf"] {
            let list = path.child(junctor);
            for (index, of) in schema.list(junctor).iter().enumerate() {
                self.node(of, &plain, &list.index(index));
            }
        }
        if schema.field("items").is_object() {
            let mut inner = Node { times: times("maxItems"), ..inner };
            if schema.text("x-kubernetes-list-type") != "map" && inner.uncorrelatable.is_none() {
                inner.uncorrelatable = Some(path.to_string());
            }
            self.node(schema.field("items"), &inner, &path.child("items"));
        }
    }
}

/// How lists and maps are merged has to fit to what they are.
fn kinds(schema: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    const FREE: &str = "x-kubernetes-preserve-unknown-fields";
    if *schema.field(FREE) == false {
        errors.invalid(&path.child(FREE), false, "must be true or undefined");
    }
    let (keys, kind) = (schema.list("x-kubernetes-list-map-keys"), schema.text("type"));
    for (name, wanted, allowed) in [
        ("x-kubernetes-map-type", "object", ["atomic", "granular"].as_slice()),
        ("x-kubernetes-list-type", "array", ["atomic", "set", "map"].as_slice()),
    ] {
        let Some(given) = schema.field(name).as_str() else { continue };
        let detail = format!("must be {wanted} if {name} is specified");
        match kind {
            "" => errors.required(&path.child("type"), &detail),
            kind if kind != wanted => errors.invalid(&path.child("type"), kind, detail),
            _ => {}
        }
        errors.one_of(&path.child(name), given, allowed);
    }
    if !keys.is_empty() {
        let at = path.child("x-kubernetes-list-type");
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        match schema.field("x-kubernetes-list-type").as_str() {
            None => errors.required(&at, detail),
            Some("map") => {}
            Some(other) => errors.invalid(&at, other, detail),
        }
    }
}

/// Elements that are told apart by their keys.
fn keys(schema: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (keys, at) = (schema.list("x-kubernetes-list-map-keys"), path.child("x-kubernetes-list-map-keys"));
    if keys.is_empty() {
        errors.required(&at, "must not be empty if x-kubernetes-list-type is map");
    }
    let (items, items_at) = (schema.field("items"), path.child("items"));
    if items.is_null() {
        return errors.required(&items_at, "must have a schema if x-kubernetes-list-type is map");
    }
    let kind = items.text("type");
    if kind != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        return errors.invalid(&items_at.child("type"), kind, detail);
    }
    let properties = items_at.child("properties");
    let (mut unknown, mut seen) = (0, HashSet::new());
    for key in keys {
        let name = key.as_str().unwrap_or_default();
        let of = items.field("properties").field(name);
        if !of.is_object() {
            unknown += 1;
        } else if matches!(of.text("type"), "array" | "object") {
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.invalid(&properties.key(name).child("type"), kind, detail);
        }
        seen.insert(key);
    }
    let shown = schema.field("x-kubernetes-list-map-keys");
    errors.invalid_times(unknown, &at, shown, "entries must all be names of item properties");
    errors.invalid_times(keys.len() - seen.len(), &at, shown, "must not contain duplicate entries");
}

/// What is in a set is whole, and a key is always there.
fn items_of_sets(schema: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (items, list_type) = (schema.field("items"), schema.text("x-kubernetes-list-type"));
    if !items.is_object() {
        return;
    }
    let at = path.child("items");
    if list_type == "set" && schema.text("type") == "array" {
        let (field, is_whole) = match items.text("type") {
            "array" => {
                ("x-kubernetes-list-type", matches!(items.text("x-kubernetes-list-type"), "" | "atomic"))
            }
            "object" => ("x-kubernetes-map-type", items.text("x-kubernetes-map-type") == "atomic"),
            _ => ("", true),
        };
        if !is_whole {
            let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
            errors.invalid(&at.child(field), items.field("x-kubernetes-list-type").clone(), detail);
        }
    }
    if !matches!(list_type, "set" | "map") {
        return;
    }
    if items.flag("nullable") {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.forbidden(&at.child("nullable"), detail);
    }
    if list_type == "set" {
        return;
    }
    let properties = at.child("properties");
    let required: HashSet<&Value> = items.list("required").iter().collect();
    for key in schema.list("x-kubernetes-list-map-keys") {
        let of = items.field("properties").field(key.as_str().unwrap_or_default());
        let at = properties.key(key.as_str().unwrap_or_default());
        let is_key = "this property is in x-kubernetes-list-map-keys, so it";
        if of.is_object() && !required.contains(key) && !of.has("default") {
            let detail = format!("{is_key} must have a default or be a required property");
            errors.required(&at.child("default"), &detail);
        }
        if of.flag("nullable") {
            errors.forbidden(&at.child("nullable"), format!("{is_key} cannot be nullable"));
        }
    }
}
