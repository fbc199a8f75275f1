//! The behaviour of one version of a custom resource.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use api::jsonpath::Template;
use api::schema::{Conformed, Schema, StructId, TypeMismatch};
use api::{ErrorList, FieldError, Object, Path};
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::columns::Printed;
use super::numbers::normalize_numbers;
use super::prune::{self, Pruned};
use super::rules::Checks;
use super::{default, rules, validate};
use crate::{Part, Strategy, metadata};
use api::schema::structural::Structural;

/// One version of a custom resource.
pub(super) struct Custom {
    pub(super) schema: Arc<Read>,
    /// The schema as it was given, in JSON.
    pub(super) document: Arc<str>,
    pub(super) columns: Vec<Printed>,
    pub(super) selectable: Vec<Selectable>,
    pub(super) has_status: bool,
    pub(super) stored_version: String,
    pub(super) api_version: String,
    /// What is said to whoever asks for the version.
    pub(super) deprecation: Option<String>,
    /// The version and its schema, in short.
    pub(super) form: String,
}

/// A schema, read when the first object wants it: of many definitions most lie idle.
pub(super) type Read = LazyLock<Compiled, Box<dyn FnOnce() -> Compiled + Send>>;

/// What a schema says, and its expressions.
pub(super) struct Compiled {
    pub(super) structural: Structural,
    rules: Option<Checks>,
}

impl Compiled {
    pub(super) fn of(document: &Value) -> Self {
        let structural = Structural::read(document);
        Self { rules: Checks::of(&structural), structural }
    }
}

/// A field by which objects are selected.
pub(super) struct Selectable {
    /// Its name in selectors.
    pub(super) shown: String,
    /// Its name among the stored fields, which are those of all versions.
    pub(super) stored: String,
    pub(super) path: Template,
}

impl Custom {
    /// What the schema's expressions say, if the object is sound enough to ask them.
    fn expressions(&self, new: &Object, old: Option<&Object>) -> ErrorList {
        let Some(rules) = &self.schema.rules else { return ErrorList::new() };
        if validate::validate_changes(new.as_map(), old.map(Object::as_map), &self.schema.structural)
            .iter()
            .any(rules::hides_the_rest)
        {
            let why = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
            return vec![FieldError::invalid(&Path::ROOT, Value::Null, why)];
        }
        rules.check(new, old, &self.schema.structural)
    }

    /// Whether anything but the metadata, and the status where it is a part of its
    /// own, differs: that makes a new generation.
    fn differs(&self, new: &Object, old: &Object) -> bool {
        let counts = |name: &&String| *name != "metadata" && !(self.has_status && *name == "status");
        let keys = new.as_map().keys().chain(old.as_map().keys());
        keys.filter(counts).any(|name| new.get(name) != old.get(name))
    }
}

impl Strategy for Custom {
    fn conform(
        &self,
        _schema: &Schema,
        _shape: StructId,
        object: &mut Map<String, Value>,
    ) -> Result<Conformed, TypeMismatch> {
        normalize_numbers(object);
        let mut found = Pruned::default();
        if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
            found.unknown = prune::metadata(metadata, "metadata")?;
        }
        prune::prune(object, &self.schema.structural, true, "", &mut found);
        match found.mismatch {
            Some(error) => Err(error),
            None => Ok(Conformed { unknown: found.unknown }),
        }
    }

    fn deprecation(&self) -> Option<&str> {
        self.deprecation.as_deref()
    }

    fn default(&self, object: &mut Object) {
        default::fill(object.as_map_mut(), &self.schema.structural);
        // For the defaults, and for objects that earlier releases stored.
        normalize_numbers(object.as_map_mut());
    }

    fn prepare_create(&self, object: &mut Object) {
        if self.has_status {
            object.remove("status");
            self.default(object);
        }
        metadata::first_generation(object);
    }

    fn prepare_update(&self, part: Part<'_>, new: &mut Object, old: &Object) {
        match part {
            Part::Main => {
                if self.has_status {
                    metadata::keep_other_parts(Part::Main, new, old);
                }
                let generation = old.generation() + i64::from(self.differs(new, old));
                new.set_at(&["metadata", "generation"], generation);
            }
            Part::Status | Part::Other(_) => {
                let owners = new.at(&["metadata", "managedFields"]).cloned();
                let status = new.remove("status");
                *new = old.clone();
                match status {
                    Some(status) => new.set("status", status),
                    None => drop(new.remove("status")),
                }
                if let Some(owners) = owners {
                    new.set_at(&["metadata", "managedFields"], owners);
                }
            }
        }
    }

    fn validate(&self, object: &Object) -> ErrorList {
        validate::validate(object.as_map(), &self.schema.structural)
    }

    fn validate_changes(&self, new: &Object, old: &Object) -> ErrorList {
        validate::validate_changes(new.as_map(), Some(old.as_map()), &self.schema.structural)
    }

    fn validate_create(&self, object: &Object) -> ErrorList {
        self.expressions(object, None)
    }

    fn validate_update(&self, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
        let mut errors = match part {
            // Asked separately.
            Part::Main => ErrorList::new(),
            Part::Status | Part::Other(_) => self.validate_changes(new, old),
        };
        errors.extend(self.expressions(new, Some(old)));
        errors
    }

    fn updates_unconditionally(&self) -> bool {
        false
    }

    fn selectable(&self, object: &Object) -> Vec<(&str, String)> {
        if self.selectable.is_empty() {
            return Vec::new();
        }
        let root = Value::Object(object.as_map().clone());
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let of =
            |one: &Selectable| one.path.values(&root).first().map(|value| text(value)).unwrap_or_default();
        self.selectable.iter().map(|one| (one.stored.as_str(), of(one))).collect()
    }

    fn selectable_names(&self) -> Vec<&str> {
        self.selectable.iter().map(|one| one.shown.as_str()).collect()
    }

    fn stored_field<'n>(&self, name: &'n str) -> Cow<'n, str> {
        let found = self.selectable.iter().find(|one| one.shown == name);
        found.map_or(name.into(), |one| one.stored.clone().into())
    }

    fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        let root = Value::Object(object.as_map().clone());
        self.columns.iter().map(|column| column.cell(&root, now)).collect()
    }

    fn from_stored(&self, object: &mut Object) {
        object.set("apiVersion", self.api_version.as_str());
        // The schema may have changed since.
        prune::prune(object.as_map_mut(), &self.schema.structural, true, "", &mut Pruned::default());
        self.default(object);
    }

    fn to_stored(&self, object: &mut Object) {
        object.set("apiVersion", self.stored_version.as_str());
    }

    fn converts(&self) -> bool {
        true
    }

    fn form(&self) -> Option<&str> {
        Some(&self.form)
    }

    fn merges_strategically(&self) -> bool {
        false
    }

    fn document(&self) -> Option<&str> {
        Some(&self.document)
    }
}
