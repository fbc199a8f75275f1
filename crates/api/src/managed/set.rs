//! A set of fields, in the very form in which `fieldsV1` writes it: a tree of
//! JSON objects whose keys are path elements (`f:name`, `k:{"name":"x"}`,
//! `v:"value"`), where an empty object, or one with `.`, is a member.

use serde_json::{Map, Value};

use super::atom::{Atom, Place, field_element, place_of};
use crate::field::shortened;
use crate::schema::Schema;

/// Says that the element with children is a member too.
pub(super) const SELF: &str = ".";

/// A set of fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet(pub(super) Map<String, Value>);

/// One element's part of a set, while it is made.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) is_member: bool,
    pub(super) below: FieldSet,
}

impl Node {
    pub(super) fn member() -> Self {
        Self { is_member: true, below: FieldSet::default() }
    }

    fn is_empty(&self) -> bool {
        !self.is_member && self.below.is_empty()
    }

    fn into_value(mut self) -> Value {
        if self.is_member && !self.below.is_empty() {
            self.below.0.insert(SELF.to_owned(), Value::Object(Map::new()));
        }
        Value::Object(self.below.0)
    }
}

pub(super) fn is_member(value: &Value) -> bool {
    value.as_object().is_none_or(|map| map.is_empty() || map.contains_key(SELF))
}

fn drop_unknown(elements: &mut Map<String, Value>) {
    elements.retain(|key, value| {
        let below = parts(value);
        if key == SELF {
            below.clear();
        } else if !below.is_empty() {
            drop_unknown(below);
        }
        matches!(key.as_bytes(), [b'.'] | [b'f' | b'k' | b'v' | b'i', b':', ..])
    });
    if elements.len() == 1 {
        elements.remove(SELF);
    }
}

impl FieldSet {
    /// The set in its JSON form.
    #[must_use]
    pub fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    /// A set from its JSON form; elements of unknown types are dropped.
    #[must_use]
    pub fn from_value(value: &Value) -> Self {
        Self::from_owned(value.clone())
    }

    /// [`Self::from_value`] without the copy.
    pub(super) fn from_owned(mut value: Value) -> Self {
        let mut elements = std::mem::take(parts(&mut value));
        elements.remove(SELF);
        drop_unknown(&mut elements);
        Self(elements)
    }

    /// Whether nothing is in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn put(&mut self, element: String, node: Node) {
        if !node.is_empty() {
            self.0.insert(element, node.into_value());
        }
    }

    /// The set that has one field.
    pub(super) fn of_path(path: &[impl AsRef<str>]) -> Self {
        let below =
            |below, name: &_| Map::from_iter([(field_element(AsRef::as_ref(name)), Value::Object(below))]);
        Self(path.iter().rev().fold(Map::new(), below))
    }

    /// Whether the set has all members of another.
    pub(super) fn contains(&self, other: &Self) -> bool {
        other.clone().difference(self).is_empty()
    }

    /// Without the fields at these paths and everything below them. A path has dots between its fields.
    #[must_use]
    pub fn excluding(self, paths: &[&str]) -> Self {
        paths.iter().fold(self, |set, path| match set.is_empty() {
            true => set,
            false => set.without_trees(&Self::of_path(&path.split('.').collect::<Vec<_>>())),
        })
    }

    /// Takes away what is below a member of which the schema says that it is one thing.
    pub(super) fn fit(&mut self, schema: &Schema, place: Place<'_>) {
        fit(&mut self.0, schema, place);
    }

    /// What is in either.
    #[must_use]
    pub fn union(mut self, other: Self) -> Self {
        join(&mut self.0, other.0);
        self
    }

    /// What is in both.
    #[must_use]
    pub fn intersection(mut self, other: &Self) -> Self {
        self.0.retain(|key, ours| other.0.get(key).is_some_and(|theirs| keep_shared(ours, theirs)));
        self
    }

    /// What is in this one only.
    #[must_use]
    pub fn difference(mut self, other: &Self) -> Self {
        self.0.retain(|key, ours| other.0.get(key).is_none_or(|theirs| keep_unshared(ours, theirs)));
        self
    }

    /// Without the members of the other set and everything below them.
    #[must_use]
    pub fn without_trees(mut self, other: &Self) -> Self {
        self.0.retain(|key, ours| other.0.get(key).is_none_or(|theirs| keep_outside(ours, theirs)));
        self
    }

    /// Every member's path, as messages write it: `.spec.containers[name="a"].image`.
    #[must_use]
    pub fn paths(&self) -> Vec<String> {
        let mut all = Vec::new();
        collect(&self.0, "", &mut all);
        all
    }
}

fn fit(elements: &mut Map<String, Value>, schema: &Schema, place: Place<'_>) {
    let atom = place.atom(schema);
    for (element, value) in elements.iter_mut() {
        let Some(below) = value.as_object_mut().filter(|below| !below.is_empty()) else { continue };
        let place = match &atom {
            Atom::Struct(of) => match element.strip_prefix("f:").filter(|name| of.fields.contains_key(*name))
            {
                Some(name) => place_of(of, name),
                None => continue,
            },
            Atom::Map(of) | Atom::Keyed(of, _) => *of,
            Atom::Leaf | Atom::Set => continue,
        };
        if matches!(place.atom(schema), Atom::Leaf) {
            below.clear();
        } else {
            fit(below, schema, place);
        }
    }
}

/// Adds elements to others, whole where there are none yet.
fn join(all: &mut Map<String, Value>, more: Map<String, Value>) {
    for (key, theirs) in more {
        match all.get_mut(&key) {
            None => {
                all.insert(key, theirs);
            }
            Some(ours) => {
                let is_member = is_member(ours) || is_member(&theirs);
                let below = parts(ours);
                if let Value::Object(theirs) = theirs {
                    join(below, theirs);
                }
                settle(below, is_member);
            }
        }
    }
}

/// The elements below one; what is no object has none.
fn parts(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("it is an object now")
}

/// Says of an element whether it is a member; and whether anything is left of it.
fn settle(below: &mut Map<String, Value>, is_member: bool) -> bool {
    below.remove(SELF);
    if is_member && !below.is_empty() {
        below.insert(SELF.to_owned(), Value::Object(Map::new()));
    }
    is_member || !below.is_empty()
}

/// Keeps of an element what another has too.
fn keep_shared(ours: &mut Value, theirs: &Value) -> bool {
    let is_member = is_member(ours) && is_member(theirs);
    let below = parts(ours);
    below.retain(|key, ours| key != SELF && theirs.get(key).is_some_and(|theirs| keep_shared(ours, theirs)));
    settle(below, is_member)
}

/// Keeps of an element what another has not.
fn keep_unshared(ours: &mut Value, theirs: &Value) -> bool {
    let is_member = is_member(ours) && !is_member(theirs);
    let below = parts(ours);
    below.retain(|key, ours| key != SELF && theirs.get(key).is_none_or(|theirs| keep_unshared(ours, theirs)));
    settle(below, is_member)
}

/// Keeps of an element what is in no member of another, nor below one.
fn keep_outside(ours: &mut Value, theirs: &Value) -> bool {
    if is_member(theirs) {
        return false;
    }
    let is_member = is_member(ours);
    let below = parts(ours);
    below.retain(|key, ours| key != SELF && theirs.get(key).is_none_or(|theirs| keep_outside(ours, theirs)));
    settle(below, is_member)
}

/// Lists the members of a level before those below it, as upstream's messages do.
fn collect(map: &Map<String, Value>, prefix: &str, all: &mut Vec<String>) {
    let elements = map.iter().filter(|(key, _)| *key != SELF);
    let elements: Vec<_> =
        elements.map(|(key, value)| (format!("{prefix}{}", shortened(&shown(key))), value)).collect();
    all.extend(elements.iter().filter(|(_, value)| is_member(value)).map(|(path, _)| path.clone()));
    for (path, value) in &elements {
        if let Value::Object(below) = value {
            collect(below, path, all);
        }
    }
}

/// An element as paths write it.
pub(super) fn shown(element: &str) -> String {
    let Some((kind, rest)) = element.split_once(':') else { return element.to_owned() };
    match kind {
        "f" => format!(".{rest}"),
        "k" => {
            let keys: Map<String, Value> = serde_json::from_str(rest).unwrap_or_default();
            let texts: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", texts.join(","))
        }
        "v" => format!("[={rest}]"),
        _ => format!("[{rest}]"),
    }
}
