//! What a cron job needs: jobs started when their time has come, old ones
//! deleted, its status told. The steps are upstream's `syncCronJob`.

use std::sync::Arc;

use api::metav1::ObjectMeta;
use api::schedule::{Schedule, zone};
use api::types::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use client::events::reference;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use reconcile::{Action, ActionGraph, ResultEvents, Step};

use super::{Observed, due};
use crate::objects::{owners, status};
use crate::workloads::job::finished;

/// The annotation of a job that holds the time it was started for.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

pub(super) fn plan(observed: &Observed, now: Timestamp) -> ActionGraph {
    let cron_job = &*observed.cron_job;
    let mut sync = Sync {
        cron_job,
        spec: &cron_job.spec,
        jobs: &observed.jobs,
        status: cron_job.status.clone().unwrap_or_default(),
        now,
        events: Vec::new(),
        graph: ActionGraph::default(),
    };
    sync.look();
    let update = Step::sequence(status::write(cron_job, cron_job.status.as_ref(), &sync.status));
    let history = Step::parallel(sync.clean_up());
    let start = if cron_job.metadata.deletion_timestamp.is_none() { sync.schedule(observed) } else { None };
    // A finished Job may be the only record of its time until the status is stored.
    sync.graph.push(Step::sequence([update, history]));
    sync.graph.extend(sync.events);
    sync.graph.extend(start);
    sync.graph
}

struct Sync<'a> {
    cron_job: &'a CronJob,
    spec: &'a CronJobSpec,
    jobs: &'a [Arc<Job>],
    status: CronJobStatus,
    now: Timestamp,
    events: Vec<Action>,
    graph: ActionGraph,
}

/// The name of the job for a time.
fn job_name(cron_job: &CronJob, time: Timestamp) -> String {
    format!("{}-{}", owners::name(cron_job), time.as_second().div_euclid(60))
}

/// The time that one of our jobs was started for, by its annotation and its name.
fn started_for(cron_job: &CronJob, job: &Job) -> Option<Timestamp> {
    let text = job.metadata.annotations.as_ref()?.get(SCHEDULED)?;
    let time: Timestamp = text.parse().ok()?;
    (job_name(cron_job, time) == owners::name(job)).then_some(time)
}

impl Sync<'_> {
    fn warn(&mut self, reason: &str, text: String) {
        self.events.push(Action::warning(reference(self.cron_job), reason, text));
    }

    fn inform(&mut self, reason: &str, text: String) {
        self.events.push(Action::normal(reference(self.cron_job), reason, text));
    }

    fn is_active(&self, job: &Job) -> bool {
        self.status.active.iter().flatten().any(|one| one.uid == job.metadata.uid)
    }

    fn forget(&mut self, uid: Option<&str>) {
        let Some(active) = &mut self.status.active else { return };
        active.retain(|one| one.uid.as_deref() != uid);
        if active.is_empty() {
            self.status.active = None;
        }
    }

    /// Takes into the status what has become of the jobs.
    fn look(&mut self) {
        let cron_job = self.cron_job;
        let controlled = self.jobs.iter().filter(|job| owners::is_controlled_by(&***job, cron_job));
        let served = self.status.last_schedule_time.as_ref().map(|time| time.0);
        for job in controlled {
            let end = finished(job);
            let scheduled = started_for(cron_job, job);
            let news = scheduled.filter(|time| Some(*time) > served);
            if let Some(time) = news {
                let latest = self.status.last_schedule_time.as_ref().map_or(time, |last| last.0.max(time));
                self.status.last_schedule_time = Some(status::time(latest));
            }
            let is_unlisted = end.is_none() && !self.is_active(job);
            if is_unlisted && scheduled.is_some() && scheduled >= served {
                self.status.active.get_or_insert_default().push(reference(&**job));
            } else if is_unlisted {
                let name = owners::name(&**job);
                self.warn(
                    "UnexpectedJob",
                    format!("Saw a job that the controller did not create or forgot: {name}"),
                );
            }
            let Some(end) = end else { continue };
            if self.is_active(job) || news.is_some() {
                self.forget(job.metadata.uid.as_deref());
                let name = owners::name(&**job);
                self.inform("SawCompletedJob", format!("Saw completed job: {name}, condition: {end}"));
            }
            let completed = job.status.as_ref().and_then(|status| status.completion_time.clone());
            let before = self.status.last_successful_time.as_ref().map(|time| time.0);
            let completed =
                completed.filter(|time| end == "Complete" && before.is_none_or(|before| time.0 > before));
            if completed.is_some() {
                self.status.last_successful_time = completed;
            }
        }
        for active in self.status.active.clone().unwrap_or_default() {
            if !self.jobs.iter().any(|job| job.metadata.uid == active.uid) {
                self.forget(active.uid.as_deref());
                let name = active.name.unwrap_or_default();
                self.inform("MissingJob", format!("Active job went missing: {name}"));
            }
        }
    }

    /// Deletes the oldest finished jobs beyond what the history may hold.
    fn clean_up(&self) -> Vec<Action> {
        let mut deletes = Vec::new();
        let limits = [
            ("Complete", self.spec.successful_jobs_history_limit),
            ("Failed", self.spec.failed_jobs_history_limit),
        ];
        for (end, limit) in limits {
            let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { continue };
            let cron_job = self.cron_job;
            let ended = self
                .jobs
                .iter()
                .filter(|job| owners::is_controlled_by(&***job, cron_job) && finished(job) == Some(end));
            let mut ended: Vec<Arc<Job>> = ended.cloned().collect();
            let started = |job: &Job| job.status.as_ref()?.start_time.as_ref().map(|time| time.0);
            ended.sort_by_key(|job| (started(job).is_none(), started(job), job.metadata.name.clone()));
            let surplus = ended.len().saturating_sub(limit);
            deletes.extend(ended[..surplus].iter().filter_map(|job| self.delete(job)));
        }
        deletes
    }

    fn delete(&self, job: &Job) -> Option<Action> {
        if job.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let mut delete = Action::delete(job).announced(ResultEvents {
            about: reference(self.cron_job),
            success: Some(("SuccessfulDelete", "Deleted job {name}".to_owned())),
            failure: Some(("FailedDelete", "Deleted job: {error}".to_owned())),
        });
        if let Action::Delete { options, .. } = &mut delete {
            options.propagation_policy = Some("Background".to_owned());
        }
        Some(delete)
    }

    /// Starts a Job if its time has come; asks to be woken for the next.
    fn schedule(&mut self, observed: &Observed) -> Option<Step> {
        let place = self.spec.time_zone.as_deref().map(zone).transpose();
        let place = match place {
            Ok(place) => place,
            Err(error) => {
                let name = self.spec.time_zone.as_deref().unwrap_or_default();
                self.warn("UnknownTimeZone", format!("invalid timeZone: {name:?}: {error}"));
                return None;
            }
        };
        if self.spec.suspend == Some(true) {
            return None;
        }
        let text = &self.spec.schedule;
        if text.contains("TZ") {
            let text = format!(
                "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
            );
            self.warn("UnsupportedSchedule", text);
        }
        let schedule = match Schedule::parse(text, place.unwrap_or_else(|| observed.zone.clone())) {
            Ok(schedule) => schedule,
            Err(error) => {
                self.warn("UnparseableSchedule", format!("unparseable schedule: {text:?} : {error}"));
                return None;
            }
        };
        let Some(found) = due::due(self.cron_job, &schedule, self.now, true) else {
            let text = format!(
                "invalid schedule: {text} : time difference between two schedules is less than 1 second"
            );
            self.warn("InvalidSchedule", text);
            return None;
        };
        if let Some(wait) = due::wait(self.cron_job, &schedule, self.now) {
            self.graph.wake(wait);
        }
        // What an earlier schedule missed, or this one before it was set, is not made up for.
        let latest = found.latest.filter(|time| observed.rescheduled.is_none_or(|since| *time > since));
        if found.are_many_missed() && latest.is_some() {
            let text = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.warn("TooManyMissedTimes", text.to_owned());
        }
        latest.and_then(|time| self.start(time))
    }

    /// Starts the job for a time, unless something forbids it.
    fn start(&mut self, time: Timestamp) -> Option<Step> {
        let deadline = self.spec.starting_deadline_seconds;
        if deadline.is_some_and(|deadline| time.as_second().saturating_add(deadline) < self.now.as_second()) {
            let missed = time.strftime("%a, %d %b %Y %H:%M:%S +0000");
            self.warn("MissSchedule", format!("Missed scheduled time to start a job: {missed}"));
            return None;
        }
        let name = job_name(self.cron_job, time);
        let served = self.status.last_schedule_time.as_ref().is_some_and(|last| last.0 == time);
        let mut active = self.status.active.iter().flatten();
        if served || active.any(|one| one.name.as_deref() == Some(&name)) {
            return None;
        }
        let policy = self.spec.concurrency_policy.as_deref();
        let has_active = self.status.active.as_ref().is_some_and(|active| !active.is_empty());
        if policy == Some("Forbid") && has_active {
            let text = "Not starting job because prior execution is running and concurrency policy is Forbid";
            self.inform("JobAlreadyActive", text.to_owned());
            return None;
        }
        let mut after = CronJobStatus { last_schedule_time: Some(status::time(time)), ..self.status.clone() };
        let mut actions = Vec::new();
        if policy == Some("Replace") {
            let running = self.jobs.iter().filter(|job| self.is_active(job));
            actions.extend(running.filter_map(|job| self.delete(job)));
            after.active = None;
        }
        actions.push(Action::create(&self.job(name, time)).announced(ResultEvents {
            about: reference(self.cron_job),
            success: Some(("SuccessfulCreate", "Created job {name}".to_owned())),
            failure: Some(("FailedCreate", "Error creating job: {error}".to_owned())),
        }));
        // The Job may be deleted before the next sync sees it.
        actions.extend(status::write(self.cron_job, Some(&self.status), &after));
        Some(Step::sequence(actions))
    }

    fn job(&self, name: String, time: Timestamp) -> Job {
        let template = self.spec.job_template.clone();
        let described = template.metadata.unwrap_or_default();
        let mut annotations = described.annotations.unwrap_or_default();
        annotations.insert(SCHEDULED.to_owned(), self.stamp(time));
        Job {
            metadata: ObjectMeta {
                name: Some(name),
                namespace: self.cron_job.metadata.namespace.clone(),
                labels: described.labels,
                annotations: Some(annotations),
                owner_references: Some(vec![owners::controller_reference(self.cron_job)]),
                ..ObjectMeta::default()
            },
            spec: template.spec,
            status: None,
        }
    }

    /// A time as the clock of the cron job's time zone shows it; in UTC where it names none.
    fn stamp(&self, time: Timestamp) -> String {
        let place = zone(self.spec.time_zone.as_deref().unwrap_or_default()).unwrap_or(TimeZone::UTC);
        let local = time.to_zoned(place);
        let zone = if local.offset().is_zero() { "Z" } else { "%:z" };
        local.strftime(&format!("%Y-%m-%dT%H:%M:%S{zone}")).to_string()
    }
}
