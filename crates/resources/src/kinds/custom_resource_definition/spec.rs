//! The specification of a definition.
//!
//! Upstream keeps what all versions have in common in one place, and names that place in
//! its errors; so does this.

use std::collections::HashSet;

use api::{ErrorList, FieldError, Path};
use serde_json::Value;

use super::{internal, names_errors, schema};
use crate::custom::{self, FieldPath};
use crate::fields::same;
use crate::kinds::webhook_client::{client_config, review_versions};
use crate::report::Report;
use api::json::Fields;
use api::names;
use api::schema::structural::Structural;

/// How many fields selectors may name.
const MAX_SELECTABLE: usize = 8;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] =
    ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];

/// What one part of the versions is, and whether all have the same.
struct Shared<'s> {
    field: &'static str,
    versions: &'s [Value],
    is_shared: bool,
}

impl<'s> Shared<'s> {
    fn new(versions: &'s [Value], field: &'static str) -> Self {
        let first = versions.first().map_or(&Value::Null, |one| one.field(field));
        let is_shared = versions.iter().all(|one| same(one.field(field), first));
        Self { field, versions, is_shared }
    }

    /// What one version has of its own.
    fn of(&self, index: usize) -> &'s Value {
        if self.is_shared { &Value::Null } else { self.versions[index].field(self.field) }
    }

    /// What all versions have.
    fn of_all(&self) -> &'s Value {
        let first = self.versions.first().filter(|_| self.is_shared);
        first.map_or(&Value::Null, |one| one.field(self.field))
    }
}

/// Everything that is wrong with a specification by itself.
pub(super) fn errors(spec: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let path = Path::new("spec");
    group(spec, &path, &mut errors);
    errors.required_one_of(&path.child("scope"), spec.text("scope"), &["Cluster", "Namespaced"]);
    let versions = spec.list("versions");
    let list = path.child("versions");
    for (index, version) in versions.iter().enumerate() {
        if !version.field("schema").field("openAPIV3Schema").is_object() {
            let at = list.index(index);
            errors.required(&at.child("schema").child("openAPIV3Schema"), "");
        }
    }
    if spec.flag("preserveUnknownFields") && versions.iter().any(schema::has_defaults) {
        let detail = "must be false in order to use defaults in the schema";
        errors.invalid(&path.child("preserveUnknownFields"), true, detail);
    }
    let parts = ["schema", "subresources", "additionalPrinterColumns", "selectableFields"];
    let [schemas, subresources, columns, selectable] = parts.map(|field| Shared::new(versions, field));
    for (index, version) in versions.iter().enumerate() {
        let at = list.index(index);
        let name = version.text("name");
        let wrong = names::dns1035_label(name, false);
        if !wrong.is_empty() {
            errors.invalid(&at.child("name"), name, wrong.join(","));
        }
        deprecation(version, &at.child("deprecationWarning"), &mut errors);
        let has_status = version.field("subresources").has("status");
        schema::validation(schemas.of(index), has_status, &at.child("schema"), &mut errors);
        scale(subresources.of(index), &at.child("subresources"), &mut errors);
        all_columns(columns.of(index), &at.child("additionalPrinterColumns"), &mut errors);
        let fields = (selectable.of(index), version.field("schema"));
        selectable_fields(fields, &at.child("selectableFields"), &mut errors);
    }
    version_names(versions, &path, &mut errors);
    let of = spec.field("names");
    let at = path.child("names");
    for field in ["plural", "singular", "kind", "listKind"] {
        errors.required_text(of, field, &at);
    }
    names_errors(of, &at, &mut errors);
    let has_status = versions.iter().any(|version| version.field("subresources").has("status"));
    schema::validation(schemas.of_all(), has_status, &path.child("validation"), &mut errors);
    scale(subresources.of_all(), &path.child("subresources"), &mut errors);
    all_columns(columns.of_all(), &path.child("additionalPrinterColumns"), &mut errors);
    let fields = (selectable.of_all(), versions.first().map_or(&Value::Null, |one| one.field("schema")));
    selectable_fields(fields, &path.child("selectableFields"), &mut errors);
    if spec.has("conversion") {
        conversion(spec, &path.child("conversion"), &mut errors);
    }
    errors
}

fn group(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (at, group) = (path.child("group"), spec.text("group"));
    let wrong = names::subdomain(group);
    if group.is_empty() {
        errors.required(&at, "");
    } else if !wrong.is_empty() {
        errors.invalid(&at, group, wrong.join(","));
    } else if !group.contains('.') {
        errors.invalid(&at, group, "should be a domain with at least one dot");
    }
}

fn version_names(versions: &[Value], path: &Path<'_>, errors: &mut ErrorList) {
    let at = path.child("versions");
    let mut add = |detail: &str| {
        errors.invalid_shown(&at, &internal::versions(versions), detail);
    };
    let mut seen = HashSet::new();
    if !versions.iter().all(|one| seen.insert(one.text("name"))) {
        add("must contain unique version names");
    }
    if versions.iter().filter(|one| one.flag("storage")).count() != 1 {
        add("must have exactly one version marked as storage version");
    }
    if let Some(first) = versions.first().map(|one| one.text("name")) {
        let wrong = names::dns1035_label(first, false);
        if !first.is_empty() && !wrong.is_empty() {
            errors.invalid(&path.child("version"), first, wrong.join(","));
        }
    }
}

fn deprecation(version: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let Some(text) = version.field("deprecationWarning").as_str() else { return };
    let mut found = Vec::new();
    if !version.flag("deprecated") {
        found.push("can only be set for deprecated versions".to_owned());
    } else {
        if text.len() > 256 {
            found.push("must be <= 256 characters long".to_owned());
        }
        if text.is_empty() {
            found.push("must not be an empty string".to_owned());
        }
        let is_shown = |c: char| c == ' ' || !(c.is_control() || c.is_whitespace());
        if let Some((at, _)) = text.char_indices().find(|(_, c)| !is_shown(*c)) {
            found.push(format!(
                "must only contain printable UTF-8 characters; non-printable character found at index {at}"
            ));
        }
    }
    errors.invalid_all(path, text, found);
}

fn simple_path(text: &str, path: &Path<'_>, errors: &mut ErrorList) -> bool {
    let is_one = text.starts_with('.');
    if !is_one {
        errors.invalid(path, text, "must be a simple json path starting with .");
    }
    is_one
}

fn scale(subresources: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let scale = subresources.field("scale");
    if !scale.is_object() {
        return;
    }
    let path = path.child("scale");
    for (field, root) in [("specReplicasPath", "spec"), ("statusReplicasPath", "status")] {
        let (text, at) = (scale.text(field), path.child(field));
        if text.is_empty() {
            errors.required(&at, "");
        } else if simple_path(text, &at, errors) && !text.starts_with(&format!(".{root}.")) {
            errors.invalid(&at, text, format!("should be a json path under .{root}"));
        }
    }
    let (text, at) = (scale.text("labelSelectorPath"), path.child("labelSelectorPath"));
    if !text.is_empty()
        && simple_path(text, &at, errors)
        && !(text.starts_with(".spec.") || text.starts_with(".status."))
    {
        errors.invalid(&at, text, "should be a json path under either .spec or .status");
    }
}

fn all_columns(columns: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    for (index, column) in columns.as_array().into_iter().flatten().enumerate() {
        let at = path.index(index);
        errors.required_text(column, "name", &at);
        let (kind, types) = (column.text("type"), format!("must be one of {}", COLUMN_TYPES.join(",")));
        if kind.is_empty() {
            errors.required(&at.child("type"), &types);
        } else if !COLUMN_TYPES.contains(&kind) {
            errors.invalid(&at.child("type"), kind, types);
        }
        let format = column.text("format");
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            errors.invalid(&at.child("format"), format, detail);
        }
        let (text, at) = (column.text("jsonPath"), at.child("JSONPath"));
        if text.is_empty() {
            errors.required(&at, "");
        } else {
            simple_path(text, &at, errors);
        }
    }
}

fn selectable_fields((fields, schema): (&Value, &Value), path: &Path<'_>, errors: &mut ErrorList) {
    let Some(fields) = fields.as_array().filter(|fields| !fields.is_empty()) else { return };
    let structural = Structural::read(schema.field("openAPIV3Schema"));
    let mut seen = HashSet::new();
    for (index, field) in fields.iter().enumerate() {
        let at = path.index(index);
        let (text, at) = (field.text("jsonPath"), at.child("jsonPath"));
        if text.is_empty() {
            errors.required(&at, "");
            continue;
        }
        let FieldPath { shown, schema } = match custom::field_path(text, &structural, false) {
            Ok(found) => found,
            Err(why) => {
                errors.invalid(&at, text, format!("is an invalid path: {why}"));
                continue;
            }
        };
        if shown == "metadata" || shown.starts_with("metadata.") {
            errors.invalid(&at, text, "must not point to fields in metadata");
        }
        if !custom::can_be_selected(schema) {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed.";
            errors.invalid(&at, text, detail);
        }
        if !seen.insert(shown) {
            errors.duplicate(&at, text);
        }
    }
    if seen.len() > MAX_SELECTABLE {
        errors.add(FieldError::too_many(path, seen.len(), MAX_SELECTABLE));
    }
}

/// Upstream names the webhook's fields as its internal type does.
fn conversion(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let of = spec.field("conversion");
    let strategy = of.text("strategy");
    if strategy != "None" && spec.flag("preserveUnknownFields") {
        let detail = "must be None if spec.preserveUnknownFields is true";
        errors.invalid(&path.child("strategy"), strategy, detail);
    }
    errors.required_one_of(&path.child("strategy"), strategy, &["None", "Webhook"]);
    let webhook = of.field("webhook");
    let (client, versions) = (webhook.field("clientConfig"), webhook.list("conversionReviewVersions"));
    let (client_at, versions_at) =
        (path.child("webhookClientConfig"), path.child("conversionReviewVersions"));
    if strategy == "Webhook" {
        if client.is_object() {
            client_config(client, &client_at, errors);
        } else {
            errors.required(&client_at, "required when strategy is set to Webhook");
        }
        return review_versions(versions, "", &versions_at, errors);
    }
    let detail = "should not be set when strategy is not set to Webhook";
    if client.is_object() {
        errors.forbidden(&client_at, detail);
    }
    if !versions.is_empty() {
        errors.forbidden(&versions_at, detail);
    }
}
