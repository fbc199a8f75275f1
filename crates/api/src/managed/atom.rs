//! What a value is to its owners: one thing, or several that can have different
//! owners.

use serde_json::{Map, Value};

use crate::schema::{Field, ListType, MapType, Schema, Shape, Struct, StructId};

/// A place in a schema.
#[derive(Clone, Copy)]
pub(super) struct Place<'s> {
    pub(super) shape: &'s Shape,
    list_type: &'s ListType,
    map_type: MapType,
}

/// How a value at a place is owned.
pub(super) enum Atom<'s> {
    /// As a whole.
    Leaf,
    /// By the fields of a struct.
    Struct(&'s Struct),
    /// By entries.
    Map(Place<'s>),
    /// By elements, told apart by keys.
    Keyed(Place<'s>, &'s [String]),
    /// By elements, told apart by their value.
    Set,
}

/// The place and the key fields of a list's items; `None` for a set.
pub(super) type Keys<'s> = Option<(Place<'s>, &'s [String])>;

/// A list element that cannot be told apart from others.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct Nameless(pub(super) String);

const PLAIN: ListType = ListType::Unset;
const ANY: Shape = Shape::Any;

impl<'s> Place<'s> {
    /// A value of a shape, of which nothing more is said.
    pub(super) const fn of(shape: &'s Shape) -> Self {
        Self { shape, list_type: &PLAIN, map_type: MapType::Unset }
    }

    fn field(field: &'s Field) -> Self {
        let is_raw = field.shape == Shape::Any && field.go_type.ends_with("RawExtension");
        let map_type = if is_raw { MapType::Atomic } else { field.map_type };
        Self { shape: &field.shape, list_type: &field.list_type, map_type }
    }

    /// How the value is owned. The marker of a field overrides that of its struct.
    pub(super) fn atom(self, schema: &'s Schema) -> Atom<'s> {
        match self.map_type {
            MapType::Atomic => Atom::Leaf,
            MapType::Unset if matches!(self.shape, Shape::Struct(id) if schema.get(*id).atomic) => Atom::Leaf,
            MapType::Unset | MapType::Granular => self.granular(schema),
        }
    }

    /// The atom of the value, with an atomic map or struct treated as granular.
    pub(super) fn granular(self, schema: &'s Schema) -> Atom<'s> {
        match (self.shape, self.list_type) {
            (Shape::Struct(id), _) => Atom::Struct(schema.get(*id)),
            // A map has no list type of its own: that of its field is for its values.
            (Shape::Map(of), list_type) => Atom::Map(Self { list_type, ..Self::of(of) }),
            (Shape::Any, _) => Atom::Map(Self::of(&ANY)),
            (Shape::List(of), ListType::Map(keys)) => Atom::Keyed(Self::of(of), keys),
            (Shape::List(_), ListType::Set) => Atom::Set,
            _ => Atom::Leaf,
        }
    }
}

impl<'s> Atom<'s> {
    /// The place of a field of a struct, or of an entry of a map.
    pub(super) fn entry(&self, name: &str) -> Place<'s> {
        match self {
            Self::Struct(of) => place_of(of, name),
            Self::Map(of) => *of,
            _ => Place::of(&ANY),
        }
    }

    /// The place and the keys of the items of a keyed list.
    pub(super) const fn keys(&self) -> Keys<'s> {
        match self {
            Self::Keyed(of, keys) => Some((*of, keys)),
            _ => None,
        }
    }

    /// Whether the value is owned by its parts: a list or map of the right form.
    pub(super) fn splits(&self, value: &Value) -> bool {
        match self {
            Self::Leaf => false,
            Self::Struct(_) | Self::Map(_) => value.is_object(),
            Self::Keyed(..) | Self::Set => value.is_array(),
        }
    }

    /// Whether the value [splits](Self::splits), and is not empty.
    pub(super) fn has_parts(&self, value: &Value) -> bool {
        let len = value.as_object().map(Map::len).or_else(|| value.as_array().map(Vec::len));
        self.splits(value) && len != Some(0)
    }
}

/// The place of a field; an unknown one can hold anything.
pub(super) fn place_of<'s>(of: &'s Struct, name: &str) -> Place<'s> {
    of.fields.get(name).map_or(Place::of(&ANY), Place::field)
}

/// `f:name`
pub(super) fn field_element(name: &str) -> String {
    format!("f:{name}")
}

/// The element of a list: `k:{...}` or `v:...`.
pub(super) fn list_element(schema: &Schema, keys: Keys<'_>, item: &Value) -> Result<String, Nameless> {
    let refused = |why: &str| Err(Nameless(format!("associative list {why}")));
    let (place, keys, map) = match (keys, item) {
        (None, Value::Null) => return refused("without keys has an element that's an explicit null"),
        (None, _) => return Ok(format!("v:{item}")),
        (Some(_), Value::Null) => return refused("with keys may not have a null element"),
        (Some((place, keys)), Value::Object(map)) => (place, keys, map),
        (Some(_), _) => return refused("with keys may not have non-map elements"),
    };
    let default = |key: &str| match place.shape {
        Shape::Struct(id) => default_key(schema, *id, key),
        _ => None,
    };
    let mut named = Map::new();
    for key in keys {
        // A key may be optional, as `shareID` is in a ResourceClaim's status.
        named.extend(map.get(key).cloned().or_else(|| default(key)).map(|value| (key.clone(), value)));
    }
    if named.is_empty() && !keys.is_empty() {
        let keys = keys.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>().join(" ");
        return Err(Nameless(format!(
            "associative list with keys has an element that omits all key fields [{keys}] (and doesn't have default values for any key fields)"
        )));
    }
    Ok(format!("k:{}", Value::Object(sorted(named))))
}

/// The default of a key field. Upstream's OpenAPI gives the zero value to a field that Go always writes.
fn default_key(schema: &Schema, of: StructId, key: &str) -> Option<Value> {
    let field = schema.get(of).fields.get(key)?;
    match (&field.default, &field.shape) {
        (Some(text), _) => Some(serde_json::from_str(text).unwrap_or_else(|_| Value::from(text.as_str()))),
        _ if field.pointer || field.omit_empty => None,
        (None, Shape::String) => Some("".into()),
        (None, Shape::Int32 | Shape::Int64) => Some(0.into()),
        _ => None,
    }
}

/// Keys in alphabetical order, whatever order the map keeps.
fn sorted(map: Map<String, Value>) -> Map<String, Value> {
    let mut entries: Vec<(String, Value)> = map.into_iter().collect();
    entries.sort_by(|one, other| one.0.cmp(&other.0));
    entries.into_iter().collect()
}
