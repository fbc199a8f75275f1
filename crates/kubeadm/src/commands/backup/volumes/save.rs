//! Saves every local-path volume, expires old snapshots, and checks the repository.

use std::time::Duration;

use anyhow::ensure;
use api::types::core::v1::Pod;
use client::Client;
use futures::{StreamExt as _, stream};

use super::hooks;
use super::inventory::{self, State, Volume};
use super::restic::{Repository, Snapshot};
use super::task::{self, Action};
use crate::cluster::backup::Keys;
use crate::commands::backup::destination::Destination;
use crate::commands::init;
use crate::host::Host;

const NODES_AT_ONCE: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct Saver<'a> {
    host: &'a Host,
    client: Client,
    repository: Repository,
    /// The name of the store's backup that the snapshots belong to.
    backup: &'a str,
    say: &'a dyn Fn(&str),
}

/// A problem of a run. One volume's does not keep the others from being saved.
struct Problem {
    text: String,
    /// A volume of which this run may have left an incomplete snapshot.
    volume: Option<String>,
}

/// Saves the volumes as part of `backup`. The snapshots of backups before `oldest_kept` expire.
pub(in crate::commands::backup) async fn save(
    host: &Host,
    destination: &Destination,
    keys: &Keys,
    backup: &str,
    oldest_kept: Option<&str>,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let client = init::admin(host)?.with_timeout(REQUEST_TIMEOUT);
    let saver = Saver { host, client, repository: Repository::new(destination, keys)?, backup, say };
    let work = async {
        saver.repository.create(host, destination).await?;
        let volumes = inventory::inspect(&saver.client, inventory::list(&saver.client).await?).await?;
        let mut nodes = Vec::new();
        for of_node in volumes.chunk_by(|one, other| one.node == other.node) {
            nodes.push(saver.save_node(of_node));
        }
        let problems: Vec<Vec<Problem>> = stream::iter(nodes).buffer_unordered(NODES_AT_ONCE).collect().await;
        let problems: Vec<Problem> = problems.into_iter().flatten().collect();
        let maintained = saver.expire_and_check(&volumes, &problems, oldest_kept).await;
        let mut texts: Vec<String> = problems.into_iter().map(|problem| problem.text).collect();
        texts.extend(maintained.err().map(|error| format!("{error:#}")));
        ensure!(
            texts.is_empty(),
            "the store is saved, but the backup of volumes failed:\n\t{}",
            texts.join("\n\t")
        );
        anyhow::Ok(())
    };
    task::exclusively(&saver.client, say, work).await
}

impl Saver<'_> {
    /// All volumes of a Pod are saved between one run of its hooks.
    async fn save_node(&self, volumes: &[Volume]) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut groups: Vec<(Option<Pod>, Vec<&Volume>)> = Vec::new();
        for volume in volumes {
            if volume.state != State::Present {
                problems.push(Problem { text: volume.describe(), volume: None });
                continue;
            }
            let pod = match volume.pods(&self.client).await {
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
        for (pod, volumes) in &groups {
            self.save_group(pod.as_ref(), volumes, &mut problems).await;
        }
        problems
    }

    async fn save_group(&self, pod: Option<&Pod>, volumes: &[&Volume], problems: &mut Vec<Problem>) {
        let prepared = match pod {
            Some(pod) => hooks::run(self.host, pod, hooks::PRE).await,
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
            && let Err(error) = hooks::run(self.host, pod, hooks::POST).await
        {
            problems.push(Problem { text: format!("{error:#}"), volume: None });
        }
    }

    async fn save_volume(&self, volume: &Volume, has_hook: bool) -> anyhow::Result<()> {
        let tags = vec![
            format!("volume={}", volume.name),
            format!("claim={}", volume.label()),
            format!("backup={}", self.backup),
        ];
        let action =
            Action::Save { repository: self.repository.clone(), path: volume.path.clone(), tags, has_hook };
        task::run(&self.client, &volume.node, action).await.map(drop)
    }

    async fn expire_and_check(
        &self,
        volumes: &[Volume],
        problems: &[Problem],
        oldest_kept: Option<&str>,
    ) -> anyhow::Result<()> {
        let existing: Vec<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
        let failed: Vec<&str> = problems.iter().filter_map(|problem| problem.volume.as_deref()).collect();
        self.repository.run(self.host, &["unlock"]).await?;
        let snapshots = self.repository.snapshots(self.host).await?;
        let expired = expired(&snapshots, (self.backup, &failed[..]), oldest_kept, &existing);
        if !expired.is_empty() {
            self.repository.run(self.host, &[&["forget", "--prune"][..], &expired[..]].concat()).await?;
        }
        self.repository.run(self.host, &["check", "--read-data-subset=5%"]).await.map(drop)
    }
}

/// The IDs of this run's failed snapshots, and of those whose backup is deleted. An existing volume always
/// keeps its newest snapshot. `snapshots` are oldest first.
fn expired<'a>(
    snapshots: &'a [Snapshot],
    (this_backup, failed): (&str, &[&str]),
    oldest_kept: Option<&str>,
    existing: &[&str],
) -> Vec<&'a str> {
    let (mut expired, mut seen) = (Vec::new(), Vec::new());
    for snapshot in snapshots.iter().rev() {
        let (Some(volume), Some(backup)) = (snapshot.tag("volume"), snapshot.tag("backup")) else { continue };
        if backup == this_backup && failed.contains(&volume) {
            expired.push(snapshot.id.as_str());
        } else if existing.contains(&volume) && !seen.contains(&volume) {
            seen.push(volume);
        } else if oldest_kept.is_some_and(|oldest| backup < oldest) {
            expired.push(snapshot.id.as_str());
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::NOW;

    #[test]
    fn snapshots_expire_with_their_backup_but_never_the_last_of_a_volume() {
        let snapshot = |id: &str| {
            let (volume, backup) = id.split_once('@').unwrap();
            let tags = vec![format!("volume={volume}"), format!("backup={backup}")];
            Snapshot { id: id.to_owned(), time: NOW, paths: Vec::new(), tags }
        };
        let ids = ["good@1", "failing@1", "deleted@1", "good@2", "deleted@2", "good@3", "failing@3"];
        let mut snapshots = Vec::from(ids.map(snapshot));
        snapshots.push(Snapshot { tags: Vec::new(), ..snapshot("foreign@0") });
        let (run, existing) = (("3", &["failing"][..]), ["good", "failing"]);
        assert_eq!(expired(&snapshots, run, Some("2"), &existing), ["failing@3", "deleted@1", "good@1"]);
        assert_eq!(expired(&snapshots, run, None, &existing), ["failing@3"]);
    }
}
