//! Field managers and server-side apply: connects a kind and its versions to [`api::managed`].

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use api::managed::{ApplyError, Converted, FieldSet, Identity, MANAGED_FIELDS, Operation, Ownership, Typed};
use api::schema::{Schema, StructId};
use api::{Object, Reason, Status};
use parking_lot::RwLock;
use resources::{Descriptor, Part};

use super::Registry;
use super::write_request::{FieldManagement, WriteRequest};

/// The longest name of a manager in bytes, as upstream.
const MAX_MANAGER: usize = 128;

/// One version of the kind that is written.
struct Version<'a> {
    registry: &'a Registry,
    kind: Arc<Descriptor>,
    /// The part whose reset fields apply in this version, if any do.
    part: Option<Part<'a>>,
    /// Whether the object has passed through another version. Upstream's Go structs lose its nulls on the way.
    has_converted: Cell<bool>,
}

impl Typed for Version<'_> {
    fn shape(&self) -> (&Schema, StructId) {
        (&self.kind.shape.0, self.kind.shape.1)
    }

    fn convert(&self, object: &Object, api_version: &str) -> Option<Converted<'_>> {
        self.try_convert(object, api_version).unwrap_or_default()
    }

    fn try_convert(&self, object: &Object, api_version: &str) -> Result<Option<Converted<'_>>, String> {
        // For upstream's field manager, the Events of the other group are a version that does not exist.
        let other = self.registry.kinds.version_of(&self.kind, api_version);
        let Some(other) = other.filter(|other| other.group == self.kind.group) else { return Ok(None) };
        let is_custom = other.strategy.document().is_some();
        let mut object = object.clone();
        if is_custom {
            if object.get("metadata").is_none() {
                // Pruning has removed it, and a webhook expects it.
                object.set("metadata", serde_json::Map::new());
            }
            let converted = self.registry.converter.object_blocking(&self.kind, object, api_version);
            object = converted.map_err(|status| status.message)?;
        } else {
            self.kind.conform(&mut object).map_err(|error| error.to_string())?;
            self.kind.strategy.to_stored(&mut object);
            other.strategy.from_stored(&mut object);
            other.conform(&mut object).map_err(|error| error.to_string())?;
        }
        object.set("apiVersion", api_version);
        // Upstream gives the main resource of a CRD the reset fields of the request's version only.
        let part = self.part.filter(|part| !is_custom || *part != Part::Main);
        self.has_converted.set(true);
        let version = Version { registry: self.registry, kind: other, part, has_converted: Cell::new(true) };
        Ok(Some((object, Box::new(version))))
    }

    fn restores_nulls(&self) -> bool {
        self.kind.strategy.document().is_none() && !self.has_converted.get()
    }

    fn without_reset_fields(&self, fields: FieldSet) -> FieldSet {
        fields.excluding(self.part.map_or(&[], |part| self.kind.strategy.reset_fields(part)))
    }
}

impl Registry {
    /// Makes the writer the manager of the fields that it changes. Without an old object it is a create.
    pub(super) fn manage_fields(
        &self,
        write: WriteRequest<'_>,
        kind: &Arc<Descriptor>,
        old: Option<&Object>,
        new: &mut Object,
    ) {
        match (write.options.owners, old) {
            (FieldManagement::Settled, _) => {}
            (FieldManagement::Keep, Some(old)) => match old.at(&MANAGED_FIELDS) {
                kept if kept == new.at(&MANAGED_FIELDS) => {}
                Some(kept) => new.set_at(&MANAGED_FIELDS, kept.clone()),
                None => drop(new.remove_at(&MANAGED_FIELDS)),
            },
            _ => self.with_ownership(write, kind, old, |ownership, live| {
                ownership.update(live, new, &identity(write, kind, Operation::Update), old.is_none());
            }),
        }
    }

    /// The object that applying a configuration leads to, with its managers.
    ///
    /// # Errors
    /// Conflicts, unless they are forced; what cannot be merged or converted.
    pub(super) fn apply(
        &self,
        write: WriteRequest<'_>,
        kind: &Arc<Descriptor>,
        old: Option<&Object>,
        config: &Object,
        force: bool,
    ) -> Result<Object, Status> {
        let identity = identity(write, kind, Operation::Apply);
        let applied = self.with_ownership(write, kind, old, |ownership, live| {
            ownership.apply(live, config, &identity, force)
        });
        applied.map(|applied| applied.object).map_err(|error| refused(&error))
    }

    fn with_ownership<T>(
        &self,
        write: WriteRequest<'_>,
        kind: &Arc<Descriptor>,
        old: Option<&Object>,
        action: impl FnOnce(Ownership<'_>, &Object) -> T,
    ) -> T {
        let version = Version {
            registry: self,
            kind: Arc::clone(kind),
            part: Some(write.part),
            has_converted: Cell::new(false),
        };
        let ownership = Ownership { kind: &version, reset: FieldSet::default(), now: self.clock.now() };
        match old {
            Some(old) => action(ownership, old),
            None => action(ownership, &self.empty_objects.get(kind)),
        }
    }
}

/// Spells `managedFields: []`, which resets the managers, so that decoding does not drop it as empty.
pub(super) fn keep_reset(object: &mut Object) {
    if object.at(&MANAGED_FIELDS).and_then(serde_json::Value::as_array).is_some_and(Vec::is_empty) {
        object.set_at(&MANAGED_FIELDS, serde_json::json!([{}]));
    }
}

fn identity(write: WriteRequest<'_>, kind: &Descriptor, operation: Operation) -> Identity {
    // A name from the User-Agent has not been validated.
    let mut manager: String = write.caller.field_manager.chars().filter(|one| !one.is_control()).collect();
    manager.truncate(manager.floor_char_boundary(MAX_MANAGER));
    if manager.is_empty() {
        manager.push_str("unknown");
    }
    let subresource = match write.options.owners {
        FieldManagement::TrackAs(name) => name,
        _ => write.subresource(),
    };
    Identity { manager, operation, api_version: kind.api_version(), subresource: subresource.to_owned() }
}

fn refused(error: &ApplyError) -> Status {
    let ApplyError::Conflicts(conflicts) = error else {
        return Status::new(Reason::Unknown, error.to_string());
    };
    let cause = |one: &api::managed::Conflict| api::status::Cause {
        reason: "FieldManagerConflict".to_owned(),
        message: format!("conflict with {}", one.owner),
        field: one.field.clone(),
    };
    let details =
        api::status::Details { causes: conflicts.iter().map(cause).collect(), ..Default::default() };
    Status::new(Reason::Conflict, error.to_string()).with_details(details)
}

/// The [`empty`] object of each kind, with which every create is compared.
#[derive(Default)]
pub(super) struct EmptyObjects {
    /// By the address of the descriptor, which the `Weak` keeps from being reused.
    by_kind: RwLock<HashMap<usize, EmptyObject>>,
}

struct EmptyObject {
    kind: Weak<Descriptor>,
    object: Arc<Object>,
}

impl EmptyObjects {
    fn get(&self, kind: &Arc<Descriptor>) -> Arc<Object> {
        let address = Arc::as_ptr(kind).addr();
        if let Some(found) = self.by_kind.read().get(&address) {
            return Arc::clone(&found.object);
        }
        let object = Arc::new(empty(kind));
        let mut by_kind = self.by_kind.write();
        by_kind.retain(|_, cached| cached.kind.strong_count() > 0);
        by_kind.insert(address, EmptyObject { kind: Arc::downgrade(kind), object: Arc::clone(&object) });
        object
    }
}

/// An object of a kind in which nothing is said.
fn empty(kind: &Descriptor) -> Object {
    let mut object = Object::default();
    object.set("apiVersion", kind.api_version());
    object.set("kind", kind.kind.as_str());
    // What is empty fits every struct.
    let filled = kind.conform(&mut object);
    debug_assert!(filled.is_ok(), "{filled:?}");
    object
}
