//! `x-kubernetes-validations` of a definition: they have to compile, and what they can
//! cost at most, in as many places as an object can have, must be little enough.

use api::{ErrorList, FieldError, Path};
use serde_json::Value;

use super::internal;
use crate::custom::{self, Measured};
use crate::report::Report;
use api::json::Fields;
use api::schema::structural::Structural;

/// What one rule may cost at most, and what all of a schema may.
const RULE_LIMIT: u64 = 10_000_000;
const LIMIT: u64 = 100_000_000;
/// How many of the most expensive rules are named.
const NAMED: usize = 4;
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Where rules stand.
pub(super) struct Place<'p> {
    pub(super) is_root: bool,
    /// How many values they are asked about, if anything limits them.
    pub(super) times: Option<u64>,
    pub(super) uncorrelatable: Option<&'p str>,
}

/// What all rules of a schema cost together.
#[derive(Default)]
pub(super) struct Total {
    cost: u64,
    /// The most expensive ones, and where they are.
    most: Vec<(u64, String)>,
}

impl Total {
    fn add(&mut self, cost: u64, path: &Path<'_>) {
        self.cost = self.cost.saturating_add(cost);
        if cost >= LIMIT / 100 {
            self.most.push((cost, path.to_string()));
            self.most.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
            self.most.truncate(NAMED);
        }
    }

    /// Says what is too much of the schema at `path`.
    pub(super) fn report(&self, path: &Path<'_>, errors: &mut ErrorList) {
        if self.cost <= LIMIT {
            return;
        }
        for (_, place) in &self.most {
            let detail =
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            errors.forbidden(&Path::new(place), detail);
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.forbidden(path, too_much(what, self.cost, LIMIT));
    }
}

#[expect(clippy::cast_precision_loss, reason = "it is shown with few digits")]
fn too_much(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let shown = match factor {
        _ if factor > 100.0 => "more than 100x".to_owned(),
        _ if factor < 1.5 => format!("{factor:.6}x"),
        _ => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {shown} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}

/// What can be said of a rule without compiling it.
pub(super) fn texts(rule: &Value, schema: &Structural, at: &Path<'_>, errors: &mut ErrorList) {
    let (source, message) = (rule.text("rule").trim(), rule.text("message"));
    let is_broken = |text: &str| text.contains(['\n', '\r']);
    let wrong = "must not contain line breaks";
    if source.is_empty() {
        errors.required(&at.child("rule"), "rule is not specified");
    } else if !message.is_empty() && message.trim().is_empty() {
        errors.invalid(&at.child("message"), message, "must be non-empty if specified");
    } else if is_broken(message.trim()) {
        errors.invalid(&at.child("message"), message, wrong);
    } else if is_broken(source) && message.trim().is_empty() {
        errors.required(&at.child("message"), "message must be specified if rule contains line breaks");
    }
    let expression = rule.text("messageExpression");
    if !expression.is_empty() && expression.trim().is_empty() {
        errors.required(&at.child("messageExpression"), "messageExpression must be non-empty if specified");
    }
    if rule.has("reason") {
        errors.one_of(&at.child("reason"), rule.text("reason"), &REASONS);
    }
    let (below, at) = (rule.text("fieldPath"), at.child("fieldPath"));
    if !below.is_empty() && below.trim().is_empty() {
        errors.invalid(&at, below, "must be non-empty if specified");
    }
    if is_broken(below) {
        errors.invalid(&at, below, wrong);
    }
    if !below.is_empty() && custom::field_path(below, schema, true).is_err() {
        errors.invalid(&at, below, "must be a valid path");
    }
}

/// Compiles the rules of a schema, and estimates them.
pub(super) fn check(
    schema: &Structural,
    place: &Place<'_>,
    to: (&Path<'_>, &mut ErrorList),
    total: &mut Total,
) {
    let (list, errors) = to;
    let Some(measured) = custom::measure_rules(schema, place.is_root) else {
        let why = "internal error: failed to construct type information for x-kubernetes-validations rules: unable to convert structural schema to CEL declarations";
        return errors.add(FieldError::internal(list, why));
    };
    let times = place.times.unwrap_or(measured.most_in_a_request);
    for (index, (given, found)) in schema.expressions.iter().zip(&measured.rules).enumerate() {
        let at = list.index(index);
        one(given, found, (times, place.uncorrelatable), (&at, errors), total);
    }
}

fn one(
    given: &Value,
    found: &Measured,
    (times, uncorrelatable): (u64, Option<&str>),
    (at, errors): (&Path<'_>, &mut ErrorList),
    total: &mut Total,
) {
    let (rule_at, message_at) = (at.child("rule"), at.child("messageExpression"));
    let mut add = |what: &str, cost: u64, at: &Path<'_>, errors: &mut ErrorList| {
        if cost > RULE_LIMIT {
            errors.forbidden(at, too_much(what, cost, RULE_LIMIT));
        }
        total.add(cost, at);
    };
    add("estimated rule cost", found.cost.saturating_mul(times), &rule_at, errors);
    let shown = |at: &Path<'_>, why: &str, errors: &mut ErrorList| {
        errors.invalid_shown(at, &internal::rule(given), why);
    };
    if let Some(why) = &found.error {
        shown(&rule_at, why, errors);
    }
    match &found.message {
        Some(Err(why)) => shown(&message_at, why, errors),
        Some(Ok(cost)) => add("estimated messageExpression cost", *cost, &message_at, errors),
        None => {}
    }
    match uncorrelatable {
        Some(within) if found.uses_old => {
            let why =
                format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {within}");
            errors.invalid(&rule_at, given.text("rule"), why);
        }
        _ if !found.uses_old && given.has("optionalOldSelf") => {
            let why = "may not be set if oldSelf is not used in rule";
            errors.invalid(&at.child("optionalOldSelf"), given.flag("optionalOldSelf"), why);
        }
        _ => {}
    }
}
