//! An object in each API version in which a field manager names its fields.

use std::collections::BTreeMap;

use super::entry::Entry;
use super::{ApplyError, FieldSet};
use crate::Object;
use crate::schema::{Schema, StructId};

/// An object in another version, and that version's kind.
pub type Converted<'a> = (Object, Box<dyn Typed + 'a>);

/// A kind's shape, and how to see an object in another version of it.
pub trait Typed {
    /// The structs, and the one of the kind's objects.
    fn shape(&self) -> (&Schema, StructId);

    /// An object of this version as one of another, with that version's shape;
    /// `None` where that version does not exist.
    fn convert(&self, object: &Object, api_version: &str) -> Option<Converted<'_>>;

    /// [`Self::convert`] for a kind whose conversion can fail. The object may be incomplete, and must
    /// not be defaulted.
    ///
    /// # Errors
    /// Why a version that exists cannot be converted to.
    fn try_convert(&self, object: &Object, api_version: &str) -> Result<Option<Converted<'_>>, String> {
        Ok(self.convert(object, api_version))
    }

    /// Whether an applied null takes the place of a map or a list that pruning has emptied. An empty
    /// struct of a built-in kind counts as set; in a custom resource, the null may be invalid.
    fn restores_nulls(&self) -> bool {
        true
    }

    /// Leaves out the fields that the write cannot change, as this version names them.
    fn without_reset_fields(&self, fields: FieldSet) -> FieldSet {
        fields
    }
}

/// The version of a request, and the other versions of the object's managers.
pub(super) struct Versions<'a> {
    own: &'a dyn Typed,
    pub(super) own_name: &'a str,
    live: &'a Object,
    /// The live object in each other version.
    others: BTreeMap<String, Converted<'a>>,
    /// The error of each version that could not be converted to.
    pub(super) failed: BTreeMap<String, String>,
}

impl<'a> Versions<'a> {
    /// Converts `live` to the version of each entry, and drops the entries of versions that do not exist.
    pub(super) fn load(
        own: &'a dyn Typed,
        own_name: &'a str,
        live: &'a Object,
        entries: &mut Vec<Entry>,
    ) -> Self {
        let mut versions = Self { own, own_name, live, others: BTreeMap::new(), failed: BTreeMap::new() };
        entries.retain(|entry| {
            let name = &entry.identity.api_version;
            if versions.get(name).is_none() && !versions.failed.contains_key(name) {
                match own.try_convert(live, name) {
                    Ok(Some(converted)) => drop(versions.others.insert(name.clone(), converted)),
                    Ok(None) => return false,
                    Err(error) => drop(versions.failed.insert(name.clone(), error)),
                }
            }
            true
        });
        versions
    }

    /// The live object in a version, and that version's kind.
    pub(super) fn get(&self, name: &str) -> Option<(&Object, &dyn Typed)> {
        if name == self.own_name {
            return Some((self.live, self.own));
        }
        self.others.get(name).map(|(live, kind)| (live, &**kind))
    }

    /// The names of the other versions.
    pub(super) fn others(&self) -> impl Iterator<Item = &str> {
        self.others.keys().map(String::as_str)
    }

    /// [`Self::get`] for a version that must have been loaded.
    pub(super) fn loaded(&self, name: &str) -> Result<(&Object, &dyn Typed), ApplyError> {
        self.get(name).ok_or_else(|| missing(name))
    }

    /// Converts between two loaded versions, by way of the request's.
    pub(super) fn convert(&self, object: Object, from: &str, to: &str) -> Result<Object, ApplyError> {
        if from == to {
            return Ok(object);
        }
        if from != self.own_name && to != self.own_name {
            return self.convert(self.convert(object, from, self.own_name)?, self.own_name, to);
        }
        match self.loaded(from)?.1.try_convert(&object, to) {
            Ok(converted) => converted.map(|(object, _)| object).ok_or_else(|| missing(to)),
            Err(error) => Err(ApplyError::Ambiguous(error)),
        }
    }
}

fn missing(name: &str) -> ApplyError {
    ApplyError::Ambiguous(format!("the version {name} was removed during the request"))
}
