//! Rules for what a job is to do (`validateJobSpec`).

use api::{ErrorList, FieldError, Object, Path};
use serde_json::{Map, Value};

use super::{NAME_LABELS, UID_LABELS, is_true, policies};
use crate::fields::{object_in, objects_in, same};
use crate::kinds::pod;
use crate::kinds::selectors::label_selector;
use crate::kinds::workload::selects;
use crate::metadata;
use crate::report::Report;
use api::json::Fields;
use api::names;

/// How many pods of an indexed job may run at once, and how many of its indexes may fail.
const MOST_INDEXES: i64 = 100_000;
/// The same where it has more completions than that, and a limit for each.
const MOST_OF_MANY: i64 = 10_000;

/// A selector that the server made is left as it made it.
pub(super) fn generated_selector(job: &Object, errors: &mut ErrorList) {
    let spec = job.field("spec");
    if spec.flag("manualSelector") || !spec.has("selector") {
        return;
    }
    if job.uid().is_empty() {
        errors.required(&Path::new("metadata").child("uid"), "");
    }
    let root = Path::new("spec");
    let template = root.child("template");
    let meta = template.child("metadata");
    let labels = spec.below(&["template", "metadata", "labels"]);
    for (names, wanted) in [(UID_LABELS, job.uid()), (NAME_LABELS, job.name())] {
        for name in names {
            let path = meta.child("labels");
            match labels.field(name).as_str() {
                None => errors.required(&path.key(name), &format!("must be '{wanted}'")),
                Some(found) if found != wanted => {
                    errors.invalid(&path.key(name), labels.clone(), format!("must be '{wanted}'"));
                }
                Some(_) => {}
            }
        }
    }
    let mut expected = Map::new();
    for (names, wanted) in [(UID_LABELS, job.uid()), (NAME_LABELS, job.name())] {
        expected.extend(names.map(|name| (name.to_owned(), wanted.into())));
    }
    if selects(spec.field("selector"), &Value::Object(expected)) == Some(false) {
        let detail = "`selector` not auto-generated";
        errors.invalid(&root.child("selector"), spec.field("selector").clone(), detail);
    }
}

/// The selector of a job must be there, and select its pods.
pub(super) fn selector(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (selector, at) = (spec.field("selector"), path.child("selector"));
    if selector.is_null() {
        errors.required(&at, "");
    } else {
        label_selector(selector, &at, errors);
    }
    let labels = spec.below(&["template", "metadata", "labels"]);
    // No selector selects nothing.
    if selector.is_null() || selects(selector, labels) == Some(false) {
        let template = path.child("template");
        let meta = template.child("metadata");
        errors.invalid(&meta.child("labels"), labels.clone(), "`selector` does not match template `labels`");
    }
}

/// Rules for jobs and for templates of jobs.
pub(super) fn validate(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    for field in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        errors.not_negative(spec, field, path);
    }
    if spec.has("maxFailedIndexes") && !spec.has("backoffLimitPerIndex") {
        errors.required(&path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    if spec.has("managedBy") {
        manager(spec.text("managedBy"), &path.child("managedBy"), errors);
    }
    completion_mode(spec, path, errors);
    if spec.has("podFailurePolicy") {
        policies::failure(spec, &path.child("podFailurePolicy"), errors);
    }
    if spec.has("successPolicy") {
        policies::success(spec, &path.child("successPolicy"), errors);
    }
    if spec.has("podReplacementPolicy") {
        let allowed: &[&str] =
            if spec.has("podFailurePolicy") { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
        errors.one_of(&path.child("podReplacementPolicy"), spec.text("podReplacementPolicy"), allowed);
    }
    let template = path.child("template");
    pod::spec::validate_template(spec.field("template"), &template, errors);
    let template_spec = template.child("spec");
    let at = template_spec.child("restartPolicy");
    match spec.below(&["template", "spec"]).text("restartPolicy") {
        "" | "Always" => errors.required(&at, "valid values: \"OnFailure\", \"Never\""),
        policy @ ("OnFailure" | "Never") => {
            if spec.has("podFailurePolicy") && policy != "Never" {
                let detail = "only \"Never\" is supported when podFailurePolicy is specified";
                errors.invalid(&at, policy, detail);
            }
        }
        other => errors.one_of(&at, other, &["OnFailure", "Never"]),
    }
}

/// Rules for the name of the controller that looks after a job.
fn manager(name: &str, path: &Path<'_>, errors: &mut ErrorList) {
    match name.split_once('/') {
        _ if name.is_empty() => errors.required(path, ""),
        Some((domain, rest)) if !domain.is_empty() && !rest.is_empty() => {
            errors.invalid_all(path, domain, names::subdomain(domain));
        }
        _ => errors.invalid(path, name, "must be a domain-prefixed path (such as \"acme.io/foo\")"),
    }
    if name.len() > 63 {
        errors.add(FieldError::too_long(path, 63));
    }
}

fn completion_mode(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let number = |name: &str| spec.int(name).unwrap_or_default();
    let mode = spec.text("completionMode");
    if spec.has("completionMode") {
        errors.one_of(&path.child("completionMode"), mode, &["NonIndexed", "Indexed"]);
    }
    if matches!(mode, "" | "NonIndexed") {
        for field in ["backoffLimitPerIndex", "maxFailedIndexes"] {
            if spec.has(field) {
                errors.invalid(&path.child(field), number(field), "requires indexed completion mode");
            }
        }
    }
    if mode != "Indexed" {
        return;
    }
    if !spec.has("completions") {
        errors.required(&path.child("completions"), "when completion mode is Indexed");
    }
    let at_most = |field: &str, most: i64, when: &str, errors: &mut ErrorList| {
        if number(field) > most {
            let detail = format!("must be less than or equal to {most}{when}");
            errors.invalid(&path.child(field), number(field), detail);
        }
    };
    at_most("parallelism", MOST_INDEXES, " when completion mode is Indexed", errors);
    if spec.has("completions") && number("maxFailedIndexes") > number("completions") {
        let detail = "must be less than or equal to completions";
        errors.invalid(&path.child("maxFailedIndexes"), number("maxFailedIndexes"), detail);
    }
    at_most("maxFailedIndexes", MOST_INDEXES, "", errors);
    if number("completions") > MOST_INDEXES && spec.has("backoffLimitPerIndex") {
        if !spec.has("maxFailedIndexes") {
            let detail = format!("must be specified when completions is above {MOST_INDEXES}");
            errors.required(&path.child("maxFailedIndexes"), &detail);
        }
        let when =
            format!(" when completions are above {MOST_INDEXES} and used with backoff limit per index");
        at_most("parallelism", MOST_OF_MANY, &when, errors);
        at_most("maxFailedIndexes", MOST_OF_MANY, &when, errors);
    }
}

/// Rules for a change.
pub(super) fn update(new: &Object, old: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let (after, before, path) = (new.field("spec"), old.field("spec"), Path::new("spec"));
    let (field, at) = ("completions", path.child("completions"));
    if after.text("completionMode") != "Indexed" {
        metadata::immutable(after.field(field), before.field(field), &at, &mut errors);
    } else if after.int(field) != before.int(field) && after.int(field) != after.int("parallelism") {
        // An indexed job may grow and shrink, its pods with it.
        let detail = "can only be modified in tandem with spec.parallelism";
        errors.invalid(&at, after.field(field).clone(), detail);
    }
    let field = "selector";
    metadata::immutable(after.field(field), before.field(field), &path.child(field), &mut errors);
    template_update(after, before, old, &path, &mut errors);
    for field in ["completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"]
    {
        metadata::immutable(after.field(field), before.field(field), &path.child(field), &mut errors);
    }
    errors
}

/// The template is fixed, but for what the pods of a job that waits ask of their nodes.
fn template_update(after: &Value, before: &Value, old: &Object, path: &Path<'_>, errors: &mut ErrorList) {
    let status = old.field("status");
    let is_idle = before.flag("suspend")
        && (!status.has("startTime") || is_true(old, "Suspended"))
        && status.int("active").unwrap_or_default() == 0;
    let (new, template) = (after.field("template"), path.child("template"));
    let mut kept = before.field("template").clone();
    if is_idle {
        take_scheduling(&mut kept, new);
        if !same(new, &kept) {
            errors.invalid(&template.child("spec"), new.field("spec").clone(), metadata::IMMUTABLE);
        }
    } else if !same(new, &kept) {
        errors.invalid(&template, new.clone(), metadata::IMMUTABLE);
    }
}

/// Gives a template what another says of nodes and resources.
fn take_scheduling(template: &mut Value, from: &Value) {
    const TAKEN: [&[&str]; 6] = [
        &["metadata", "annotations"],
        &["metadata", "labels"],
        &["spec", "nodeSelector"],
        &["spec", "tolerations"],
        &["spec", "schedulingGates"],
        &["spec", "affinity", "nodeAffinity"],
    ];
    let Ok(mut taken) = Object::from_value(template.take()) else { return };
    for path in TAKEN {
        taken.set_at(path, from.below(path).clone());
    }
    let affinity = ["spec", "affinity"];
    if [taken.below(&affinity), from.below(&affinity)].into_iter().all(crate::fields::is_empty) {
        taken.set_at(&affinity, from.below(&affinity).clone());
    }
    for list in ["containers", "initContainers"] {
        let others = from.field("spec").list(list);
        let Some(spec) = object_in(taken.as_map_mut(), "spec") else { continue };
        if spec.list(list).len() != others.len() {
            continue;
        }
        for (container, other) in objects_in(spec, list).zip(others) {
            if container.text("name") == other.text("name") {
                container.insert("resources".into(), other.field("resources").clone());
            }
        }
    }
    *template = taken.into_value();
}
