//! Every list and map of the catalogue, and objects in which one of them is long.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use api::Object;
use api::schema::{ListType, Schema, Shape, StructId};
use resources::{Catalogue, Descriptor};
use serde_json::{Value, json};
use testkit::extremes::Case;

/// No limit of a field lies among the integers that follow. If one did, as a weight's 100 or a mode's 511
/// would, only the longer collection would pay for its errors.
const FIRST_INTEGER: usize = 10_001;

/// A list or map of a kind.
pub(crate) struct Collection {
    pub(crate) kind: Arc<Descriptor>,
    /// Its JSON pointer.
    pub(crate) pointer: String,
    /// The struct that has it as a field.
    parent: StructId,
}

/// How a collection is filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filling {
    Distinct,
    /// One item, repeated.
    Identical,
    /// Distinct items, in the other collections of the same struct too.
    WithSiblings,
}

/// Each collection of each struct, in the first kind that has it, and again in Pods.
pub(crate) fn collections() -> Vec<Collection> {
    let mut walk = Walk::default();
    let catalogue = Catalogue::built_in();
    for kind in catalogue.iter().filter(|kind| kind.is_stored()).chain([&custom_kind()]) {
        walk.shape(kind, &Shape::Struct(kind.shape.1), "");
    }
    walk.found
}

fn custom_kind() -> Arc<Descriptor> {
    let text = json!({"type": "string"});
    let item = json!({"type": "object", "required": ["name"], "properties": {"name": text, "value": text}});
    let spec = json!({"type": "object", "properties": {
        "atomic": {"type": "array", "items": item},
        "keyed": {"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
        "map": {"type": "object", "additionalProperties": text},
        "set": {"type": "array", "items": text, "x-kubernetes-list-type": "set"},
    }});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let names =
        json!({"plural": "customs", "singular": "custom", "kind": "Custom", "listKind": "CustomList"});
    let definition = json!({"metadata": {"name": "customs.example.com"}, "status": {"acceptedNames": names}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": names,
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    }});
    let kinds = resources::custom::descriptors(&Object::from_value(definition).expect("an object"));
    Arc::new(kinds.expect("a valid CRD").remove(0))
}

#[derive(Default)]
struct Walk {
    seen: HashSet<(String, bool)>,
    found: Vec<Collection>,
}

impl Walk {
    fn shape(&mut self, kind: &Arc<Descriptor>, shape: &Shape, pointer: &str) {
        match shape {
            Shape::Struct(id) => {
                let parent = kind.shape.0.get(*id);
                if !self.seen.insert((parent.name.clone(), kind.kind == "Pod")) {
                    return;
                }
                for (name, field) in &parent.fields {
                    let pointer = format!("{pointer}/{name}");
                    self.shape(kind, &field.shape, &pointer);
                    if is_collection(&field.shape) {
                        self.found.push(Collection { kind: Arc::clone(kind), pointer, parent: *id });
                    }
                }
            }
            Shape::List(item) => self.shape(kind, item, &format!("{pointer}/0")),
            Shape::Map(entry) => self.shape(kind, entry, &format!("{pointer}/key")),
            _ => {}
        }
    }
}

impl Collection {
    /// Whether a strategic merge patch can name its items.
    pub(crate) fn has_merge_key(&self) -> bool {
        let field = self.kind.shape.0.get(self.parent).fields.get(self.split().1);
        field.is_some_and(|field| field.patch.merge_key.is_some())
    }

    /// The pointer of its parent, and its name there.
    pub(crate) fn split(&self) -> (&str, &str) {
        self.pointer.rsplit_once('/').expect("a JSON pointer")
    }

    /// An object in which it has the items with these numbers.
    pub(crate) fn object(&self, filling: Filling, numbers: &Range<usize>) -> Value {
        let case = Case { kind: Arc::clone(&self.kind), field: self.pointer.clone(), value: Value::Null };
        let mut object = case.object("long");
        let (schema, (parent, own)) = (&*self.kind.shape.0, self.split());
        let parent = object.pointer_mut(parent).expect("the case has made it");
        for (name, field) in &schema.get(self.parent).fields {
            if name != own && filling != Filling::WithSiblings {
                continue;
            }
            let nth =
                |of: &Shape, number| item(schema, of, if filling == Filling::Identical { 0 } else { number });
            parent[name] = match &field.shape {
                Shape::List(of) => numbers.clone().map(|number| nth(of, number)).collect(),
                Shape::Map(of) => numbers.clone().map(|number| (text(number), nth(of, number))).collect(),
                _ => continue,
            };
        }
        add_keys(schema, &Shape::Struct(self.kind.shape.1), &mut object);
        object
    }
}

/// Gives the first item of each list its merge keys, so that patches reach what is below it.
fn add_keys(schema: &Schema, shape: &Shape, value: &mut Value) {
    let Shape::Struct(id) = shape else { return };
    for (name, field) in &schema.get(*id).fields {
        let Some(value) = value.get_mut(name) else { continue };
        let Shape::List(of) = &field.shape else {
            add_keys(schema, &field.shape, value);
            continue;
        };
        let Some(first) = value.get_mut(0).filter(|first| first.is_object()) else { continue };
        let map_keys = if let ListType::Map(keys) = &field.list_type { keys.as_slice() } else { &[] };
        let sample = item(schema, of, 0);
        for key in map_keys.iter().chain(&field.patch.merge_key) {
            if first[key].is_null() {
                first[key] = sample[key].clone();
            }
        }
        add_keys(schema, of, first);
    }
}

const fn is_collection(shape: &Shape) -> bool {
    matches!(shape, Shape::List(_) | Shape::Map(_))
}

/// All have the same length: strings of different lengths are unequal without a comparison.
fn text(number: usize) -> String {
    format!("v{number:05}")
}

/// A value that differs from those of other numbers. A struct gets all its scalar fields.
fn item(schema: &Schema, shape: &Shape, number: usize) -> Value {
    match shape {
        Shape::String => text(number).into(),
        Shape::Int32 | Shape::Int64 | Shape::Float | Shape::IntOrString => (FIRST_INTEGER + number).into(),
        Shape::Quantity => (number + 1).to_string().into(),
        Shape::Bool => true.into(),
        Shape::Bytes => "AAAA".into(),
        Shape::Duration => "1s".into(),
        Shape::Time | Shape::MicroTime => "2026-01-01T00:00:00.000000Z".into(),
        Shape::Any | Shape::Fields | Shape::Map(_) => json!({}),
        Shape::List(of) => Value::Array(vec![item(schema, of, number)]),
        Shape::Struct(id) if schema.get(*id).short_name() == "ManagedFieldsEntry" => json!({
            "manager": text(number), "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:labels": {format!("f:{}", text(number)): {}}}},
        }),
        Shape::Struct(id) => {
            let is_scalar =
                |shape: &Shape| !is_collection(shape) && !matches!(shape, Shape::Struct(_) | Shape::Any);
            let scalars = schema.get(*id).fields.iter().filter(|(_, field)| is_scalar(&field.shape));
            scalars.map(|(name, field)| (name.clone(), item(schema, &field.shape, number))).collect()
        }
    }
}
