//! Create.

use api::{Object, Reason, Status};
use resources::metadata;
use store::{Compare, KeyValue, Operation, OperationResult, Txn};

use super::field_manager::FieldManagement;
use super::{Registry, Written};
use crate::admission::{Late, Operation as Admitted, Request};
use crate::history::{Write, WriteKind};
use crate::request::{Address, Caller};
use crate::storage::stored::Stored;

/// Tries for a free generated name, and for companions that others took.
const ATTEMPTS: u32 = 8;
/// The longest prefix of a generated name.
const MAX_PREFIX: usize = 63 - 5;

/// How a create is done.
#[derive(Clone, Debug, Default)]
pub struct CreateOptions {
    /// Everything but the store.
    pub dry_run: bool,
    /// What happens to the owners of fields.
    pub owners: FieldManagement,
}

impl Registry {
    /// Creates an object.
    ///
    /// # Errors
    /// Why the object is refused, or why it cannot be stored.
    pub async fn create(
        &self,
        caller: &Caller,
        mut address: Address,
        mut object: Object,
        options: &CreateOptions,
        mut warnings: Vec<String>,
    ) -> Result<Written, Status> {
        let kind = address.kind.clone();
        if object.kind().is_empty() {
            // The server's own objects come without.
            object.set("apiVersion", kind.api_version());
            object.set("kind", kind.kind.as_str());
        }
        // An explicit name wins over `generateName`: a StatefulSet's Pods have both.
        let is_unnamed = object.name().is_empty();
        self.fill_metadata(&mut address, &mut object)?;
        kind.strategy.default(&mut object);
        if options.owners != FieldManagement::Settled {
            self.track(&kind, caller, "", None, &mut object);
        }
        let mut request = Request {
            kind: &kind,
            requested: None,
            subresource: "",
            operation: Admitted::Create,
            namespace: &address.namespace,
            name: &address.name.clone(),
            caller,
            object: Some(object),
            old: None,
            dry_run: options.dry_run,
            warnings: Vec::new(),
            late: Late::default(),
        };
        self.admission.mutate(&mut request).await?;
        if let Some(object) = &mut request.object {
            kind.strategy.prepare_create(object);
        }
        let lost = || Status::internal("admission returned no object");
        let mut next = request.object.take().ok_or_else(lost)?;
        let generated = is_unnamed && !next.text(&["metadata", "generateName"]).is_empty();
        // Without what the companions fill in.
        let bare = self.has_companions(&kind).then(|| next.clone());
        for attempt in 0..ATTEMPTS {
            let mut object = next;
            if attempt > 0 && generated {
                address.name = generate_name(object.text(&["metadata", "generateName"]));
                object.set_at(&["metadata", "name"], address.name.as_str());
            }
            let companions = self.companions(&kind, None, Some(&mut object), attempt).await?;
            self.check_new(&address, &object)?;
            request.object = Some(object);
            self.admission.validate(&mut request).await?;
            let charge = self.charge(&request).await?;
            let object = unversioned(request.object.take().ok_or_else(lost)?)?;
            if attempt == 0 {
                warnings.extend(kind.strategy.warnings(&object, None));
                warnings.append(&mut request.warnings);
            }
            let key = address.key();
            let value = self.encode_value(&kind, &object).await?;
            if options.dry_run {
                if self.cached(&address).is_some() {
                    return Err(already_exists(&address, None));
                }
                return Ok(Written { json: object.to_vec().into(), revision: 0, warnings, created: true });
            }
            let has_companions = !companions.compare.is_empty() || !charge.compare.is_empty();
            let mut compare = vec![Compare::absent(key.clone())];
            compare.extend(companions.compare.into_iter().chain(charge.compare));
            let mut success = vec![Operation::put(key.clone(), value.clone())];
            success.extend(companions.operations.into_iter().chain(charge.operations));
            // On failure, learn whether it was the name or a companion.
            let failure = vec![Operation::get(key.clone())];
            let after = Some(&value);
            let write = Write { kind: WriteKind::Create, caller, address: &address, before: None, after };
            let outcome = self.commit(write, Txn { compare, success, failure }).await?;
            if outcome.succeeded {
                let json = self.show(&kind, &key, &value, outcome.revision).await?;
                return Ok(Written { json, revision: outcome.revision, warnings, created: true });
            }
            match outcome.results.first() {
                Some(OperationResult::Range(found)) if !found.kvs.is_empty() && !generated => {
                    return Err(already_exists(&address, found.kvs.first()));
                }
                _ if generated || has_companions => {}
                _ => return Err(already_exists(&address, None)),
            }
            next = bare.clone().unwrap_or(object);
        }
        Err(all_taken(&address, generated))
    }

    fn fill_metadata(&self, address: &mut Address, object: &mut Object) -> Result<(), Status> {
        if !object.as_map().get("metadata").is_some_and(serde_json::Value::is_object) {
            object.set("metadata", serde_json::Map::new());
        }
        settle_namespace(address, object)?;
        for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            object.remove_at(&["metadata", field]);
        }
        if object.name().is_empty() {
            let prefix = object.text(&["metadata", "generateName"]);
            if !prefix.is_empty() {
                let name = generate_name(prefix);
                object.set_at(&["metadata", "name"], name);
            }
        }
        object.name().clone_into(&mut address.name);
        object.set_at(&["metadata", "uid"], uuid::Uuid::new_v4().to_string());
        object.set_at(&["metadata", "creationTimestamp"], api::time::format(self.clock.now()));
        Ok(())
    }

    fn check_new(&self, address: &Address, object: &Object) -> Result<(), Status> {
        let kind = &address.kind;
        if let Some(error) = super::limits::depth_error(object, None) {
            return Err(kind.invalid(object.name(), &[error]));
        }
        let mut errors = metadata::validate(kind, object);
        errors.extend(kind.strategy.validate(object));
        errors.extend(kind.strategy.validate_create(object));
        if errors.is_empty() { Ok(()) } else { Err(kind.invalid(object.name(), &errors)) }
    }
}

/// The name is taken by `existing`.
fn already_exists(address: &Address, existing: Option<&KeyValue>) -> Status {
    let mut status = Status::already_exists(&address.kind.group, &address.kind.resource, &address.name);
    let existing = existing.and_then(|kv| Stored::read(&kv.key, &kv.value, kv.mod_revision).ok());
    if existing.and_then(|stored| stored.object().ok()).is_some_and(|object| object.is_terminating()) {
        status.message.insert_str(0, "object is being deleted: ");
    }
    status
}

/// Every name, or every address, that was tried is somebody else's.
fn all_taken(address: &Address, generated: bool) -> Status {
    if !generated {
        return Status::new(
            Reason::ServerTimeout,
            "repeated conflicts on IP allocation or ResourceQuota, try again",
        );
    }
    let resource = address.kind.qualified_resource();
    let message = format!(
        "{resource} {:?} already exists, the server was not able to generate a unique name for the object",
        address.name
    );
    Status::new(Reason::AlreadyExists, message)
}

/// Brings the namespace of the path and of the object together.
pub(super) fn settle_namespace(address: &mut Address, object: &mut Object) -> Result<(), Status> {
    if !address.kind.namespaced {
        if !object.namespace().is_empty() {
            object.remove_at(&["metadata", "namespace"]);
        }
        return Ok(());
    }
    if object.namespace().is_empty() {
        object.set_at(&["metadata", "namespace"], address.namespace.as_str());
    } else if object.namespace() != address.namespace {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

/// A prefix and a random suffix.
pub(super) fn generate_name(prefix: &str) -> String {
    let prefix: String = prefix.chars().take(MAX_PREFIX).collect();
    format!("{prefix}{}", random_suffix())
}

/// Five letters and digits, without vowels.
#[must_use]
pub fn random_suffix() -> String {
    api::text::name_part(&rand::random::<[u8; 5]>())
}

/// Refuses a resource version. Admission speaks first: who may not create an object shall hear that.
fn unversioned(object: Object) -> Result<Object, Status> {
    if object.resource_version().is_empty() {
        return Ok(object);
    }
    Err(Status::bad_request("resourceVersion should not be set on objects to be created"))
}
