//! Tables of plans, and a cron job's days in a faulty world.

mod times;
mod world;

use std::sync::Arc;

use api::types::batch::v1::{CronJob, Job};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use reconcile::simulation::World;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{Observed, plan};
use crate::testing::{now, object, told_status};
use crate::workloads::testing::{attempted, stored};

fn cron_job(changes: Value) -> CronJob {
    let mut cron_job = json!({
        "metadata": {"name": "c", "namespace": "ns", "uid": "uid-c", "creationTimestamp": "2026-11-23T11:30:30Z"},
        "spec": {
            "schedule": "0 * * * *",
            "concurrencyPolicy": "Allow",
            "successfulJobsHistoryLimit": 3,
            "failedJobsHistoryLimit": 1,
            "jobTemplate": {
                "metadata": {"labels": {"app": "web"}, "annotations": {"note": "x"}},
                "spec": {"template": {"spec": {"containers": [{"name": "c"}]}}},
            },
        },
    });
    api::patch::merge_patch(&mut cron_job, changes);
    object(cron_job)
}

/// Minutes since 1970 at the tests' present, which is on the hour.
fn minutes() -> i64 {
    now().as_second() / 60
}

fn job(name: &str, changes: Value) -> Job {
    let mut job = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": format!("uid-{name}"), "ownerReferences": [
            {"apiVersion": "batch/v1", "kind": "CronJob", "name": "c", "uid": "uid-c", "controller": true}]},
        "spec": {"template": {}},
    });
    api::patch::merge_patch(&mut job, changes);
    object(job)
}

fn ended(name: &str, kind: &str, at: &str) -> Job {
    let mut status = json!({
        "startTime": at, "conditions": [{"type": kind, "status": "True"}]});
    if kind == "Complete" {
        status["completionTime"] = at.into();
    }
    job(name, json!({"status": status}))
}

fn active(names: &[&str]) -> Value {
    let references = names.iter().map(|name| json!({"name": name, "uid": format!("uid-{name}")}));
    json!({"status": {"active": references.collect::<Vec<_>>()}})
}

fn observed(cron_job: &CronJob, jobs: Vec<Job>) -> Observed {
    let jobs = jobs.into_iter().map(Arc::new).collect();
    Observed { cron_job: Arc::new(cron_job.clone()), jobs, zone: TimeZone::UTC, rescheduled: None }
}

fn plan_at(cron_job: &CronJob, jobs: Vec<Job>, now: Timestamp) -> Plan {
    plan::plan(&observed(cron_job, jobs), now).into()
}

/// A plan's actions up to its create, and the reasons of its Events.
fn shape(plan: &Plan) -> Vec<String> {
    let text = |action: &Action| match action {
        Action::Create { object, .. } => {
            format!("create {}", object["metadata"]["name"].as_str().unwrap_or_default())
        }
        Action::Event(note) => note.reason.clone(),
        other => format!("{} {}", other.verb(), other.target().map_or("", |target| target.name.as_str())),
    };
    let create = plan.actions.iter().position(|action| action.verb() == "create");
    plan.actions.iter().take(create.map_or(usize::MAX, |place| place + 1)).map(text).collect()
}

#[test]
fn a_job_starts_when_its_time_has_come() {
    let due = format!("create c-{}", minutes());
    let merged = |mut one: Value, other: Value| {
        api::patch::merge_patch(&mut one, other);
        one
    };
    let forbid = json!({"spec": {"concurrencyPolicy": "Forbid"}});
    let replace = json!({"spec": {"concurrencyPolicy": "Replace"}});
    let table: Vec<(&str, Value, Vec<Job>, Vec<&str>)> = vec![
        ("now", json!({}), vec![], vec![&due]),
        (
            "not yet",
            json!({"spec": {"schedule": "1 * * * *"}, "metadata": {"creationTimestamp": "2026-11-23T11:59:00Z"}}),
            vec![],
            vec![],
        ),
        ("once only", json!({"status": {"lastScheduleTime": "2026-11-23T12:00:00Z"}}), vec![], vec![]),
        ("suspended", json!({"spec": {"suspend": true}}), vec![], vec![]),
        ("going", json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}}), vec![], vec![]),
        ("beside another", active(&["a"]), vec![job("a", json!({}))], vec![&due]),
        (
            "not beside another",
            merged(forbid.clone(), active(&["a"])),
            vec![job("a", json!({}))],
            vec!["JobAlreadyActive"],
        ),
        (
            "after another",
            merged(forbid, active(&["a"])),
            vec![ended("a", "Complete", "2026-11-23T11:00:00Z")],
            vec!["patch c", "SawCompletedJob", &due],
        ),
        (
            "instead of another",
            merged(replace, active(&["a"])),
            vec![job("a", json!({}))],
            vec!["delete a", &due],
        ),
        ("nonsense", json!({"spec": {"schedule": "x"}}), vec![], vec!["UnparseableSchedule"]),
        ("never", json!({"spec": {"schedule": "0 0 31 2 *"}}), vec![], vec!["InvalidSchedule"]),
        ("nowhere", json!({"spec": {"timeZone": "Nowhere/Else"}}), vec![], vec!["UnknownTimeZone"]),
        (
            "an old way to say where",
            json!({"spec": {"schedule": "TZ=UTC 0 * * * *"}}),
            vec![],
            vec!["UnsupportedSchedule", &due],
        ),
        (
            "elsewhere",
            json!({"spec": {"schedule": "30 17 * * *", "timeZone": "Asia/Kolkata"}}),
            vec![],
            vec![&due],
        ),
    ];
    for (name, changes, jobs, expected) in table {
        assert_eq!(shape(&plan_at(&cron_job(changes), jobs, now())), expected, "{name}");
    }
    let suspended = cron_job(json!({"spec": {"suspend": true}}));
    assert_eq!(plan_at(&suspended, vec![], now()).wake_after, None, "there is nothing to wait for");
}

#[test]
fn the_job_is_made_from_the_template() {
    let stamp = |zone: Value| {
        let plan =
            plan_at(&cron_job(json!({"spec": {"schedule": "@hourly", "timeZone": zone}})), vec![], now());
        let created = plan.actions.iter().find_map(|action| match action {
            Action::Create { object, .. } => Some(object.clone()),
            _ => None,
        });
        created.unwrap_or_default()["metadata"].clone()
    };
    let plain = stamp(Value::Null);
    assert_eq!(plain["labels"], json!({"app": "web"}));
    assert_eq!(
        plain["annotations"],
        json!({"note": "x", "batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-11-23T12:00:00Z"})
    );
    assert_eq!(plain["ownerReferences"][0]["uid"], "uid-c");
    let berlin = &stamp(json!("Europe/Berlin"))["annotations"];
    assert_eq!(berlin["batch.kubernetes.io/cronjob-scheduled-timestamp"], "2026-11-23T13:00:00+01:00");
}

#[test]
fn the_status_follows_the_jobs() {
    let name = format!("c-{}", minutes());
    let annotated = json!({"metadata": {"annotations": {
        "batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-11-23T12:00:00Z"}}});
    let started = plan_at(&cron_job(json!({})), vec![job(&name, annotated.clone())], now());
    assert_eq!(shape(&started), ["patch c"]);
    assert_eq!(told_status(&started)["lastScheduleTime"], "2026-11-23T12:00:00Z");
    assert_eq!(told_status(&started)["active"][0]["uid"], format!("uid-{name}"));
    let mut quick = ended(&name, "Complete", "2026-11-23T12:00:01Z");
    quick.metadata.annotations = job(&name, annotated).metadata.annotations;
    let done = plan_at(&cron_job(json!({})), vec![quick], now());
    assert_eq!(shape(&done), ["patch c", "SawCompletedJob"]);
    assert_eq!(told_status(&done)["lastSuccessfulTime"], "2026-11-23T12:00:01Z");
    let served = json!({"status": {"lastScheduleTime": "2026-11-23T12:00:00Z"}});
    assert_eq!(
        shape(&plan_at(&cron_job(served.clone()), vec![job("by-hand", json!({}))], now())),
        ["UnexpectedJob"]
    );
    let mut lost = served;
    api::patch::merge_patch(&mut lost, active(&["a"]));
    let lost = plan_at(&cron_job(lost), vec![], now());
    assert_eq!(
        (shape(&lost), told_status(&lost)),
        (
            vec!["patch c".to_owned(), "MissingJob".to_owned()],
            json!({"active": null, "lastScheduleTime": "2026-11-23T12:00:00Z"})
        )
    );
    let mut suspended = active(&["a"]);
    suspended["spec"]["suspend"] = true.into();
    let given_away = job("a", json!({"metadata": {"ownerReferences": null}}));
    assert_eq!(shape(&plan_at(&cron_job(suspended), vec![given_away], now())), [""; 0], "it still runs");
}

#[test]
fn the_last_success_is_the_latest() {
    let table = [
        (Value::Null, "Complete", "2026-11-23T11:00:00Z", json!("2026-11-23T11:00:00Z")),
        (json!("2026-11-23T10:00:00Z"), "Complete", "2026-11-23T11:00:00Z", json!("2026-11-23T11:00:00Z")),
        (json!("2026-11-23T11:30:00Z"), "Complete", "2026-11-23T11:00:00Z", Value::Null),
        (Value::Null, "Failed", "2026-11-23T11:00:00Z", Value::Null),
    ];
    for (before, end, at, expected) in table {
        let cron_job = cron_job(json!({"spec": {"suspend": true}, "status": {"lastSuccessfulTime": before}}));
        let told = told_status(&plan_at(&cron_job, vec![ended("a", end, at)], now()));
        assert_eq!(told["lastSuccessfulTime"], expected, "{end} after {before}");
    }
}

#[test]
fn the_history_is_kept_short() {
    let served = |changes: Value| {
        let mut all = json!({"status": {"lastScheduleTime": "2026-11-23T12:00:00Z", "lastSuccessfulTime": "2026-11-23T12:00:00Z"}});
        api::patch::merge_patch(&mut all, changes);
        cron_job(all)
    };
    let jobs = || {
        vec![
            ended("s3", "Complete", "2026-11-23T08:03:00Z"),
            ended("s1", "Complete", "2026-11-23T08:01:00Z"),
            ended("s2", "Complete", "2026-11-23T08:02:00Z"),
            ended("f2", "Failed", "2026-11-23T08:02:00Z"),
            ended("f1", "Failed", "2026-11-23T08:01:00Z"),
        ]
    };
    assert_eq!(shape(&plan_at(&served(json!({})), jobs(), now())), ["delete f1"]);
    let none = json!({"spec": {"successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0}});
    assert_eq!(
        shape(&plan_at(&served(none), jobs(), now())),
        ["delete s1", "delete s2", "delete f1", "delete f2"]
    );
    let one = json!({
        "metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}, "spec": {"successfulJobsHistoryLimit": 1}});
    let unstarted =
        |name: &str| job(name, json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}));
    let jobs_of_one = vec![unstarted("b"), unstarted("a"), ended("z", "Complete", "2026-11-23T08:03:00Z")];
    assert_eq!(shape(&plan_at(&served(one), jobs_of_one, now())), ["delete z", "delete a"]);
    let mut unlimited = served(json!({}));
    unlimited.spec.successful_jobs_history_limit = None;
    unlimited.spec.failed_jobs_history_limit = None;
    assert_eq!(shape(&plan_at(&unlimited, jobs(), now())), [""; 0]);
}

#[test]
fn a_rejected_write_blocks_only_what_depends_on_it() {
    const STATUS: &str = "patch cronjobs/status c";
    let create = format!("create jobs c-{}", minutes());
    let create = create.as_str();
    let table = [
        ("Allow", "delete", vec![STATUS, "delete jobs old", create, STATUS]),
        ("Allow", STATUS, vec![STATUS, create, STATUS]),
        ("Allow", "create", vec![STATUS, "delete jobs old", create]),
        ("Replace", "delete jobs a", vec![STATUS, "delete jobs old", "delete jobs a"]),
    ];
    for (policy, rejected, expected) in table {
        let mut changes = active(&["a"]);
        changes["spec"] = json!({"concurrencyPolicy": policy, "successfulJobsHistoryLimit": 0});
        let cron_job = cron_job(changes);
        let jobs = vec![job("a", json!({})), ended("old", "Complete", "2026-11-23T11:00:00Z")];
        let graph = plan::plan(&observed(&cron_job, jobs), now());
        let mut world = World::at(now());
        world.put(&cron_job);
        world.edit::<CronJob>(&api::ObjectKey::of(&cron_job), |object| {
            object.set_at(&["metadata", "uid"], "uid-c");
        });
        assert_eq!(attempted(&mut world, &graph, &[rejected]), expected, "{policy}, {rejected}");
        assert_eq!(world.list::<CronJob>()[0].status.iter().flat_map(|one| &one.active).count(), 1);
    }
}

#[test]
fn a_job_that_is_deleted_at_once_is_not_created_again() {
    let mut world = World::at(now() - jiff::SignedDuration::from_mins(1));
    let before = stored(&mut world, &cron_job(json!({})));
    attempted(&mut world, &plan::plan(&observed(&before, vec![]), now()), &[]);
    let after = world.list::<CronJob>().remove(0);
    assert_eq!(shape(&plan_at(&after, vec![], now())), [""; 0]);
    let seen = plan_at(&after, world.list::<Job>(), now());
    assert_eq!(told_status(&seen)["active"][0]["name"], format!("c-{}", minutes()));
}
