//! What a write does to the owners of an object's fields.

use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::atom::{Nameless, Place};
use super::compare::{Comparison, compare};
use super::entry::{self, Entry, Identity, MANAGED_FIELDS, Operation};
use super::versions::Versions;
use super::{ApplyError, FieldSet, Typed};
use crate::Object;
use crate::schema::{Shape, conform};

/// Owners by plain writes that are told apart; the oldest beyond that are joined.
const MAX_UPDATERS: usize = 10;
/// Who owns what the oldest writers owned.
const ANCIENT: &str = "ancient-changes";
/// Who owns what was there before anything was owned.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Keeps the owners of the objects of one kind, as written through one of its parts.
pub struct Ownership<'a> {
    /// The kind.
    pub kind: &'a dyn Typed,
    /// What this part of the object does not write, and nobody owns through it.
    pub reset: FieldSet,
    /// For entries that change.
    pub now: Timestamp,
}

impl<'a> Ownership<'a> {
    /// Brings `new`'s owners up to date after a write that is not an apply. `live`
    /// is what was there: for a create, an empty object of the kind.
    ///
    /// A write is never refused here. What cannot be compared leaves the object without owners, as
    /// upstream does. The managers of a version that cannot be converted to keep their fields.
    pub fn update(&self, live: &Object, new: &mut Object, identity: &Identity, is_create: bool) {
        let (given, kept) = (new.remove_at(&MANAGED_FIELDS), live.at(&MANAGED_FIELDS));
        let Ok(mut own) = self.compare(self.kind, live, new) else { return };
        own.removed = own.removed.difference(&SYSTEM_FIELDS);
        if let Some(kept) = kept
            && own.is_same()
            && given.as_ref().is_none_or(|given| given == kept)
            && kept.as_array().into_iter().flatten().all(|entry| entry["apiVersion"] == *identity.api_version)
        {
            // It changes neither fields nor owners, and no owner's version can have been removed.
            new.set_at(&MANAGED_FIELDS, given.unwrap_or_else(|| kept.clone()));
            return;
        }
        let mut entries = starting_entries(live, given, identity);
        if entries.is_empty() && !is_create {
            // Nobody owned anything before: that begins with the first apply.
            return;
        }
        let versions = self.reconcile(&identity.api_version, live, &mut entries);
        for version in versions.others() {
            if let Ok(changed) = self.compare_in(&versions, version, new) {
                take(&mut entries, version, &changed);
            }
        }
        self.take_over(own, identity, &mut entries);
        cap(&mut entries);
        entry::write(new, entries);
    }

    /// Loads the versions of the entries, and brings each entry to what its schema says today: what
    /// has become atomic is owned whole by those who owned parts of it.
    pub(super) fn reconcile<'v>(
        &self,
        version: &'v str,
        live: &'v Object,
        entries: &mut Vec<Entry>,
    ) -> Versions<'v>
    where
        'a: 'v,
    {
        let versions = Versions::load(self.kind, version, live, entries);
        for entry in entries {
            if let Some((_, kind)) = versions.get(&entry.identity.api_version) {
                let (schema, root) = kind.shape();
                entry.fields.fit(schema, Place::of(&Shape::Struct(root)));
            }
        }
        versions
    }

    /// Makes the writer the only owner, in its version, of what it has changed.
    fn take_over(&self, changed: Comparison, identity: &Identity, entries: &mut Vec<Entry>) {
        take(entries, &identity.api_version, &changed);
        let written = changed.added.union(changed.modified).difference(&SYSTEM_FIELDS);
        if !written.is_empty() {
            match entries.iter_mut().find(|entry| entry.identity.is_same(identity)) {
                Some(entry) => {
                    entry.fields = std::mem::take(&mut entry.fields).union(written);
                    entry.time = Some(self.now);
                }
                None => {
                    entries.push(Entry { identity: identity.clone(), time: Some(self.now), fields: written })
                }
            }
        }
        entries.retain(|entry| !entry.fields.is_empty());
    }

    /// Leaves out the fields that nobody can own through this write.
    pub(super) fn writable(&self, kind: &dyn Typed, fields: FieldSet) -> FieldSet {
        kind.without_reset_fields(fields).without_trees(&self.reset)
    }

    /// The fields that a write adds, modifies and removes, without the reset fields.
    pub(super) fn compare(
        &self,
        kind: &dyn Typed,
        live: &Object,
        new: &Object,
    ) -> Result<Comparison, Nameless> {
        let (schema, root) = kind.shape();
        Ok(compare(schema, root, live.as_map(), new.as_map())?.filtered(|fields| self.writable(kind, fields)))
    }

    /// The same, as another version names the fields.
    pub(super) fn compare_in(
        &self,
        versions: &Versions<'_>,
        version: &str,
        new: &Object,
    ) -> Result<Comparison, ApplyError> {
        let new = versions.convert(new.clone(), versions.own_name, version)?;
        let (live, kind) = versions.loaded(version)?;
        Ok(self.compare(kind, live, &new)?)
    }

    /// The entries of a live object to which something is applied.
    pub(super) fn entries_before_apply(
        &self,
        live: &Object,
        applier: &Identity,
    ) -> Result<Vec<Entry>, ApplyError> {
        let mut entries = entry::read(live);
        if entries.is_empty() && !live.uid().is_empty() {
            let identity = Identity {
                manager: BEFORE_FIRST_APPLY.to_owned(),
                operation: Operation::Update,
                ..applier.clone()
            };
            let (mut empty, (schema, root)) = (Object::default(), self.kind.shape());
            conform(schema, root, empty.as_map_mut())
                .map_err(|error| ApplyError::Ambiguous(error.to_string()))?;
            self.take_over(self.compare(self.kind, &empty, live)?, &identity, &mut entries);
        }
        Ok(entries)
    }
}

/// Takes from the managers of one version the fields that were changed.
fn take(entries: &mut [Entry], version: &str, changed: &Comparison) {
    for entry in entries.iter_mut().filter(|entry| entry.identity.api_version == version) {
        entry.fields = changed.taken_from(std::mem::take(&mut entry.fields));
    }
}

/// Fields that nobody owns, since the server keeps them.
pub(super) static SYSTEM_FIELDS: LazyLock<FieldSet> = LazyLock::new(|| {
    FieldSet::from_value(&json!({
        "f:apiVersion": {},
        "f:kind": {},
        "f:metadata": {
            ".": {}, "f:name": {}, "f:namespace": {}, "f:creationTimestamp": {}, "f:selfLink": {}, "f:uid": {},
            "f:clusterName": {}, "f:generation": {}, "f:managedFields": {}, "f:resourceVersion": {},
        },
    }))
});

/// The owners before a write that gives these.
fn starting_entries(live: &Object, given: Option<Value>, identity: &Identity) -> Vec<Entry> {
    // A subresource cannot set owners, but reusing an unchanged list saves a copy.
    if identity.subresource.is_empty() || given.as_ref() == live.at(&MANAGED_FIELDS) {
        if entry::is_reset(given.as_ref()) {
            return Vec::new();
        }
        let entries = entry::read_given(given);
        if !entries.is_empty() {
            return entries;
        }
    }
    entry::read(live)
}

/// Joins the oldest owners by plain writes, each version's by itself.
fn cap(entries: &mut Vec<Entry>) {
    let is_update = |entry: &Entry| entry.identity.operation == Operation::Update;
    let mut surplus = entries.iter().filter(|entry| is_update(entry)).count().saturating_sub(MAX_UPDATERS);
    if surplus == 0 {
        return;
    }
    let age = |entry: &Entry| {
        let seconds = entry.time.map_or(0, Timestamp::as_second);
        (!is_update(entry), seconds, entry.identity.manager.clone())
    };
    entries.sort_by_key(age);
    let mut kept: Vec<Entry> = Vec::new();
    for entry in entries.drain(..) {
        if surplus == 0 || !is_update(&entry) {
            kept.push(entry);
            continue;
        }
        let bucket = kept.iter_mut().find(|one| one.identity.api_version == entry.identity.api_version);
        match bucket {
            Some(bucket) => {
                bucket.fields = std::mem::take(&mut bucket.fields).union(entry.fields);
                bucket.time = entry.time;
                ANCIENT.clone_into(&mut bucket.identity.manager);
                bucket.identity.subresource.clear();
                surplus -= 1;
            }
            None => kept.push(entry),
        }
    }
    // An older `ancient-changes` may have been too recent to be joined.
    kept.sort_by_key(|entry| {
        let Identity { manager, operation, api_version, subresource } = &entry.identity;
        (manager != ANCIENT, *operation, subresource.clone(), api_version.clone())
    });
    kept.dedup_by(|later, first| {
        let is_same = later.identity.is_same(&first.identity);
        if is_same {
            first.fields = std::mem::take(&mut first.fields).union(std::mem::take(&mut later.fields));
        }
        is_same
    });
    *entries = kept;
}
