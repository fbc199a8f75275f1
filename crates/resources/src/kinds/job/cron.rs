//! Rules for cron jobs: those of the jobs they make, and a schedule.

use api::schedule::{self, Schedule};
use api::{ErrorList, FieldError, Object, Path};
use jiff::tz::TimeZone;
use serde_json::Value;

use super::spec;
use crate::Part;
use crate::kinds::workload::shown_selector;
use crate::report::Report;
use api::json::Fields;

/// The longest name of a job, without what is added to that of its cron job.
const LONGEST_NAME: usize = 63 - 11;

/// Rules for a new cron job.
pub(in crate::kinds) fn cron_job(object: &Object) -> ErrorList {
    let mut errors = validate(object.field("spec"), None);
    if object.name().len() > LONGEST_NAME {
        let (meta, detail) =
            (Path::new("metadata"), format!("must be no more than {LONGEST_NAME} characters"));
        errors.invalid(&meta.child("name"), object.name(), detail);
    }
    errors
}

/// Rules for a changed cron job.
pub(in crate::kinds) fn cron_job_update(part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
    match part {
        Part::Main => validate(new.field("spec"), Some(old.field("spec"))),
        Part::Status | Part::Other(_) => ErrorList::new(),
    }
}

fn validate(of: &Value, old: Option<&Value>) -> ErrorList {
    let (mut errors, path) = (ErrorList::new(), Path::new("spec"));
    when(of, old, &path.child("schedule"), &mut errors);
    errors.not_negative(of, "startingDeadlineSeconds", &path);
    if of.has("timeZone") && old.is_none_or(|old| old.field("timeZone") != of.field("timeZone")) {
        time_zone(of.text("timeZone"), &path.child("timeZone"), &mut errors);
    }
    let policies = ["Allow", "Forbid", "Replace"];
    errors.required_one_of(&path.child("concurrencyPolicy"), of.text("concurrencyPolicy"), &policies);
    let (job, template) = (of.below(&["jobTemplate", "spec"]), path.child("jobTemplate"));
    let at = template.child("spec");
    spec::validate(job, &at, &mut errors);
    if job.has("selector") {
        let shown = shown_selector(job.field("selector"));
        errors.invalid_shown(&at.child("selector"), &shown, "`selector` will be auto-generated");
    }
    if job.flag("manualSelector") {
        errors.add(FieldError::not_supported(&at.child("manualSelector"), true, &["nil", "false"]));
    }
    errors.not_negative(of, "successfulJobsHistoryLimit", &path);
    errors.not_negative(of, "failedJobsHistoryLimit", &path);
    errors
}

/// Rules for the schedule. One with a time zone is from a time before there was a field for it.
fn when(of: &Value, old: Option<&Value>, path: &Path<'_>, errors: &mut ErrorList) {
    let schedule = of.text("schedule");
    if schedule.is_empty() {
        return errors.required(path, "");
    }
    if let Err(why) = Schedule::parse(schedule, TimeZone::UTC) {
        errors.invalid(path, schedule, why.to_string());
    }
    let names_zone = |schedule: &str| schedule.contains("TZ");
    let may_name_zone = old.is_some_and(|old| names_zone(old.text("schedule")));
    let detail = match may_name_zone {
        _ if !names_zone(schedule) => return,
        false => "cannot use TZ or CRON_TZ in schedule, use timeZone field instead",
        true if of.has("timeZone") => "cannot use both timeZone field and TZ or CRON_TZ in schedule",
        true => return,
    };
    errors.invalid(path, schedule, detail);
}

fn time_zone(zone: &str, path: &Path<'_>, errors: &mut ErrorList) {
    let unknown = format!("unknown time zone {zone}");
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_+".contains(&byte);
    let is_part = |part: &str| {
        !matches!(part, "." | "..")
            && !part.starts_with('-')
            && part.len() <= 14
            && part.bytes().all(is_allowed)
    };
    if zone.is_empty() {
        errors.invalid(path, zone, "timeZone must be nil or non-empty string");
    } else if !zone.split('/').all(|part| !part.is_empty() && is_part(part)) {
        errors.invalid(path, zone, unknown);
    } else if zone.eq_ignore_ascii_case("Local") {
        let detail = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones";
        errors.invalid(path, zone, detail);
    } else if schedule::zone(zone).is_err() {
        errors.invalid(path, zone, unknown);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn said(changes: Value, old: Option<Value>) -> Vec<String> {
        let made = |changes: Value| {
            let pod = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "dnsPolicy": "Default",
                "containers": [{"name": "c", "image": "i", "imagePullPolicy": "Always", "terminationMessagePolicy": "File"}]});
            let mut spec = json!({"schedule": "0 5 * * *", "concurrencyPolicy": "Allow",
                "jobTemplate": {"spec": {"template": {"spec": pod}}}});
            api::patch::merge_patch(&mut spec, changes);
            spec
        };
        let old = old.map(made);
        validate(&made(changes), old.as_ref()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn schedules_and_zones_must_mean_something() {
        assert_eq!(said(json!({"timeZone": "Europe/Berlin"}), None), [""; 0]);
        let zoned = || json!({"schedule": "TZ=Asia/Tokyo 0 5 * * *"});
        assert_eq!(said(zoned(), Some(zoned())), [""; 0], "what was taken once may stay");
        let table = [
            (
                json!({"schedule": "every day"}),
                "spec.schedule: Invalid value: \"every day\": expected exactly 5 fields, found 2: [every day]",
            ),
            (
                zoned(),
                "spec.schedule: Invalid value: \"TZ=Asia/Tokyo 0 5 * * *\": cannot use TZ or CRON_TZ in schedule, use timeZone field instead",
            ),
            (
                json!({"timeZone": "Europe/Nowhere"}),
                "spec.timeZone: Invalid value: \"Europe/Nowhere\": unknown time zone Europe/Nowhere",
            ),
            (
                json!({"timeZone": "../etc"}),
                "spec.timeZone: Invalid value: \"../etc\": unknown time zone ../etc",
            ),
            (
                json!({"jobTemplate": {"spec": {"selector": {"matchLabels": {"a": "b"}}}}}),
                "spec.jobTemplate.spec.selector: Invalid value: {\"matchLabels\":{\"a\":\"b\"}}: `selector` will be auto-generated",
            ),
            (
                json!({"jobTemplate": {"spec": {"manualSelector": true}}}),
                "spec.jobTemplate.spec.manualSelector: Unsupported value: true: supported values: \"nil\", \"false\"",
            ),
        ];
        for (changes, expected) in table {
            assert_eq!(said(changes.clone(), None), [expected], "{changes}");
        }
    }
}
