//! A cron job's days in a faulty world.

use std::time::Duration;

use api::ObjectKey;
use api::types::batch::v1::{CronJob, Job};
use reconcile::simulation::{FakeWatch, Replica, Rng, Simulation, World};
use serde_json::json;

use super::cron_job;
use crate::testing::{context, now};

fn replica() -> Replica {
    let context = context();
    let loops = vec![super::super::start(&context)];
    Replica {
        loops,
        feeds: vec![FakeWatch::of(&context.caches.cron_jobs()), FakeWatch::of(&context.caches.jobs())],
    }
}

/// Ends jobs that run, and takes away those that are being deleted.
fn workers(world: &mut World, rng: &mut Rng) -> bool {
    let running: Vec<Job> = world
        .list::<Job>()
        .into_iter()
        .filter(|job| crate::workloads::job::finished(job).is_none())
        .collect();
    if running.is_empty() {
        return false;
    }
    let at = api::time::format(world.now);
    world.edit::<Job>(&ObjectKey::of(&running[rng.below(running.len())]), |job| {
        let end = json!([{"type": "Complete", "status": "True"}]);
        job.set_at(&["status"], json!({"startTime": at, "completionTime": at, "conditions": end}));
    });
    true
}

#[test]
fn in_any_order_and_with_faults_each_time_is_served_once() {
    for seed in 0..30 {
        let mut world = World::at(now());
        let every_minute =
            json!({"metadata": {"creationTimestamp": null}, "spec": {"schedule": "* * * * *"}});
        world.put(&cron_job(every_minute));
        let mut simulation = Simulation::new(seed, world, replica, Box::new(workers))
            .inspecting(crate::controllers::identities::tests::assert_permitted);
        for _ in 0..6 {
            simulation.disturb(60);
            simulation.settle(Duration::from_secs(20));
        }
        let created = simulation.world.history().iter().filter(|change| {
            change.resource.1 == "jobs"
                && change.object.as_ref().is_some_and(|job| job.get("status").is_none())
        });
        let mut names: Vec<String> = created.map(|change| change.key.name.clone()).collect();
        let all = names.len();
        names.dedup();
        assert_eq!(names.len(), all, "seed {seed}: {names:?}");
        assert!(all >= 2, "seed {seed}: {names:?}");
        let status = simulation.world.list::<CronJob>()[0].status.clone().unwrap_or_default();
        assert_eq!(status.active, None, "seed {seed}");
        assert!(status.last_successful_time.is_some(), "seed {seed}");
        assert!(simulation.world.list::<Job>().len() <= 3, "seed {seed}");
    }
}
