//! The entries of `metadata.managedFields`.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::FieldSet;
use crate::{Object, time};

/// Where an object has its entries.
pub const MANAGED_FIELDS: [&str; 2] = ["metadata", "managedFields"];

/// How fields came to be owned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// By server-side apply.
    Apply,
    /// By any other write.
    Update,
}

/// Whose fields they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The manager's name.
    pub manager: String,
    /// How it writes.
    pub operation: Operation,
    /// The version in which the fields are named.
    pub api_version: String,
    /// Through which subresource; empty: the main resource.
    pub subresource: String,
}

/// What one manager owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Whose.
    pub identity: Identity,
    /// When it last changed.
    pub time: Option<Timestamp>,
    /// What.
    pub fields: FieldSet,
}

impl Identity {
    /// Whether two entries are one: an applier's version may change.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.key() == other.key()
    }

    fn key(&self) -> (&str, Operation, &str, &str) {
        let version = if self.operation == Operation::Apply { "" } else { &self.api_version };
        (&self.manager, self.operation, &self.subresource, version)
    }
}

/// Why upstream cannot decode an entry, if it cannot.
fn problem(index: usize, entry: &Value) -> Option<String> {
    let text = |name: &str| entry[name].as_str().unwrap_or_default();
    Some(match (text("operation"), text("apiVersion"), text("fieldsType")) {
        ("Apply" | "Update", "", _) => "apiVersion must not be empty".to_owned(),
        ("Apply" | "Update", _, "FieldsV1") => return None,
        ("Apply" | "Update", _, "") => format!("missing fieldsType in managed fields entry {index}"),
        ("Apply" | "Update", _, other) => {
            format!("invalid fieldsType {other:?} in managed fields entry {index}")
        }
        _ => "operation must be `Apply` or `Update`".to_owned(),
    })
}

/// Why an object's `managedFields` cannot be decoded, if they cannot.
#[must_use]
pub fn decoding_error(object: &Object) -> Option<String> {
    let entries = object.at(&MANAGED_FIELDS)?.as_array()?;
    entries.iter().enumerate().find_map(|(index, entry)| problem(index, entry))
}

/// Gives `new` the `managedFields` of `old` if the objects differ only in the times of their entries.
/// Otherwise each repeated apply of a value that defaulting or admission changes would be a write.
pub fn ignore_timestamps(new: &mut Object, old: &Object) {
    let (Some(Value::Array(ours)), Some(Value::Array(theirs))) =
        (new.at(&MANAGED_FIELDS), old.at(&MANAGED_FIELDS))
    else {
        return;
    };
    let is_same_entry = |one: &Value, other: &Value| {
        one.as_object().zip(other.as_object()).is_some_and(|(one, other)| is_same_except(one, other, "time"))
    };
    let metadata =
        new.get("metadata").and_then(Value::as_object).zip(old.get("metadata").and_then(Value::as_object));
    // A new time also changes the order of the entries.
    let is_same = ours.len() == theirs.len()
        && is_same_except(new.as_map(), old.as_map(), "metadata")
        && metadata.is_some_and(|(new, old)| is_same_except(new, old, "managedFields"))
        && by_identity(ours)
            .into_iter()
            .zip(by_identity(theirs))
            .all(|(one, other)| is_same_entry(one, other));
    if is_same {
        new.set_at(&MANAGED_FIELDS, theirs.clone());
    }
}

fn is_same_except(one: &Map<String, Value>, other: &Map<String, Value>, ignored: &str) -> bool {
    one.iter().filter(|(name, _)| *name != ignored).eq(other.iter().filter(|(name, _)| *name != ignored))
}

fn by_identity(entries: &[Value]) -> Vec<&Value> {
    let mut entries: Vec<&Value> = entries.iter().collect();
    entries.sort_by_key(|&entry| {
        ["manager", "operation", "apiVersion", "subresource"].map(|name| entry[name].as_str())
    });
    entries
}

impl Entry {
    fn read(mut value: Value) -> Option<Self> {
        let text = |name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let operation = match value["operation"].as_str()? {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return None,
        };
        let time = match value.get("time").and_then(Value::as_str) {
            Some(text) => Some(time::parse(text)?),
            None => None,
        };
        let identity = Identity {
            manager: text("manager"),
            operation,
            api_version: text("apiVersion"),
            subresource: text("subresource"),
        };
        let fields = value.get_mut("fieldsV1").map(Value::take).map(FieldSet::from_owned).unwrap_or_default();
        Some(Self { identity, time, fields })
    }

    fn into_value(self) -> Value {
        let mut map = Map::new();
        let operation = match self.identity.operation {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        };
        map.insert("manager".to_owned(), self.identity.manager.into());
        map.insert("operation".to_owned(), operation.into());
        map.insert("apiVersion".to_owned(), self.identity.api_version.into());
        if let Some(time) = self.time {
            map.insert("time".to_owned(), time::format(time).into());
        }
        map.insert("fieldsType".to_owned(), "FieldsV1".into());
        map.insert("fieldsV1".to_owned(), self.fields.into_value());
        if !self.identity.subresource.is_empty() {
            map.insert("subresource".to_owned(), self.identity.subresource.into());
        }
        Value::Object(map)
    }
}

/// The entries of a stored object. Earlier releases stored what a webhook made of them, so an entry
/// that says nothing usable is skipped, and costs the other managers nothing.
pub(super) fn read(object: &Object) -> Vec<Entry> {
    let entries = object.at(&MANAGED_FIELDS).and_then(Value::as_array).cloned();
    decode(entries.unwrap_or_default())
}

/// The entries that a client gives; none unless all are valid.
pub(super) fn read_given(list: Option<Value>) -> Vec<Entry> {
    match list {
        Some(Value::Array(entries)) if entries.iter().all(|entry| problem(0, entry).is_none()) => {
            decode(entries)
        }
        _ => Vec::new(),
    }
}

fn decode(entries: Vec<Value>) -> Vec<Entry> {
    let mut entries: Vec<Entry> = entries.into_iter().rev().filter_map(Entry::read).collect();
    // Of entries with one identity, the last one counts.
    entries.sort_by(|one, other| one.identity.key().cmp(&other.identity.key()));
    entries.dedup_by(|one, other| one.identity.is_same(&other.identity));
    entries
}

/// Whether a list asks to forget all owners.
pub(super) fn is_reset(list: Option<&Value>) -> bool {
    match list.and_then(Value::as_array).map(Vec::as_slice) {
        Some([]) => true,
        Some([only]) => *only == json!({}),
        _ => false,
    }
}

/// Puts entries into an object, in the order in which upstream sorts them.
pub(super) fn write(object: &mut Object, mut entries: Vec<Entry>) {
    entries.sort_by(|one, other| {
        let key = |entry: &Entry| {
            let seconds = entry.time.map_or(0, Timestamp::as_second);
            (entry.identity.operation, seconds)
        };
        let text = |entry: &Entry| {
            let Identity { manager, api_version, subresource, .. } = &entry.identity;
            (manager.clone(), api_version.clone(), subresource.clone())
        };
        key(one).cmp(&key(other)).then_with(|| text(one).cmp(&text(other)))
    });
    if entries.is_empty() {
        object.remove_at(&MANAGED_FIELDS);
    } else {
        let list: Vec<Value> = entries.into_iter().map(Entry::into_value).collect();
        object.set_at(&MANAGED_FIELDS, list);
    }
}
