//! `undo`: reverts a change or a deletion with an ordinary update or create.

use api::Reason;
use change_history::{
    Change, ChangeQuery, FieldChange, Operation, Reach, Undo, mask_secrets, recreated, restored, reverted,
};
use clap::Args;
use client::Target;
use serde::Serialize;
use serde_json::Value;

use super::Verb;
use super::past::{self, Moment};
use crate::changes::DryRun;
use crate::connection::transport::{Query, WriteOptions};
use crate::error::Error;
use crate::kube::{Kube, object};
use crate::printers;
use crate::resource_builder::{self, ResourceArg};

const STATUS_CONFLICT_RETRIES: usize = 5;

#[derive(Args)]
pub(crate) struct UndoCommand {
    /// TYPE/NAME, or TYPE NAME
    words: Vec<String>,
    /// Revert the change with this revision instead of the latest, keeping later changes to other fields
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Restore the whole object as of a revision, a duration ago (5m) or an RFC 3339 time
    #[arg(long, alias = "to-revision", value_name = "WHEN", conflicts_with = "revision")]
    to: Option<Moment>,
    /// Only show the diff, which always comes from a server-side dry run
    #[arg(long, value_name = "MODE", default_value = "none", num_args = 0..=1, require_equals = true, default_missing_value = "server")]
    dry_run: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// An undo that has passed a server-side dry run.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plan {
    pub(crate) description: String,
    /// The live object, masked; `None` if it is deleted.
    pub(crate) before: Option<Value>,
    /// The result of the dry run, masked.
    pub(crate) after: Value,
    /// Of the live object; empty if it is deleted.
    pub(crate) resource_version: String,
    #[serde(skip)]
    target: Target,
    #[serde(skip)]
    live: Option<Value>,
    #[serde(skip)]
    desired: api::Object,
}

impl Verb for UndoCommand {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let is_dry_run = !matches!(DryRun::parse(&self.dry_run)?, DryRun::None);
        let arguments = resource_builder::parse_args(kube.discovery().await?, &self.words)?;
        let [ResourceArg { resource, name: Some(name) }] = &arguments[..] else {
            return Err(Error::message("specify one object: kubectl undo TYPE/NAME"));
        };
        let namespace = if resource.namespaced { kube.namespace()? } else { String::new() };
        let undo = match self.to {
            Some(moment) => Undo::ToRevision(moment.revision(kube).await?),
            None => self.revision.map_or(Undo::Latest, Undo::Change),
        };
        let plan = plan(kube, resource.target(&namespace, name), undo).await?;
        let label = format!("{}/{name}", resource.label());
        let diff = past::unified_diff(plan.before.as_ref(), Some(&plan.after));
        if diff.is_empty() {
            return printers::line(format!("{label} unchanged"));
        }
        printers::write(&format!("{}\n{diff}", printers::escape(&plan.description)))?;
        if plan.desired.at(&["metadata", "ownerReferences"]).is_some() {
            eprintln!(
                "Warning: {label} has an owner; its controller or the garbage collector may reverse this"
            );
        }
        if is_dry_run {
            return printers::line(format!("{label} restored (server dry run)"));
        }
        if !self.yes && !super::delete::ask_to_continue()? {
            return Err(Error::message("undo is cancelled; answer y, or pass --yes"));
        }
        plan.apply(kube).await?;
        printers::line(format!("{label} restored"))
    }
}

/// Works out the object to write, and checks it against authorization, validation and admission.
pub(crate) async fn plan(kube: &Kube, mut target: Target, undo: Undo) -> Result<Plan, Error> {
    let (description, past, replaced_by) = match undo {
        Undo::ToRevision(revision) => (
            format!("Restore the state of revision {revision}"),
            state_at(kube, &target, revision).await?,
            None,
        ),
        Undo::Change(revision) => reversal(kube, change_at(kube, &target, revision).await?).await?,
        Undo::Latest => reversal(kube, latest_change(kube, &target).await?).await?,
    };
    // History is in the storage version.
    if let Some(version) = past["apiVersion"].as_str().and_then(|text| text.rsplit('/').next()) {
        target.version = version.to_owned();
    }
    let live = kube.find(target.clone()).await?;
    if live.as_ref().is_some_and(api::Object::is_terminating) {
        return Err(Error::message("the object is still terminating; undo can recreate it once it is gone"));
    }
    let resource_version = live.as_ref().map_or("", api::Object::resource_version).to_owned();
    let before = live.map(api::Object::into_value);
    let desired = object(match (&before, &replaced_by) {
        (Some(live), Some(after)) => reverted(live, &past, after),
        (Some(live), None) => restored(live, &past),
        (None, _) => recreated(&past),
    })?;
    let mut plan = Plan {
        description,
        live: before.clone(),
        before,
        after: Value::Null,
        resource_version,
        target,
        desired,
    };
    plan.after = plan.dry_run(kube).await?.into_value();
    for side in plan.before.iter_mut().chain([&mut plan.after]) {
        past::remove_metadata(side, &["managedFields"]);
    }
    mask_secrets(plan.before.as_mut(), Some(&mut plan.after));
    Ok(plan)
}

impl Plan {
    /// Fails with a conflict if the object's desired state has changed since the plan was made.
    pub(crate) async fn apply(&self, kube: &Kube) -> Result<(), Error> {
        self.write(kube, false).await.map(drop)
    }

    /// A recreated Service keeps its cluster IP and node ports unless they were reassigned.
    async fn dry_run(&mut self, kube: &Kube) -> Result<api::Object, Error> {
        let is_new_service =
            self.before.is_none() && self.target.group.is_empty() && self.target.resource == "services";
        match self.write(kube, true).await {
            Err(error) if is_new_service && error.is(Reason::Invalid) => {
                self.description += &format!(", with a new cluster IP and node ports ({})", error.text());
                self.desired =
                    object(change_history::without_allocations(self.desired.clone().into_value()))?;
                self.write(kube, true).await
            }
            result => result,
        }
    }

    async fn write(&self, kube: &Kube, dry_run: bool) -> Result<api::Object, Error> {
        let options = WriteOptions { dry_run, ..WriteOptions::default() };
        let Some(planned_on) = &self.live else {
            return kube
                .create(Target { name: String::new(), ..self.target.clone() }, &self.desired, &options)
                .await;
        };
        let mut desired = self.desired.clone();
        for _ in 0..STATUS_CONFLICT_RETRIES {
            let conflict = match kube.update(self.target.clone(), &desired, &options).await {
                Err(error) if error.is_conflict() => error,
                result => return result,
            };
            // A failing workload's status keeps changing while the user reads the diff.
            let live = kube.get(self.target.clone()).await?.into_value();
            if !change_history::diff(planned_on, &live).iter().all(FieldChange::is_routine) {
                return Err(conflict);
            }
            desired = object(reverted(&live, &self.desired.clone().into_value(), planned_on))?;
        }
        kube.update(self.target.clone(), &desired, &options).await
    }
}

/// The description, the state before the change, and the state after it if it is an update.
async fn reversal(kube: &Kube, mut change: Change) -> Result<(String, Value, Option<Value>), Error> {
    let attribution = past::attribution(&change);
    if change.operation == Operation::Create {
        return Err(Error::message(format!(
            "nothing to undo: {attribution} created the object; use kubectl delete to remove it"
        )));
    }
    past::reveal_secret(kube, &mut change).await?;
    match (change.operation, change.before, change.after) {
        (Operation::Delete, Some(before), _) => {
            Ok((format!("Undo the deletion in {attribution}"), before, None))
        }
        (_, Some(before), Some(after)) => Ok((format!("Undo {attribution}"), before, Some(after))),
        _ => Err(Error::message(format!("cannot undo {attribution}: its content is no longer retained"))),
    }
}

async fn latest_change(kube: &Kube, target: &Target) -> Result<Change, Error> {
    let mut query = object_query(target);
    let mut removal: Option<Change> = None;
    loop {
        let (page, reach) = past::changes(kube, &query).await?;
        for change in page.items {
            let is_terminating = |object: &Value| !object["metadata"]["deletionTimestamp"].is_null();
            let is_status = !change.fields.is_empty() && change.fields.iter().all(FieldChange::is_routine);
            if change.before.as_ref().is_some_and(is_terminating) {
                // The request that began the deletion names the user, and precedes the finalizers' work.
                removal.get_or_insert(change);
            } else if change.operation == Operation::Delete {
                return Ok(change);
            } else if change.operation == Operation::Create || !change.is_by_cluster() && !is_status {
                return Ok(removal.unwrap_or(change));
            }
        }
        query.max_revision = page.next;
        if page.next.is_none() {
            let Target { resource, name, .. } = target;
            return removal.ok_or_else(|| {
                not_retained(
                    &format!("no change to undo is retained for {resource} {name:?}"),
                    reach.as_ref(),
                )
            });
        }
    }
}

async fn change_at(kube: &Kube, target: &Target, revision: u64) -> Result<Change, Error> {
    let query =
        ChangeQuery { max_revision: Some(revision), limit: Some(1), all: true, ..object_query(target) };
    let (mut page, reach) = past::changes(kube, &query).await?;
    let change = page.items.pop().filter(|change| change.revision == revision);
    change.ok_or_else(|| {
        let Target { resource, name, .. } = target;
        not_retained(&format!("{resource} {name:?} has no retained revision {revision}"), reach.as_ref())
    })
}

fn not_retained(message: &str, reach: Option<&Reach>) -> Error {
    Error::message(match reach {
        Some(reach) if reach.erased => format!("{message}; its past was erased"),
        Some(reach) => format!("{message}; the history {}", past::describe_reach(reach)),
        None => format!("{message}; see kubectl history"),
    })
}

async fn state_at(kube: &Kube, target: &Target, revision: u64) -> Result<Value, Error> {
    let state = match past::fetch(kube, Query::new(target.clone()), revision).await {
        Err(error) if error.is_expired() => {
            // The values of a Secret are masked here.
            change_at(kube, target, revision).await?.after.filter(|state| !change_history::is_secret(state))
        }
        Err(error) if error.is_not_found() => {
            return Err(Error::message(format!("the object did not exist at revision {revision}")));
        }
        result => result?.pop(),
    };
    state.ok_or_else(|| Error::message(format!("the content of revision {revision} is no longer retained")))
}

fn object_query(target: &Target) -> ChangeQuery {
    let Target { group, resource, namespace, name, .. } = target.clone();
    ChangeQuery { group, resource, namespace, name, objects: true, limit: Some(10), ..ChangeQuery::default() }
}
