//! Server-side apply: a configuration says what its owner wants, and nothing else.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::Value;

use super::atom::Place;
use super::compare::fields_of;
use super::entry::{self, Entry, Identity, Operation};
use super::error::{ApplyError, Conflict};
use super::merge::{merge, restore_nulls};
use super::ownership::{Ownership, SYSTEM_FIELDS};
use super::remove::{remove, with_named_fields};
use super::{FieldSet, Typed, last_applied};
use crate::Object;
use crate::schema::Shape;

/// What an apply leads to.
#[derive(Debug)]
pub struct Applied {
    /// The object, with its owners. It is not yet defaulted.
    pub object: Object,
}

fn owner_text(entry: &Entry) -> String {
    let mut text = format!("{:?}", entry.identity.manager);
    if !entry.identity.subresource.is_empty() {
        text = format!("{text} with subresource {:?}", entry.identity.subresource);
    }
    if entry.identity.operation == Operation::Update {
        text = format!("{text} using {}", entry.identity.api_version);
    }
    text
}

impl Ownership<'_> {
    /// Applies a configuration to a live object: an empty one of the kind where
    /// there is none.
    ///
    /// # Errors
    /// Conflicts, unless they are forced; ambiguous lists.
    pub fn apply(
        &self,
        live: &Object,
        config: &Object,
        identity: &Identity,
        force: bool,
    ) -> Result<Applied, ApplyError> {
        let (schema, of) = self.kind.shape();
        let shape = Shape::Struct(of);
        let place = Place::of(&shape);
        let mut entries = self.entries_before_apply(live)?;
        self.fit(&mut entries, config.api_version());
        let mut bare = live.clone();
        bare.remove_at(&["metadata", "managedFields"]);
        let desired = Value::Object(config.as_map().clone());
        let merged = merge(schema, place, &Value::Object(bare.as_map().clone()), &desired)?;
        let wanted = fields_of(schema, place, &desired)?.without_trees(&self.reset);
        let last = entries.iter().position(|entry| entry.identity.is_same(identity));
        let last = last.map(|at| entries.remove(at));
        let mut mine = Entry { identity: identity.clone(), time: Some(self.now), fields: wanted };
        let mut object = into_object(merged);
        if let Some(last) = &last {
            let mut pruned = self.prune(object, last, &mine, &entries)?.into_value();
            restore_nulls(schema, place, &mut pruned, &desired);
            object = into_object(pruned);
        }
        let mut conflicts = self.settle(&bare, &object, &mut entries)?;
        let is_kubectl = identity.manager == last_applied::MANAGER;
        if is_kubectl && let Some(migrated) = last_applied::unchanged_fields(schema, of, &bare) {
            let migrated: HashSet<String> = migrated.paths().into_iter().collect();
            conflicts.retain(|conflict| !migrated.contains(&conflict.field));
        }
        if !force && !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(conflicts));
        }
        mine.fields = mine.fields.difference(&SYSTEM_FIELDS);
        if let Some(last) = last.filter(|last| last.fields == mine.fields && object == bare) {
            mine.time = last.time;
        }
        if !mine.fields.is_empty() {
            entries.push(mine);
        }
        if is_kubectl {
            last_applied::update(&mut object, config);
        }
        entry::write(&mut object, entries);
        Ok(Applied { object })
    }

    /// Takes from the others what the object has no more or has otherwise now;
    /// gives the conflicts that this is.
    fn settle(
        &self,
        live: &Object,
        new: &Object,
        entries: &mut Vec<Entry>,
    ) -> Result<Vec<Conflict>, ApplyError> {
        let comparisons = self.comparisons(HashMap::new(), live, new, entries)?;
        entries.retain(|entry| comparisons.contains_key(&entry.identity.api_version));
        let written: HashMap<&String, FieldSet> =
            comparisons.iter().map(|(version, changed)| (version, changed.written())).collect();
        let mut conflicts = Vec::new();
        for entry in entries.iter_mut() {
            let changed = &comparisons[&entry.identity.api_version];
            let taken = entry.fields.clone().intersection(&written[&entry.identity.api_version]);
            let owner = owner_text(entry);
            let conflict = |field| Conflict { field, owner: owner.clone() };
            conflicts.extend(taken.paths().into_iter().map(conflict));
            entry.fields = changed.taken_from(std::mem::take(&mut entry.fields));
        }
        entries.retain(|entry| !entry.fields.is_empty());
        Ok(conflicts)
    }

    /// Removes what the manager applied before and does not any more, unless
    /// somebody else owns it.
    fn prune(
        &self,
        merged: Object,
        last: &Entry,
        mine: &Entry,
        others: &[Entry],
    ) -> Result<Object, ApplyError> {
        let version = &last.identity.api_version;
        if version == merged.api_version() {
            return self.prune_as(self.kind, &merged, last, mine, others);
        }
        // What was applied in another version is pruned as that version sees it.
        let own_version = merged.api_version().to_owned();
        let Some((converted, kind)) = self.kind.convert(&merged, version) else { return Ok(merged) };
        let pruned = self.prune_as(&*kind, &converted, last, mine, others)?;
        let back = kind.convert(&pruned, &own_version).map(|(object, _)| object);
        Ok(back.unwrap_or(merged))
    }

    fn prune_as(
        &self,
        kind: &dyn Typed,
        merged: &Object,
        last: &Entry,
        mine: &Entry,
        others: &[Entry],
    ) -> Result<Object, ApplyError> {
        let (schema, of) = kind.shape();
        let shape = Shape::Struct(of);
        let place = Place::of(&shape);
        let named = |set: &FieldSet| with_named_fields(schema, place, set);
        let value = Value::Object(merged.as_map().clone());
        let last_named = named(&last.fields);
        let pruned = remove(schema, place, &value, &last_named)?;
        // What others own, or the new configuration has, comes back.
        let mut by_version: BTreeMap<&str, FieldSet> = BTreeMap::new();
        for entry in others.iter().chain([mine]) {
            let fields = by_version.entry(entry.identity.api_version.as_str()).or_default();
            *fields = std::mem::take(fields).union(entry.fields.clone());
        }
        let mut owned = by_version.remove(last.identity.api_version.as_str()).unwrap_or_default();
        for (version, fields) in by_version {
            // In another version: owned is what that version's object has of it.
            owned = owned.union(self.translated(merged, &fields, version, &last.identity.api_version)?);
        }
        let merged_set = named(&fields_of(schema, place, &value)?);
        let pruned_set = named(&fields_of(schema, place, &pruned)?);
        let gone = merged_set.clone().difference(&pruned_set.union(named(&owned)));
        let pruned = remove(schema, place, &value, &gone)?;
        // What the manager did not own before is not for it to remove.
        let pruned_set = named(&fields_of(schema, place, &pruned)?);
        let gone = merged_set.difference(&pruned_set).intersection(&last_named);
        Ok(into_object(remove(schema, place, &value, &gone)?))
    }

    /// Fields of one version, as another version names them: those that go when `fields` do.
    fn translated(
        &self,
        object: &Object,
        fields: &FieldSet,
        from: &str,
        to: &str,
    ) -> Result<FieldSet, ApplyError> {
        let Some((converted, kind)) = self.kind.convert(object, from) else {
            return Ok(FieldSet::default());
        };
        let (schema, of) = kind.shape();
        let shape = Shape::Struct(of);
        let value = Value::Object(converted.as_map().clone());
        let without = into_object(remove(schema, Place::of(&shape), &value, fields)?);
        let Some((without, back)) = kind.convert(&without, to) else { return Ok(FieldSet::default()) };
        let (schema, of) = back.shape();
        Ok(super::compare::compare(schema, of, without.as_map(), object.as_map())?.written())
    }
}

fn into_object(value: Value) -> Object {
    // Merging and removing keep an object an object.
    Object::from_value(value).unwrap_or_default()
}
