//! Whether, and when, a finished job goes.

use std::time::Duration;

use api::types::batch::v1::Job;
use jiff::Timestamp;
use reconcile::{Action, Plan};

pub(super) fn plan(job: &Job, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let seconds = job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished);
    let (Some(seconds), None) = (seconds, &job.metadata.deletion_timestamp) else { return plan };
    let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut ends =
        conditions.filter(|one| matches!(one.type_.as_str(), "Complete" | "Failed") && one.status == "True");
    let Some(ended) = ends.find_map(|end| end.last_transition_time.as_ref()) else { return plan };
    let left = f64::from(seconds) - now.duration_since(ended.0).as_secs_f64();
    if left > 0.0 {
        plan.wake(Duration::from_secs_f64(left));
        return plan;
    }
    let mut delete = Action::delete(job);
    if let Action::Delete { options, .. } = &mut delete {
        options.propagation_policy = Some("Foreground".to_owned());
        if let Some(conditions) = &mut options.preconditions {
            // Should the time to live be changed meanwhile, the job stays.
            conditions.resource_version = job.metadata.resource_version.clone();
        }
    }
    plan.actions.push(delete);
    plan
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fault_simulation::{Trial, merge, put};
    use crate::testing::{now, object};

    /// The changes that make a job say its end a minute ago, and go at once.
    fn ended(kind: &str, status: &str) -> Value {
        let end = json!({"type": kind, "status": status, "lastTransitionTime": "2026-11-23T11:59:00Z"});
        json!({"spec": {"ttlSecondsAfterFinished": 0}, "status": {"conditions": [end]}})
    }

    #[test]
    fn a_job_goes_when_its_time_is_over() {
        let table = [
            ("its time is over", json!({"spec": {"ttlSecondsAfterFinished": 60}}), 1, None),
            ("not yet", json!({"spec": {"ttlSecondsAfterFinished": 90}}), 0, Some(30)),
            ("at once", json!({}), 1, None),
            ("no time is set", json!({"spec": {"ttlSecondsAfterFinished": null}}), 0, None),
            ("it failed", ended("Failed", "True"), 1, None),
            ("it waits", ended("Suspended", "True"), 0, None),
            ("it has not ended", ended("Complete", "False"), 0, None),
            ("it goes already", json!({"metadata": {"deletionTimestamp": "2026-11-23T11:59:30Z"}}), 0, None),
        ];
        for (name, changes, deleted, wakes) in table {
            let mut job =
                json!({"metadata": {"name": "j", "namespace": "ns", "uid": "u"}, "spec": {"template": {}}});
            api::patch::merge_patch(&mut job, ended("Complete", "True"));
            api::patch::merge_patch(&mut job, changes);
            let plan = plan(&object(job), now());
            let wake = plan.wake_after.map(|after| after.as_secs());
            assert_eq!((plan.actions.len(), wake), (deleted, wakes), "{name}");
        }
    }

    #[test]
    fn in_any_order_and_with_faults_jobs_go_once_their_time_is_over() {
        let end = Trial {
            loops: vec![crate::workloads::ttl_after_finished::start],
            given: |world| {
                for name in ["goes", "longer", "runs"] {
                    let metadata = json!({"name": name, "namespace": "ns"});
                    put::<Job>(world, json!({"metadata": metadata, "spec": {"ttlSecondsAfterFinished": 60, "template": {}}}));
                }
            },
            deeds: vec![
                |world| merge::<Job>(world, "ns", "longer", json!({"spec": {"ttlSecondsAfterFinished": 86_400}})),
                |world| {
                    let at = api::time::format(world.now);
                    let end = json!({"status": {"conditions": [
                        {"type": "Complete", "status": "True", "lastTransitionTime": at}]}});
                    merge::<Job>(world, "ns", "goes", end.clone()) && merge::<Job>(world, "ns", "longer", end)
                },
            ],
            ..Trial::default()
        }
        .endure();
        let going = end.objects.iter().filter(|(_, job)| !job["metadata"]["deletionTimestamp"].is_null());
        assert_eq!(going.map(|(place, _)| place.as_str()).collect::<Vec<_>>(), ["jobs/ns/goes"]);
    }
}
