//! `scale`: sets the replicas of workloads through their scale subresource.

use std::time::Duration;

use clap::Args;
use client::{Patch, Target};
use serde_json::json;

use super::Verb;
use crate::changes::{DryRun, WriteFlags};
use crate::clock::parse_duration;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::resource_builder::{self, Selection, Selectors};
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct Scale {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    selectors: Selectors,
    /// Select every object of the given types
    #[arg(long)]
    all: bool,
    /// Number of replicas
    #[arg(long, value_name = "COUNT")]
    replicas: u32,
    /// Fail unless this is the current number of replicas; -1 skips the check
    #[arg(long, default_value_t = -1, value_name = "COUNT")]
    current_replicas: i64,
    /// Fail unless the object has this resourceVersion
    #[arg(long, default_value = "", value_name = "VERSION")]
    resource_version: String,
    /// Time to wait for the replicas; 0 does not wait
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    timeout: String,
    #[command(flatten)]
    how: WriteFlags,
}

impl Verb for Scale {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let selection =
            Selection { all: self.all, ..Selection::new(&self.words, &self.files).select(&self.selectors) };
        let mut errors = Vec::new();
        let infos = resource_builder::resolve(kube, &selection).await?;
        if infos.is_empty() {
            return Err(Error::message("no objects passed to scale"));
        }
        for info in infos {
            errors.extend(self.one(kube, &info).await.err());
        }
        Error::aggregate(errors)
    }
}

impl Scale {
    async fn one(&self, kube: &Kube, info: &Info) -> Result<(), Error> {
        let target = Target { subresource: "scale".into(), ..info.target() };
        let scale = kube.get(target.clone()).await?;
        let now = scale.integer(&["spec", "replicas"]).unwrap_or_default();
        if self.current_replicas >= 0 && now != self.current_replicas {
            return Err(Error::message(format!(
                "Expected replicas to be {}, was {now}",
                self.current_replicas
            )));
        }
        let dry_run = self.how.dry_run()?;
        if dry_run != DryRun::Client {
            let mut body = json!({"spec": {"replicas": self.replicas}});
            if !self.resource_version.is_empty() {
                body["metadata"] = json!({"resourceVersion": self.resource_version});
            } else if self.current_replicas >= 0 {
                body["metadata"] = json!({"resourceVersion": scale.resource_version()});
            }
            kube.patch(target.clone(), &Patch::Merge(body), &dry_run.options()).await?;
        }
        self.how.record(kube, info).await?;
        let limit = parse_duration(&self.timeout)?;
        if !limit.is_zero() && dry_run == DryRun::None {
            crate::clock::within(limit, self.until_there(kube, target)).await?;
        }
        let mut object = kube.get(info.target()).await?;
        if dry_run != DryRun::None && object.at(&["spec", "replicas"]).is_some() {
            object.set_at(&["spec", "replicas"], self.replicas);
        }
        self.how.report(&info.label(), object, "scaled")
    }

    async fn until_there(&self, kube: &Kube, target: Target) -> Result<(), Error> {
        loop {
            let scale = kube.get(target.clone()).await?;
            if scale.integer(&["status", "replicas"]).unwrap_or_default() == i64::from(self.replicas) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }
}
