//! Metrics of Jobs, CronJobs and node evictions. Plans are pure, so these are counted from the changes
//! that the informers see.

use api::types::batch::v1::{Job, JobCondition};
use api::types::core::v1::Node;
use daemon::metrics::{Counters, Histogram, Histograms, exponential_buckets};

use crate::informers::shared::SharedInformers;
use crate::objects::nodes;

static JOBS: Counters<3> =
    Counters::new("job_controller_jobs_finished", "Finished Jobs", ["completion_mode", "result", "reason"]);
static JOB_PODS: Counters<2> =
    Counters::new("job_controller_job_pods_finished", "Finished Pods of Jobs", ["completion_mode", "result"]);
static CRON_SKEW: Histograms<0> = Histograms::custom(
    "cronjob_controller_job_creation_skew_duration_seconds",
    "Delay from a CronJob's scheduled time to the creation of its Job",
    [],
    || Histogram::new(exponential_buckets(1.0, 2.0, 10)),
);
static EVICTIONS: Counters<1> =
    Counters::new("node_collector_evictions", "Failed Nodes that were tainted for eviction", ["zone"]);

/// Counts until the informers drop their subscribers, at the end of a term as leader.
pub(crate) fn subscribe(informers: &SharedInformers) {
    informers.jobs().subscribe(|change| {
        if let Some((old, new)) = change.old.zip(change.new) {
            job_changed(old, new);
        }
    });
    informers.nodes().subscribe(|change| {
        if let Some((old, new)) = change.old.zip(change.new)
            && !is_evicting(old)
            && is_evicting(new)
        {
            EVICTIONS.with([&nodes::zone(new).unwrap_or_default()]).inc();
        }
    });
}

fn job_changed(old: &Job, new: &Job) {
    let (Some(spec), Some(before), Some(after)) = (&new.spec, &old.status, &new.status) else { return };
    if spec.managed_by.as_ref().is_some_and(|manager| manager != "kubernetes.io/job-controller") {
        return;
    }
    let mode = spec.completion_mode.as_deref().unwrap_or("NonIndexed");
    for (result, before, after) in
        [("succeeded", before.succeeded, after.succeeded), ("failed", before.failed, after.failed)]
    {
        JOB_PODS
            .with([mode, result])
            .inc_by(after.unwrap_or(0).saturating_sub(before.unwrap_or(0)).try_into().unwrap_or(0));
    }
    if let (None, Some(end)) = (final_condition(old), final_condition(new)) {
        let result = if end.type_ == "Complete" { "succeeded" } else { "failed" };
        JOBS.with([mode, result, end.reason.as_deref().unwrap_or_default()]).inc();
    }
    if before.start_time.is_none()
        && after.start_time.is_some()
        && let Some(skew) = creation_skew(new)
    {
        CRON_SKEW.with([]).observe(skew);
    }
}

fn final_condition(job: &Job) -> Option<&JobCondition> {
    let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| {
        condition.status == "True" && matches!(condition.type_.as_str(), "Complete" | "Failed")
    })
}

fn creation_skew(job: &Job) -> Option<f64> {
    let scheduled =
        job.metadata.annotations.as_ref()?.get("batch.kubernetes.io/cronjob-scheduled-timestamp")?;
    Some(
        job.metadata
            .creation_timestamp
            .as_ref()?
            .0
            .duration_since(api::time::parse(scheduled)?)
            .as_secs_f64(),
    )
}

fn is_evicting(node: &Node) -> bool {
    let keys = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];
    nodes::taints(node).any(|taint| taint.effect == "NoExecute" && keys.contains(&taint.key.as_str()))
}
