//! Definitions of custom resources, following
//! `k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation`.
//!
//! Here is what they are beside their [specification](spec); schemas have to be
//! [structural], then follow the [rules of schemas](schema), and their
//! [expressions] must be cheap enough.

mod ca_bundle;
mod expressions;
mod internal;
mod schema;
mod spec;
mod structural;

use std::collections::HashSet;

use api::schema::StructId;
use api::{ErrorList, Object, Path};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{cells, defaults};
use crate::metadata::MAX_REPEATS;
use crate::report::Report;
use crate::{Part, Strategy, custom, metadata, tables};
use api::json::Fields;
use api::names;

pub use ca_bundle::ca_bundle_error;

/// Holds a definition until its objects are gone.
pub const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The behaviour of definitions.
pub(super) struct CustomResourceDefinition(pub(super) StructId);

impl Strategy for CustomResourceDefinition {
    fn default(&self, object: &mut Object) {
        defaults::custom_resource_definition(object);
    }

    fn prepare_create(&self, object: &mut Object) {
        metadata::reset_status(&tables::schema(), self.0, object);
        self.default(object);
        metadata::first_generation(object);
        if let Some(stored) = stored_version(object).map(str::to_owned) {
            object.set_at(&["status", "storedVersions"], json!([stored]));
        }
    }

    fn prepare_update(&self, part: Part<'_>, new: &mut Object, old: &Object) {
        metadata::keep_other_parts(part, new, old);
        if part == Part::Main {
            metadata::raise_generation(new, old);
            let mut versions = new.field("status").list("storedVersions").to_vec();
            let stored = stored_version(new).map(Value::from);
            if let Some(stored) = stored.filter(|stored| !versions.contains(stored)) {
                versions.push(stored);
                new.set_at(&["status", "storedVersions"], versions);
            }
        }
    }

    fn prepare_delete(&self, object: &mut Object) {
        let mut finalizers: Vec<Value> = object.finalizers().map(Value::from).collect();
        if !finalizers.iter().any(|one| one == CLEANUP) {
            finalizers.push(CLEANUP.into());
            object.set_at(&["metadata", "finalizers"], finalizers);
        }
    }

    fn validate_create(&self, object: &Object) -> ErrorList {
        let mut errors = name(object);
        errors.extend(spec::errors(object.field("spec")));
        let status = Path::new("status");
        names_errors(object.below(&["status", "acceptedNames"]), &status.child("acceptedNames"), &mut errors);
        stored_versions(object, &mut errors);
        approval(object, None, &mut errors);
        preserved(object, &mut errors);
        usable(object, &mut errors);
        errors
    }

    fn validate_update(&self, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
        let mut errors = ErrorList::new();
        let status = Path::new("status");
        let accepted = status.child("acceptedNames");
        if part != Part::Main {
            names_errors(new.below(&["status", "acceptedNames"]), &accepted, &mut errors);
            return errors;
        }
        let (new_spec, old_spec) = (new.field("spec"), old.field("spec"));
        errors.extend(spec::errors(new_spec));
        if !errors.is_empty() {
            // What was taken before, by other rules, may stay.
            let known: HashSet<String> = spec::errors(old_spec).iter().map(ToString::to_string).collect();
            errors.retain(|error| !known.contains(&error.to_string()));
        }
        // A placeholder may stay until a CA injector replaces it, but a working CRD must not break.
        if let Some(why) =
            ca_bundle_error(new).filter(|_| is_established(old) && ca_bundle_error(old).is_none())
        {
            errors.invalid(
                &Path::new("spec.conversion.webhookClientConfig.caBundle"),
                ca_bundle::ca_bundle(new),
                why,
            );
        }
        immutable(new_spec, old_spec, is_established(old), &mut errors);
        names_errors(new.below(&["status", "acceptedNames"]), &accepted, &mut errors);
        stored_versions(new, &mut errors);
        approval(new, Some(old), &mut errors);
        if !old_spec.flag("preserveUnknownFields") {
            preserved(new, &mut errors);
        }
        usable(new, &mut errors);
        errors
    }

    fn warnings(&self, new: &Object, old: Option<&Object>) -> Vec<String> {
        let mut found = schema::unknown_formats(new.field("spec"));
        if let Some(old) = old {
            let known: HashSet<String> = schema::unknown_formats(old.field("spec")).into_iter().collect();
            found.retain(|format| !known.contains(format));
        }
        found.into_iter().map(|format| format!("unrecognized format {format:?}")).collect()
    }

    fn form(&self) -> Option<&str> {
        Some("typed")
    }

    fn updates_unconditionally(&self) -> bool {
        false
    }

    fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        cells::name_and_creation(object, now)
    }
}

/// Brings a CRD that release 0.2 stored into its type. That release checked nothing below `items` and
/// `additionalProperties`, and ignored the values of a wrong type there, which Go clients cannot decode.
pub fn repair_stored(definition: &mut Object) {
    let schema = tables::schema();
    if let Some(id) = schema.find("apiextensions/v1.CustomResourceDefinition") {
        api::schema::conform_dropping_invalid(&schema, id, definition.as_map_mut());
    }
}

/// Whether the kind is served: then its names and scope stay.
fn is_established(object: &Object) -> bool {
    let conditions = object.field("status").list("conditions");
    conditions.iter().any(|one| one.text("type") == "Established" && one.text("status") == "True")
}

fn stored_version(object: &Object) -> Option<&str> {
    let versions = object.field("spec").list("versions");
    versions.iter().find(|one| one.flag("storage")).map(|one| one.text("name"))
}

fn name(object: &Object) -> ErrorList {
    let spec = object.field("spec");
    let wanted = format!("{}.{}", spec.field("names").text("plural"), spec.text("group"));
    let mut errors = ErrorList::new();
    for field in ["generateName", "name"] {
        let given = object.text(&["metadata", field]);
        if !given.is_empty() && given != wanted {
            let path = Path::new("metadata");
            errors.invalid(&path.child(field), given, "must be spec.names.plural+\".\"+spec.group");
        }
    }
    errors
}

/// Names that are given; which of them must be, the specification says.
fn names_errors(of: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let mut joined = |at: &Path<'_>, name: &str, checked: &str, before: &str| {
        let wrong = names::dns1035_label(checked, false);
        if !name.is_empty() && !wrong.is_empty() {
            errors.invalid(at, name, format!("{before}{}", wrong.join(",")));
        }
    };
    for field in ["plural", "singular"] {
        joined(&path.child(field), of.text(field), of.text(field), "");
    }
    for field in ["kind", "listKind"] {
        let before = "may have mixed case, but should otherwise match: ";
        joined(&path.child(field), of.text(field), &of.text(field).to_lowercase(), before);
    }
    let each = |field: &str, errors: &mut ErrorList| {
        let at = path.child(field);
        for (index, name) in of.list(field).iter().enumerate() {
            let name = name.as_str().unwrap_or_default();
            let wrong = names::dns1035_label(name, false);
            if !wrong.is_empty() {
                errors.invalid(&at.index(index), name, wrong.join(","));
            }
        }
    };
    each("shortNames", errors);
    if !of.text("kind").is_empty() && of.text("kind") == of.text("listKind") {
        errors.invalid(&path.child("listKind"), of.text("listKind"), "kind and listKind may not be the same");
    }
    each("categories", errors);
}

/// Versions in which objects may be stored stay in the specification.
fn stored_versions(object: &Object, errors: &mut ErrorList) {
    let stored = object.field("status").list("storedVersions");
    let path = Path::new("status");
    let path = path.child("storedVersions");
    if stored.is_empty() {
        errors.invalid(&path, Value::Null, "must have at least one stored version");
        return;
    }
    let versions = object.field("spec").list("versions");
    let listed: HashSet<&Value> = stored.iter().collect();
    let names: HashSet<&Value> = versions.iter().map(|one| one.field("name")).collect();
    let unlisted = versions.iter().filter(|one| one.flag("storage") && !listed.contains(one.field("name")));
    for version in unlisted.take(MAX_REPEATS) {
        let detail = format!("must have the storage version {}", version.text("name"));
        errors.invalid(&path, stored.to_vec(), detail);
    }
    for (index, name) in stored.iter().enumerate() {
        if !names.contains(name) {
            let shown = name.as_str().unwrap_or_default();
            let detail = format!(
                "missing from spec.versions; {shown} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {shown} and removes {shown} from status.storedVersions"
            );
            errors.invalid(&path.index(index), name.clone(), detail);
        }
    }
}

fn immutable(new: &Value, old: &Value, is_established: bool, errors: &mut ErrorList) {
    let path = Path::new("spec");
    let names = path.child("names");
    let (new_names, old_names) = (new.field("names"), old.field("names"));
    if is_established {
        metadata::immutable(new.field("scope"), old.field("scope"), &path.child("scope"), errors);
        metadata::immutable(new_names.field("kind"), old_names.field("kind"), &names.child("kind"), errors);
    }
    metadata::immutable(new.field("group"), old.field("group"), &path.child("group"), errors);
    metadata::immutable(new_names.field("plural"), old_names.field("plural"), &names.child("plural"), errors);
}

/// Groups of the project that upstream belongs to have to name who approved the API.
fn approval(new: &Object, old: Option<&Object>, errors: &mut ErrorList) {
    const KEY: &str = "api-approved.kubernetes.io";
    #[derive(PartialEq)]
    enum State {
        Missing,
        Bypassed,
        Approved,
        Invalid,
    }
    let group = new.field("spec").text("group");
    let is_protected = |domain: &str| group == domain || group.ends_with(&format!(".{domain}"));
    if !is_protected("k8s.io") && !is_protected("kubernetes.io") {
        return;
    }
    let text = |object: &Object| object.text(&["metadata", "annotations", KEY]).to_owned();
    let state = |text: &str| match text.split_once("://") {
        _ if text.is_empty() => State::Missing,
        _ if text.starts_with("unapproved") => State::Bypassed,
        Some((scheme, rest)) if !scheme.is_empty() && !rest.is_empty() && !rest.starts_with('/') => {
            State::Approved
        }
        _ => State::Invalid,
    };
    let given = text(new);
    let found = state(&given);
    if old.is_some_and(|old| state(&text(old)) == found) {
        return;
    }
    let path = Path::new("metadata");
    let path = path.child("annotations");
    let (path, see) = (path.key(KEY), "see https://github.com/kubernetes/enhancements/pull/1111");
    let wanted = format!("protected groups must have approval annotation {KEY:?}");
    match found {
        State::Missing => errors.required(&path, &format!("{wanted}, {see}")),
        State::Invalid => {
            let detail =
                format!("{wanted} with either a URL or a reason starting with \"unapproved\", {see}");
            errors.invalid(&path, given, detail);
        }
        State::Bypassed | State::Approved => {}
    }
}

fn preserved(object: &Object, errors: &mut ErrorList) {
    if object.field("spec").flag("preserveUnknownFields") {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.invalid(&Path::new("spec").child("preserveUnknownFields"), true, detail);
    }
}

/// A definition that no rule refuses has to make a kind, too.
fn usable(object: &Object, errors: &mut ErrorList) {
    if errors.is_empty()
        && let Err(why) = custom::descriptors(&with_accepted(object))
    {
        errors.invalid(&Path::new("spec").child("versions"), Value::Null, why);
    }
}

/// The definition as if all its names were accepted.
fn with_accepted(object: &Object) -> Object {
    let mut object = object.clone();
    let names = object.field("spec").field("names").clone();
    object.set_at(&["status", "acceptedNames"], names);
    object
}
