//! `undo`: reverts a change, a deletion or a whole incident. The crate `undo` plans and performs it.

mod cluster;
mod output;

use std::time::Duration;

use change_history::{REVISION_PATH, RevisionAt, Undo};
use clap::Args;
use client::Target;
use serde_json::Value;
use undo::{Action, Cluster as _, FIELD_MANAGER, ObjectName, Outcome, Step};
pub(crate) use undo::{Plan as IncidentPlan, Report, Request};

use self::cluster::KubeCluster;
use super::Verb;
use super::past::Moment;
use crate::changes::DryRun;
use crate::connection::discovery::Discovery;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::resource_builder::{self, ResourceArg};

const CONSOLE_TIMEOUT: Duration = Duration::from_secs(60);
const CLOCK_SKEW: jiff::SignedDuration = jiff::SignedDuration::from_secs(5);

#[derive(Args)]
pub(crate) struct UndoCommand {
    /// TYPE/NAME..., TYPE NAME..., or with --to also TYPE or all
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Undo helm uninstall of this release
    #[arg(long, value_name = "NAME")]
    release: Option<String>,
    /// Revert the change with this revision instead of the latest, keeping later changes to other fields
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Restore the state of a revision, a duration ago (5m) or an RFC 3339 time
    #[arg(long, alias = "to-revision", value_name = "WHEN", conflicts_with = "revision")]
    to: Option<Moment>,
    /// With --to, undo only the changes by this user or impersonator
    #[arg(long, value_name = "USER")]
    by: Option<String>,
    /// With --to, use all namespaces and cluster-scoped objects
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only show the plan, which is checked by server-side dry runs
    #[arg(long, value_name = "MODE", default_value = "none", num_args = 0..=1, require_equals = true, default_missing_value = "server")]
    dry_run: String,
    /// Time to wait for a deletion, a CRD, a webhook, a claim's data or Pods; 0 for no limit
    #[arg(long, default_value = "1m", value_name = "DURATION")]
    timeout: String,
    /// Also make the writes after which a controller deletes data, and swap a claim without its Secrets
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// The console's undo of one update, which has passed a server-side dry run.
pub(crate) struct Plan {
    pub(crate) description: String,
    /// The live object, masked; `None` if it is deleted.
    pub(crate) before: Option<Value>,
    /// The result of the dry run, masked.
    pub(crate) after: Option<Value>,
    plan: IncidentPlan,
}

impl Verb for UndoCommand {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let is_dry_run = !matches!(DryRun::parse(&self.dry_run)?, DryRun::None);
        let timeout = crate::clock::parse_duration(&self.timeout)?;
        let timeout = if timeout.is_zero() { api::time::LONGEST_WAIT } else { timeout };
        let request = self.request(kube).await?;
        let cluster = KubeCluster { kube, field_manager: FIELD_MANAGER };
        let mut options = undo::Options::new(timeout);
        options.force = self.force;
        let plan = Box::pin(undo::plan_with(&cluster, &request, options)).await.map_err(planning_error)?;
        let only = only_step(&request, &plan);
        match only {
            Some(step) => {
                check(step)?;
                output::diff(&plan, step)?;
            }
            None => output::table(&plan)?,
        }
        let writes = plan.steps.iter().any(Step::writes);
        if is_dry_run || !writes && !plan.is_complete() {
            return output::forecast(&plan, only);
        }
        if writes && !self.yes && !super::delete::ask_to_continue()? {
            return Err(Error::message("undo is cancelled; answer y, or pass --yes"));
        }
        let report = Box::pin(undo::apply(&cluster, &plan, timeout)).await;
        // Without writes, it has only waited for the Pods of an earlier undo.
        if !writes && report.complete {
            return output::forecast(&plan, only);
        }
        if only.is_some() {
            check_written(&report)?;
        }
        output::report(&plan, &report, only.is_some(), self.resume_flag(&request, &plan).as_deref())
    }
}

impl UndoCommand {
    /// The flag without which the same command would mean something else next time.
    fn resume_flag(&self, request: &Request, plan: &IncidentPlan) -> Option<String> {
        match (self.to, request.objects.as_slice()) {
            (Some(Moment::Ago(_)), _) => request.to.map(|moment| format!("--to {moment}")),
            // The latest update would then be the undo's own.
            (None, [object]) if self.revision.is_none() && !request.from_manifests => {
                let revision = plan.steps.iter().find(|step| step.object == *object)?.reverts()?;
                Some(format!("--revision {revision}"))
            }
            _ => None,
        }
    }

    async fn request(&self, kube: &Kube) -> Result<Request, Error> {
        let is_everything = self.words == ["all"];
        let has_words = !self.words.is_empty() && !is_everything;
        let has_subject = !self.words.is_empty() || !self.files.is_empty() || self.release.is_some();
        if !has_subject && self.by.is_none() {
            return Err(Error::message(
                "specify what to undo: TYPE/NAME, -f FILE, --release NAME, all --to WHEN, or --by USER --to WHEN",
            ));
        }
        if !self.words.is_empty() && !self.files.is_empty() {
            return Err(Error::message("specify either objects or files"));
        }
        if (is_everything || self.all_namespaces) && self.to.is_none() {
            return Err(Error::message("all and --all-namespaces need --to for the moment to go back to"));
        }
        if let Some(moment) = self.to {
            refuse_future(kube, moment).await?;
        }
        let namespace = if self.all_namespaces { String::new() } else { kube.namespace()? };
        let discovery = cluster::discover(kube).await?;
        let mut objects = Vec::new();
        if !self.files.is_empty() {
            objects = self.manifests(kube, &discovery).await?;
        } else if has_words {
            for ResourceArg { resource, name } in resource_builder::parse_args(&discovery, &self.words)? {
                if self.all_namespaces && resource.namespaced && name.is_some() {
                    return Err(Error::message("an object cannot be named across all namespaces"));
                }
                let namespace = if resource.namespaced { namespace.as_str() } else { "" };
                let name = name.unwrap_or_default();
                objects.push(ObjectName::new(&resource.api_version(), &resource.kind, namespace, &name));
            }
        }
        // No objects would stand for everything.
        if objects.is_empty() && (has_words || !self.files.is_empty()) {
            return Err(Error::message("no objects passed to undo"));
        }
        Ok(Request {
            objects,
            from_manifests: !self.files.is_empty(),
            revision: self.revision,
            namespace,
            release: self.release.clone(),
            to: self.to.map(position),
            user: self.by.clone(),
        })
    }

    /// A manifest's version does not matter, and its CRD may be gone.
    async fn manifests(&self, kube: &Kube, discovery: &Discovery) -> Result<Vec<ObjectName>, Error> {
        let mut objects = Vec::new();
        for manifest in self.files.read().await? {
            let (source, manifest) = manifest?;
            let mut object = ObjectName::new(
                manifest.api_version(),
                manifest.kind(),
                manifest.namespace(),
                manifest.name(),
            );
            if object.name.is_empty() {
                return Err(Error::message(format!("a {} in {source:?} has no name", object.kind)));
            }
            let resource =
                discovery.resources.iter().find(|one| one.group == object.group && one.kind == object.kind);
            if resource.is_some_and(|resource| !resource.namespaced) {
                object.namespace.clear();
            } else if object.namespace.is_empty() {
                object.namespace = kube.namespace()?;
            } else if let Some(demanded) = kube.explicit_namespace().filter(|name| *name != object.namespace)
            {
                return Err(Error::message(format!(
                    "the namespace from the provided object {:?} does not match the namespace {demanded:?}",
                    object.namespace
                )));
            }
            objects.push(object);
        }
        Ok(objects)
    }
}

/// Plans the undo of a deletion or of many changes, for the console.
pub(crate) async fn plan_incident(kube: &Kube, request: &Request) -> Result<IncidentPlan, Error> {
    let cluster = KubeCluster { kube, field_manager: FIELD_MANAGER };
    Box::pin(undo::plan(&cluster, request, CONSOLE_TIMEOUT)).await.map_err(planning_error)
}

/// Performs exactly that plan.
pub(crate) async fn apply_incident(kube: &Kube, plan: &IncidentPlan) -> Result<Report, Error> {
    let cluster = KubeCluster { kube, field_manager: FIELD_MANAGER };
    Ok(Box::pin(undo::apply(&cluster, plan, CONSOLE_TIMEOUT)).await)
}

/// Plans the undo of an update, which the console makes under its own name.
pub(crate) async fn plan(kube: &Kube, target: Target, change: Undo) -> Result<Plan, Error> {
    let cluster = KubeCluster { kube, field_manager: &kube.request_flags.field_manager };
    let resources = cluster.resources().await?;
    let resource =
        resources.into_iter().find(|one| one.group == target.group && one.plural == target.resource);
    let kind = resource.ok_or_else(api::Status::no_such_resource)?.kind;
    let object = ObjectName { group: target.group, kind, namespace: target.namespace, name: target.name };
    let mut request = Request { objects: vec![object], ..Request::default() };
    match change {
        Undo::Latest => {}
        Undo::Change(revision) => request.revision = Some(revision),
        Undo::ToRevision(revision) => request.to = Some(undo::Moment::Revision(revision)),
    }
    let plan = Box::pin(undo::plan(&cluster, &request, CONSOLE_TIMEOUT)).await.map_err(planning_error)?;
    let step = only_step(&request, &plan)
        .ok_or_else(|| Error::message("more than one object is affected; use kubectl undo"))?;
    check(step)?;
    if !step.writes() {
        return Err(Error::message("nothing to undo: the object has its former values already"));
    }
    let (before, after) = (step.before.clone(), step.after.clone());
    Ok(Plan { description: plan.description.clone(), before, after, plan })
}

impl Plan {
    /// Fails with a conflict if the object's desired state has changed since the plan was made.
    pub(crate) async fn apply(&self, kube: &Kube) -> Result<(), Error> {
        let cluster = KubeCluster { kube, field_manager: &kube.request_flags.field_manager };
        let report = Box::pin(undo::apply(&cluster, &self.plan, CONSOLE_TIMEOUT)).await;
        check_written(&report)?;
        match report.results.iter().find(|result| result.outcome == Outcome::Incomplete) {
            Some(result) => Err(Error::message(result.note.as_str())),
            None => Ok(()),
        }
    }
}

/// Nothing has changed after a future moment, so an undo would succeed without doing anything.
async fn refuse_future(kube: &Kube, moment: Moment) -> Result<(), Error> {
    // Other servers do not tell their time and revision.
    let Ok(document) = kube.document(REVISION_PATH).await else { return Ok(()) };
    let RevisionAt { revision: newest, now, .. } = serde_json::from_value(document)?;
    match moment {
        Moment::Revision(revision) if revision > newest => {
            Err(Error::message(format!("revision {revision} is in the future; the newest is {newest}")))
        }
        Moment::Time(time)
            if api::time::parse(&now).is_some_and(|now| time.duration_since(now) > CLOCK_SKEW) =>
        {
            Err(Error::message(format!("{time} is in the future; the server's time is {now}")))
        }
        _ => Ok(()),
    }
}

fn position(moment: Moment) -> undo::Moment {
    match moment {
        Moment::Revision(revision) => undo::Moment::Revision(revision),
        Moment::Time(time) => undo::Moment::Time(time),
        Moment::Ago(ago) => {
            undo::Moment::Time(crate::clock::now().checked_sub(ago).unwrap_or(jiff::Timestamp::UNIX_EPOCH))
        }
    }
}

/// The step, if the user named one object and no other is affected. It is then shown as a diff.
fn only_step<'a>(request: &Request, plan: &'a IncidentPlan) -> Option<&'a Step> {
    match (request.objects.as_slice(), plan.steps.as_slice()) {
        ([object], [step]) if *object == step.object && !request.from_manifests && !step.replaces() => {
            Some(step)
        }
        _ => None,
    }
}

/// The only step of a plan is an error if it cannot be taken.
fn check(step: &Step) -> Result<(), Error> {
    match (step.action, &step.refusal) {
        (_, Some(status)) => Err(status.clone().into()),
        (Action::Skip, None) => Err(Error::message(output::one_line(&step.note))),
        (Action::Lost, None) => {
            Err(Error::message(output::one_line(&format!("cannot undo {}: {}", step.object, step.note))))
        }
        _ => Ok(()),
    }
}

fn check_written(report: &Report) -> Result<(), Error> {
    let Some(failed) = report.results.iter().find(|result| result.outcome == Outcome::Failed) else {
        return Ok(());
    };
    Err(failed.refusal.clone().map_or_else(|| Error::message(output::one_line(&failed.note)), Error::from))
}

fn planning_error(error: undo::Error) -> Error {
    match error {
        undo::Error::Api(status) => status.into(),
        undo::Error::Request(text) => Error::message(output::one_line(&text)),
    }
}
