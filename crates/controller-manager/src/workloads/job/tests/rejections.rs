//! Which writes are still sent when the server rejects one.

use std::sync::Arc;

use reconcile::simulation::World;
use reconcile::{Failure, SyncContext};
use serde_json::{Value, json};

use super::super::backoff::Record;
use super::super::{Observed, plan};
use super::ends::{actor, spec};
use super::job;
use crate::testing::now;
use crate::workloads::testing::{attempted, stored};

const STATUS: &str = "patch jobs/status j";

/// The writes of one sync; `failed` is the verb that was rejected in the sync before.
fn sync(changes: Value, pods: &str, failed: Option<&'static str>, rejected: &[&str]) -> Vec<String> {
    let mut world = World::at(now());
    let job = Arc::new(stored(&mut world, &job(spec(changes))));
    let pods = pods.split_whitespace().enumerate().map(|(number, text)| actor(&format!("p{number}"), text));
    let pods = pods.map(|pod| Arc::new(stored(&mut world, &pod))).collect();
    let observed = Observed { job: Some(job), pods, abandoned: vec![], backoff: Record::default() };
    let failure = failed.map(|verb| Failure { verb, message: String::new(), is_final: true });
    attempted(&mut world, &plan::plan(&observed, &SyncContext { now: now(), failure }), rejected)
}

#[test]
fn each_surplus_pod_loses_its_finalizer_and_is_deleted_by_itself() {
    for changes in [json!({"parallelism": 0}), json!({"completions": 0})] {
        let mut sent = sync(changes, "Running Running", None, &["patch pods p0"]);
        sent.sort();
        assert_eq!(sent, ["delete pods p1", STATUS, "patch pods p0", "patch pods p1"]);
    }
}

#[test]
fn a_failed_job_deletes_a_pod_whose_finalizer_stays() {
    let sent = sync(json!({"backoffLimit": 0}), "Failed Running", None, &["patch pods"]);
    assert_eq!(sent.last().map(String::as_str), Some("delete pods p1"));
}

#[test]
fn finalizers_wait_for_the_status_and_pods_start_slowly() {
    let table = [
        (None, "create", vec![STATUS, "patch pods p0", "create pods"]),
        (None, "patch pods", vec![STATUS, "patch pods p0", "create pods", "create pods"]),
        (None, STATUS, vec![STATUS]),
        (Some("patch"), STATUS, vec![STATUS, "create pods", "create pods"]),
    ];
    for (failed, rejected, expected) in table {
        assert_eq!(sync(json!({}), "Succeeded", failed, &[rejected]), expected, "{rejected}, {failed:?}");
    }
}
