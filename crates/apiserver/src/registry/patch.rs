//! From a patch of any type and the current object to the new object.

use std::sync::Arc;

use api::managed::{MANAGED_FIELDS, validate_config};
use api::patch::{PatchError, apply_strategic_merge_patch, json_patch, merge_patch};
use api::{FieldError, Object, Path, Reason, Status};
use resources::Descriptor;
use serde_json::{Map, Value};

use super::field_validation::Mistakes;
use super::write_request::WriteRequest;
use super::{FieldValidation, PatchKind, Registry};
use crate::request::warnings::MAX_FIELD_ERRORS;

/// How much of a patch an error repeats, in bytes.
const MAX_SHOWN: usize = 1024;

/// A check of the patched object that runs before admission.
pub type Guard<'a> = &'a (dyn Fn(&Object) -> Result<(), Status> + Send + Sync);

/// The body of a PATCH.
pub(super) struct Patch<'a> {
    kind: PatchKind,
    bytes: &'a [u8],
    guard: Guard<'a>,
    /// Whether the last attempt was an apply whose configuration changed no field.
    pub(super) changed_nothing: bool,
}

impl<'a> Patch<'a> {
    /// # Errors
    /// The resource does not take this type of patch.
    pub(super) fn new(
        of: &Descriptor,
        kind: PatchKind,
        bytes: &'a [u8],
        guard: Guard<'a>,
    ) -> Result<Self, Status> {
        if kind == PatchKind::Strategic && !of.strategy.merges_strategically() {
            return Err(Status::new(
                Reason::UnsupportedMediaType,
                "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
            ));
        }
        Ok(Self { kind, bytes, guard, changed_nothing: false })
    }

    pub(super) const fn is_apply(&self) -> bool {
        matches!(self.kind, PatchKind::Apply { .. })
    }

    /// A JSON patch, a merge patch or a strategic merge patch.
    fn edit(
        &self,
        kind: &Descriptor,
        old: &Object,
        validation: FieldValidation,
    ) -> Result<(Object, Vec<String>), Status> {
        let (patch, duplicates) = api::json::parse(self.bytes)
            .map_err(|error| Status::bad_request(format!("error decoding patch: {error}")))?;
        let mut mistakes = Mistakes::default().with_duplicates(&duplicates);
        let mut value = old.clone().into_value();
        match (self.kind, patch, &mut value) {
            (PatchKind::Json, patch, value) => {
                let unknown: Vec<String> = unknown_in_operations(&patch).collect();
                mistakes = Mistakes::of_typed_json(self.bytes, &duplicates, &unknown).in_json_patch();
                // Of a field that an operation has twice, the last value counts.
                let deduplicated = (!duplicates.is_empty()).then(|| patch.to_string());
                let operations = deduplicated.as_ref().map_or(self.bytes, String::as_bytes);
                json_patch(value, operations).map_err(|error| patch_failed(&error))?;
            }
            (PatchKind::Merge, patch @ Value::Object(_), value) => merge_patch(value, patch),
            (PatchKind::Strategic, Value::Object(patch), Value::Object(target)) => {
                apply_strategic_merge_patch(&kind.shape.0, kind.shape.1, target, patch)?;
            }
            _ => return Err(Status::bad_request("error decoding patch: it must be a JSON object")),
        }
        let mut object = Object::from_value(value).map_err(|error| self.invalid(&error.to_string()))?;
        for (field, wanted) in [("apiVersion", kind.api_version()), ("kind", kind.kind.clone())] {
            // A strategic merge patch is decoded into the type of the URL, whatever it says.
            if self.kind != PatchKind::Strategic
                && object.get(field).is_some_and(|given| *given != wanted && given != "")
            {
                return Err(self.invalid(&format!("the {field} must stay {wanted:?}")));
            }
            object.set(field, wanted);
        }
        super::field_manager::keep_reset(&mut object);
        let found = super::empty_lists::conform_keeping(kind, &mut object)
            .map_err(|error| self.invalid(&error.to_string()))?;
        let warnings = mistakes.with_unknown(&found.unknown).judge(validation);
        Ok((object, warnings.map_err(|why| self.invalid(&format!("strict decoding error: {why}")))?))
    }

    /// The result of the patch cannot be decoded.
    fn invalid(&self, why: &str) -> Status {
        let shown = String::from_utf8_lossy(&self.bytes[..self.bytes.len().min(MAX_SHOWN)]);
        Status::invalid("", "", "", &[FieldError::invalid(&Path::new("patch"), &*shown, why)])
    }

    /// The configuration of a server-side apply. It is not filled in: what it does not say is nobody's.
    fn config(&self, kind: &Descriptor) -> Result<Object, Status> {
        let undecodable = |why: String| Status::bad_request(format!("error decoding YAML: {why}"));
        let text = std::str::from_utf8(self.bytes).map_err(|error| undecodable(error.to_string()))?;
        let value = api::yaml::parse(text).map_err(|error| undecodable(api::text::chain(&error)))?;
        let mut config = Object::from_value(value).map_err(|error| undecodable(error.to_string()))?;
        let api_version = config.api_version();
        if api_version != kind.api_version() || config.kind() != kind.kind {
            let group = if api_version.contains('/') { "" } else { "/" };
            return Err(Status::bad_request(format!(
                "invalid object type: {group}{api_version}, Kind={}",
                config.kind()
            )));
        }
        if config.at(&MANAGED_FIELDS).is_some_and(Value::is_array) {
            return Err(Status::bad_request("metadata.managedFields must be nil"));
        }
        // Or `1.0` would count as a change of the stored `1`.
        resources::custom::normalize_numbers(config.as_map_mut());
        validate_config(&kind.shape.0, kind.shape.1, &config)
            .map_err(|why| untyped("create typed patch object", kind, &config, &why))?;
        Ok(config)
    }

    /// The warnings about keys that the configuration has twice.
    fn duplicate_keys(&self, validation: FieldValidation) -> Result<Vec<String>, Status> {
        if validation == FieldValidation::Ignore {
            return Ok(Vec::new());
        }
        Mistakes::of_yaml(self.bytes).judge(validation).map_err(|why| {
            Status::bad_request(format!("error strict decoding YAML: error converting YAML to JSON: {why}"))
        })
    }
}

impl Registry {
    /// The patched object of the kind of the request's body, and warnings. An apply also sets its managers.
    pub(super) fn patched(
        &self,
        write: WriteRequest<'_>,
        kind: &Arc<Descriptor>,
        patch: &mut Patch<'_>,
        old: Option<&Object>,
    ) -> Result<(Object, Vec<String>), Status> {
        let validation = write.options.field_validation;
        let (new, warnings) = match (patch.kind, old) {
            (PatchKind::Apply { force }, _) => {
                let config = patch.config(kind)?;
                let mut new = self.apply(write, kind, old, &config, force)?;
                patch.changed_nothing = super::versions::is_lossy(kind)
                    && old.is_some_and(|old| differs_only_in_managers(&new, old));
                conform_applied(kind, &mut new)
                    .map_err(|why| untyped("convert new object", kind, &config, &why))?;
                if old.is_none() && !new.uid().is_empty() {
                    return Err(write.address.conflict(&format!(
                        "uid mismatch: the provided object specified uid {}, and no existing object was found",
                        new.uid()
                    )));
                }
                (new, patch.duplicate_keys(validation)?)
            }
            (_, Some(old)) => patch.edit(kind, old, validation)?,
            (_, None) => return Err(write.address.not_found()),
        };
        (patch.guard)(&new)?;
        Ok((new, warnings))
    }
}

/// Brings the result of an apply into the shape of its kind. Of a custom resource that is only the
/// metadata: validation must see its nulls, so [`prune_applied`] follows after it.
fn conform_applied(kind: &Descriptor, object: &mut Object) -> Result<(), String> {
    if kind.strategy.document().is_none() {
        return kind.conform(object).map(drop).map_err(|error| error.to_string());
    }
    let mut head = Object::default();
    head.set(
        "metadata",
        object.remove("metadata").filter(Value::is_object).unwrap_or_else(|| serde_json::json!({})),
    );
    kind.conform(&mut head).map_err(|error| error.to_string())?;
    object.set("metadata", head.remove("metadata").unwrap_or_default());
    Ok(())
}

/// Prunes an applied custom resource that has passed validation.
pub(super) fn prune_applied(kind: &Descriptor, object: &mut Object) -> Result<(), Status> {
    if kind.strategy.document().is_some() {
        kind.conform(object).map_err(|error| Status::new(Reason::Unknown, error.to_string()))?;
    }
    Ok(())
}

pub(super) fn differs_only_in_managers(new: &Object, old: &Object) -> bool {
    let [metadata, managers] = MANAGED_FIELDS;
    let is_same_metadata = match (new.get(metadata), old.get(metadata)) {
        (Some(Value::Object(new)), Some(Value::Object(old))) => is_equal_without(managers, new, old),
        (new, old) => new == old,
    };
    is_same_metadata && is_equal_without(metadata, new.as_map(), old.as_map())
}

fn is_equal_without(ignored: &str, new: &Map<String, Value>, old: &Map<String, Value>) -> bool {
    let count = |fields: &Map<String, Value>| fields.len() - usize::from(fields.contains_key(ignored));
    count(new) == count(old)
        && new.iter().all(|(name, value)| name == ignored || old.get(name) == Some(value))
}

fn untyped(action: &str, kind: &Descriptor, config: &Object, why: &str) -> Status {
    let Descriptor { group, version, kind, .. } = kind;
    let (namespace, name) = (config.namespace(), config.name());
    Status::new(
        Reason::Unknown,
        format!("failed to {action} ({namespace}/{name}; {group}/{version}, Kind={kind}): {why}"),
    )
}

fn unknown_in_operations(patch: &Value) -> impl Iterator<Item = String> {
    let operations = patch.as_array().into_iter().flatten().enumerate();
    let fields = operations
        .flat_map(|(index, one)| one.as_object().into_iter().flatten().map(move |(name, _)| (index, name)));
    fields
        .filter(|(_, name)| !matches!(name.as_str(), "op" | "path" | "from" | "value"))
        .take(MAX_FIELD_ERRORS)
        .map(|(index, name)| format!("[{index}].{name}"))
}

fn patch_failed(error: &PatchError) -> Status {
    match error {
        PatchError::Malformed(_) => Status::bad_request(error.to_string()),
        PatchError::TooManyOperations(_) => Status::new(Reason::RequestEntityTooLarge, error.to_string()),
        PatchError::DoesNotApply(_) | PatchError::TestFailed(_) | PatchError::CopiesTooMuch(_) => {
            tracing::debug!(%error, "cannot apply a patch");
            let message = "the server rejected our request due to an error in our request";
            Status::new(Reason::Invalid, message).with_details(api::status::Details::default())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_managers_may_differ() {
        let object = |value: Value| Object::from_value(value).expect("an object");
        let old = object(json!({"metadata": {"name": "a", "managedFields": [1]}, "spec": 1}));
        for (new, expected) in [
            (json!({"metadata": {"name": "a"}, "spec": 1}), true),
            (json!({"metadata": {"name": "a", "managedFields": [2]}, "spec": 1}), true),
            (json!({"metadata": {"managedFields": [1]}, "spec": 1}), false),
            (json!({"metadata": {"name": "a"}, "spec": 2}), false),
            (json!({"metadata": {"name": "a"}}), false),
        ] {
            assert_eq!(differs_only_in_managers(&object(new.clone()), &old), expected, "{new}");
        }
    }
}
