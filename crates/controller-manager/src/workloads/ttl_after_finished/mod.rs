//! Deletes finished Jobs after `ttlSecondsAfterFinished` (upstream: `pkg/controller/ttlafterfinished`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::batch::v1::Job;
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The loop's cache.
pub struct TtlAfterFinished {
    jobs: Arc<Informer<Job>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let jobs = context.caches.jobs();
    Controller::new(
        TtlAfterFinished { jobs: Arc::clone(&jobs) },
        context.flags.concurrent_ttl_after_finished_syncs,
    )
    .own(&jobs)
}

impl Reconciler for TtlAfterFinished {
    const NAME: &'static str = "ttl-after-finished";
    const SOURCE: &'static str = "ttl-after-finished-controller";
    type Observed = Arc<Job>;

    fn observe(&self, key: &ObjectKey) -> Option<Arc<Job>> {
        self.jobs.get_key(key)
    }

    fn plan(&self, job: &Arc<Job>, sync_context: &SyncContext) -> Plan {
        plan::plan(job, sync_context.now)
    }
}
