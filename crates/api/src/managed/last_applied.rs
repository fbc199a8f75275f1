//! Migration from client-side to server-side apply.
//!
//! The field manager `kubectl` takes over, without a conflict, the fields that still have their value
//! of the last client-side apply. It also keeps that annotation current, so that users can go back.

use serde_json::Value;

use super::FieldSet;
use super::compare::{compare, fields_of};
use crate::Object;
use crate::schema::{Schema, StructId};

pub(super) const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const PATH: [&str; 3] = ["metadata", "annotations", ANNOTATION];
const MAX_ANNOTATIONS: usize = 256 << 10;

/// The fields of the annotation that nobody has changed since.
pub(super) fn unchanged_fields(schema: &Schema, root: StructId, live: &Object) -> Option<FieldSet> {
    let applied: Value = serde_json::from_str(live.annotation(ANNOTATION)?).ok()?;
    if applied["apiVersion"] != live.api_version() {
        return None;
    }
    let fields = fields_of(schema, root, applied.as_object()?).ok()?;
    Some(compare(schema, root, applied.as_object()?, live.as_map()).ok()?.taken_from(fields))
}

/// Replaces an existing annotation by the configuration, or drops it if that is too large.
pub(super) fn update(object: &mut Object, config: &Object) {
    if object.annotation(ANNOTATION).is_none_or(str::is_empty) {
        return;
    }
    let mut config = config.clone();
    config.remove_at(&PATH);
    object.set_at(&PATH, format!("{}\n", Value::Object(config.as_map().clone())));
    let annotations = object.annotations().into_iter().flatten();
    if annotations.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum::<usize>()
        > MAX_ANNOTATIONS
    {
        object.remove_at(&PATH);
    }
}
