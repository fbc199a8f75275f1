//! Rules for what is told of a job (`ValidateJobUpdateStatus`).
//!
//! Controllers of others may look after jobs, so that a status must make sense by itself. What was
//! told before is not judged again: only a change has to hold.

use std::collections::HashSet;

use api::{ErrorList, Object, Path};
use serde_json::Value;

use super::{indexes, is_true};
use crate::fields::same;
use crate::internal::{self, Field, Holds};
use crate::report::Report;
use api::json::Fields;

const UNCOUNTED: &[Field] = &[("succeeded", "Succeeded", Holds::Any), ("failed", "Failed", Holds::Any)];

/// A job and what it was.
struct Change<'a> {
    new: &'a Object,
    old: &'a Object,
}

impl<'a> Change<'a> {
    fn spec(&self) -> &'a Value {
        self.new.field("spec")
    }

    fn status(&self) -> &'a Value {
        self.new.field("status")
    }

    fn count(&self, field: &str) -> i64 {
        self.status().int(field).unwrap_or_default()
    }

    fn is(&self, condition: &str) -> bool {
        is_true(self.new, condition)
    }

    fn was(&self, condition: &str) -> bool {
        is_true(self.old, condition)
    }

    /// Whether one of the conditions is true that was not, or the other way round.
    fn turned(&self, conditions: &[&str]) -> bool {
        conditions.iter().any(|one| self.is(one) != self.was(one))
    }

    fn changed(&self, fields: &[&str]) -> bool {
        let is_nothing = |value: &Value| value.is_null() || *value == 0 || *value == "";
        fields.iter().any(|field| {
            let (new, old) = (self.status().field(field), self.old.field("status").field(field));
            !(same(new, old) || is_nothing(new) && is_nothing(old))
        })
    }

    fn is_finished(&self) -> bool {
        self.is("Complete") || self.is("Failed")
    }

    fn finished(&self) -> bool {
        self.is_finished() != (self.was("Complete") || self.was("Failed"))
    }

    fn is_indexed(&self) -> bool {
        self.spec().text("completionMode") == "Indexed"
    }
}

/// Rules for a change of the status.
pub(super) fn update(new: &Object, old: &Object) -> ErrorList {
    let (change, path, mut errors) = (Change { new, old }, Path::new("status"), ErrorList::new());
    for field in ["active", "succeeded", "failed", "ready", "terminating"] {
        errors.not_negative(change.status(), field, &path);
    }
    uncounted(change.status().field("uncountedTerminatedPods"), &path, &mut errors);
    contradictions(&change, &path, &mut errors);
    times(&change, &path, &mut errors);
    finish(&change, &path, &mut errors);
    index_lists(&change, &path, &mut errors);
    pods(&change, &path, &mut errors);
    success(&change, &path, &mut errors);
    steps_back(&change, &path, &mut errors);
    errors
}

/// Pods that are still to be counted, each once.
fn uncounted(pods: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let (path, mut seen) = (path.child("uncountedTerminatedPods"), HashSet::new());
    for field in ["succeeded", "failed"] {
        let list = path.child(field);
        for (index, pod) in pods.list(field).iter().filter_map(Value::as_str).enumerate() {
            if pod.is_empty() {
                errors.invalid(&list.index(index), pod, "must not be empty");
            } else if !seen.insert(pod) {
                errors.duplicate(&list.index(index), pod);
            }
        }
    }
}

fn contradictions(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let at = path.child("conditions");
    if change.turned(&["Complete", "Failed"]) && change.is("Complete") && change.is("Failed") {
        errors.broken(&at, "cannot set Complete=True and Failed=true conditions");
    }
    if change.turned(&["Complete", "FailureTarget"]) && change.is("Complete") && change.is("FailureTarget") {
        errors.broken(&at, "cannot set Complete=True and FailureTarget=true conditions");
    }
}

fn times(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let (status, at) = (change.status(), path.child("completionTime"));
    let (start, completion) = (status.text("startTime"), status.text("completionTime"));
    if change.turned(&["Complete"]) || change.changed(&["completionTime"]) {
        if !completion.is_empty() && !change.is("Complete") {
            let detail = "cannot set completionTime when there is no Complete=True condition";
            errors.invalid(&at, completion, detail);
        }
        if completion.is_empty() && change.is("Complete") {
            errors.required(&at, "completionTime is required for Complete jobs");
        }
    }
    let (from, to) = (api::time::parse(start), api::time::parse(completion));
    if change.changed(&["startTime", "completionTime"]) && from.zip(to).is_some_and(|(from, to)| to < from) {
        errors.invalid(&at, completion, "must be equal to or after `startTime`");
    }
}

/// What must hold of a job that ended.
fn finish(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let (status, at) = (change.status(), path.child("conditions"));
    let fails = change.turned(&["Failed"]) || change.changed(&["failedIndexes"]);
    if fails && change.is("Failed") && !change.is("FailureTarget") {
        errors.broken(&at, "cannot set Failed=True condition without the FailureTarget=true condition");
    }
    let succeeds = change.turned(&["Complete", "SuccessCriteriaMet"]);
    if succeeds && change.is("Complete") && !change.is("SuccessCriteriaMet") {
        errors
            .broken(&at, "cannot set Complete=True condition without the SuccessCriteriaMet=true condition");
    }
    if !change.is_finished() {
        return;
    }
    let asked = |fields: &[&str]| change.finished() || change.changed(fields);
    if asked(&["active"]) && change.count("active") > 0 {
        errors.invalid(&path.child("active"), change.count("active"), "active>0 is invalid for finished job");
    }
    let is_empty = change.spec().flag("suspend") && change.spec().int("completions") == Some(0);
    if asked(&["startTime"]) && !is_empty && !status.has("startTime") {
        errors.required(&path.child("startTime"), "startTime is required for finished job");
    }
    let pods = status.field("uncountedTerminatedPods");
    if asked(&["uncountedTerminatedPods"])
        && !(pods.list("succeeded").is_empty() && pods.list("failed").is_empty())
    {
        let (at, shown) = (path.child("uncountedTerminatedPods"), internal::show(pods, UNCOUNTED));
        errors.invalid_shown(&at, &shown, "must be empty for finished job");
    }
}

fn index_lists(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let (spec, status) = (change.spec(), change.status());
    let completions = spec.int("completions");
    let (completed, failed) = (status.text("completedIndexes"), status.text("failedIndexes"));
    let has_limit = spec.has("backoffLimitPerIndex");
    for (field, list, is_asked) in
        [("completedIndexes", completed, true), ("failedIndexes", failed, has_limit)]
    {
        let Some(completions) = completions.filter(|_| is_asked && change.changed(&[field])) else {
            continue;
        };
        if let Err(why) = indexes::parse(list, completions) {
            errors.invalid(&path.child(field), list, format!("error parsing {field}: {why}"));
        }
    }
    if change.changed(&["completedIndexes"]) && !completed.is_empty() && !change.is_indexed() {
        let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
        errors.invalid(&path.child("completedIndexes"), completed, detail);
    }
    let at = path.child("failedIndexes");
    if change.changed(&["failedIndexes"]) && !has_limit && status.has("failedIndexes") {
        let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
        errors.invalid(&at, failed, detail);
    }
    if change.changed(&["completedIndexes", "failedIndexes"])
        && let Some(index) = completions.and_then(|most| indexes::overlap(completed, failed, most))
    {
        let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
        errors.invalid(&at, failed, detail);
    }
}

fn pods(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let (terminating, ready) = (change.count("terminating"), change.count("ready"));
    let is_asked = change.finished() || change.changed(&["terminating"]);
    if is_asked && terminating > 0 && change.is_finished() {
        let detail = "terminating>0 is invalid for finished job";
        errors.invalid(&path.child("terminating"), terminating, detail);
    }
    if change.changed(&["ready", "active"]) && ready > change.count("active") {
        errors.invalid(&path.child("ready"), ready, "cannot set more ready pods than active");
    }
}

fn success(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let at = path.child("conditions");
    for failure in ["Failed", "FailureTarget"] {
        if change.is("SuccessCriteriaMet") && change.is(failure) {
            errors.broken(&at, &format!("cannot set SuccessCriteriaMet=True and {failure}=true conditions"));
        }
    }
    if change.spec().has("successPolicy") && !change.is("SuccessCriteriaMet") && change.is("Complete") {
        let detail = "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True";
        errors.broken(&at, detail);
    }
}

/// What was told for good stays.
fn steps_back(change: &Change<'_>, path: &Path<'_>, errors: &mut ErrorList) {
    let (status, before, at) = (change.status(), change.old.field("status"), path.child("conditions"));
    for condition in ["Failed", "Complete", "FailureTarget"] {
        if change.was(condition) && !change.is(condition) {
            errors.broken(&at, &format!("cannot disable the terminal {condition}=True condition"));
        }
    }
    let (spec, number) = (change.spec(), |of: &Value, field: &str| of.int(field).unwrap_or_default());
    // An indexed job may shrink, and then counts fewer.
    let may_shrink = change.is_indexed() && spec.int("completions") == spec.int("parallelism");
    for (field, may_shrink) in [("failed", false), ("succeeded", may_shrink)] {
        if !may_shrink && number(status, field) < number(before, field) {
            let detail = format!("cannot decrease the {field} counter");
            errors.invalid(&path.child(field), number(status, field), detail);
        }
    }
    let moved = |field: &str| before.has(field) && before.field(field) != status.field(field);
    if status.has("completionTime") && moved("completionTime") {
        errors.invalid(&path.child("completionTime"), status.text("completionTime"), "field is immutable");
    }
    let conditions = status.list("conditions").iter();
    let is_resumed = change.was("Suspended")
        && conditions.clone().any(|one| one.text("type") == "Suspended" && one.text("status") == "False");
    if moved("startTime") && !is_resumed && !spec.flag("suspend") {
        let detail = "field is immutable for unsuspended job once set";
        errors.invalid(&path.child("startTime"), status.field("startTime").clone(), detail);
    }
    if change.was("SuccessCriteriaMet") && !change.is("SuccessCriteriaMet") {
        errors.broken(&at, "cannot disable the SuccessCriteriaMet=True condition");
    }
    if change.was("Complete") && !change.was("SuccessCriteriaMet") && change.is("SuccessCriteriaMet") {
        let detail = "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions";
        errors.broken(&at, detail);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const START: &str = "2026-01-01T00:00:00Z";

    fn job(spec: Value, status: Value) -> Object {
        Object::from_value(json!({"spec": spec, "status": status})).expect("an object")
    }

    fn conditions(names: &[&str]) -> Value {
        names.iter().map(|name| json!({"type": name, "status": "True"})).collect()
    }

    fn said(spec: &Value, old: Value, new: Value) -> Vec<String> {
        let errors = update(&job(spec.clone(), new), &job(spec.clone(), old));
        errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_job_ends_once_and_wholly() {
        let spec = json!({"completions": 1, "parallelism": 1});
        let running = || json!({"startTime": START, "active": 1, "ready": 1});
        let done = json!({
            "startTime": START, "completionTime": "2026-01-01T00:00:09Z", "succeeded": 1,
            "conditions": conditions(&["SuccessCriteriaMet", "Complete"]),
        });
        assert_eq!(said(&spec, running(), done.clone()), [""; 0]);
        assert_eq!(said(&spec, done.clone(), done.clone()), [""; 0]);
        let early = json!({"active": 1, "conditions": conditions(&["Complete"])});
        assert_eq!(
            said(&spec, json!({}), early),
            [
                "status.completionTime: Required value: completionTime is required for Complete jobs",
                "status.conditions: Invalid value: cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
                "status.active: Invalid value: 1: active>0 is invalid for finished job",
                "status.startTime: Required value: startTime is required for finished job",
            ]
        );
        assert_eq!(
            said(&spec, done, running()),
            [
                "status.conditions: Invalid value: cannot disable the terminal Complete=True condition",
                "status.succeeded: Invalid value: 0: cannot decrease the succeeded counter",
                "status.conditions: Invalid value: cannot disable the SuccessCriteriaMet=True condition",
            ]
        );
    }

    #[test]
    fn lists_of_indexes_fit_the_job() {
        let spec = json!({"completions": 5, "parallelism": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 1});
        let lists = |completed: &str, failed: &str| {
            said(&spec, json!({}), json!({"completedIndexes": completed, "failedIndexes": failed}))
        };
        assert_eq!(lists("0-1", "2"), [""; 0]);
        assert_eq!(
            lists("0-2", "2"),
            [
                "status.failedIndexes: Invalid value: \"2\": failedIndexes and completedIndexes overlap at index: 2"
            ]
        );
        assert_eq!(
            lists("7", "2"),
            [
                "status.completedIndexes: Invalid value: \"7\": error parsing completedIndexes: too large index: \"7\""
            ]
        );
    }
}
