//! Jobs.

mod cron;
mod indexes;
mod policies;
mod spec;
mod status;

use api::{ErrorList, Object, Path};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::cells;
use super::{pod, warnings};
use crate::fields::{default_text, default_to, object_at, object_in, objects_in};
use crate::kinds::feature_gates::drop_disabled_fields;
use crate::report::Report;
use crate::{Descriptor, Part, Strategy, metadata};
use api::json::Fields;
use api::names;

pub(super) use cron::{cron_job, cron_job_update};

/// The behaviour of jobs.
pub(super) struct Job;

const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

/// Defaults of a job's spec, for jobs and for templates of jobs.
pub(super) fn default_spec(spec: &mut Map<String, Value>) {
    if !spec.has("completions") && !spec.has("parallelism") {
        spec.insert("completions".into(), 1.into());
    }
    default_to(spec, "parallelism", 1);
    let limit = if spec.has("backoffLimitPerIndex") { i32::MAX } else { 6 };
    default_to(spec, "backoffLimit", limit);
    default_to(spec, "completionMode", "NonIndexed");
    default_to(spec, "suspend", false);
    let replacement = if spec.has("podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" };
    default_to(spec, "podReplacementPolicy", replacement);
    default_to(spec, "manualSelector", false);
    if let Some(policy) = object_in(spec, "podFailurePolicy") {
        for rule in objects_in(policy, "rules") {
            for pattern in objects_in(rule, "onPodConditions") {
                default_text(pattern, "status", "True");
            }
        }
    }
    if let Some(template) = object_at(spec, "template") {
        pod::defaults::template(template);
    }
}

/// A job without labels has those of its pods.
fn take_labels(object: &mut Object) {
    let labels = object.at(&["spec", "template", "metadata", "labels"]).cloned();
    if let (Some(labels), true) = (labels, object.labels().is_none_or(Map::is_empty)) {
        object.set_at(&["metadata", "labels"], labels);
    }
}

/// Gives a Job without labels those of its Pod template before the field manager and admission see
/// it, as upstream's `SetDefaults_Job` does. Returns whether it did.
///
/// Upstream shares one map between both, so the labels that a create generates land in both. That
/// cannot be told from the object, which is why this is no part of [`Strategy::default`]: after
/// `true`, call [`release_job_labels`] before [`Strategy::prepare_create`].
pub fn default_job_labels(kind: &Descriptor, object: &mut Object) -> bool {
    let is_job = (kind.group.as_str(), kind.kind.as_str()) == ("batch", "Job");
    if !is_job || object.labels().is_some_and(|labels| !labels.is_empty()) {
        return false;
    }
    take_labels(object);
    object.labels().is_some()
}

/// Undoes [`default_job_labels`] unless admission changed the labels, so that the Job takes them
/// again together with the generated ones.
pub fn release_job_labels(job: &mut Object) {
    if job.at(&["metadata", "labels"]) == job.at(&["spec", "template", "metadata", "labels"]) {
        job.remove_at(&["metadata", "labels"]);
    }
}

impl Strategy for Job {
    /// As clients of the first versions rely on.
    fn orphans(&self) -> bool {
        true
    }

    fn default(&self, object: &mut Object) {
        if let Some(spec) = object_at(object.as_map_mut(), "spec") {
            default_spec(spec);
        }
    }

    fn prepare_create(&self, object: &mut Object) {
        drop_disabled_fields(object, None);
        metadata::first_generation(object);
        object.set("status", json!({}));
        if object.field("spec").flag("manualSelector") {
            take_labels(object);
            return;
        }
        let (name, uid) = (object.name().to_owned(), object.uid().to_owned());
        for (labels, value) in [(NAME_LABELS, &name), (UID_LABELS, &uid)] {
            for label in labels {
                let path = ["spec", "template", "metadata", "labels", label];
                if object.at(&path).is_none() {
                    object.set_at(&path, value.as_str());
                }
            }
        }
        let path = ["spec", "selector", "matchLabels", UID_LABELS[1]];
        if object.at(&path).is_none() {
            object.set_at(&path, uid);
        }
        // With those that were just made.
        take_labels(object);
    }

    fn prepare_update(&self, part: Part<'_>, new: &mut Object, old: &Object) {
        metadata::keep_other_parts(part, new, old);
        drop_disabled_fields(new, Some(old));
        take_labels(new);
        if part == Part::Main {
            metadata::raise_generation(new, old);
        }
    }

    fn validate(&self, object: &Object) -> ErrorList {
        let mut errors = ErrorList::new();
        let (spec, path) = (object.field("spec"), Path::new("spec"));
        spec::generated_selector(object, &mut errors);
        spec::validate(spec, &path, &mut errors);
        spec::selector(spec, &path, &mut errors);
        let completions = spec.int("completions").unwrap_or_default();
        if spec.text("completionMode") == "Indexed" && completions > 0 {
            let host = format!("{}-{}", object.name(), completions - 1);
            if !names::label(&host).is_empty() {
                let meta = Path::new("metadata");
                let detail = format!("will not able to create pod with invalid DNS label: {host}");
                errors.invalid(&meta.child("name"), object.name(), detail);
            }
        }
        errors
    }

    fn validate_update(&self, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
        match part {
            Part::Main => spec::update(new, old),
            Part::Status => status::update(new, old),
            Part::Other(_) => ErrorList::new(),
        }
    }

    fn warnings(&self, new: &Object, old: Option<&Object>) -> Vec<String> {
        let mut found = Vec::new();
        if old.is_none() {
            found.extend(warnings::on_host_name(new, "Pod names and hostnames"));
        }
        if old.is_none_or(|old| old.generation() != new.generation()) {
            found.extend(warnings::on_job_spec(new.field("spec"), "spec"));
        }
        found
    }

    fn selectable_names(&self) -> Vec<&str> {
        vec!["status.successful"]
    }

    fn selectable(&self, object: &Object) -> Vec<(&'static str, String)> {
        let done = object.field("status").int("succeeded").unwrap_or_default();
        vec![("status.successful", done.to_string())]
    }

    fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        let (spec, status) = (object.field("spec"), object.field("status"));
        let done = status.int("succeeded").unwrap_or_default();
        let completions = match (spec.int("completions"), spec.int("parallelism")) {
            (Some(all), _) => format!("{done}/{all}"),
            (None, Some(parallel @ 2..)) => format!("{done}/1 of {parallel}"),
            (None, _) => format!("{done}/1"),
        };
        let started = api::time::parse(status.text("startTime"));
        let ended = api::time::parse(status.text("completionTime")).unwrap_or(now);
        let duration = started
            .map(|started| api::time::human_duration(ended.as_second() - started.as_second()))
            .unwrap_or_default();
        let (names, images) = cells::containers(spec.below(&["template", "spec"]).list("containers"));
        vec![
            object.name().into(),
            state(object).into(),
            completions.into(),
            duration.into(),
            metadata::age(object, now).into(),
            names.into(),
            images.into(),
            cells::selector(spec.field("selector")).into(),
        ]
    }
}

fn is_true(object: &Object, kind: &str) -> bool {
    let conditions = object.field("status").list("conditions");
    conditions.iter().any(|one| one.text("type") == kind && one.text("status") == "True")
}

fn state(job: &Object) -> &'static str {
    if is_true(job, "Complete") {
        return "Complete";
    }
    if is_true(job, "Failed") {
        return "Failed";
    }
    if job.is_terminating() {
        return "Terminating";
    }
    [
        ("Suspended", "Suspended"),
        ("FailureTarget", "FailureTarget"),
        ("SuccessCriteriaMet", "SuccessCriteriaMet"),
    ]
    .iter()
    .find(|(condition, _)| is_true(job, condition))
    .map_or("Running", |(_, shown)| shown)
}
