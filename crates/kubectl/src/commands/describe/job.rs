//! Describes Job objects.

use api::types::batch::v1::{Job, JobSpec};

use super::text::{Text, controller, time, unset};
use super::{Subject, template};
use crate::typed::{at, number, selector_text, text};

/// How much is shown of the list of completed indexes.
const INDEXES: usize = 50;

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Job>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    out.name(metadata);
    out.field("Selector", selector_text(at!(spec.selector)));
    out.metadata(&object.metadata);
    if let Some(owner) = controller(&object.metadata) {
        out.field("Controlled By", owner);
    }
    settings(out, spec);
    for (title, value) in
        [("Start Time", at!(status.start_time)), ("Completed At", at!(status.completion_time))]
    {
        if value.is_some() {
            out.field(title, time(value));
        }
    }
    if let (Some(start), Some(end)) = (at!(status.start_time), at!(status.completion_time)) {
        out.field("Duration", api::time::human_duration(end.0.as_second() - start.0.as_second()));
    }
    if let Some(seconds) = at!(spec.active_deadline_seconds).copied() {
        out.field("Active Deadline Seconds", format_args!("{seconds}s"));
    }
    let ready = at!(status.ready).copied().map(|ready| format!(" ({ready} Ready)")).unwrap_or_default();
    out.field(
        "Pods Statuses",
        format_args!(
            "{} Active{ready} / {} Succeeded / {} Failed",
            number(at!(status.active)),
            number(at!(status.succeeded)),
            number(at!(status.failed))
        ),
    );
    if text(at!(spec.completion_mode)) == "Indexed" {
        out.field("Completed Indexes", shortened(text(at!(status.completed_indexes))));
    }
    template::write(out, at!(spec.template));
}

fn settings(out: &mut Text, spec: Option<&JobSpec>) {
    out.optional("Parallelism", at!(spec.parallelism));
    out.field("Completions", unset(at!(spec.completions), ""));
    out.optional("Completion Mode", at!(spec.completion_mode));
    out.optional("Suspend", at!(spec.suspend));
    out.optional("Backoff Limit", at!(spec.backoff_limit));
    out.optional("TTL Seconds After Finished", at!(spec.ttl_seconds_after_finished));
}

/// The list, cut after the first comma behind the limit.
fn shortened(indexes: &str) -> String {
    if indexes.is_empty() {
        return "<none>".into();
    }
    match indexes.get(INDEXES..).and_then(|rest| rest.find(',')) {
        Some(at) => format!("{}...", &indexes[..=INDEXES + at]),
        None => indexes.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_cut() {
        assert_eq!(shortened(""), "<none>");
        assert_eq!(shortened("1-3,5"), "1-3,5");
        let long = "1000,".repeat(20);
        assert_eq!(shortened(&long), format!("{}...", "1000,".repeat(11)));
    }
}
