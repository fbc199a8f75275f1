//! `replace`: objects by what files say.

use std::time::Duration;

use clap::Args;
use client::{DeleteOptions, Target};

use super::Verb;
use crate::changes::{self, DryRun, WriteFlags};
use crate::clock::parse_duration;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers;
use crate::raw;
use crate::recreate;
use crate::resource_builder;
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct Replace {
    /// Send the request to this API path and print the response
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// With --force: wait until the objects are gone, as is always done
    #[arg(long, hide = true)]
    wait: bool,
    #[command(flatten)]
    files: Files,
    /// Delete and recreate the objects
    #[arg(long)]
    force: bool,
    /// Time for graceful termination when deleting; -1 uses the object's own
    #[arg(long, default_value_t = -1, value_name = "SECONDS")]
    grace_period: i64,
    /// With --force: time to wait for deletion; 0 means five minutes
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    timeout: String,
    /// Deletion of dependents: background, foreground or orphan
    #[arg(long, default_value = "background", value_name = "POLICY")]
    cascade: String,
    /// Subresource to use, such as status or scale
    #[arg(long, default_value = "", value_name = "NAME")]
    subresource: String,
    #[command(flatten)]
    how: WriteFlags,
}

impl Verb for Replace {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if let Some(path) = &self.raw {
            return raw::send(kube, http::Method::PUT, path, &self.files).await;
        }
        let dry_run = self.how.dry_run()?;
        if self.files.is_empty() {
            return Err(Error::message("must specify one of -f and -k"));
        }
        if !self.force && self.grace_period >= 0 {
            return Err(Error::message("--grace-period must have --force specified"));
        }
        if !self.force && !parse_duration(&self.timeout)?.is_zero() {
            return Err(Error::message("--timeout must have --force specified"));
        }
        if self.force && dry_run != DryRun::None {
            return Err(Error::message("--dry-run can not be used when --force is set"));
        }
        let mut infos = resource_builder::from_files(kube, &self.files).await?;
        infos
            .iter_mut()
            .filter_map(|info| info.object.as_mut())
            .for_each(|object| changes::record(kube, object));
        if infos.is_empty() {
            return Err(Error::message("no objects passed to replace"));
        }
        for object in infos.iter_mut().filter_map(|info| info.object.as_mut()) {
            if self.how.save_config || object.annotation(crate::three_way::LAST_APPLIED).is_some() {
                *object = changes::annotated(object);
            }
        }
        if self.force {
            kube.check_deferred()?;
            return self.recreate(kube, &infos).await;
        }
        let mut errors = Vec::new();
        for info in &infos {
            match self.one(kube, info, dry_run).await {
                Ok(()) => {}
                Err(Error::Exit(code)) => return Err(Error::Exit(code)),
                Err(error) => errors.push(info.add_source("replacing", error)),
            }
        }
        Error::aggregate(errors)
    }
}

impl Replace {
    async fn one(&self, kube: &Kube, info: &Info, dry_run: DryRun) -> Result<(), Error> {
        let mut object = info.object.clone().unwrap_or_default();
        if dry_run == DryRun::Client {
            return self.how.report(&info.label(), object, "replaced");
        }
        // A file that names no version replaces whatever there is.
        if object.resource_version().is_empty() {
            let now = kube.get(info.target()).await?;
            object.set_at(&["metadata", "resourceVersion"], now.resource_version());
        }
        let target = Target { subresource: self.subresource.clone(), ..info.target() };
        let after = kube.update(target, &object, &self.how.options()?).await?;
        self.how.report(&info.label(), after, "replaced")
    }

    /// Validates all objects, deletes all, then creates all. After the first deletion no error,
    /// not even a closed standard output, keeps the other objects from being created.
    async fn recreate(&self, kube: &Kube, infos: &[Info]) -> Result<(), Error> {
        let policy = super::delete::propagation(&self.cascade)?;
        let options = DeleteOptions {
            // Zero would leave things running that nobody knows of any more.
            grace_period_seconds: (self.grace_period >= 0).then_some(self.grace_period.max(1)),
            propagation_policy: Some(policy.to_owned()),
            ..DeleteOptions::default()
        };
        let limit = match parse_duration(&self.timeout)? {
            none if none.is_zero() => Duration::from_secs(300),
            limit => limit,
        };
        self.how.style.format(&self.how.output)?;
        let mut replacements = Vec::new();
        for info in infos {
            let new = info.object.clone().unwrap_or_default();
            recreate::validate(kube, &self.how, info, &new)
                .await
                .map_err(|error| info.add_source("replacing", error))?;
            replacements.push((info, new, kube.find(info.target()).await?));
        }
        let (mut errors, mut deleted) = (Vec::new(), Vec::new());
        for (info, new, old) in replacements {
            match kube.delete(info.target(), &options).await {
                Ok(_) if self.how.output.is_empty() => {
                    errors.extend(printers::line(super::delete::deleted_message(info, "deleted")).err());
                }
                Err(error) if !error.is_not_found() => {
                    errors.push(info.add_source("deleting", error));
                    continue;
                }
                _ => {}
            }
            deleted.push((info, new, old));
        }
        let mut gone = Vec::new();
        for (info, new, old) in deleted {
            let uid = old.as_ref().map_or("", api::Object::uid);
            match tokio::time::timeout(limit, super::delete::until_gone(kube, info, uid)).await {
                Ok(Ok(())) => gone.push((info, new, old)),
                Ok(Err(error)) => errors.push(error),
                Err(_) => errors
                    .push(Error::message(format!("timed out waiting for the deletion of {}", info.label()))),
            }
        }
        for (info, new, old) in gone {
            match recreate::create_or_restore(kube, &self.how, info, &new, old.as_ref()).await {
                Ok(created) => errors.extend(self.how.report(&info.label(), created, "replaced").err()),
                Err(error) => errors.push(info.add_source("creating", error)),
            }
        }
        Error::aggregate(errors)
    }
}
