//! Server-side apply: merge the configuration, prune what its manager has left out, report conflicts.

use std::collections::HashSet;

use serde_json::Value;

use super::atom::Place;
use super::compare::fields_of;
use super::entry::{self, Entry, Identity, MANAGED_FIELDS, Operation};
use super::error::{ApplyError, Conflict};
use super::last_applied;
use super::merge::{merge, restore_nulls};
use super::ownership::{Ownership, SYSTEM_FIELDS};
use super::prune::prune;
use crate::Object;
use crate::schema::Shape;

/// What an apply leads to.
#[derive(Debug)]
pub struct Applied {
    /// The object, with its owners. It is not yet defaulted.
    pub object: Object,
}

impl Ownership<'_> {
    /// Applies a configuration to a live object: an empty one of the kind where
    /// there is none.
    ///
    /// # Errors
    /// Conflicts, unless they are forced; ambiguous lists; a failed conversion.
    pub fn apply(
        &self,
        live: &Object,
        config: &Object,
        identity: &Identity,
        force: bool,
    ) -> Result<Applied, ApplyError> {
        let (schema, root) = self.kind.shape();
        let shape = Shape::Struct(root);
        let place = Place::of(&shape);
        let mut entries = self.entries_before_apply(live, identity)?;
        // Read before `reconcile`, which drops an entry whose version does not exist.
        let last_time =
            entries.iter().find(|entry| entry.identity.is_same(identity)).and_then(|last| last.time);
        let mut live = live.clone();
        live.remove_at(&MANAGED_FIELDS);
        let mut versions = self.reconcile(&identity.api_version, &live, &mut entries);
        if let Some((_, error)) = versions.failed.pop_first() {
            return Err(ApplyError::Ambiguous(error));
        }
        let desired = config.clone().into_value();
        let mut object = into_object(merge(schema, place, &live.clone().into_value(), &desired)?);
        let fields = self.writable(self.kind, fields_of(schema, root, config.as_map())?);
        let mut applier = Entry { identity: identity.clone(), time: Some(self.now), fields };
        let last =
            entries.iter().position(|entry| entry.identity.is_same(identity)).map(|at| entries.remove(at));
        if let Some(last) = &last {
            object = prune(&versions, object, last, &applier, &entries)?;
            if self.kind.restores_nulls() && object != live {
                let mut pruned = object.into_value();
                restore_nulls(schema, place, &mut pruned, &desired);
                object = into_object(pruned);
            }
        }

        let mut changes = vec![(&*identity.api_version, self.compare(self.kind, &live, &object)?)];
        for version in
            versions.others().filter(|name| entries.iter().any(|entry| entry.identity.api_version == *name))
        {
            changes.push((version, self.compare_in(&versions, version, &object)?));
        }
        let mut conflicts = Vec::new();
        for (version, changed) in &changes {
            let written = changed.written();
            for entry in entries.iter_mut().filter(|entry| entry.identity.api_version == *version) {
                let taken = entry.fields.clone().intersection(&written).paths();
                conflicts.extend(
                    taken.into_iter().map(|field| Conflict { field, owner: describe(&entry.identity) }),
                );
                entry.fields = changed.taken_from(std::mem::take(&mut entry.fields));
            }
        }
        let is_kubectl = identity.manager == last_applied::MANAGER;
        if is_kubectl
            && !conflicts.is_empty()
            && let Some(migrated) = last_applied::unchanged_fields(schema, root, &live)
        {
            let migrated: HashSet<String> = migrated.paths().into_iter().collect();
            conflicts.retain(|conflict| !migrated.contains(&conflict.field));
        }
        if !force && !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(conflicts));
        }

        applier.fields = applier.fields.difference(&SYSTEM_FIELDS);
        if object == live {
            applier.time = last_time;
        }
        entries.push(applier);
        entries.retain(|entry| !entry.fields.is_empty());
        if is_kubectl {
            last_applied::update(&mut object, config);
        }
        entry::write(&mut object, entries);
        Ok(Applied { object })
    }
}

/// A manager, as the message of a conflict names it.
fn describe(identity: &Identity) -> String {
    let mut text = format!("{:?}", identity.manager);
    if !identity.subresource.is_empty() {
        text = format!("{text} with subresource {:?}", identity.subresource);
    }
    if identity.operation == Operation::Update {
        text = format!("{text} using {}", identity.api_version);
    }
    text
}

fn into_object(value: Value) -> Object {
    // Merging and pruning keep an object an object.
    Object::from_value(value).unwrap_or_default()
}
