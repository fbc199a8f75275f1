//! What a write does to the owners of an object's fields.

use std::collections::HashMap;
use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::atom::{Nameless, Place};
use super::compare::{Comparison, compare};
use super::entry::{self, Entry, Identity, Operation};
use super::{ApplyError, FieldSet};
use crate::Object;
use crate::schema::{Schema, Shape, StructId};

/// Owners by plain writes that are told apart; the oldest beyond that are joined.
const MAX_UPDATERS: usize = 10;
/// Where an object says who owns what.
const OWNERS: [&str; 2] = ["metadata", "managedFields"];
/// Who owns what the oldest writers owned.
const ANCIENT: &str = "ancient-changes";
/// Who owns what was there before anything was owned.
pub(super) const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// A kind's shape, and how to see an object in another version of it.
pub trait Typed {
    /// The structs, and the one of the kind's objects.
    fn shape(&self) -> (&Schema, StructId);

    /// An object of this version as one of another, with that version's shape;
    /// `None` where that version is not served.
    fn convert(&self, object: &Object, api_version: &str) -> Option<(Object, Box<dyn Typed + '_>)>;
}

/// Keeps the owners of the objects of one kind, as written through one of its parts.
pub struct Ownership<'a> {
    /// The kind.
    pub kind: &'a dyn Typed,
    /// What this part of the object does not write, and nobody owns through it.
    pub reset: FieldSet,
    /// For entries that change.
    pub now: Timestamp,
}

impl Ownership<'_> {
    /// Brings `new`'s owners up to date after a write that is not an apply. `live`
    /// is what was there: for a create, an empty object of the kind.
    ///
    /// What cannot be compared leaves the object without owners, as upstream does:
    /// a write is never refused for that.
    pub fn update(&self, live: &Object, new: &mut Object, identity: &Identity, is_create: bool) {
        let (given, kept) = (new.remove_at(&OWNERS), live.at(&OWNERS));
        let own = self.compare(live, new);
        if let Some(kept) = kept
            && own.as_ref().is_ok_and(Comparison::is_same)
            && given.as_ref().is_none_or(|given| given == kept)
        {
            // It changes neither fields nor owners.
            new.set_at(&OWNERS, given.unwrap_or_else(|| kept.clone()));
            return;
        }
        let mut entries = starting_entries(live, given, identity);
        self.fit(&mut entries, new.api_version());
        if entries.is_empty() && !is_create {
            // Nobody owned anything before: that begins with the first apply.
            return;
        }
        if own.and_then(|own| self.take_over(own, live, new, identity, &mut entries)).is_ok() {
            cap(&mut entries);
            entry::write(new, entries);
        }
    }

    /// Brings entries to what the schema says today: what became one thing since is owned
    /// as a whole by those who owned parts of it.
    pub(super) fn fit(&self, entries: &mut [Entry], api_version: &str) {
        let (schema, of) = self.kind.shape();
        let shape = Shape::Struct(of);
        for entry in entries.iter_mut().filter(|entry| entry.identity.api_version == api_version) {
            entry.fields.fit(schema, Place::of(&shape));
        }
    }

    /// The writer becomes the owner of what it changed: `own`, in its version.
    fn take_over(
        &self,
        own: Comparison,
        live: &Object,
        new: &Object,
        identity: &Identity,
        entries: &mut Vec<Entry>,
    ) -> Result<(), Nameless> {
        let known = HashMap::from([(new.api_version().to_owned(), own)]);
        let mut comparisons = self.comparisons(known, live, new, entries)?;
        entries.retain(|entry| comparisons.contains_key(&entry.identity.api_version));
        for entry in entries.iter_mut() {
            let changed = &comparisons[&entry.identity.api_version];
            entry.fields = changed.taken_from(std::mem::take(&mut entry.fields));
        }
        let own = comparisons.remove(new.api_version()).unwrap_or_default();
        let written = own.added.union(own.modified).difference(&SYSTEM_FIELDS);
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
        Ok(())
    }

    /// What a write changes that somebody can own.
    fn compare(&self, live: &Object, new: &Object) -> Result<Comparison, Nameless> {
        let (schema, of) = self.kind.shape();
        let mut comparison = compare(schema, of, live.as_map(), new.as_map())?.without_trees(&self.reset);
        comparison.removed = comparison.removed.difference(&SYSTEM_FIELDS);
        Ok(comparison)
    }

    /// The differences as each version that somebody owns fields in names them;
    /// `all` has those that are known.
    pub(super) fn comparisons(
        &self,
        mut all: HashMap<String, Comparison>,
        live: &Object,
        new: &Object,
        entries: &[Entry],
    ) -> Result<HashMap<String, Comparison>, Nameless> {
        for version in entries.iter().map(|entry| &entry.identity.api_version) {
            if all.contains_key(version) {
                continue;
            }
            if version == new.api_version() {
                all.insert(version.clone(), self.compare(live, new)?);
                continue;
            }
            let converted = self.kind.convert(live, version).zip(self.kind.convert(new, version));
            if let Some(((live, kind), (new, _))) = converted {
                let (schema, of) = kind.shape();
                let comparison = compare(schema, of, live.as_map(), new.as_map())?;
                all.insert(version.clone(), comparison.without_trees(&self.reset));
            }
        }
        Ok(all)
    }

    /// The entries of a live object to which something is applied.
    pub(super) fn entries_before_apply(&self, live: &Object) -> Result<Vec<Entry>, ApplyError> {
        let unreadable = || ApplyError::Unreadable("metadata.managedFields".to_owned());
        let mut entries = entry::read(live).ok_or_else(unreadable)?;
        if entries.is_empty() && !live.uid().is_empty() {
            let identity = Identity {
                manager: BEFORE_FIRST_APPLY.to_owned(),
                operation: Operation::Update,
                api_version: live.api_version().to_owned(),
                subresource: String::new(),
            };
            let nothing = Object::from_value(Value::Object(Map::new())).unwrap_or_default();
            let own = self.compare(&nothing, live)?;
            self.take_over(own, &nothing, live, &identity, &mut entries)?;
        }
        Ok(entries)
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
    if identity.subresource.is_empty() || given.as_ref() == live.at(&OWNERS) {
        if entry::is_reset(given.as_ref()) {
            return Vec::new();
        }
        if let Some(entries) = entry::read_list(given).filter(|entries| !entries.is_empty()) {
            return entries;
        }
    }
    entry::read(live).unwrap_or_default()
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
    *entries = kept;
}
