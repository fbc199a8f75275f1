//! One migration of a resource after the other: it is said to run, from which revision on
//! nothing need be written anew, then all older objects are written, then it is said to be
//! done.

use std::sync::Arc;
use std::time::Duration;

use api::metav1::Condition;
use api::types::storagemigration::v1beta1::{StorageVersionMigration, StorageVersionMigrationStatus};
use jiff::Timestamp;
use reconcile::action::Predicate;
use reconcile::{Action, Plan, Precondition, SyncContext};
use serde_json::{Value, json};

use super::Observed;
use crate::informers::trimmed_crd::Crd;
use crate::objects::{owners, status};

const RUNNING: &str = "Running";
const SUCCEEDED: &str = "Succeeded";
const FAILED: &str = "Failed";
/// Says of a definition whether its objects are being written anew.
const MIGRATING: &str = "StorageMigrating";
/// How long after a migration was made its resource may be unknown.
const FIRST_LOOK: Duration = Duration::from_mins(1);
/// Time until it is looked again whether the objects are known.
const AGAIN: Duration = Duration::from_secs(2);

pub(super) fn plan(observed: &Observed, sync_context: &SyncContext) -> Plan {
    let migration = &*observed.migration;
    if is(migration, SUCCEEDED) || is(migration, FAILED) {
        return finish(observed, sync_context.now);
    }
    if !is(migration, RUNNING) {
        return if is_next(observed) { begin(observed, sync_context.now) } else { Plan::default() };
    }
    let Some(kind) = &observed.kind else {
        // A resource that was defined with its migration is found a little later.
        let created = migration.metadata.creation_timestamp.as_ref().map_or(sync_context.now, |time| time.0);
        if sync_context.now.duration_since(created).unsigned_abs() < FIRST_LOOK {
            let mut plan = Plan::default();
            plan.wake(AGAIN);
            return plan;
        }
        let text = "resource does not exist in discovery";
        return Plan::of(say(
            migration,
            sync_context.now,
            FAILED,
            "StorageVersionMigrationFailed",
            text,
            None,
        ));
    };
    let Some(revision) = observed.revision else {
        let mut plan = Plan::default();
        plan.wake(AGAIN);
        return plan;
    };
    let since = migration.status.as_ref().and_then(|status| status.resource_version.as_deref());
    let Some(since) = since.and_then(|text| text.parse::<u64>().ok()) else {
        // The cache may be behind, but everything older than the migration must be rewritten.
        let own = migration.metadata.resource_version.as_deref().and_then(|text| text.parse::<u64>().ok());
        let since = revision.max(own.unwrap_or_default());
        let text = "The migration is running";
        return Plan::of(say(migration, sync_context.now, RUNNING, "MigrationRunning", text, Some(since)));
    };
    if let Some(refused) = sync_context.failure.as_ref().filter(|failure| failure.is_final) {
        let text = format!("migration encountered unhandled error: {}", refused.message);
        return Plan::of(say(
            migration,
            sync_context.now,
            FAILED,
            "StorageVersionMigrationFailed",
            &text,
            None,
        ));
    }
    let is_old = |version: &str| version.parse::<u64>().is_ok_and(|version| version <= since);
    let old = observed.entries.iter().filter(|entry| is_old(&entry.resource_version));
    let mut actions: Vec<Action> =
        old.map(|entry| Action::Rewrite { target: kind.target(&entry.namespace, &entry.name) }).collect();
    if revision < since {
        let search = Arc::new(Unseen { cached: revision, since });
        actions.insert(0, Action::Require(Precondition::NoneOf { target: kind.target("", ""), search }));
    }
    actions.extend(say(migration, sync_context.now, SUCCEEDED, "StorageVersionMigrationSucceeded", "", None));
    Plan::of(actions)
}

/// An object that must be rewritten, but that the cache may not have yet.
#[derive(Debug)]
struct Unseen {
    cached: u64,
    since: u64,
}

impl Predicate for Unseen {
    fn finds(&self, object: &api::Object) -> bool {
        object
            .resource_version()
            .parse::<u64>()
            .is_ok_and(|version| self.cached < version && version <= self.since)
    }
}

fn condition<'a>(migration: &'a StorageVersionMigration, kind: &str) -> Option<&'a Condition> {
    let conditions = migration.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

fn is(migration: &StorageVersionMigration, kind: &str) -> bool {
    condition(migration, kind).is_some_and(|condition| condition.status == "True")
}

/// Whether none of the same resource runs, and none that waits is older.
fn is_next(observed: &Observed) -> bool {
    let age = |one: &StorageVersionMigration| {
        (one.metadata.creation_timestamp.as_ref().map(|time| time.0), one.metadata.name.clone())
    };
    observed.others.iter().all(|other| {
        let has_ended = is(other, SUCCEEDED) || is(other, FAILED);
        let is_behind = !is(other, RUNNING) && age(other) > age(&observed.migration);
        has_ended && !is(other, RUNNING) || is_behind
    })
}

fn begin(observed: &Observed, now: Timestamp) -> Plan {
    let migration = &*observed.migration;
    let text = format!("Migration {} is running", owners::name(migration));
    let running = |definition| tell(definition, now, ("True", "MigrationRunning"), &text, json!({}));
    let mut actions: Vec<Action> = observed.definition.as_deref().map(running).into_iter().collect();
    actions.extend(say(migration, now, RUNNING, "MigrationRunning", "The migration is running", None));
    Plan::of(actions)
}

/// The write that says of a definition whether its objects are being migrated, and more.
fn tell(
    definition: &Crd,
    now: Timestamp,
    (value, reason): (&str, &str),
    message: &str,
    mut more: Value,
) -> Action {
    let mut conditions = definition.status.conditions.clone();
    conditions.retain(|one| one["type"] != MIGRATING);
    conditions.push(json!({
        "type": MIGRATING, "status": value, "reason": reason, "message": message,
        "lastTransitionTime": status::time(now), "observedGeneration": definition.metadata.generation,
    }));
    more["conditions"] = conditions.into();
    let version = &definition.metadata.resource_version;
    Action::patch_status(definition, json!({"metadata": {"resourceVersion": version}, "status": more}))
}

/// After the end: the definition has no other stored versions any more, unless it changed meanwhile:
/// then nobody can say in which versions its objects are.
fn finish(observed: &Observed, now: Timestamp) -> Plan {
    let migration = &*observed.migration;
    if !is(migration, RUNNING) {
        return Plan::default();
    }
    let mut actions = Vec::new();
    if let Some(definition) = observed.definition.as_deref() {
        let told = definition.status.conditions.iter().find(|one| one["type"] == MIGRATING);
        let is_same =
            told.is_some_and(|one| one["observedGeneration"].as_i64() == definition.metadata.generation);
        let stored = definition.spec.versions.iter().find(|version| version.storage);
        let stored: Vec<&String> = stored.map(|version| &version.name).into_iter().collect();
        let succeeded = "MigrationSucceeded";
        let (reason, text, more) = match (is(migration, SUCCEEDED), is_same) {
            (true, true) => (
                succeeded,
                "The migration has succeeded and the stored versions have been updated",
                json!({"storedVersions": stored}),
            ),
            (true, false) => (
                succeeded,
                "The migration has succeeded but the stored versions have not been updated due to a generation mismatch",
                json!({}),
            ),
            (false, _) => ("MigrationFailed", "The migration has failed", json!({})),
        };
        actions.push(tell(definition, now, ("False", reason), text, more));
    }
    let mut status = migration.status.clone().unwrap_or_default();
    put(&mut status, made(migration, now, (RUNNING, "False"), "MigrationCompleted", "Migration completed"));
    actions.extend(status::write(migration, migration.status.as_ref(), &status));
    Plan::of(actions)
}

/// The write that says a condition, and from which revision on objects are new enough.
fn say(
    migration: &StorageVersionMigration,
    now: Timestamp,
    kind: &str,
    reason: &str,
    message: &str,
    since: Option<u64>,
) -> Vec<Action> {
    let mut status = migration.status.clone().unwrap_or_default();
    if let Some(since) = since {
        status.resource_version = Some(since.to_string());
    }
    put(&mut status, made(migration, now, (kind, "True"), reason, message));
    status::write(migration, migration.status.as_ref(), &status).into_iter().collect()
}

fn made(
    migration: &StorageVersionMigration,
    now: Timestamp,
    (kind, value): (&str, &str),
    reason: &str,
    message: &str,
) -> Condition {
    let same = condition(migration, kind).filter(|condition| condition.status == value);
    Condition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: migration.metadata.generation,
        last_transition_time: same.map_or_else(|| status::time(now), |one| one.last_transition_time.clone()),
    }
}

fn put(status: &mut StorageVersionMigrationStatus, condition: Condition) {
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|one| one.type_ != condition.type_);
    conditions.push(condition);
}
