//! A migration from its creation to its end.

use std::sync::Arc;

use api::types::core::v1::ConfigMap;
use api::types::storagemigration::v1beta1::StorageVersionMigration;
use reconcile::{Action, Failure, Plan, Precondition, SyncContext};
use serde_json::{Value, json};

use super::{Observed, plan};
use crate::fault_simulation::{Trial, put};
use crate::informers::metadata::{Entry, Kind};
use crate::testing::of_core;
use crate::testing::{now, object};

fn migration(name: &str, status: &Value) -> Arc<StorageVersionMigration> {
    let metadata = json!({"name": name, "uid": name, "creationTimestamp": "2026-01-01T00:00:00Z"});
    let spec = json!({"resource": {"group": "example.com", "resource": "widgets"}});
    Arc::new(object(json!({"metadata": metadata, "spec": spec, "status": status})))
}

fn kind() -> Arc<Kind> {
    Arc::new(Kind {
        group: "example.com".to_owned(),
        version: "v2".to_owned(),
        resource: "widgets".to_owned(),
        kind: "Widget".to_owned(),
        namespaced: true,
        verbs: Vec::new(),
    })
}

fn entry(name: &str, version: &str) -> Arc<Entry> {
    Arc::new(Entry {
        kind: kind(),
        namespace: "ns".to_owned(),
        name: name.to_owned(),
        uid: name.to_owned(),
        resource_version: version.to_owned(),
        owners: Vec::new(),
        finalizers: Vec::new(),
        deleting: false,
    })
}

/// The definition had the generation 1 when its migration began.
fn observed(status: &Value, others: Vec<Arc<StorageVersionMigration>>, generation: i64) -> Observed {
    let versions = json!([{"name": "v1", "storage": false}, {"name": "v2", "storage": true}]);
    let definition = json!({
        "metadata": {"name": "d", "generation": generation}, "spec": {"versions": versions},
        "status": {"conditions": [{"type": "Established"}, {"type": "StorageMigrating", "observedGeneration": 1}]},
    });
    Observed {
        migration: migration("m", status),
        others,
        kind: Some(kind()),
        revision: Some(50),
        entries: vec![entry("old", "7"), entry("new", "51")],
        definition: Some(Arc::new(object(definition))),
    }
}

fn step(status: &Value, others: Vec<Arc<StorageVersionMigration>>) -> Plan {
    plan::plan(&observed(status, others, 1), &SyncContext::at(now()))
}

/// What a plan does, and the status that it leaves.
fn carried_out(status: &mut Value, plan: &Plan) -> Vec<String> {
    let mut done = Vec::new();
    for action in &plan.actions {
        match action {
            Action::Rewrite { target } => done.push(format!("rewrite {}/{}", target.namespace, target.name)),
            Action::Patch { target, patch: client::Patch::Merge(patch) } if target.name == "m" => {
                api::patch::merge_patch(status, patch["status"].clone());
                done.push("status".to_owned());
            }
            Action::Patch { patch: client::Patch::Merge(patch), .. } => {
                let status = &patch["status"];
                assert_eq!(status["conditions"][0]["type"], "Established", "others stay");
                done.push(format!("{} {}", status["conditions"][1]["reason"], status["storedVersions"]));
            }
            other => panic!("{other:?}"),
        }
    }
    done
}

#[test]
fn old_objects_are_written_anew_once() {
    let mut status = json!({});
    let turns: Vec<Vec<String>> = (0..5)
        .map(|_| {
            let plan = step(&status, Vec::new());
            carried_out(&mut status, &plan)
        })
        .collect();
    let expected: [&[&str]; 5] = [
        &[r#""MigrationRunning" null"#, "status"],
        &["status"],
        &["rewrite ns/old", "status"],
        &[r#""MigrationSucceeded" ["v2"]"#, "status"],
        &[],
    ];
    assert_eq!(turns, expected);
    assert_eq!(status["resourceVersion"], "50");
    let said: Vec<String> = status["conditions"]
        .as_array()
        .expect("conditions")
        .iter()
        .map(|one| {
            format!("{}={}", one["type"].as_str().expect("a type"), one["status"].as_str().expect("a status"))
        })
        .collect();
    assert_eq!(said, ["Succeeded=True", "Running=False"]);
}

#[test]
fn stored_versions_stay_where_nobody_can_say_in_which_objects_are() {
    let ended = |how: &str| {
        let condition = |kind: &str| json!({"type": kind, "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        json!({"conditions": [condition("Running"), condition(how)]})
    };
    let table = [
        ("Succeeded", 1, r#""MigrationSucceeded" ["v2"]"#),
        ("Succeeded", 2, r#""MigrationSucceeded" null"#),
        ("Failed", 1, r#""MigrationFailed" null"#),
    ];
    for (how, generation, expected) in table {
        let plan = plan::plan(&observed(&ended(how), vec![], generation), &SyncContext::at(now()));
        assert_eq!(carried_out(&mut json!({}), &plan)[0], expected, "{how} at {generation}");
    }
}

#[test]
fn an_object_that_cannot_be_written_ends_the_migration() {
    let running = json!({
        "resourceVersion": "50",
        "conditions": [{"type": "Running", "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
    });
    for (is_final, expected) in [(false, vec!["rewrite ns/old", "status"]), (true, vec!["status"])] {
        let failure = Failure { verb: "patch", message: "no such field".to_owned(), is_final };
        let sync_context = SyncContext { failure: Some(failure), ..SyncContext::at(now()) };
        let mut status = running.clone();
        let plan = plan::plan(&observed(&running, Vec::new(), 1), &sync_context);
        assert_eq!(carried_out(&mut status, &plan), expected);
        let last = &status["conditions"][1];
        let said = is_final.then_some("migration encountered unhandled error: no such field");
        assert_eq!((&last["type"] == "Failed", last["message"].as_str()), (is_final, said.or(Some(""))));
    }
}

#[test]
fn a_resource_that_is_not_there_yet_is_waited_for() {
    let running = json!({"conditions": [{"type": "Running", "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    let plan_of = |created: &str| {
        let mut migration = (*migration("m", &running)).clone();
        migration.metadata.creation_timestamp = Some(object(json!(created)));
        let observed = Observed {
            migration: Arc::new(migration),
            others: Vec::new(),
            kind: None,
            revision: None,
            entries: Vec::new(),
            definition: None,
        };
        plan::plan(&observed, &SyncContext::at(now()))
    };
    let young = plan_of("2026-11-23T11:59:30Z");
    assert!(young.actions.is_empty() && young.wake_after.is_some());
    assert!(format!("{:?}", plan_of("2026-11-23T11:58:30Z")).contains("MigrationFailed"));
}

#[test]
fn one_migration_of_a_resource_runs_at_a_time() {
    let running = json!({"conditions": [{"type": "Running", "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    assert_eq!(step(&json!({}), vec![migration("z", &running)]).actions, []);
    assert_eq!(step(&json!({}), vec![migration("a", &json!({}))]).actions, [], "the older one comes first");
    assert_eq!(step(&json!({}), vec![migration("z", &json!({}))]).actions.len(), 2);
}

#[test]
fn in_any_order_and_with_faults_one_migration_follows_the_other() {
    let end = Trial {
        loops: vec![super::start],
        given: |world| {
            for name in ["first", "second"] {
                let spec = json!({"resource": {"group": "", "resource": "configmaps"}});
                put::<StorageVersionMigration>(world, json!({"metadata": {"name": name}, "spec": spec}));
            }
            put::<ConfigMap>(world, json!({"metadata": {"name": "c", "namespace": "ns"}}));
        },
        kinds: vec![of_core("configmaps", "ConfigMap")],
        check: |world| {
            let runs = |status: &Value| {
                let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
                conditions.iter().any(|one| one["type"] == "Running" && one["status"] == "True")
            };
            let mut running = std::collections::BTreeSet::new();
            for change in world.history() {
                let Some(object) = &change.object else { continue };
                if runs(&object["status"]) {
                    running.insert(&change.key.name);
                } else {
                    running.remove(&change.key.name);
                }
                assert!(running.len() <= 1, "one at a time");
            }
        },
        ..Trial::default()
    }
    .endure();
    for name in ["first", "second"] {
        let conditions = &end.objects[&format!("storageversionmigrations//{name}")]["status"]["conditions"];
        assert_eq!((&conditions[0]["type"], &conditions[0]["status"]), (&json!("Succeeded"), &json!("True")));
    }
}

#[test]
fn an_object_that_the_cache_lacks_is_not_skipped() {
    let mut status = json!({"conditions": [{"type": "Running", "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
    let mut begun = observed(&status, Vec::new(), 1);
    Arc::make_mut(&mut begun.migration).metadata.resource_version = Some("60".to_owned());
    carried_out(&mut status, &plan::plan(&begun, &SyncContext::at(now())));
    assert_eq!(status["resourceVersion"], "60", "the cache is at 50");
    let plan = step(&status, Vec::new());
    let Action::Require(Precondition::NoneOf { search, .. }) = &plan.actions[0] else { panic!("{plan:?}") };
    let finds = |version: &str| {
        let object = api::Object::from_value(json!({"metadata": {"resourceVersion": version}}));
        search.finds(&object.expect("an object"))
    };
    assert_eq!(["50", "55", "61"].map(finds), [false, true, false]);
}
