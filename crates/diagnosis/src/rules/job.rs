//! Jobs and CronJobs.

use api::types::batch::v1::{CronJob, Job};
use api::types::core::v1::Pod;
use component_rules::typed::{at, condition, is_true, items, number, text, text_or};
use serde_json::json;

use super::parse::mentions;
use super::template::Template;
use super::{MAX_LINKS, admission, evidence, spec_faults, workload};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Read, Snapshot, last_seen};

/// A Job is overdue once this many runs of its CronJob were due.
const OVERDUE_RUNS: i64 = 3;

pub(super) fn explain(snapshot: &Snapshot, job: &Job) -> Read<Finding> {
    let holds = |name: &str| condition!(job, name).filter(|condition| condition.status == "True");
    if holds("Complete").is_some() {
        return Ok(Finding::healthy("has completed"));
    }
    if is_true(at!(job.spec.suspend)) {
        return Ok(suspended(&job.reference()));
    }
    let failed_pods =
        snapshot.dependents::<Pod>(&job.metadata)?.into_iter().filter(|pod| pod.status.phase == "Failed");
    let failed_pods = failed_pods.take(MAX_LINKS).map(|pod| Link::Object(pod.reference::<Pod>()));
    let Some(failure) = holds("Failed").or(holds("FailureTarget")) else {
        let succeeded = number(at!(job.status.succeeded));
        let remaining = at!(job.spec.completions).map_or(i64::MAX, |total| i64::from(*total) - succeeded);
        let finding = workload::replicas(
            snapshot,
            job,
            at!(job.spec.template.spec),
            number(at!(job.spec.parallelism)).min(remaining),
            None,
        )?;
        let keeps_failing = succeeded == 0
            && number(at!(job.status.ready)) == 0
            && (snapshot.is_focused() || number(at!(job.status.failed)) > 1);
        return Ok(finding.because(failed_pods.filter(|_| keeps_failing)));
    };
    let reason = text_or(at!(failure.reason), "Failed");
    let finding = Finding::failing(
        Reason::reported(reason),
        format!("failed: {reason}: {}", text(at!(failure.message))),
    );
    let template = Template::of(snapshot, job);
    let mut failed_pods: Vec<Link> = failed_pods.collect();
    if failed_pods.is_empty() && reason != "DeadlineExceeded" {
        failed_pods.extend(evidence::last_failure(
            snapshot,
            &job.reference(),
            at!(job.metadata.creation_timestamp),
        ));
    }
    if reason == "DeadlineExceeded" {
        let deadline = number(at!(job.spec.active_deadline_seconds));
        // The deadline kills the Pod, so its exit is no cause. Its last lines show where it hung.
        let last = evidence::last_failure(snapshot, &job.reference(), at!(job.metadata.creation_timestamp));
        let finding = match last {
            Some(Link::Found(_, last)) => {
                Finding { evidence: last.evidence, ..finding }.details(last.details)
            }
            _ => finding,
        };
        let finding = past_deadline(finding, &template, deadline);
        let further = spec_faults::find(snapshot, &template, at!(job.spec.template.spec));
        return Ok(template.blame(finding, &["spec"]).with_further(&job.reference(), further));
    }
    let finding =
        finding.remedy("its Pods are gone; run it again with restartPolicy Never, which keeps their logs");
    Ok(finding.choice(template.patch(&json!({"restartPolicy": "Never"}))).because(failed_pods))
}

/// The advice for a Job that ran out of time. More time does not help one that was stuck.
fn past_deadline(finding: Finding, template: &Template, deadline: i64) -> Finding {
    let last_line = finding.evidence.log.last();
    if last_line.is_some_and(|line| mentions(line, &["waiting", "retry", "not ready", "blocked"])) {
        return finding.remedy(format!(
            "it was waiting, not working, when activeDeadlineSeconds, now {deadline}, ended it: supply what \
             its last line waits for, and run the Job again"
        ));
    }
    let longer = deadline.saturating_mul(10).max(600);
    finding
        .remedy(format!("unless it hung, raise activeDeadlineSeconds, now {deadline}, and run the Job again"))
        .choice(template.patch_workload(json!({"activeDeadlineSeconds": longer})))
}

pub(super) fn cron_job(snapshot: &Snapshot, cron_job: &CronJob) -> Read<Finding> {
    if is_true(at!(cron_job.spec.suspend)) {
        return Ok(suspended(&cron_job.reference()));
    }
    let jobs = snapshot.dependents::<Job>(&cron_job.metadata)?.into_iter().flat_map(Entry::decode::<Job>);
    let latest = jobs.max_by_key(|job| &job.metadata.creation_timestamp);
    let started = at!(latest.metadata.creation_timestamp);
    let last_run = started.max(at!(cron_job.status.last_schedule_time));
    let warnings = snapshot.warnings(
        &cron_job.metadata,
        &["FailedCreate", "MissSchedule", "UnknownTimeZone", "UnparseableSchedule", "InvalidSchedule"],
    );
    if let Some(&event) = warnings.first().filter(|event| last_seen(event).as_ref() > last_run) {
        let message = text(at!(event.message));
        return Ok(match text(at!(event.reason)) {
            "FailedCreate" => {
                admission::rejection(snapshot, &Template::of(snapshot, cron_job), None, message, 1)
                    .without_grants("an Event", None)
            }
            reason if message.contains("less than 1 second") => Finding::failing(
                Reason::reported(reason),
                format!("never runs: no date matches its schedule {:?}", text(at!(cron_job.spec.schedule))),
            )
            .remedy("correct the day or the month in the schedule"),
            reason => Finding::failing(Reason::reported(reason), format!("did not start a Job: {message}"))
                .remedy("check schedule, timeZone and startingDeadlineSeconds"),
        });
    }
    let last_run = last_run
        .map_or("has not run yet".to_owned(), |time| format!("last ran at {}", api::time::format(time.0)));
    let mut finding =
        Finding::healthy(format!("{last_run}; its schedule is {:?}", text(at!(cron_job.spec.schedule))));
    if let Some(active) = items(at!(cron_job.status.active)).next() {
        let name = text(at!(active.name));
        let job = snapshot.get::<Job>(cron_job.namespace(), name)?;
        let is_overdue = job.is_some()
            && snapshot.age(at!(job.metadata.creation_timestamp))
                > OVERDUE_RUNS * period(text(at!(cron_job.spec.schedule)));
        let is_forbidden = text(at!(cron_job.spec.concurrency_policy)) == "Forbid";
        if is_overdue {
            let (reason, effect) = if is_forbidden {
                (Reason::JobAlreadyActive, "are skipped")
            } else {
                (Reason::JobsOverlap, "pile up")
            };
            finding = Finding::failing(
                reason,
                format!("has a Job that does not end, {name}, so later runs {effect}"),
            )
            .remedy("find out why it hangs, and bound the runs with activeDeadlineSeconds")
            .inspect(kubectl!(
                cron_job.namespace(),
                "logs",
                ObjectRef::new::<Job>(cron_job.namespace(), name)
            ))
            .because([Link::to::<Job>(cron_job.namespace(), name)]);
        }
        if is_forbidden {
            finding = finding
                .details([format!("concurrencyPolicy is Forbid: no Job starts until {name} ends")])
                .choice(
                    kubectl!(cron_job.namespace(), "delete job", name)
                        .deleting(&ObjectRef::new::<Job>(cron_job.namespace(), name)),
                );
        }
    } else if latest.is_none() {
        let scheduled = at!(cron_job.status.last_schedule_time);
        if scheduled > at!(cron_job.status.last_successful_time) {
            finding = finding.because(evidence::last_failure(snapshot, &cron_job.reference(), scheduled));
        }
        // What it refers to may be created before its first run.
        if snapshot.is_past_grace(&cron_job.metadata) {
            let spec = at!(cron_job.spec.job_template.spec.template.spec);
            finding = finding.because(spec_faults::find(snapshot, &Template::of(snapshot, cron_job), spec));
        }
    }
    // The history limits can keep a failed Job and drop its successful successors.
    let latest = latest.filter(|_| started >= at!(cron_job.status.last_successful_time));
    Ok(finding.because(latest.map(|job| Link::Object(job.reference()))))
}

/// An upper estimate of the seconds between two runs.
fn period(schedule: &str) -> i64 {
    let step =
        |field: &str| if field == "*" { Some(1) } else { field.strip_prefix("*/")?.parse::<u8>().ok() };
    match schedule.split_whitespace().collect::<Vec<_>>()[..] {
        [minute, "*", "*", "*", "*"] => 60 * i64::from(step(minute).unwrap_or(60)),
        [_, hour, "*", "*", "*"] => 3600 * i64::from(step(hour).unwrap_or(24)),
        ["@hourly"] => 3600,
        ["@daily" | "@midnight"] => 24 * 3600,
        _ => 31 * 24 * 3600,
    }
}

fn suspended(object: &ObjectRef) -> Finding {
    Finding::notice(Reason::Suspended, "is suspended, and starts no Pods")
        .remedy("unless it is meant to wait, as in a queue, set spec.suspend to false")
        .choice(Script::patch(object, &json!({"spec": {"suspend": false}})))
}
