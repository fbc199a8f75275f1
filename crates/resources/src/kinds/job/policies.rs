//! Rules for what ends a job early: failures of its pods, and enough success.

use std::collections::HashSet;

use api::{ErrorList, FieldError, Path};
use serde_json::Value;

use super::indexes;
use crate::internal::{self, Field, Holds};
use crate::report::Report;
use api::json::Fields;
use api::names;

const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];
/// Rules of a policy, and patterns of a rule.
const MOST_RULES: usize = 20;
const MOST_CODES: usize = 255;
/// The longest list of indexes, in bytes.
const LONGEST_LIST: usize = 64 * 1024;

const SUCCESS: &[Field] = &[(
    "rules",
    "Rules",
    Holds::List(&[
        ("succeededIndexes", "SucceededIndexes", Holds::Any),
        ("succeededCount", "SucceededCount", Holds::Any),
    ]),
)];

/// A text that must be given and be one of `allowed`; the error names them as Go prints a list.
fn listed_one_of(path: &Path<'_>, value: &str, allowed: &[&str], errors: &mut ErrorList) {
    if value.is_empty() {
        let quoted: Vec<String> = allowed.iter().map(|one| format!("{one:?}")).collect();
        errors.required(path, &format!("valid values: [{}]", quoted.join(" ")));
    } else {
        errors.one_of(path, value, allowed);
    }
}

/// Rules for `podFailurePolicy`.
pub(super) fn failure(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let rules = spec.field("podFailurePolicy").list("rules");
    let path = path.child("rules");
    if rules.len() > MOST_RULES {
        errors.add(FieldError::too_many(&path, rules.len(), MOST_RULES));
    }
    let pod = spec.below(&["template", "spec"]);
    let containers = pod.list("containers").iter().chain(pod.list("initContainers"));
    let names: HashSet<&str> = containers.map(|container| container.text("name")).collect();
    for (index, rule) in rules.iter().enumerate() {
        let at = path.index(index);
        if rule.text("action") == "FailIndex" && !spec.has("backoffLimitPerIndex") {
            let detail = "requires the backoffLimitPerIndex to be set";
            errors.invalid(&at.child("action"), "FailIndex", detail);
        }
        listed_one_of(&at.child("action"), rule.text("action"), &ACTIONS, errors);
        let (codes, patterns) = (rule.field("onExitCodes"), rule.list("onPodConditions"));
        if !codes.is_null() {
            exit_codes(codes, &names, &at.child("onExitCodes"), errors);
        }
        conditions(patterns, &at.child("onPodConditions"), errors);
        match (codes.is_null(), patterns.is_empty()) {
            (false, false) => {
                errors.broken(&at, "specifying both OnExitCodes and OnPodConditions is not supported");
            }
            (true, true) => {
                errors.broken(&at, "specifying one of OnExitCodes and OnPodConditions is required");
            }
            _ => {}
        }
    }
}

fn conditions(patterns: &[Value], path: &Path<'_>, errors: &mut ErrorList) {
    if patterns.len() > MOST_RULES {
        errors.add(FieldError::too_many(path, patterns.len(), MOST_RULES));
    }
    for (index, pattern) in patterns.iter().enumerate() {
        let (at, kind) = (path.index(index), pattern.text("type"));
        errors.invalid_all(&at.child("type"), kind, names::qualified(kind));
        listed_one_of(&at.child("status"), pattern.text("status"), &["False", "True", "Unknown"], errors);
    }
}

fn exit_codes(codes: &Value, containers: &HashSet<&str>, path: &Path<'_>, errors: &mut ErrorList) {
    listed_one_of(&path.child("operator"), codes.text("operator"), &["In", "NotIn"], errors);
    let container = codes.text("containerName");
    if codes.has("containerName") && !containers.contains(container) {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.invalid(&path.child("containerName"), container, detail);
    }
    let (values, at) = (codes.list("values"), path.child("values"));
    if values.is_empty() {
        errors.invalid(&at, codes.field("values").clone(), "at least one value is required");
    } else if values.len() > MOST_CODES {
        errors.add(FieldError::too_many(&at, values.len(), MOST_CODES));
    }
    let numbers: Vec<i64> = values.iter().filter_map(Value::as_i64).collect();
    let mut seen = HashSet::new();
    for (index, number) in numbers.iter().enumerate() {
        if *number == 0 && codes.text("operator") == "In" {
            errors.invalid(&at.index(index), 0, "must not be 0 for the In operator");
        }
        if !seen.insert(number) {
            errors.duplicate(&at.index(index), *number);
        }
    }
    if !numbers.is_sorted() {
        errors.invalid(&at, codes.field("values").clone(), "must be ordered");
    }
}

/// Rules for `successPolicy`.
pub(super) fn success(spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let policy = spec.field("successPolicy");
    if spec.text("completionMode") != "Indexed" {
        errors.invalid_shown(path, &internal::show(policy, SUCCESS), "requires indexed completion mode");
        return;
    }
    let (rules, list) = (policy.list("rules"), path.child("rules"));
    if rules.is_empty() {
        errors.required(&list, "at least one rules must be specified when the successPolicy is specified");
    }
    if rules.len() > MOST_RULES {
        errors.add(FieldError::too_many(&list, rules.len(), MOST_RULES));
    }
    let completions = spec.int("completions").unwrap_or_default();
    for (index, rule) in rules.iter().enumerate() {
        enough(rule, completions, &list.index(index), errors);
    }
}

/// Rules for what counts as success.
fn enough(rule: &Value, completions: i64, path: &Path<'_>, errors: &mut ErrorList) {
    let (has_list, count) = (rule.has("succeededIndexes"), rule.int("succeededCount"));
    if !has_list && count.is_none() {
        errors.required(path, "at least one of succeededCount or succeededIndexes must be specified");
    }
    let (list, at) = (rule.text("succeededIndexes"), path.child("succeededIndexes"));
    if list.len() > LONGEST_LIST {
        errors.add(FieldError::too_long(&at, LONGEST_LIST));
    }
    let named = indexes::parse(list, completions).unwrap_or_else(|why| {
        errors.invalid(&at, list, format!("error parsing succeededIndexes: {why}"));
        Vec::new()
    });
    let Some(count) = count else { return };
    errors.not_negative(rule, "succeededCount", path);
    let at = path.child("succeededCount");
    if count > completions {
        let detail =
            format!("must be less than or equal to {completions} (the number of specified completions)");
        errors.invalid(&at, count, detail);
    }
    let named: i64 = named.iter().map(|(first, last)| last - first + 1).sum();
    if has_list && count > named {
        let detail = format!(
            "must be less than or equal to {named} (the number of indexes in the specified succeededIndexes field)"
        );
        errors.invalid(&at, count, detail);
    }
}
