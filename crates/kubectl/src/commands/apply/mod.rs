//! `apply`: client-side by a three-way merge, or `--server-side`.

mod applyset;
mod last_applied;
mod migrate;
pub(super) mod prune;

use std::time::Duration;

use crate::connection::transport::WriteOptions;
use api::{Object, Reason};
use clap::{Args, Subcommand};
use client::{DeleteOptions, Patch, Target};
use serde_json::Value;

use applyset::ApplySet;

use super::{Verb, delete};
use crate::changes::{self, DryRun, WriteFlags, annotated};
use crate::clock::parse_duration;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers;
use crate::recreate;
use crate::resource_builder;
use crate::resource_info::Info;
use crate::three_way::LAST_APPLIED;

#[derive(Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    files: Files,
    /// Use server-side apply
    #[arg(long)]
    server_side: bool,
    /// With --server-side: take over fields from other field managers
    #[arg(long)]
    force_conflicts: bool,
    /// Subresource to use, such as status or scale
    #[arg(long, default_value = "", value_name = "NAME")]
    subresource: String,
    #[command(flatten)]
    prune: prune::Prune,
    /// Delete and recreate an object that cannot be patched
    #[arg(long)]
    force: bool,
    /// Deletion of dependents: background, foreground or orphan
    #[arg(long, default_value = "background", num_args = 0..=1, require_equals = true, default_missing_value = "background", value_name = "POLICY")]
    cascade: String,
    /// Time for graceful termination when deleting; -1 uses the object's own
    #[arg(long, default_value_t = -1, value_name = "SECONDS")]
    grace_period: i64,
    /// With --force: time to wait for deletion; 0 means five minutes
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    timeout: String,
    /// Wait until deleted objects are gone
    #[arg(long, hide = true)]
    wait: bool,
    /// Overwrite fields that were changed since the last apply
    #[arg(long, default_value = "true")]
    overwrite: bool,
    /// Learn from the server how lists merge, as is always done
    #[arg(long, default_value = "true", hide = true)]
    openapi_patch: bool,
    #[command(flatten)]
    how: WriteFlags,
    #[command(subcommand)]
    last_applied: Option<LastApplied>,
}

#[derive(Subcommand)]
enum LastApplied {
    /// Print the last-applied-configuration annotation
    #[command(name = "view-last-applied")]
    View(last_applied::View),
    /// Set the last-applied-configuration annotation from a manifest
    #[command(name = "set-last-applied")]
    Set(last_applied::Set),
    /// Edit the last-applied-configuration annotation
    #[command(name = "edit-last-applied")]
    Edit(last_applied::Edit),
}

/// What can be done about fields of others.
const CONFLICTS: &str = "\
Please review the fields above--they currently have other managers. Here
are the ways you can resolve this warning:
* If you intend to manage all of these fields, please re-run the apply
  command with the `--force-conflicts` flag.
* If you do not intend to manage all of the fields, please edit your
  manifest to remove references to the fields that should keep their
  current managers.
* You may co-own fields by updating your manifest to match the existing
  value; in this case, you'll become the manager if the other manager(s)
  stop managing the field (remove it from their configuration).
See https://kubernetes.io/docs/reference/using-api/server-side-apply/#conflicts";

/// What was done to one object.
type Done = (Object, &'static str);

impl Verb for Apply {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        match &self.last_applied {
            Some(LastApplied::View(view)) => return view.run(kube).await,
            Some(LastApplied::Set(set)) => return set.run(kube).await,
            Some(LastApplied::Edit(edit)) => return edit.run(kube).await,
            None => {}
        }
        let dry_run = self.check()?;
        let mut infos = self.prune.chosen(resource_builder::from_files(kube, &self.files).await?)?;
        let set = match &self.prune.applyset {
            Some(parent) => Some(ApplySet::open(kube, parent, &mut infos, &self.how).await?),
            None => None,
        };
        let format = self.how.style.format(&self.how.output)?;
        let (mut errors, mut applied) = (Vec::new(), Vec::new());
        for mut info in infos {
            changes::record(kube, info.object.get_or_insert_default());
            let outcome = if self.server_side {
                self.by_server(kube, &info).await
            } else {
                self.by_client(kube, &info, dry_run == DryRun::Client).await
            };
            match outcome {
                Ok((object, done)) => {
                    if format.is_table() {
                        let label = format!("{}/{}", info.resource.label(), object.name());
                        self.how.report(&label, object.clone(), done)?;
                    }
                    applied.push((info, object));
                }
                Err(error) => errors.push(error),
            }
        }
        if !format.is_table() && !applied.is_empty() {
            let mut objects: Vec<Value> =
                applied.iter().map(|(_, object)| object.clone().into_value()).collect();
            let all = if objects.len() == 1 { objects.remove(0) } else { printers::list_of(objects) };
            self.how.style.print(&format, all, true)?;
        }
        // An object that could not be read or applied would be pruned as unwanted.
        kube.defer(Error::aggregate(errors));
        kube.check_deferred()?;
        let mut options = self.deletion()?;
        if dry_run == DryRun::Server {
            options.dry_run = vec!["All".into()];
        }
        match set {
            Some(set) => set.prune(kube, &applied, &self.how, &options).await,
            None => self.prune.run(kube, &applied, &self.how, &options).await,
        }
    }
}

impl Apply {
    fn check(&self) -> Result<DryRun, Error> {
        if self.files.is_empty() {
            return Err(Error::message("must specify one of -f and -k"));
        }
        let dry_run = self.how.dry_run()?;
        let wrong = if self.server_side && dry_run == DryRun::Client {
            "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)"
        } else if self.force_conflicts && !self.server_side {
            "--force-conflicts only works with --server-side"
        } else if self.force && self.server_side {
            "--force cannot be used with --server-side"
        } else if self.force && dry_run == DryRun::Server {
            "--dry-run=server cannot be used with --force"
        } else if !self.subresource.is_empty() && !self.server_side {
            "--subresource can only be specified for --server-side"
        } else {
            return Ok(dry_run);
        };
        Err(Error::message(wrong))
    }

    /// How objects are deleted that are to go.
    fn deletion(&self) -> Result<DeleteOptions, Error> {
        Ok(DeleteOptions {
            grace_period_seconds: (self.grace_period >= 0).then_some(self.grace_period),
            propagation_policy: Some(delete::propagation(&self.cascade)?.to_owned()),
            ..DeleteOptions::default()
        })
    }

    async fn by_server(&self, kube: &Kube, info: &Info) -> Result<Done, Error> {
        let wanted = info.object.clone().unwrap_or_default();
        let patch = Patch::Apply(wanted.into_value());
        let target = Target { subresource: self.subresource.clone(), ..info.target() };
        let options = WriteOptions { force: self.force_conflicts, ..self.how.options()? };
        let mut applied =
            kube.patch(target.clone(), &patch, &options).await.map_err(|error| match error {
                Error::Server { status, .. } if status.reason == Reason::Conflict => {
                    Error::message(format!("{}\n{CONFLICTS}", status.message))
                }
                other => info.add_source("applying", other),
            })?;
        if !options.dry_run && self.subresource.is_empty() {
            match migrate::take_ownership(kube, info, &applied).await {
                Ok(true) => applied = kube.patch(target, &patch, &options).await?,
                Ok(false) => {}
                Err(error) => eprintln!(
                    "Warning: cannot migrate {} from client-side apply: {}",
                    info.label(),
                    error.text()
                ),
            }
        }
        warn_if_terminating(info, &applied);
        Ok((applied, "serverside-applied"))
    }

    async fn by_client(&self, kube: &Kube, info: &Info, local: bool) -> Result<Done, Error> {
        const TRIES: usize = 5;
        let modified = annotated(info.object.as_ref().unwrap_or(&Object::default()));
        if info.name.is_empty() {
            return Err(Error::message(
                "resource name may not be empty; use kubectl create for generateName",
            ));
        }
        let blame = |doing: &str, error| info.add_source(doing, error);
        let mut tries = 0;
        loop {
            let Some(current) = kube
                .find(info.target())
                .await
                .map_err(|error| blame("retrieving current configuration of", error))?
            else {
                if local {
                    return Ok((modified, "created"));
                }
                let created = self.create(kube, info, &modified).await;
                return Ok((created.map_err(|error| blame("creating", error))?, "created"));
            };
            if current.annotation(LAST_APPLIED).is_none() && tries == 0 {
                eprintln!(
                    "Warning: resource {}/{} is missing the {LAST_APPLIED} annotation which is required by kubectl \
                     apply. kubectl apply should only be used on resources created declaratively by either kubectl \
                     create --save-config or kubectl apply. The missing annotation will be patched automatically.",
                    info.resource.plural, info.name
                );
            }
            let patch = patch_of(kube, info, &modified, &current).await?;
            if changes::is_empty(&patch) {
                return Ok((current, "unchanged"));
            }
            if !self.overwrite {
                check_conflict(info, &modified, &current)?;
            }
            if local {
                return Ok((crate::local_patch::patched(&current, &patch).unwrap_or(current), "configured"));
            }
            match kube.patch(info.target(), &patch, &self.how.options()?).await {
                Ok(patched) => {
                    warn_if_terminating(info, &patched);
                    let same = changes::is_unchanged(&current, &patched);
                    return Ok((patched, if same { "unchanged" } else { "configured" }));
                }
                Err(error) if error.is_conflict() && tries < TRIES => tries += 1,
                Err(error) if self.force && (error.is_conflict() || error.is(Reason::Invalid)) => {
                    return Ok((self.recreate(kube, info, &current, &modified).await?, "configured"));
                }
                Err(error) => return Err(blame("applying patch to", error)),
            }
        }
    }

    async fn create(&self, kube: &Kube, info: &Info, object: &Object) -> Result<Object, Error> {
        let target = info.resource.target(&info.namespace, "");
        let object = crate::kube::object(crate::three_way::without_nulls(&object.clone().into_value()))?;
        kube.create(target, &object, &self.how.options()?).await
    }

    /// Deletes an object and creates it as it is wanted, or as it was if that fails.
    async fn recreate(&self, kube: &Kube, info: &Info, old: &Object, new: &Object) -> Result<Object, Error> {
        let limit = match parse_duration(&self.timeout)? {
            none if none.is_zero() => Duration::from_secs(300),
            limit => limit,
        };
        recreate::validate(kube, &self.how, info, new).await?;
        kube.delete(info.target(), &self.deletion()?).await?;
        tokio::time::timeout(limit, delete::until_gone(kube, info, old.uid()))
            .await
            .map_err(|_| Error::message("timed out waiting for the condition"))??;
        recreate::create_or_restore(kube, &self.how, info, new, Some(old)).await
    }
}

fn check_conflict(info: &Info, modified: &Object, current: &Object) -> Result<(), Error> {
    let original = serde_json::from_str(current.annotation(LAST_APPLIED).unwrap_or("{}"))?;
    match crate::three_way::conflict(&original, &modified.clone().into_value(), &current.clone().into_value())
    {
        Some(path) => Err(Error::message(format!(
            "{}: {path} conflicts with changes made since the last apply, and --overwrite is false",
            info.label()
        ))),
        None => Ok(()),
    }
}

fn warn_if_terminating(info: &Info, object: &Object) {
    if object.at(&["metadata", "deletionTimestamp"]).is_some() {
        eprintln!("Warning: Detected changes to resource {} which is currently being deleted.", info.name);
    }
}

/// The patch that applying a file makes of a live object.
pub(super) async fn patch_of(
    kube: &Kube,
    info: &Info,
    modified: &Object,
    current: &Object,
) -> Result<Patch, Error> {
    let mut original = match current.annotation(LAST_APPLIED) {
        Some(text) => serde_json::from_str(text).unwrap_or(Value::Null),
        None => Value::Null,
    };
    // The annotation never says that it was itself applied: it stays.
    if let Some(map) = original.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        map.remove(LAST_APPLIED);
    }
    let (modified, current) = (modified.clone().into_value(), current.clone().into_value());
    changes::three_way_patch(kube, &info.resource, (&original, &modified, &current)).await
}
