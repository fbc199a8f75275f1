//! Pruning: an apply removes the fields that its manager applied last time and has left out now, unless
//! another manager owns them.
//!
//! Managers name their fields in different versions, and only objects can be converted, not field sets.
//! So the last configuration is removed whole, and each version then puts back what its managers own.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::atom::{Atom, Nameless, Place, field_element, list_element};
use super::compare::fields_of;
use super::entry::Entry;
use super::set::{FieldSet, Node, SELF, is_member};
use super::versions::Versions;
use super::{ApplyError, Typed};
use crate::Object;
use crate::schema::{Schema, Shape};

/// Prunes `merged`. `last` is the applier's old entry, and `applier` its new one.
pub(super) fn prune(
    versions: &Versions<'_>,
    merged: Object,
    last: &Entry,
    applier: &Entry,
    others: &[Entry],
) -> Result<Object, ApplyError> {
    let (own, last_version) = (&*applier.identity.api_version, &*last.identity.api_version);
    let (_, kind) = versions.loaded(last_version)?;
    let merged = versions.convert(merged, own, last_version)?;
    let applied = with_parents(kind, &last.fields);
    let mut pruned = without(kind, merged.clone(), &applied)?;

    let mut owned: BTreeMap<(bool, &str), FieldSet> = BTreeMap::new();
    for entry in others.iter().chain([applier]) {
        // The last version goes first: it may put back fields that a conversion needs.
        let version = &*entry.identity.api_version;
        let fields = owned.entry((version != last_version, version)).or_default();
        *fields = std::mem::take(fields).union(entry.fields.clone());
    }
    let (mut whole, mut version) = (merged.clone(), last_version);
    for ((_, next), fields) in owned {
        whole = versions.convert(whole, version, next)?;
        pruned = versions.convert(pruned, version, next)?;
        version = next;
        let (_, kind) = versions.loaded(version)?;
        let gone = missing(kind, &whole, &pruned)?.difference(&with_parents(kind, &fields));
        pruned = without(kind, whole.clone(), &gone)?;
    }

    // What the applier has never owned is not for it to remove.
    let pruned = versions.convert(pruned, version, last_version)?;
    let gone = missing(kind, &merged, &pruned)?.intersection(&applied);
    versions.convert(without(kind, merged, &gone)?, last_version, own)
}

/// The fields of `whole` that `part` lacks.
fn missing(kind: &dyn Typed, whole: &Object, part: &Object) -> Result<FieldSet, Nameless> {
    let (schema, root) = kind.shape();
    let fields =
        |object: &Object| fields_of(schema, root, object.as_map()).map(|fields| with_parents(kind, &fields));
    Ok(fields(whole)?.difference(&fields(part)?))
}

/// The object without the members of a set. A map or a list that loses its last part stays, empty.
fn without(kind: &dyn Typed, mut object: Object, fields: &FieldSet) -> Result<Object, Nameless> {
    let (schema, root) = kind.shape();
    remove_entries(schema, &Atom::Struct(schema.get(root)), object.as_map_mut(), &fields.0)?;
    Ok(object)
}

fn remove(schema: &Schema, place: Place<'_>, value: &mut Value, fields: &Value) -> Result<(), Nameless> {
    let atom = place.atom(schema);
    let Some(fields) = fields.as_object().filter(|_| atom.splits(value)) else { return Ok(()) };
    match value {
        Value::Object(entries) => remove_entries(schema, &atom, entries, fields)?,
        Value::Array(items) => {
            for mut item in std::mem::take(items) {
                match (fields.get(&list_element(schema, atom.keys(), &item)?), atom.keys()) {
                    (Some(below), _) if is_member(below) => continue,
                    (Some(below), Some((place, _))) => remove(schema, place, &mut item, below)?,
                    _ => {}
                }
                items.push(item);
            }
        }
        _ => {}
    }
    Ok(())
}

fn remove_entries(
    schema: &Schema,
    atom: &Atom<'_>,
    entries: &mut Map<String, Value>,
    fields: &Map<String, Value>,
) -> Result<(), Nameless> {
    entries.retain(|name, _| !fields.get(&field_element(name)).is_some_and(is_member));
    for (name, value) in entries {
        if let Some(below) = fields.get(&field_element(name)) {
            remove(schema, atom.entry(name), value, below)?;
        }
    }
    Ok(())
}

/// The set with each declared field that has members below it. Nobody owns such a field itself, yet it
/// must go with its last member.
fn with_parents(kind: &dyn Typed, fields: &FieldSet) -> FieldSet {
    let (schema, root) = kind.shape();
    add_parents(schema, Place::of(&Shape::Struct(root)), &fields.0)
}

fn add_parents(schema: &Schema, place: Place<'_>, fields: &Map<String, Value>) -> FieldSet {
    let atom = place.atom(schema);
    let mut all = FieldSet::default();
    for (element, value) in fields.iter().filter(|(element, _)| *element != SELF) {
        let name = element.strip_prefix("f:").unwrap_or_default();
        let is_declared = matches!(atom, Atom::Struct(of) if of.fields.contains_key(name));
        let place = atom.keys().map_or_else(|| atom.entry(name), |(place, _)| place);
        let below = value.as_object().map(|below| add_parents(schema, place, below)).unwrap_or_default();
        all.put(element.clone(), Node { is_member: is_declared || is_member(value), below });
    }
    all
}
