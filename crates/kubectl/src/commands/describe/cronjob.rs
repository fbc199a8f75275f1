//! Describes CronJob objects.

use api::types::batch::v1::CronJob;

use super::text::{Text, flag, time, unset};
use super::{Subject, template};
use crate::typed::{at, items, selector_text, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, CronJob>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));

    out.name(metadata);
    out.metadata(&object.metadata);
    out.field("Schedule", text(at!(spec.schedule)));
    out.field("Concurrency Policy", text(at!(spec.concurrency_policy)));
    out.field("Suspend", flag(at!(spec.suspend), "<unset>"));
    out.field("Time Zone", unset(at!(spec.time_zone), ""));
    out.field("Successful Job History Limit", unset(at!(spec.successful_jobs_history_limit), ""));
    out.field("Failed Job History Limit", unset(at!(spec.failed_jobs_history_limit), ""));
    out.field("Starting Deadline Seconds", unset(at!(spec.starting_deadline_seconds), "s"));
    let job = at!(spec.job_template.spec);
    match at!(job.selector) {
        Some(selector) => out.field("Selector", selector_text(selector)),
        None => out.field("Selector", "<unset>"),
    }
    out.field("Parallelism", unset(at!(job.parallelism), ""));
    out.field("Completions", unset(at!(job.completions), ""));
    if at!(job.active_deadline_seconds).is_some() {
        out.field("Active Deadline Seconds", unset(at!(job.active_deadline_seconds), "s"));
    }
    template::write(out, at!(job.template));
    match at!(status.last_schedule_time) {
        Some(last) => out.field("Last Schedule Time", time(last)),
        None => out.field("Last Schedule Time", "<unset>"),
    }
    let active: Vec<&str> = items(at!(status.active)).map(|one| text(at!(one.name))).collect();
    out.field("Active Jobs", if active.is_empty() { "<none>".into() } else { active.join(", ") });
}
