//! `apply`: client-side by a three-way merge, or `--server-side`.

mod applyset;
mod last_applied;
mod prune;

use std::time::Duration;

use api::{Object, Reason};
use clap::{ArgAction, Args, Subcommand};
use client::{DeleteOptions, Patch, Target, WriteOptions};
use serde_json::Value;

use applyset::ApplySet;

use super::{Verb, delete};
use crate::changes::{self, DryRun, WriteFlags, annotated};
use crate::clock::parse_duration;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use crate::recreate;
use crate::resource_builder::{self, Files};
use crate::resource_info::Info;
use crate::three_way::LAST_APPLIED;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Apply {
    #[command(flatten)]
    files: Files,
    /// Let the server merge
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", action = ArgAction::Set)]
    server_side: bool,
    /// Take fields over from other managers (server-side)
    #[arg(long)]
    force_conflicts: bool,
    /// The subresource to apply to (server-side)
    #[arg(long, default_value = "", hide_default_value = true)]
    subresource: String,
    #[command(flatten)]
    prune: prune::Prune,
    /// Delete and create anew what cannot be changed
    #[arg(long)]
    force: bool,
    /// background, foreground, or orphan: what becomes of what a deleted object owns
    #[arg(long, default_value = "background", num_args = 0..=1, require_equals = true, default_missing_value = "background")]
    cascade: String,
    /// Seconds for a graceful end of what is deleted; -1 for the object's own
    #[arg(long, default_value_t = -1, allow_hyphen_values = true)]
    grace_period: i64,
    /// With --force: how long to wait until an object is gone; 0 for five minutes
    #[arg(long, default_value = "0s")]
    timeout: String,
    /// Wait until deleted objects are gone
    #[arg(long, hide = true)]
    wait: bool,
    /// Take the file's word where the object was changed meanwhile
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true", action = ArgAction::Set, hide = true)]
    overwrite: bool,
    /// Learn from the server how lists merge, as is always done
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true", action = ArgAction::Set, hide = true)]
    openapi_patch: bool,
    #[command(flatten)]
    how: WriteFlags,
    #[command(subcommand)]
    last_applied: Option<LastApplied>,
}

#[derive(Subcommand)]
enum LastApplied {
    /// Show what was applied last
    #[command(name = "view-last-applied")]
    View(last_applied::View),
    /// Note the content of a file as what was applied last
    #[command(name = "set-last-applied")]
    Set(last_applied::Set),
    /// Edit what was applied last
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
        for info in infos {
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
            let mut all = if objects.len() == 1 { objects.remove(0) } else { printers::list_of(objects) };
            self.how.style.trim(&mut all);
            printers::write(&format.print(&all, true)?)?;
        }
        // What was not applied would be taken for what is no longer wanted.
        Error::aggregate(errors)?;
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
        let write = async |options: &WriteOptions| {
            let options = WriteOptions { force: self.force_conflicts, ..options.clone() };
            kube.patch(target.clone(), &patch, &options).await
        };
        let applied = self.how.write(write).await.map_err(|error| match error {
            Error::Server { status, .. } if status.reason == Reason::Conflict => {
                Error::message(format!("{}\n{CONFLICTS}", status.message))
            }
            other => info.add_source("applying", other),
        })?;
        warn_of_end(info, &applied);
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
            if local {
                return Ok((current, "configured"));
            }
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
            let write = async |options: &WriteOptions| kube.patch(info.target(), &patch, options).await;
            match self.how.write(write).await {
                Ok(patched) => {
                    warn_of_end(info, &patched);
                    let same = changes::is_unchanged(&current, &patched);
                    return Ok((patched, if same { "unchanged" } else { "configured" }));
                }
                Err(error) if error.is_conflict() && tries < TRIES => tries += 1,
                Err(error) if self.force && (error.is_conflict() || is_invalid(&error)) => {
                    return Ok((self.anew(kube, info, &current, &modified).await?, "configured"));
                }
                Err(error) => return Err(blame("applying patch to", error)),
            }
        }
    }

    async fn create(&self, kube: &Kube, info: &Info, object: &Object) -> Result<Object, Error> {
        let target = info.resource.target(&info.namespace, "");
        self.how.write(async |options| kube.create(target.clone(), object, options).await).await
    }

    /// Deletes an object and creates it as it is wanted, or as it was if that fails.
    async fn anew(&self, kube: &Kube, info: &Info, old: &Object, new: &Object) -> Result<Object, Error> {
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

fn is_invalid(error: &Error) -> bool {
    matches!(error, Error::Server { status, .. } if status.reason == Reason::Invalid)
}

/// Says so where an object is about to go in spite of being applied.
fn warn_of_end(info: &Info, object: &Object) {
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
