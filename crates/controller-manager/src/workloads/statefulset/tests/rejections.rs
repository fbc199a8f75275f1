//! Which writes are still sent when the server rejects one.

use api::types::apps::v1::StatefulSet;
use reconcile::simulation::World;
use reconcile::{Failure, SyncContext};
use serde_json::json;

use super::super::{Observed, plan};
use super::{NEW, OLD, claim, member, observed, set, up, with_claims};
use crate::objects::owners;
use crate::testing::now;
use crate::workloads::testing::{attempted, stored};

const STATUS: &str = "patch statefulsets/status web";

fn sync(world: &mut World, observed: &Observed, rejected: &[&str]) -> Vec<String> {
    attempted(world, &plan::plan(observed, &SyncContext::at(now())), rejected)
}

#[test]
fn a_pod_waits_for_its_claim_and_parallel_pods_start_slowly() {
    let set = with_claims(json!({"spec": {"replicas": 5, "podManagementPolicy": "Parallel"}}));
    let rejected = "create persistentvolumeclaims data-web-1";
    let mut sent = sync(&mut World::at(now()), &observed(&set, vec![], vec![]), &[rejected]);
    sent.retain(|request| !request.contains("persistentvolumeclaims"));
    assert_eq!(sent, ["create pods web-0", "create pods web-2", STATUS]);
}

#[test]
fn a_name_that_is_taken_stops_the_set_but_not_its_status() {
    let set = set(json!({"spec": {"replicas": 2, "podManagementPolicy": "Parallel"}}));
    let mut world = World::at(now());
    world.put(&up(0, NEW));
    let sent = sync(&mut world, &observed(&set, vec![up(1, OLD), up(2, OLD)], vec![]), &[]);
    assert_eq!(sent, [STATUS, "create pods web-0"]);
}

#[test]
fn a_condemned_pod_stays_until_it_owns_its_claim() {
    let policy = json!({"whenScaled": "Delete"});
    let set = with_claims(json!({"spec": {"replicas": 0, "persistentVolumeClaimRetentionPolicy": policy}}));
    let observed = observed(&set, vec![up(0, NEW)], vec![claim("data-web-0", &[])]);
    let patch = "patch persistentvolumeclaims data-web-0";
    assert_eq!(sync(&mut World::at(now()), &observed, &[patch]), [patch, STATUS]);
}

#[test]
fn the_claim_of_a_pending_pod_is_patched_once() {
    let set = with_claims(json!({"spec": {
        "replicas": 1, "podManagementPolicy": "Parallel",
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}}));
    let observed = observed(&set, vec![member(0, NEW, json!({}))], vec![claim("data-web-0", &[])]);
    let writes = super::shape(&super::flat(&observed));
    assert_eq!(writes.iter().filter(|write| *write == "patch data-web-0").count(), 1);
}

#[test]
fn a_set_that_is_only_left_in_the_cache_takes_no_claim_back() {
    for replicas in [0, 1] {
        let policy = json!({"whenDeleted": "Delete"});
        let spec = json!({"replicas": replicas, "persistentVolumeClaimRetentionPolicy": policy});
        let set = with_claims(json!({"spec": spec}));
        let observed = observed(&set, vec![up(0, NEW)], vec![claim("data-web-0", &[])]);
        assert_eq!(sync(&mut World::at(now()), &observed, &[]), [STATUS], "{replicas} replicas");
    }
}

#[test]
fn a_claim_is_retained_although_its_pod_cannot_be_created() {
    let (patch, create) = ("patch persistentvolumeclaims data-web-0", "create pods web-0");
    for (when_deleted, expected) in
        [("Retain", vec![patch, create, STATUS]), ("Delete", vec![create, STATUS])]
    {
        let policy = json!({"whenDeleted": when_deleted});
        let set = with_claims(json!({"spec": {"persistentVolumeClaimRetentionPolicy": policy}}));
        let owned = claim("data-web-0", &[("StatefulSet", "web", "uid-set")]);
        let observed = observed(&set, vec![], vec![owned]);
        assert_eq!(sync(&mut World::at(now()), &observed, &[patch, create]), expected, "{when_deleted}");
    }
}

#[test]
fn current_replicas_drops_only_after_a_successful_delete() {
    let failure = Failure { verb: "delete", message: String::new(), is_final: false };
    let table = [(None, vec!["delete pods"], 3), (None, vec![], 2), (Some(failure), vec![], 2)];
    for (failure, rejected, expected) in table {
        let mut world = World::at(now());
        let set = stored(&mut world, &set(json!({})));
        let mut pods = vec![up(0, OLD), up(1, OLD), up(2, OLD)];
        for pod in &mut pods {
            pod.metadata.owner_references = Some(vec![owners::controller_reference(&set)]);
            pod.metadata = stored(&mut world, &*pod).metadata;
        }
        let observed = observed(&set, pods, vec![]);
        attempted(&mut world, &plan::plan(&observed, &SyncContext { now: now(), failure }), &rejected);
        let sets: Vec<StatefulSet> = world.list();
        let status = sets[0].status.clone().unwrap_or_default();
        assert_eq!(status.current_replicas, Some(expected), "{rejected:?}");
    }
}
