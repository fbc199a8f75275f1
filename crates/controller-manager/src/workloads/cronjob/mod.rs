//! The CronJob controller (upstream: `pkg/controller/cronjob`).
//!
//! A Job's name holds the minute that it was started for, and `lastScheduleTime` is written after
//! the create, so that no time is served twice. A Job joins `status.active` when the cache shows it.

mod due;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use api::ObjectKey;
use api::types::batch::v1::{CronJob, Job};
use client::Informer;
use daemon::Clock;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::shared::CONTROLLER;
use crate::objects::owners;

/// The controller's informers.
pub struct CronJobs {
    cron_jobs: Arc<Informer<CronJob>>,
    jobs: Arc<Informer<Job>>,
    zone: TimeZone,
    clock: Arc<dyn Clock>,
    schedules: Mutex<HashMap<ObjectKey, Seen>>,
}

/// The schedule with which a cron job was last seen.
struct Seen {
    schedule: String,
    time_zone: Option<String>,
    /// When it was seen to change.
    since: Option<Timestamp>,
}

/// The input of a plan.
pub struct Observed {
    cron_job: Arc<CronJob>,
    /// The jobs that it controls, and those that its status names.
    jobs: Vec<Arc<Job>>,
    /// Where the clock of schedules hangs that name no place.
    zone: TimeZone,
    /// When its schedule was changed, if that was seen: no earlier time is due.
    rescheduled: Option<Timestamp>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let (cron_jobs, jobs) = (context.caches.cron_jobs(), context.caches.jobs());
    let reconciler = CronJobs {
        cron_jobs: Arc::clone(&cron_jobs),
        jobs: Arc::clone(&jobs),
        zone: TimeZone::system(),
        clock: Arc::clone(&context.clock),
        schedules: Mutex::default(),
    };
    Controller::new(reconciler, context.flags.concurrent_cron_job_syncs)
        .own(&cron_jobs)
        .owned(&jobs, "CronJob")
}

impl CronJobs {
    /// When the schedule of a cron job was changed, as far as it was seen.
    fn rescheduled(&self, key: &ObjectKey, cron_job: &CronJob) -> Option<Timestamp> {
        let (schedule, time_zone) = (&cron_job.spec.schedule, &cron_job.spec.time_zone);
        let mut schedules = self.schedules.lock();
        let before = schedules.get(key);
        let since = match before {
            Some(seen) if seen.schedule == *schedule && seen.time_zone == *time_zone => seen.since,
            Some(_) => Some(self.clock.now()),
            None => None,
        };
        let seen = Seen { schedule: schedule.clone(), time_zone: time_zone.clone(), since };
        schedules.insert(key.clone(), seen);
        since
    }
}

impl Reconciler for CronJobs {
    const NAME: &'static str = "cronjob";
    const SOURCE: &'static str = "cronjob-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let Some(cron_job) = self.cron_jobs.get_key(key) else {
            self.schedules.lock().remove(key);
            return None;
        };
        let rescheduled = self.rescheduled(key, &cron_job);
        let mut jobs = self.jobs.indexed(CONTROLLER, owners::uid(&*cron_job));
        for active in cron_job.status.iter().flat_map(|status| status.active.iter().flatten()) {
            let known = jobs.iter().any(|job| job.metadata.uid == active.uid);
            let named = self.jobs.get(&key.namespace, active.name.as_deref().unwrap_or_default());
            jobs.extend(named.filter(|job| !known && job.metadata.uid == active.uid));
        }
        Some(Observed { cron_job, jobs, zone: self.zone.clone(), rescheduled })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, sync_context: &SyncContext) -> ActionGraph {
        plan::plan(observed, sync_context.now)
    }
}
