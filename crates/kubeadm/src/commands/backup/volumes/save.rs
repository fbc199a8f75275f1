//! Saves every local volume, expires old snapshots, and checks the repository.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::Pod;
use client::Client;
use futures::{StreamExt as _, stream};

use super::expiry::Expiry;
use super::inventory::{self, Inventory, State, Volume};
use super::restic::Repository;
use super::task::{self, Action};
use super::{hooks, password};
use crate::cluster::backup::{Keys, Schedule};
use crate::commands::backup::destination::Destination;
use crate::commands::backup::record::Backup;
use crate::commands::init;
use crate::host::Host;

const NODES_AT_ONCE: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The run that the volumes are saved for.
pub(crate) struct VolumeRun<'a> {
    pub(in crate::commands::backup) host: &'a Host,
    pub(in crate::commands::backup) destination: &'a Destination,
    pub(in crate::commands::backup) keys: &'a Keys,
    /// The store's backup that the snapshots belong to.
    pub(in crate::commands::backup) backup: &'a Backup,
    pub(in crate::commands::backup) keep: Option<usize>,
}

struct Saver<'a> {
    run: &'a VolumeRun<'a>,
    client: &'a Client,
    repository: Repository,
    sequence: u64,
    max_hook_timeout: Duration,
    say: &'a dyn Fn(&str),
}

/// A problem of a run. One volume's does not keep the others from being saved.
struct Problem {
    text: String,
    /// A volume of which this run may have left an incomplete snapshot.
    volume: Option<String>,
}

/// Saves the volumes, then has `rotate` delete old backups, whose snapshots expire. Unless the repository
/// opens, nothing is deleted: only older backups may hold its password.
pub(in crate::commands::backup) async fn save(
    run: &VolumeRun<'_>,
    rotate: impl AsyncFnOnce() -> anyhow::Result<Vec<String>>,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let client = &init::admin(run.host)?.with_timeout(REQUEST_TIMEOUT);
    let work = async {
        let failed = "the store is saved, but no volume, and no old backup was deleted";
        let saver = Saver::open(run, client, say).await.context(failed)?;
        let Inventory { volumes, names, .. } = Inventory::load(client).await.context(failed)?;
        let volumes = inventory::inspect(client, volumes).await.context(failed)?;
        let keyed = password::ensure_passphrase(run.host, &saver.repository).await;
        let mut nodes = Vec::new();
        for of_node in volumes.chunk_by(|one, other| one.node == other.node) {
            nodes.push(saver.save_node(of_node));
        }
        let problems: Vec<Vec<Problem>> = stream::iter(nodes).buffer_unordered(NODES_AT_ONCE).collect().await;
        let problems: Vec<Problem> = problems.into_iter().flatten().collect();
        let removed = rotate().await;
        let maintained =
            saver.expire_and_check(&names, &problems, removed.as_deref().unwrap_or_default()).await;
        let mut texts: Vec<String> = problems.into_iter().map(|problem| problem.text).collect();
        let errors = [
            keyed.context("the passphrase does not open the volumes").err(),
            removed.err(),
            maintained.err(),
        ];
        texts.extend(errors.iter().flatten().map(|error| format!("{error:#}")));
        ensure!(
            texts.is_empty(),
            "the store is saved, but the backup of volumes failed:\n\t{}",
            texts.join("\n\t")
        );
        anyhow::Ok(())
    };
    task::exclusively(client, say, work).await
}

impl<'a> Saver<'a> {
    async fn open(run: &'a VolumeRun<'a>, client: &'a Client, say: &'a dyn Fn(&str)) -> anyhow::Result<Self> {
        let max_hook_timeout = hooks::max_timeout(Schedule::load(client).await?.as_ref())?;
        let repository = Repository::new(run.destination, &run.keys.restic_password)?;
        repository.create(run.host, run.destination).await?;
        password::ensure_password(run.host, &repository).await?;
        let last = repository.snapshots(run.host).await?.pop().map_or(0, |snapshot| snapshot.sequence());
        Ok(Self { run, client, repository, sequence: last.saturating_add(1), max_hook_timeout, say })
    }

    /// All volumes of a Pod are saved between one run of its hooks.
    async fn save_node(&self, volumes: &[Volume]) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut groups: Vec<(Option<Pod>, Vec<&Volume>)> = Vec::new();
        for volume in volumes {
            if volume.state != State::Present {
                problems.push(Problem { text: volume.describe(), volume: None });
                continue;
            }
            let pod = match volume.pods(self.client).await {
                Ok(pods) => pods.into_iter().find(hooks::has_any),
                Err(error) => {
                    problems.push(Problem { text: format!("{}: {error:#}", volume.label()), volume: None });
                    continue;
                }
            };
            let uid = |pod: Option<&Pod>| pod.and_then(|pod| pod.metadata.uid.clone());
            match groups.iter().position(|(other, _)| uid(other.as_ref()) == uid(pod.as_ref())) {
                Some(index) => groups[index].1.push(volume),
                None => groups.push((pod, vec![volume])),
            }
        }
        // Volumes without hooks wait for none.
        groups.sort_by_key(|(pod, _)| pod.is_some());
        for (pod, volumes) in &groups {
            self.save_group(pod.as_ref(), volumes, &mut problems).await;
        }
        problems
    }

    async fn save_group(&self, pod: Option<&Pod>, volumes: &[&Volume], problems: &mut Vec<Problem>) {
        let prepared = match pod {
            Some(pod) => hooks::run(self.run.host, pod, hooks::PRE, self.max_hook_timeout).await,
            None => Ok(false),
        };
        for volume in volumes {
            let saved = match &prepared {
                Ok(has_hook) => {
                    self.save_volume(volume, *has_hook).await.map_err(|error| format!("{error:#}"))
                }
                Err(error) => Err(format!("{error:#}")),
            };
            match saved {
                Ok(()) => (self.say)(&format!("[volumes] Saved {} from {}", volume.label(), volume.node)),
                Err(error) => {
                    let text = format!("{}: {error}", volume.label());
                    problems.push(Problem { text, volume: Some(volume.name.clone()) });
                }
            }
        }
        // Also after a failure: the pre-hook may hold a lock.
        if let Some(pod) = pod
            && let Err(error) = hooks::run(self.run.host, pod, hooks::POST, self.max_hook_timeout).await
        {
            problems.push(Problem { text: format!("{error:#}"), volume: None });
        }
    }

    async fn save_volume(&self, volume: &Volume, has_hook: bool) -> anyhow::Result<()> {
        let tags = vec![
            format!("volume={}", volume.name),
            format!("claim={}", volume.label()),
            format!("backup={}", self.run.backup.name),
            format!("cluster={}", self.run.backup.cluster()),
            format!("sequence={}", self.sequence),
        ];
        let action =
            Action::Save { repository: self.repository.clone(), path: volume.path.clone(), tags, has_hook };
        task::run(self.client, &volume.node, action).await.map(drop)
    }

    async fn expire_and_check(
        &self,
        existing: &[String],
        problems: &[Problem],
        removed: &[String],
    ) -> anyhow::Result<()> {
        let VolumeRun { host, destination, backup, keep, .. } = *self.run;
        let failed: Vec<&str> = problems.iter().filter_map(|problem| problem.volume.as_deref()).collect();
        let (cluster, present) = (backup.cluster().to_string(), destination.backups().await?);
        let expiry = Expiry {
            cluster: &cluster,
            sequence: self.sequence,
            failed: &failed,
            existing,
            removed,
            present: &present,
            keep,
        };
        self.repository.run(host, &["unlock"]).await?;
        let snapshots = self.repository.snapshots(host).await?;
        let expired = expiry.select(&snapshots);
        if !expired.is_empty() {
            self.repository.run(host, &[&["forget", "--prune"][..], &expired[..]].concat()).await?;
        }
        self.repository.run(host, &["check", "--read-data-subset=5%"]).await.map(drop)
    }
}
