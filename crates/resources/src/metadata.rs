//! Rules for the metadata that every kind has, following
//! `k8s.io/apimachinery/pkg/api/validation` (`ValidateObjectMeta`).

use std::collections::HashSet;

use api::schema::{Schema, StructId};
use api::{ErrorList, FieldError, Object, Path};
use serde_json::Value;

use crate::Descriptor;
pub use crate::age::age;
pub(crate) use crate::age::since;
use crate::fields::{identical, same};
pub use crate::strategy::keep_other_parts;
use api::json::Fields;
use api::names;

/// The message for a field that may not change.
pub const IMMUTABLE: &str = "field is immutable";
/// The message for a number below zero.
pub const NOT_NEGATIVE: &str = "must be greater than or equal to 0";
/// How many errors of one rule may each show a whole list. One for every item would be quadratic.
pub(crate) const MAX_REPEATS: usize = 8;
/// The largest sum of annotation keys and values, in bytes.
pub const MAX_ANNOTATIONS: usize = 256 * 1024;

/// The longest name of a field manager, in bytes.
const MAX_MANAGER: usize = 128;
/// The longest name of a subresource in `managedFields`, in bytes.
const MAX_SUBRESOURCE: usize = 256;

/// The metadata that upstream's `ResetObjectMetaForStatus` takes from the old object.
pub(crate) const RESET_FOR_STATUS: &[&str] =
    &["labels", "annotations", "finalizers", "ownerReferences", "deletionTimestamp", "generation"];

/// Rules for the metadata of an object that is created.
#[must_use]
pub fn validate(descriptor: &Descriptor, object: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let path = Path::new("metadata");
    let name_errors = |name: &str, prefix| descriptor.strategy.name_errors(name, prefix);
    let meta = object.field("metadata");
    let prefix = meta.text("generateName");
    if !prefix.is_empty() {
        invalid_all(&path.child("generateName"), prefix, name_errors(prefix, true), &mut errors);
    }
    let name = meta.text("name");
    if name.is_empty() {
        errors.push(FieldError::required(&path.child("name"), "name or generateName is required"));
    } else {
        invalid_all(&path.child("name"), name, name_errors(name, false), &mut errors);
    }
    let namespace = meta.text("namespace");
    match (descriptor.namespaced, namespace) {
        (true, "") => errors.push(FieldError::required(&path.child("namespace"), "")),
        (true, _) => {
            invalid_all(&path.child("namespace"), namespace, names::dns_label(namespace, false), &mut errors);
        }
        (false, "") => {}
        (false, _) => {
            errors.push(FieldError::forbidden(&path.child("namespace"), "not allowed on this type"))
        }
    }
    if let Some(generation) = meta.int("generation").filter(|one| *one < 0) {
        errors.push(FieldError::invalid(&path.child("generation"), generation, NOT_NEGATIVE));
    }
    common(meta, &path, &mut errors);
    finalizers(meta, &path.child("finalizers"), &mut errors);
    managed_fields(meta.list("managedFields"), &path.child("managedFields"), &mut errors);
    standard_finalizers(descriptor, meta, &path.child("finalizers"), &mut errors);
    if errors.is_empty() {
        // Whatever its kind allows, a name is part of a URL and of a storage key.
        invalid_all(&path.child("generateName"), prefix, names::path_segment(prefix, true), &mut errors);
        invalid_all(&path.child("name"), name, names::path_segment(name, false), &mut errors);
    }
    errors
}

/// Rules for the metadata of an object that is updated.
#[must_use]
pub fn validate_update(descriptor: &Descriptor, new: &Object, old: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let path = Path::new("metadata");
    let (new, old) = (new.field("metadata"), old.field("metadata"));
    errors.extend(ratcheted(new, old, &path));
    if old.has("deletionTimestamp") {
        let known: HashSet<&Value> = old.list("finalizers").iter().collect();
        let mut extra: Vec<&str> = new
            .list("finalizers")
            .iter()
            .filter(|one| !known.contains(*one))
            .filter_map(Value::as_str)
            .collect();
        extra.sort_unstable();
        extra.dedup();
        if !extra.is_empty() {
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers {}",
                go_strings(&extra)
            );
            errors.push(FieldError::forbidden(&path.child("finalizers"), detail));
        }
    }
    if new.text("resourceVersion").is_empty() {
        errors.push(FieldError::invalid(
            &path.child("resourceVersion"),
            "",
            "must be specified for an update",
        ));
    }
    let generation = |of: &Value| of.int("generation").unwrap_or_default();
    if generation(new) < generation(old) {
        errors.push(FieldError::invalid(
            &path.child("generation"),
            generation(new),
            "must not be decremented",
        ));
    }
    for name in ["name", "namespace", "uid"] {
        if new.text(name) != old.text(name) {
            errors.push(FieldError::invalid(&path.child(name), new.text(name), IMMUTABLE));
        }
    }
    for name in ["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        immutable(new.field(name), old.field(name), &path.child(name), &mut errors);
    }
    common(new, &path, &mut errors);
    standard_finalizers(descriptor, new, &path.child("finalizers"), &mut errors);
    errors
}

/// Validates a changed `generateName` on a write to the main resource, for the kinds whose update
/// validation upstream repeats `ValidateObjectMeta`.
#[must_use]
pub fn validate_generate_name_update(descriptor: &Descriptor, new: &Object, old: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let prefix = new.field("metadata").text("generateName");
    if !prefix.is_empty()
        && prefix != old.field("metadata").text("generateName")
        && revalidates_name(descriptor)
    {
        let messages = descriptor.strategy.name_errors(prefix, true);
        invalid_all(&Path::new("metadata").child("generateName"), prefix, messages, &mut errors);
    }
    errors
}

fn revalidates_name(descriptor: &Descriptor) -> bool {
    let resources: &[&str] = match descriptor.group.as_str() {
        "" => &[
            "configmaps",
            "endpoints",
            "limitranges",
            "namespaces",
            "nodes",
            "persistentvolumeclaims",
            "persistentvolumes",
            "pods",
            "secrets",
            "serviceaccounts",
        ],
        "admissionregistration.k8s.io" | "flowcontrol.apiserver.k8s.io" => return true,
        "apps" => &["controllerrevisions"],
        "batch" => &["jobs"],
        "discovery.k8s.io" => &["endpointslices"],
        "networking.k8s.io" => &["ingressclasses", "ingresses", "ipaddresses"],
        "node.k8s.io" => &["runtimeclasses"],
        "resource.k8s.io" => &["resourceclaims", "resourceclaimtemplates"],
        "storage.k8s.io" => &[
            "csinodes",
            "csistoragecapacities",
            "storageclasses",
            "volumeattachments",
            "volumeattributesclasses",
        ],
        "storagemigration.k8s.io" => &["storageversionmigrations"],
        _ => &[],
    };
    resources.contains(&descriptor.resource.as_str())
}

/// The errors in `generateName`, finalizers and managed fields that the old metadata does not have.
/// Earlier releases stored them unchecked, and such an object must stay updatable and deletable.
fn ratcheted(new: &Value, old: &Value, path: &Path<'_>) -> ErrorList {
    fn key(error: &FieldError) -> (String, String) {
        let value = error.value.as_ref().and_then(Value::as_str).unwrap_or_default();
        (value.to_owned(), error.detail.clone())
    }
    let validate = |meta: &Value| {
        let (mut errors, prefix) = (ErrorList::new(), meta.text("generateName"));
        invalid_all(&path.child("generateName"), prefix, names::path_segment(prefix, true), &mut errors);
        finalizers(meta, &path.child("finalizers"), &mut errors);
        managed_fields(meta.list("managedFields"), &path.child("managedFields"), &mut errors);
        errors
    };
    let mut errors = validate(new);
    if !errors.is_empty() {
        let stored: HashSet<(String, String)> = validate(old).iter().map(key).collect();
        errors.retain(|error| !stored.contains(&key(error)));
    }
    errors
}

/// Upstream's `ValidateManagedFields`.
fn managed_fields(entries: &[Value], path: &Path<'_>, errors: &mut ErrorList) {
    for (index, entry) in entries.iter().enumerate() {
        let at = path.index(index);
        let (operation, format, manager) =
            (entry.text("operation"), entry.text("fieldsType"), entry.text("manager"));
        if !matches!(operation, "Apply" | "Update") {
            errors.push(FieldError::invalid(
                &at.child("operation"),
                operation,
                "must be `Apply` or `Update`",
            ));
        }
        if !matches!(format, "" | "FieldsV1") {
            errors.push(FieldError::invalid(&at.child("fieldsType"), format, "must be `FieldsV1`"));
        }
        if manager.len() > MAX_MANAGER {
            errors.push(FieldError::too_long(&at.child("manager"), MAX_MANAGER));
        }
        let unprintable = manager.char_indices().filter(|(_, character)| !is_printable(*character));
        for (position, character) in unprintable.take(MAX_REPEATS) {
            let detail = format!("invalid character U+{:04X} (at position {position})", u32::from(character));
            errors.push(FieldError::invalid(&at.child("manager"), manager, detail));
        }
        if entry.text("subresource").len() > MAX_SUBRESOURCE {
            errors.push(FieldError::too_long(&at.child("subresource"), MAX_SUBRESOURCE));
        }
    }
}

/// Go's `unicode.IsPrint`. Rust escapes the same characters, and a combining mark that comes first.
fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    format!("a{character}").escape_debug().count() == 2
}

/// Of most groups, a finalizer without a domain must be one that every cluster knows.
fn standard_finalizers(descriptor: &Descriptor, meta: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    const FREE: [&str; 6] = [
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "coordination.k8s.io",
        "node.k8s.io",
        "policy",
    ];
    const STANDARD: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];
    let is_core_event = (descriptor.group.as_str(), descriptor.resource.as_str()) == ("", "events");
    let is_custom = descriptor.strategy.document().is_some();
    if FREE.contains(&descriptor.group.as_str()) || is_core_event || is_custom {
        return;
    }
    for (index, name) in meta.list("finalizers").iter().filter_map(Value::as_str).enumerate() {
        if !name.contains('/') && !STANDARD.contains(&name) {
            let detail = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(FieldError::invalid(&path.index(index), name, detail));
        }
    }
}

pub(crate) fn common(meta: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    labels(meta.field("labels"), &path.child("labels"), errors);
    annotations(meta.field("annotations"), &path.child("annotations"), errors);
    owners(meta.list("ownerReferences"), &path.child("ownerReferences"), errors);
}

/// One `Invalid` per message.
pub(crate) fn invalid_all(path: &Path<'_>, value: &str, messages: Vec<String>, errors: &mut ErrorList) {
    errors.extend(messages.into_iter().map(|message| FieldError::invalid(path, value, message)));
}

/// A field that may not change.
pub(crate) fn immutable(new: &Value, old: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    if !same(new, old) {
        errors.push(FieldError::invalid(path, new.clone(), IMMUTABLE));
    }
}

/// Rules for labels.
pub(crate) fn labels(labels: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    for (key, value) in labels.as_object().into_iter().flatten() {
        invalid_all(path, key, names::qualified(key), errors);
        let value = value.as_str().unwrap_or_default();
        invalid_all(path, value, names::label_value(value), errors);
    }
}

/// Rules for the metadata of a claim's template, which has only labels and annotations.
pub(crate) fn claim_template(meta: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    annotations(meta.field("annotations"), &path.child("annotations"), errors);
    labels(meta.field("labels"), &path.child("labels"), errors);
    for (name, value) in meta.as_object().into_iter().flatten() {
        let is_zero = value.is_null() || value == "" || (name == "generation" && value == 0);
        if !is_zero && name != "labels" && name != "annotations" {
            errors.push(FieldError::forbidden(
                &path.child(if name == "uid" { "uID" } else { name }),
                crate::fields::CANNOT_BE_SET,
            ));
        }
    }
}

/// Rules for annotations.
pub(crate) fn annotations(annotations: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let mut size = 0;
    for (key, value) in annotations.as_object().into_iter().flatten() {
        invalid_all(path, key, names::qualified(&key.to_lowercase()), errors);
        size += key.len() + value.as_str().map_or(0, str::len);
    }
    if size > MAX_ANNOTATIONS {
        errors.push(FieldError::too_long(path, MAX_ANNOTATIONS));
    }
}

fn owners(owners: &[Value], path: &Path<'_>, errors: &mut ErrorList) {
    let mut controller: Option<String> = None;
    let mut controllers = 0;
    for owner in owners {
        let api_version = owner.text("apiVersion");
        if api_version.rsplit('/').next().unwrap_or_default().is_empty() {
            errors.push(FieldError::invalid(
                &path.child("apiVersion"),
                api_version,
                "version must not be empty",
            ));
        }
        for name in ["kind", "name", "uid"] {
            if owner.text(name).is_empty() {
                errors.push(FieldError::invalid(&path.child(name), "", "must not be empty"));
            }
        }
        if api_version == "v1" && owner.text("kind") == "Event" {
            let detail = "/v1, Kind=Event is disallowed from being an owner";
            errors.push(FieldError::invalid(path, owner.clone(), detail));
        }
        if owner.flag("controller") && controllers <= MAX_REPEATS {
            controllers += 1;
            let this = format!("{}/{}", owner.text("kind"), owner.text("name"));
            match &controller {
                Some(first) => errors.push(FieldError::invalid(
                    path,
                    Value::Array(owners.to_vec()),
                    format!(
                        "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {this}"
                    ),
                )),
                None => controller = Some(this),
            }
        }
    }
}

pub(crate) fn finalizers(meta: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let list: Vec<&str> = meta.list("finalizers").iter().filter_map(Value::as_str).collect();
    for name in &list {
        invalid_all(path, name, names::qualified(name), errors);
    }
    if list.contains(&"orphan") && list.contains(&"foregroundDeletion") {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(path, meta.field("finalizers").clone(), detail));
    }
}

/// A list of texts as Go's `%#v` prints it.
fn go_strings(texts: &[&str]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[]string{{{}}}", quoted.join(", "))
}

/// Keeps metadata fields of the old object.
pub(crate) fn keep_metadata(names: &[&str], new: &mut Object, old: &Object) {
    for name in names {
        match old.at(&["metadata", name]) {
            Some(value) => new.set_at(&["metadata", name], value.clone()),
            None => {
                new.remove_at(&["metadata", name]);
            }
        }
    }
}

/// Empties the status of a new object: what Go writes for one that nobody has
/// reported yet.
pub(crate) fn reset_status(schema: &Schema, shape: StructId, object: &mut Object) {
    object.remove("status");
    // The object conforms already, so filling in what is missing cannot fail.
    let filled = api::schema::conform(schema, shape, object.as_map_mut());
    debug_assert!(filled.is_ok(), "{filled:?}");
}

/// Sets the first generation of an object.
pub(crate) fn first_generation(object: &mut Object) {
    object.set_at(&["metadata", "generation"], 1);
}

/// Raises the generation where any field but metadata and status changed.
pub(crate) fn raise_generation(new: &mut Object, old: &Object) {
    let generation = old.generation();
    let is_desired = |name: &str| !matches!(name, "apiVersion" | "kind" | "metadata" | "status");
    let mut names = new.as_map().keys().chain(old.as_map().keys()).filter(|name| is_desired(name));
    let changed = names.any(|name| !identical(new.field(name), old.field(name)));
    let raised = generation.saturating_add(changed.into());
    if raised > 0 {
        new.set_at(&["metadata", "generation"], raised);
    }
}

#[cfg(test)]
mod tests;
