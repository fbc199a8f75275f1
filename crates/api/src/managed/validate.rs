//! The check of an applied configuration against its schema, with structured-merge-diff's messages.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::atom::{Atom, Place, list_element};
use super::set::shown;
use crate::Object;
use crate::field::shortened;
use crate::schema::{Schema, Shape, StructId};

const MAX_ERRORS: usize = 100;

/// Checks that a configuration has only declared fields, values of their types, and list items that
/// can be told apart. A null is valid for every type.
///
/// # Errors
/// The validation errors, each with its field path.
pub fn validate_config(schema: &Schema, root: StructId, config: &Object) -> Result<(), String> {
    let mut check = Check { schema, path: Vec::new(), errors: Vec::new() };
    check.entries(Place::of(&Shape::Struct(root)), config.as_map());
    match check.errors.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        several => Err(format!("errors:\n  {}", several.join("\n  "))),
    }
}

enum Step<'a> {
    Field(&'a str),
    Index(usize),
    Element(String),
}

struct Check<'a> {
    schema: &'a Schema,
    path: Vec<Step<'a>>,
    errors: Vec<String>,
}

impl<'a> Check<'a> {
    fn below(&mut self, step: Step<'a>, place: Place<'_>, value: &'a Value) {
        self.path.push(step);
        match (place.shape, value) {
            (_, Value::Null) | (Shape::Any | Shape::Fields, _) => {}
            (Shape::Struct(_) | Shape::Map(_), Value::Object(entries)) => self.entries(place, entries),
            (Shape::List(of), Value::Array(items)) => self.items(place, of, items),
            (shape, value) => {
                if let Some(expected) = mismatch(shape, value) {
                    self.report(|| format!("expected {expected}, got {}", shortened(&value.to_string())));
                }
            }
        }
        self.path.pop();
    }

    fn entries(&mut self, place: Place<'_>, entries: &'a Map<String, Value>) {
        let atom = place.granular(self.schema);
        let is_closed = matches!(place.shape, Shape::Struct(id) if !self.schema.is_open(*id));
        for (name, value) in entries {
            if is_closed && matches!(atom, Atom::Struct(of) if !of.fields.contains_key(name)) {
                self.path.push(Step::Field(name));
                self.report(|| "field not declared in schema".to_owned());
                self.path.pop();
                return;
            }
            self.below(Step::Field(name), atom.entry(name), value);
        }
    }

    fn items(&mut self, place: Place<'_>, of: &Shape, items: &'a [Value]) {
        let atom = place.granular(self.schema);
        let mut seen = HashSet::new();
        for (index, item) in items.iter().enumerate() {
            if matches!(atom, Atom::Leaf) {
                self.below(Step::Index(index), Place::of(of), item);
                continue;
            }
            let element = match list_element(self.schema, atom.keys(), item) {
                Ok(element) => element,
                Err(why) => return self.report(|| format!("element {index}: {why}")),
            };
            if !seen.insert(element.clone()) {
                self.report(|| format!("duplicate entries for key {}", shortened(&shown(&element))));
            }
            self.below(Step::Element(element), Place::of(of), item);
        }
    }

    fn report(&mut self, message: impl FnOnce() -> String) {
        if self.errors.len() == MAX_ERRORS {
            return;
        }
        let steps = self.path.iter().map(|step| match step {
            Step::Field(name) => format!(".{}", shortened(name)),
            Step::Index(index) => format!("[{index}]"),
            Step::Element(element) => shortened(&shown(element)).to_string(),
        });
        self.errors.push(format!("{}: {}", steps.collect::<String>(), message()));
    }
}

/// The type that was expected, if the value is of another.
fn mismatch(shape: &Shape, value: &Value) -> Option<&'static str> {
    let (expected, fits) = match shape {
        Shape::Struct(_) | Shape::Map(_) => ("map", false),
        Shape::List(_) => ("list", false),
        Shape::String | Shape::Bytes | Shape::Duration => ("string", value.is_string()),
        Shape::Bool => ("boolean", value.is_boolean()),
        Shape::Int32 | Shape::Int64 | Shape::Float => ("numeric (int or float)", value.is_number()),
        _ => ("any scalar", !value.is_object() && !value.is_array()),
    };
    (!fits).then_some(expected)
}
