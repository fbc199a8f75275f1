//! `one-pod-per-index`, `completions` and `one-job-per-schedule`.

use std::collections::{HashMap, HashSet};

use api::Object;

use crate::fields::{controller_uid, has_condition, is_active, selects};
use crate::state::{Change, Rule, State};

const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

#[derive(Default)]
pub(super) struct JobPods {
    /// By the Job's UID: its highest `spec.completions`, which an Indexed Job can lower.
    completions: HashMap<String, i64>,
}

impl Rule for JobPods {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        match change.current() {
            Some(pod) if pod.kind() == "Pod" && change.is_added() => check_index(pod, state),
            Some(job) if job.kind() == "Job" => self.check_completions(job, change, state),
            _ => {}
        }
    }
}

impl JobPods {
    /// A surplus Pod may succeed just before the controller deletes it, so Pods are counted once,
    /// when the Job completes.
    fn check_completions(&mut self, job: &Object, change: &Change<'_>, state: &State) {
        let Some(completions) = job.integer(&["spec", "completions"]) else { return };
        let highest = self.completions.entry(job.uid().to_owned()).or_default();
        *highest = completions.max(*highest);
        let mut succeeded = job.integer(&["status", "succeeded"]).unwrap_or(0);
        if has_condition(job, "Complete") && change.old.is_some_and(|old| !has_condition(old, "Complete")) {
            let is_success =
                |pod: &Object| pod.text(&["status", "phase"]) == "Succeeded" && !pod.is_terminating();
            let pods = state.controlled(job, "Pod").into_iter().map(|pod| i64::from(is_success(pod)));
            succeeded = succeeded.max(pods.sum());
        }
        if succeeded > *highest {
            state.report("completions", job, format!("{succeeded} Pods succeeded for {highest} completions"));
        }
    }
}

fn check_index(pod: &Object, state: &State) {
    let (Some(index), Some(job)) = (pod.annotation(INDEX), state.controller(pod, "Job")) else { return };
    for other in state.controlled(job, "Pod") {
        if other.uid() != pod.uid()
            && other.annotation(INDEX) == Some(index)
            && is_active(other)
            && selects(job, other)
        {
            state.report("one-pod-per-index", pod, format!("Pod {} also has index {index}", other.name()));
        }
    }
}

#[derive(Default)]
pub(super) struct OneJobPerSchedule {
    /// The CronJob's UID and the scheduled time.
    started: HashSet<(String, String)>,
}

impl Rule for OneJobPerSchedule {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let job = change.object;
        if job.kind() == "Job"
            && change.is_added()
            && let Some((cron_job, time)) = controller_uid(job).zip(job.annotation(SCHEDULED))
            && !self.started.insert((cron_job.to_owned(), time.to_owned()))
        {
            state.report("one-job-per-schedule", job, format!("a second Job for {time}"));
        }
    }
}
