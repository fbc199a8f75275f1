//! Custom resources' values and types, as their schema says.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::sync::Arc;

use api::schema::{ListType, Schema, Shape, StructId};
use base64::Engine as _;
use serde_json::{Map, Value as Json};

use super::list_types::ListTypes;
use super::parser::RESERVED;
use super::types::Type;
use super::value::{Key, Value};
use api::schema::structural::{JsonType, Structural};

/// A field's name as an identifier, following upstream's escaping; `None` if it
/// cannot be one.
pub(crate) fn escape(name: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.-/".contains(c);
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) || !name.chars().all(is_plain) {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__"));
    }
    let mut made = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(c) = rest.chars().next() {
        let (taken, put) = match c {
            '_' if rest.starts_with("__") => (2, "underscores"),
            '.' => (1, "dot"),
            '-' => (1, "dash"),
            '/' => (1, "slash"),
            _ => (1, ""),
        };
        if put.is_empty() {
            made.push(c);
        } else {
            // Writing to a string cannot fail.
            let _ = write!(made, "__{put}__");
        }
        rest = &rest[taken..];
    }
    Some(made)
}

/// The type of a schema's values; `None` where expressions do not see them.
pub fn type_of(schema: &Structural, is_resource: bool) -> Option<Type> {
    if schema.is_int_or_string {
        return Some(Type::Dyn);
    }
    Some(match schema.kind? {
        JsonType::Boolean => Type::Bool,
        JsonType::Number => Type::Double,
        JsonType::Integer => Type::Int,
        JsonType::String => match schema.format() {
            "byte" => Type::Bytes,
            "duration" => Type::Duration,
            "date" | "date-time" => Type::Timestamp,
            _ => Type::Text,
        },
        JsonType::Array => {
            let items = schema.items.as_ref()?;
            Type::list(type_of(items, items.is_embedded)?)
        }
        JsonType::Object => match &schema.additional {
            Some(Some(of)) => Type::map(Type::Text, type_of(of, of.is_embedded)?),
            _ => {
                let fields = schema
                    .properties
                    .iter()
                    .filter_map(|(name, of)| Some((escape(name)?, type_of(of, of.is_embedded)?)));
                let mut fields: BTreeMap<String, Type> = fields.collect();
                if is_resource {
                    fields.insert("apiVersion".to_owned(), Type::Text);
                    fields.insert("kind".to_owned(), Type::Text);
                    let of = |name: &str| (name.to_owned(), Type::Text);
                    fields.insert("metadata".to_owned(), Type::object([of("name"), of("generateName")]));
                }
                Type::Object(Arc::new(fields))
            }
        },
    })
}

/// The CEL type of a struct. Recursive structs and unions such as IntOrString are `dyn`.
#[must_use]
pub fn type_of_struct(schema: &Schema, root: StructId) -> Type {
    Shapes { schema, known: HashMap::new() }.of_struct(root)
}

/// The types of a schema's structs; `None` while one is being made.
struct Shapes<'a> {
    schema: &'a Schema,
    known: HashMap<StructId, Option<Type>>,
}

impl Shapes<'_> {
    fn of_struct(&mut self, id: StructId) -> Type {
        if let Some(known) = self.known.get(&id) {
            return known.clone().unwrap_or(Type::Dyn);
        }
        self.known.insert(id, None);
        let schema = self.schema;
        let fields = schema.get(id).fields.iter();
        let fields = fields.filter_map(|(name, field)| Some((escape(name)?, self.of(&field.shape))));
        let made = Type::object(fields);
        self.known.insert(id, Some(made.clone()));
        made
    }

    fn of(&mut self, shape: &Shape) -> Type {
        match shape {
            Shape::String | Shape::Quantity => Type::Text,
            Shape::Bytes => Type::Bytes,
            Shape::Bool => Type::Bool,
            Shape::Int32 | Shape::Int64 => Type::Int,
            Shape::Float => Type::Double,
            Shape::Time | Shape::MicroTime => Type::Timestamp,
            Shape::IntOrString | Shape::Duration | Shape::Any | Shape::Fields => Type::Dyn,
            Shape::Struct(id) => self.of_struct(*id),
            Shape::List(of) => Type::list(self.of(of)),
            Shape::Map(of) => Type::map(Type::Text, self.of(of)),
        }
    }
}

/// A value, as its schema says what it is. Its lists compare in order; see [`ListTypes::value_of`].
pub fn value_of(json: &Json, schema: &Structural, is_resource: bool) -> Value {
    typed_value(json, schema, is_resource, &ListTypes::default())
}

impl ListTypes {
    /// A value, as its schema says what it is.
    pub fn value_of(&self, json: &Json, schema: &Structural, is_resource: bool) -> Value {
        typed_value(json, schema, is_resource, self)
    }
}

fn typed_value(json: &Json, schema: &Structural, is_resource: bool, lists: &ListTypes) -> Value {
    match json {
        Json::Number(number) if schema.kind == Some(JsonType::Number) => {
            Value::Double(number.as_f64().unwrap_or_default())
        }
        Json::Number(number) if schema.kind == Some(JsonType::Integer) && number.is_f64() => {
            let whole = number.as_f64().and_then(super::value::whole);
            whole.map_or_else(|| Value::from_json(json), Value::Int)
        }
        Json::String(text) if !schema.is_int_or_string => text_value(text, schema.format()),
        Json::Array(items) => {
            let Some(of) = &schema.items else { return Value::from_json(json) };
            let items = items.iter().map(|item| typed_value(item, of, of.is_embedded, lists)).collect();
            match &schema.list_type {
                ListType::Set => lists.keyed_list(items, Arc::default()),
                ListType::Map(keys) => {
                    lists.keyed_list(items, keys.iter().map(|key| property_key(key)).collect())
                }
                ListType::Atomic | ListType::Unset => Value::list(items),
            }
        }
        Json::Object(map) => object_value(map, schema, is_resource, lists),
        other => Value::from_json(other),
    }
}

/// Texts whose format they do not have are texts: the schema refuses them anyway.
fn text_value(text: &str, format: &str) -> Value {
    let made = match format {
        "byte" => {
            base64::engine::general_purpose::STANDARD.decode(text).ok().map(|of| Value::Bytes(of.into()))
        }
        "duration" => api::schema::format::parse_duration(text).map(Value::Duration),
        "date-time" => text.parse().ok().map(Value::Timestamp),
        "date" => format!("{text}T00:00:00Z").parse().ok().map(Value::Timestamp),
        _ => None,
    };
    made.unwrap_or_else(|| Value::text(text))
}

/// The key of a property in an object's value.
fn property_key(name: &str) -> Key {
    escape(name).map_or_else(|| hidden_key(name), |escaped| Key::Text(escaped.into()))
}

/// A key that no selection can name. Such a field still counts when objects are compared.
fn hidden_key(name: &str) -> Key {
    Key::Text(format!("?{name}").into())
}

fn object_value(map: &Map<String, Json>, schema: &Structural, is_resource: bool, lists: &ListTypes) -> Value {
    let key = |name: &str| Key::Text(name.into());
    let mut made = BTreeMap::new();
    for (name, json) in map {
        if is_resource && matches!(name.as_str(), "apiVersion" | "kind") {
            made.insert(key(name), Value::from_json(json));
        } else if is_resource && name == "metadata" {
            let shown = ["name", "generateName"].into_iter();
            let shown = shown.filter_map(|name| Some((key(name), Value::from_json(json.get(name)?))));
            made.insert(key(name), Value::Map(Arc::new(shown.collect())));
        } else if let Some(of) = schema.properties.get(name) {
            // A null field is absent to `has`; a null value of a map is not.
            if !json.is_null() {
                made.insert(property_key(name), typed_value(json, of, of.is_embedded, lists));
            }
        } else if let Some(Some(of)) = &schema.additional {
            made.insert(key(name), typed_value(json, of, of.is_embedded, lists));
        } else {
            made.insert(hidden_key(name), Value::from_json(json));
        }
    }
    Value::Map(Arc::new(made))
}
