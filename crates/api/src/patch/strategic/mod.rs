//! Strategic merge patch: a merge patch whose lists merge by key, as the
//! schema says, with the directives `$patch`, `$retainKeys`,
//! `$setElementOrder/FIELD` and `$deleteFromPrimitiveList/FIELD`.
//!
//! The steps and their order are those of `mergeMap` and `mergeSlice` in
//! `k8s.io/apimachinery/pkg/util/strategicpatch`. Directives act only where both sides have a
//! value: what the object lacks is taken from the patch as it is, duplicate merge keys included.

mod errors;
mod list;
mod order;

use std::cell::Cell;
use std::collections::HashSet;

use serde_json::{Map, Value};

use super::{MAX_DEPTH, PatchError, remove_null_members};
use crate::schema::{PatchStrategy, Schema, Shape, StructId};
use crate::{Reason, Status};
use errors::server_error;

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ORDER: &str = "$setElementOrder";
const DELETE_FROM: &str = "$deleteFromPrimitiveList";

const NO_STRATEGY: &PatchStrategy =
    &PatchStrategy { merge: false, retain_keys: false, replace: false, merge_key: None };

/// Applies a strategic merge patch as an API server does, whose schema has every field.
///
/// # Errors
/// Upstream's answer: 400 for a malformed directive, 422 for a list of lists, and 500 for the
/// rest, such as a list item without its merge key. `target` may be partly patched then.
pub fn apply_strategic_merge_patch(
    schema: &Schema,
    id: StructId,
    target: &mut Map<String, Value>,
    patch: Map<String, Value>,
) -> Result<(), Status> {
    Merge { schema, is_schema_complete: true, remerged: Cell::new(0) }.map(
        &Shape::Struct(id),
        target,
        patch,
        0,
    )
}

/// Applies a strategic merge patch with a schema that may leave out fields without a patch strategy.
///
/// # Errors
/// A malformed directive, or a list element without its merge key.
pub fn strategic_merge(
    schema: &Schema,
    id: StructId,
    target: &mut Map<String, Value>,
    patch: Map<String, Value>,
) -> Result<(), PatchError> {
    let merge = Merge { schema, is_schema_complete: false, remerged: Cell::new(0) };
    merge.map(&Shape::Struct(id), target, patch, 0).map_err(|status| match status.reason {
        Reason::BadRequest => PatchError::Malformed(status.message),
        _ => PatchError::DoesNotApply(status.message),
    })
}

struct Merge<'s> {
    schema: &'s Schema,
    is_schema_complete: bool,
    /// Bytes of list items that were merged into again.
    remerged: Cell<usize>,
}

/// The type and patch strategy of a field.
#[derive(Clone, Copy)]
struct PatchMeta<'s> {
    shape: &'s Shape,
    strategy: &'s PatchStrategy,
}

impl<'s> Merge<'s> {
    fn map(
        &self,
        shape: &Shape,
        target: &mut Map<String, Value>,
        mut patch: Map<String, Value>,
        depth: usize,
    ) -> Result<(), Status> {
        if depth > MAX_DEPTH {
            return Err(Status::bad_request("the patch nests too deep"));
        }
        if let Some(directive) = patch.get(PATCH) {
            match directive.as_str() {
                Some("replace") => {
                    patch.remove(PATCH);
                    *target = patch;
                }
                Some("delete") => target.clear(),
                _ => return Err(errors::unknown_directive(directive, &patch)),
            }
            return Ok(());
        }
        if let Some(keys) = patch.remove(RETAIN_KEYS) {
            retain_keys(target, &patch, &keys)?;
        }
        let orders: Vec<String> = patch.keys().filter(|key| key.starts_with(SET_ORDER)).cloned().collect();
        for directive in orders {
            self.ordered_list(shape, &directive, target, &mut patch, depth)?;
        }
        patch.into_iter().try_for_each(|(key, value)| self.member(shape, target, key, value, depth))
    }

    fn member(
        &self,
        parent: &Shape,
        target: &mut Map<String, Value>,
        key: String,
        mut value: Value,
        depth: usize,
    ) -> Result<(), Status> {
        let (key, is_delete_list) = match key.strip_prefix(DELETE_FROM).map(|rest| rest.strip_prefix('/')) {
            Some(Some(field)) => (field.to_owned(), true),
            Some(None) => return Err(Status::bad_request("invalid patch format of primitive list")),
            None => (key, false),
        };
        match (target.get_mut(&key), &mut value) {
            (_, Value::Null) => drop(target.remove(&key)),
            (Some(Value::Object(old)), Value::Object(new)) => {
                let (meta, new) = (self.lookup(parent, &key)?, std::mem::take(new));
                if meta.strategy.replace {
                    *old = new;
                } else {
                    self.map(meta.shape, old, new, depth + 1)?;
                }
            }
            (Some(Value::Array(old)), Value::Array(new)) => {
                let (meta, new) = (self.lookup(parent, &key)?, std::mem::take(new));
                if meta.strategy.merge || is_delete_list {
                    self.list(meta, old, new, is_delete_list, depth)?;
                } else {
                    *old = new;
                }
            }
            _ if is_delete_list => {}
            _ => {
                self.unwrap_kubelet_replacement(parent, &mut value);
                remove_null_members(&mut value);
                if remove_directives(&mut value) {
                    target.insert(key, value);
                } else {
                    target.remove(&key);
                }
            }
        }
        Ok(())
    }

    fn lookup(&self, parent: &Shape, key: &str) -> Result<PatchMeta<'s>, Status> {
        let owner = match parent {
            Shape::Struct(id) => Some(self.schema.get(*id)),
            _ => None,
        };
        if let Some(field) = owner.and_then(|owner| owner.fields.get(key)) {
            return Ok(PatchMeta { shape: &field.shape, strategy: &field.patch });
        }
        if !self.is_schema_complete {
            return Ok(PatchMeta { shape: &Shape::Any, strategy: NO_STRATEGY });
        }
        Err(server_error(if matches!(parent, Shape::Map(_)) {
            "merging an object in json but data type is not struct, instead is: map".to_owned()
        } else {
            let name = owner.map_or("RawExtension", |owner| owner.short_name());
            format!("unable to find api field in struct {name} for the json field {key:?}")
        }))
    }

    /// Kubelets of release 0.2 report a Pod's `status.resources` and `status.allocatedResources` with
    /// `$patch: replace` the first time too, which [`remove_directives`] would drop.
    fn unwrap_kubelet_replacement(&self, parent: &Shape, value: &mut Value) {
        if let (Shape::Struct(id), Value::Object(map)) = (parent, value)
            && map.get(PATCH).is_some_and(|directive| directive == "replace")
            && self.schema.get(*id).name == "core/v1.PodStatus"
        {
            map.remove(PATCH);
        }
    }
}

fn retain_keys(
    target: &mut Map<String, Value>,
    patch: &Map<String, Value>,
    keys: &Value,
) -> Result<(), Status> {
    let malformed = || Status::bad_request("invalid patch format of retainKeys");
    let keys: HashSet<&str> =
        keys.as_array().ok_or_else(malformed)?.iter().filter_map(Value::as_str).collect();
    let sets_field = |name: &str, value: &Value| {
        !value.is_null() && !name.starts_with(DELETE_FROM) && !name.starts_with(SET_ORDER)
    };
    if patch.iter().any(|(name, value)| sets_field(name, value) && !keys.contains(name.as_str())) {
        return Err(malformed());
    }
    target.retain(|name, _| keys.contains(name.as_str()));
    Ok(())
}

/// Drops every object below `value` that has a `$patch`, and says whether `value` itself stays.
fn remove_directives(value: &mut Value) -> bool {
    match value {
        Value::Object(map) if map.contains_key(PATCH) => return false,
        Value::Object(map) => map.retain(|_, member| remove_directives(member)),
        Value::Array(items) => items.retain_mut(remove_directives),
        _ => {}
    }
    true
}

#[cfg(test)]
mod tests;
