//! Deployments under a PodDisruptionBudget, StatefulSets, Jobs and CronJobs.

use api::Object;
use client::DeleteOptions;
use reconcile::simulation::{Rng, World};
use serde_json::{Value, json};

use super::{Scenario, create, delete, has_condition, items, list, patch, pick};

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

fn spec(mut fields: Value) -> Value {
    fields["selector"] = json!({"matchLabels": {"app": "web"}});
    fields["template"] = template("one");
    fields
}

fn edit_spec(world: &mut World, resource: &str, spec: Value) {
    let object = list(world, resource).remove(0);
    patch(world, &object, json!({"spec": spec}));
}

fn delete_pod(world: &mut World, rng: &mut Rng) {
    pick(world, rng, "pods").inspect(|pod| delete(world, pod, DeleteOptions::default()));
}

fn image(owner: &Object) -> &Value {
    &items(owner, &["spec", "template", "spec", "containers"])[0]["image"]
}

/// The owner has exactly its replicas, all Ready and of its image.
fn assert_rolled_out(world: &World, resource: &str) {
    let owner = list(world, resource).remove(0);
    let replicas = owner.integer(&["spec", "replicas"]).unwrap();
    let mut pods = list(world, "pods");
    pods.retain(|pod| pod.owner_references().next().is_some());
    let is_updated = |pod: &&Object| items(pod, &["spec", "containers"])[0]["image"] == *image(&owner);
    let updated = pods.iter().filter(is_updated).filter(|pod| has_condition(pod, "Ready")).count();
    assert_eq!([pods.len(), updated].map(|count| i64::try_from(count).unwrap()), [replicas; 2], "{owner:?}");
    assert_eq!(owner.integer(&["status", "readyReplicas"]).unwrap_or(0), replicas);
}

/// The eviction subresource, for Ready Pods.
fn evict(world: &mut World, rng: &mut Rng) {
    let budget = list(world, "poddisruptionbudgets.policy").remove(0);
    let allowed = budget.integer(&["status", "disruptionsAllowed"]).unwrap_or(0);
    let pod = pick(world, rng, "pods").filter(|pod| has_condition(pod, "Ready") && !pod.is_terminating());
    let Some(pod) = pod.filter(|_| allowed > 0) else { return };
    let disrupted = json!({pod.name(): api::time::format(world.now)});
    patch(world, &budget, json!({"status": {"disruptionsAllowed": allowed - 1, "disruptedPods": disrupted}}));
    let mut conditions = items(&pod, &["status", "conditions"]).to_vec();
    conditions.push(json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}));
    patch(world, &pod, json!({"status": {"conditions": conditions}}));
    delete(world, &pod, DeleteOptions::default());
}

fn create_deployment(world: &mut World, rng: &mut Rng) {
    let (surge, unavailable) = [("25%", "25%"), ("10%", "0%"), ("0%", "30%"), ("50%", "10%")][rng.below(4)];
    let strategy =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}});
    let fields = json!({"replicas": 3 + rng.below(6), "strategy": strategy, "revisionHistoryLimit": 1});
    create(world, "apps/v1/Deployment", "web", json!({"spec": spec(fields)}));
}

#[test]
fn deployment_rollouts() {
    Scenario {
        controllers: &["deployment-controller", "replicaset-controller"],
        kinds: Vec::new(),
        set_up: create_deployment,
        edit: |world, rng| match rng.below(10) {
            0 => edit_spec(world, "deployments.apps", json!({"replicas": rng.below(9)})),
            1 => delete_pod(world, rng),
            2 => edit_spec(world, "deployments.apps", json!({"template": template("broken")})),
            _ => edit_spec(
                world,
                "deployments.apps",
                json!({"template": template(["one", "two", "three"][rng.below(3)])}),
            ),
        },
        settled: |world| {
            if image(&list(world, "deployments.apps")[0]) != "broken" {
                assert_rolled_out(world, "deployments.apps");
            }
        },
    }
    .run();
}

#[test]
fn evictions() {
    Scenario {
        controllers: &["deployment-controller", "replicaset-controller", "disruption-controller"],
        kinds: Vec::new(),
        set_up: |world, rng| {
            create_deployment(world, rng);
            let spec =
                json!({"maxUnavailable": 1 + rng.below(2), "selector": {"matchLabels": {"app": "web"}}});
            create(world, "policy/v1/PodDisruptionBudget", "web", json!({"spec": spec}));
        },
        edit: |world, rng| (0..3).for_each(|_| evict(world, rng)),
        settled: |world| {
            assert_rolled_out(world, "deployments.apps");
            let budget = list(world, "poddisruptionbudgets.policy").remove(0);
            assert_eq!(budget.at(&["status", "disruptionsAllowed"]), budget.at(&["spec", "maxUnavailable"]));
        },
    }
    .run();
}

#[test]
fn stateful_sets() {
    Scenario {
        controllers: &["statefulset-controller"],
        kinds: Vec::new(),
        set_up: |world, rng| {
            let fields = json!({
                "replicas": 3, "serviceName": "web", "revisionHistoryLimit": 1,
                "podManagementPolicy": (["OrderedReady", "Parallel"][rng.below(2)]),
                "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}],
            });
            create(world, "apps/v1/StatefulSet", "web", json!({"spec": spec(fields)}));
        },
        edit: |world, rng| match (rng.below(5), pick(world, rng, "pods")) {
            (0, _) => edit_spec(world, "statefulsets.apps", json!({"replicas": rng.below(5)})),
            (1, _) => delete_pod(world, rng),
            (2, Some(pod)) => {
                let is_selected = pod.text(&["metadata", "labels", "app"]) == "web";
                patch(world, &pod, json!({"metadata": {"labels": {"app": (!is_selected).then_some("web")}}}));
            }
            _ => edit_spec(world, "statefulsets.apps", json!({"template": template(["one", "two"][rng.below(2)])})),
        },
        settled: |world| {
            // A released Pod keeps its ordinal until a user deletes it.
            if list(world, "pods").iter().all(|pod| pod.text(&["metadata", "labels", "app"]) == "web") {
                assert_rolled_out(world, "statefulsets.apps");
            }
            let mut claims = world.history().iter().filter(|change| change.resource.1 == "persistentvolumeclaims");
            assert!(claims.all(|change| change.object.is_some()), "a claim was deleted");
        },
    }
    .run();
}

fn job_spec(fields: Value) -> Value {
    let mut job = spec(fields);
    job["template"]["spec"]["restartPolicy"] = "Never".into();
    job["backoffLimit"] = 100.into();
    job
}

#[test]
fn jobs() {
    Scenario {
        controllers: &["job-controller"],
        kinds: Vec::new(),
        set_up: |world, rng| {
            let mode = ["Indexed", "NonIndexed"][rng.below(2)];
            let fields = json!({"completions": 20, "parallelism": 8, "completionMode": mode});
            create(world, "batch/v1/Job", "web", json!({"spec": job_spec(fields)}));
        },
        edit: |world, rng| match rng.below(4) {
            0 => delete_pod(world, rng),
            _ => edit_spec(world, "jobs.batch", json!({"parallelism": ([1, 2, 10][rng.below(3)])})),
        },
        settled: |world| {
            let job = list(world, "jobs.batch").remove(0);
            assert!(
                has_condition(&job, "Complete") && job.integer(&["status", "succeeded"]) == Some(20),
                "{job:?}"
            );
            assert!(list(world, "pods").iter().all(|pod| pod.finalizers().next().is_none()));
        },
    }
    .run();
}

#[test]
fn cron_jobs() {
    Scenario {
        controllers: &["cronjob-controller"],
        kinds: Vec::new(),
        set_up: |world, rng| {
            let spec = json!({
                "schedule": "* * * * *", "concurrencyPolicy": (["Allow", "Forbid", "Replace"][rng.below(3)]),
                "successfulJobsHistoryLimit": rng.below(2), "jobTemplate": {"spec": job_spec(json!({}))},
            });
            create(world, "batch/v1/CronJob", "web", json!({"spec": spec}));
        },
        edit: |world, _| {
            for job in list(world, "jobs.batch") {
                patch(
                    world,
                    &job,
                    json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}),
                );
            }
            world.now += jiff::SignedDuration::from_secs(55);
        },
        settled: |world| {
            let active =
                list(world, "jobs.batch").iter().filter(|job| !has_condition(job, "Complete")).count();
            let cron_job = list(world, "cronjobs.batch").remove(0);
            assert_eq!(items(&cron_job, &["status", "active"]).len(), active);
            assert_eq!(
                active == 1,
                cron_job.text(&["spec", "concurrencyPolicy"]) != "Allow",
                "{active} Jobs"
            );
        },
    }
    .run();
}
