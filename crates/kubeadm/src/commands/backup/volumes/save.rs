//! Saves every local volume, checks the repository, and expires old snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use api::types::core::v1::Pod;
use client::Client;
use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use super::expiry::Expiry;
use super::export::EXPORT;
use super::inventory::{self, Inventory, State, Volume};
use super::restic::{Repository, Snapshot};
use super::selection::RestorePoint;
use super::task::{self, Action, Wait};
use super::{hooks, password};
use crate::cluster::backup::{Keys, Schedule};
use crate::commands::backup::catalog::Reader;
use crate::commands::backup::console::Console;
use crate::commands::backup::destination::Destination;
use crate::commands::backup::record::Backup;
use crate::commands::init;
use crate::host::Host;

const DEFAULT_MAX_HOOK_TIMEOUT: Duration = Duration::from_hours(1);
/// Ends a run before the next one of the default schedule.
const DEFAULT_TIMEOUT: Duration = Duration::from_hours(8);
const DEFAULT_CHECK_PERCENT: u8 = 1;
const DAMAGED: &str = "volumes/ failed its check, so no old backup was deleted. If it is damaged, schedule backups \
                       to a new directory, and keep this one";
const LISTING_TIMEOUT: Duration = Duration::from_mins(15);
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
    /// The repository's snapshots before this run.
    earlier: Vec<Snapshot>,
    limits: Limits,
    say: &'a dyn Fn(&str),
}

/// The schedule's limits, with their defaults.
#[derive(Clone, Copy)]
struct Limits {
    max_hook_timeout: Duration,
    timeout: Duration,
    /// When `timeout` has passed; `None` if that is beyond the clock's range.
    deadline: Option<Instant>,
    check_percent: u8,
}

/// A problem of a run. One volume's does not keep the others from being saved.
struct Problem {
    text: String,
    /// The volume that was not saved. This run may have left an incomplete snapshot of it.
    volume: Option<String>,
}

/// Volumes that are saved between one run of a Pod's hooks, or without any.
type Group<'a> = (Option<Pod>, Vec<&'a Volume>);

/// The fingerprints of the exports of volumes, by path.
type Exports = BTreeMap<String, String>;

/// Saves the volumes, then has `rotate` delete old backups, whose snapshots expire. `rotate` gets the number
/// of volumes if all were saved. Unless the repository opens, nothing is deleted: only older backups may hold its
/// password. `skipped` gets the warnings about volumes that backups leave out.
pub(in crate::commands::backup) async fn save(
    run: &VolumeRun<'_>,
    rotate: impl AsyncFnOnce(Option<usize>) -> anyhow::Result<Vec<String>>,
    skipped: &mut Vec<String>,
    console: &Console<'_>,
) -> anyhow::Result<()> {
    let failed = "the store is saved, but no volume, and no old backup was deleted";
    let client = &init::admin(run.host)?.with_timeout(REQUEST_TIMEOUT);
    let limits = Limits::load(client).await.context(failed)?;
    let work = async {
        let opening = Saver::open(run, client, limits, console.say);
        let saver = task::until(limits.deadline, opening).await.context(failed)?;
        let inventory = Inventory::load(client).await.context(failed)?;
        let volumes = inventory::inspect(client, inventory.volumes, Wait::SHORT).await.context(failed)?;
        let (unused, volumes): (Vec<Volume>, Vec<Volume>) =
            volumes.into_iter().partition(|volume| volume.is_unused(&saver.earlier));
        *skipped = inventory.skipped.into_iter().chain(unused.iter().map(Volume::describe_unused)).collect();
        skipped.iter().for_each(|text| (console.warn)(text));
        for volume in volumes.iter().filter(|volume| volume.has_become_empty(&saver.earlier)) {
            (console.warn)(&volume.describe());
        }
        let keyed =
            task::until(limits.deadline, password::ensure_passphrase(run.host, &saver.repository)).await;
        let mut nodes = Vec::new();
        for of_node in volumes.chunk_by(|one, other| one.node == other.node) {
            nodes.push(saver.save_node(of_node));
        }
        let problems: Vec<Vec<Problem>> = stream::iter(nodes).buffer_unordered(NODES_AT_ONCE).collect().await;
        let problems: Vec<Problem> = problems.into_iter().flatten().collect();
        let was_saved =
            |name: &String| saver.earlier.iter().any(|snapshot| snapshot.tag("volume") == Some(name));
        let is_complete = problems.iter().all(|problem| problem.volume.is_none())
            && !inventory.nested.iter().any(was_saved);
        // Maintenance gets time of its own, or a slow hook would keep incomplete snapshots from expiring.
        let deadline = Instant::now().checked_add(limits.timeout.max(DEFAULT_TIMEOUT));
        // A new snapshot shares the files of older ones, so it supersedes them only in a sound repository.
        let (removed, maintained) = match task::until(deadline, saver.check()).await {
            Ok(()) => {
                let removed = rotate(is_complete.then_some(volumes.len())).await;
                let expiring =
                    saver.expire(&inventory.names, &problems, removed.as_deref().unwrap_or_default());
                let maintained = task::until(deadline, expiring).await;
                (removed, maintained)
            }
            Err(error) => (Ok(Vec::new()), Err(error.context(DAMAGED))),
        };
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
    task::exclusively(client, limits.deadline, console.say, work).await
}

/// The tags of a snapshot that is taken for `point`, after the snapshots `earlier`.
pub(super) fn tags(volume: &Volume, point: &RestorePoint, earlier: &[Snapshot]) -> Vec<String> {
    vec![
        format!("volume={}", volume.name),
        format!("claim={}", volume.label()),
        format!("backup={}", point.name),
        format!("cluster={}", point.store.cluster()),
        format!("store={}", String::from(point.store)),
        format!("revision={}", point.revision),
        format!("sequence={}", next_sequence(earlier)),
    ]
}

/// The line about a volume that its node has saved with `tags`. `snapshots` are the control plane's listing.
fn describe_saved(
    volume: &Volume,
    tags: &[String],
    snapshots: &[Snapshot],
    had_export: bool,
) -> anyhow::Result<String> {
    let node = &volume.node;
    let saved = snapshots.iter().rfind(|snapshot| tags.iter().all(|tag| snapshot.tags.contains(tag)));
    let saved = saved.with_context(|| {
        format!("{node} saved it, but not into this control plane's repository; they must mount the same directory")
    })?;
    let remark = if saved.paths.iter().any(|path| path.ends_with(EXPORT)) {
        format!(": only its export, {EXPORT}")
    } else if had_export {
        format!(": all its files, because the pre-hook wrote nothing to {EXPORT}")
    } else if saved.tag("empty").is_some() {
        ": it is empty".to_owned()
    } else {
        String::new()
    };
    Ok(format!("[volumes] Saved {} from {node}{remark}", volume.label()))
}

/// The backups that an operator keeps under names of their own, such as copies of rotated ones. One that cannot
/// be identified may own any snapshot.
async fn named_backups(reader: &Reader<'_>) -> anyhow::Result<Vec<RestorePoint>> {
    let mut points = Vec::new();
    for name in reader.named_backups().await? {
        let record = reader.verify(&name).await.with_context(|| {
            format!("{} may need them; move it away, or put its passphrase back", name.escape_debug())
        })?;
        points.push(RestorePoint { name, store: record.store, revision: record.revision });
    }
    Ok(points)
}

fn next_sequence(snapshots: &[Snapshot]) -> u64 {
    snapshots.last().map_or(0, Snapshot::sequence).saturating_add(1)
}

/// Volumes without hooks wait for none. Then the namespaces take turns, so that the hooks of one cannot use
/// up the run's time.
fn in_turns(groups: Vec<Group<'_>>) -> Vec<Group<'_>> {
    let mut turns: Vec<(usize, Group<'_>)> = Vec::new();
    for group in groups {
        let namespace = |(pod, _): &Group<'_>| pod.as_ref().map(|pod| pod.metadata.namespace.clone());
        let earlier = turns.iter().filter(|(_, other)| namespace(other) == namespace(&group)).count();
        turns.push((earlier, group));
    }
    turns.sort_by_key(|(earlier, (pod, _))| (pod.is_some(), *earlier));
    turns.into_iter().map(|(_, group)| group).collect()
}

impl Limits {
    async fn load(client: &Client) -> anyhow::Result<Self> {
        let given = Schedule::load(client).await?.map(|schedule| schedule.limits).unwrap_or_default();
        let duration = |text: Option<String>, default: Duration| match text {
            Some(text) => {
                api::duration::parse(&text).with_context(|| format!("the schedule's {text:?} is no duration"))
            }
            None => Ok(default),
        };
        let timeout = duration(given.volumes_timeout, DEFAULT_TIMEOUT)?;
        Ok(Self {
            max_hook_timeout: duration(given.max_hook_timeout, DEFAULT_MAX_HOOK_TIMEOUT)?,
            timeout,
            deadline: Instant::now().checked_add(timeout),
            check_percent: given.check_percent.unwrap_or(DEFAULT_CHECK_PERCENT),
        })
    }
}

impl Problem {
    fn of(volume: &Volume, error: &anyhow::Error) -> Self {
        Self { text: format!("{}: {error:#}", volume.label()), volume: Some(volume.name.clone()) }
    }
}

impl<'a> Saver<'a> {
    async fn open(
        run: &'a VolumeRun<'a>,
        client: &'a Client,
        limits: Limits,
        say: &'a dyn Fn(&str),
    ) -> anyhow::Result<Self> {
        let repository = Repository::new(run.destination, &run.keys.restic_password)?;
        repository.create(run.host, run.destination).await?;
        password::ensure_password(run.host, &repository).await?;
        let earlier = repository.snapshots(run.host).await?;
        Ok(Self { run, client, repository, earlier, limits, say })
    }

    /// All volumes of a Pod are saved between one run of its hooks.
    async fn save_node(&self, volumes: &[Volume]) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut groups: Vec<Group<'_>> = Vec::new();
        for volume in volumes {
            if volume.state != State::Present {
                problems.push(Problem { text: volume.describe(), volume: Some(volume.name.clone()) });
                continue;
            }
            let pod = match volume.pods(self.client).await {
                Ok(pods) => pods.into_iter().find(hooks::has_any),
                Err(error) => {
                    problems.push(Problem::of(volume, &error));
                    continue;
                }
            };
            let uid = |pod: Option<&Pod>| pod.and_then(|pod| pod.metadata.uid.clone());
            match groups.iter().position(|(other, _)| uid(other.as_ref()) == uid(pod.as_ref())) {
                Some(index) => groups[index].1.push(volume),
                None => groups.push((pod, vec![volume])),
            }
        }
        for (pod, volumes) in &in_turns(groups) {
            self.save_group(pod.as_ref(), volumes, &mut problems).await;
        }
        problems
    }

    async fn save_group(&self, pod: Option<&Pod>, volumes: &[&Volume], problems: &mut Vec<Problem>) {
        let Limits { max_hook_timeout, deadline, .. } = self.limits;
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            let error = anyhow!(task::TOO_LATE);
            return problems.extend(volumes.iter().map(|volume| Problem::of(volume, &error)));
        }
        let prepared = task::until(deadline, self.prepare(pod, volumes)).await;
        let mut copied = Vec::new();
        for volume in volumes {
            match &prepared {
                Ok(exports) => match self.save_volume(volume, exports.as_ref()).await {
                    Ok(()) => copied.push(*volume),
                    Err(error) => problems.push(Problem::of(volume, &error)),
                },
                Err(error) => problems.push(Problem::of(volume, error)),
            }
        }
        // Also after a failure or the deadline: the pre-hook may hold a lock.
        if let Some(pod) = pod
            && let Err(error) = hooks::run(self.run.host, pod, hooks::POST, max_hook_timeout).await
        {
            problems.push(Problem { text: format!("{error:#}"), volume: None });
        }
        if copied.is_empty() {
            return;
        }
        // A node's word is not enough: it may mount another repository at the same path.
        let listed = tokio::time::timeout(LISTING_TIMEOUT, self.repository.snapshots(self.run.host)).await;
        let listed = listed.context("cannot list the snapshots in time").and_then(|listed| listed);
        let exports = prepared.ok().flatten().unwrap_or_default();
        for volume in copied {
            let described = listed.as_ref().map_err(|error| anyhow!("{error:#}")).and_then(|snapshots| {
                let tags = tags(volume, &self.point(), &self.earlier);
                describe_saved(volume, &tags, snapshots, exports.contains_key(&volume.path))
            });
            match described {
                Ok(text) => (self.say)(&text),
                Err(error) => problems.push(Problem::of(volume, &error)),
            }
        }
    }

    /// Runs the Pod's pre-hook. Returns the exports that were there before it; `None` without such a hook.
    async fn prepare(&self, pod: Option<&Pod>, volumes: &[&Volume]) -> anyhow::Result<Option<Exports>> {
        let Some((pod, first)) = pod.zip(volumes.first()) else { return Ok(None) };
        let paths = volumes.iter().map(|volume| volume.path.clone()).collect();
        let action = Action::FindMissing { paths, reads_exports: true };
        let wait = Wait { deadline: self.limits.deadline, ..Wait::LONG };
        let exports = task::run(self.client, &first.node, action, wait).await?.exports;
        Ok(hooks::run(self.run.host, pod, hooks::PRE, self.limits.max_hook_timeout).await?.then_some(exports))
    }

    fn point(&self) -> RestorePoint {
        let Backup { name, record } = self.run.backup;
        RestorePoint { name: name.clone(), store: record.store, revision: record.revision }
    }

    async fn save_volume(&self, volume: &Volume, exports: Option<&Exports>) -> anyhow::Result<()> {
        let (path, tags) = (volume.path.clone(), tags(volume, &self.point(), &self.earlier));
        let (has_hook, old_export) = (exports.is_some(), exports.and_then(|all| all.get(&path).cloned()));
        let action = Action::Save { repository: self.repository.clone(), path, tags, has_hook, old_export };
        let wait = Wait { deadline: self.limits.deadline, ..Wait::LONG };
        task::run(self.client, &volume.node, action, wait).await.map(drop)
    }

    async fn expire(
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
            sequence: next_sequence(&self.earlier),
            failed: &failed,
            existing,
            removed,
            present: &present,
            named: &[],
            keep,
        };
        let snapshots = self.repository.snapshots(host).await?;
        let mut expired = expiry.select(&snapshots);
        if !expired.is_empty() {
            expired = match named_backups(&Reader::new(host, destination, None)).await {
                Ok(named) => Expiry { named: &named, ..expiry }.select(&snapshots),
                Err(error) => {
                    (self.say)(&format!("\t[WARNING Volumes]: no old snapshot expires: {error:#}"));
                    // Only this run's incomplete snapshots, which no other backup can own.
                    Expiry { removed: &[], keep: None, ..expiry }.select(&snapshots)
                }
            };
        }
        if !expired.is_empty() {
            self.repository.run(host, &[&["forget", "--prune"][..], &expired[..]].concat()).await?;
        }
        Ok(())
    }

    async fn check(&self) -> anyhow::Result<()> {
        let host = self.run.host;
        self.repository.run(host, &["unlock"]).await?;
        let subset = format!("--read-data-subset={}%", self.limits.check_percent);
        let arguments = if self.limits.check_percent == 0 { &["check"][..] } else { &["check", &subset] };
        self.repository.run(host, arguments).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_take_turns_after_the_volumes_without_hooks() {
        let group = |namespace: Option<&str>| {
            let mut pod = Pod::default();
            pod.metadata.namespace = namespace.map(str::to_owned);
            (namespace.map(|_| pod), Vec::new())
        };
        let ordered = in_turns([Some("a"), Some("a"), Some("a"), None, Some("b")].map(group).into());
        let namespaces = ordered.into_iter().map(|(pod, _)| pod.and_then(|pod| pod.metadata.namespace));
        assert_eq!(namespaces.map(Option::unwrap_or_default).collect::<Vec<_>>(), ["", "a", "b", "a", "a"]);
    }

    #[test]
    fn a_volume_is_saved_only_if_the_control_plane_sees_its_snapshot() {
        let (volume, tags) = (Volume::fixture(State::Present), ["volume=a", "sequence=2"].map(str::to_owned));
        let snapshots = ["volume=a sequence=1", "volume=b sequence=2", "volume=a sequence=2"]
            .map(|tags| Snapshot::fixture("id", tags));
        assert!(describe_saved(&volume, &tags, &snapshots[..2], false).is_err());
        assert!(describe_saved(&volume, &tags, &snapshots, true).unwrap().contains("wrote nothing"));
    }

    #[tokio::test]
    async fn a_kept_copy_that_cannot_be_read_is_not_taken_for_absent() {
        use crate::commands::backup::{S3Options, location::Location};
        let root = tempfile::tempdir().unwrap();
        let (host, at) = (crate::fixtures::host(root.path()), |name: &str| root.path().join(name));
        let destination =
            Destination::open(Location::Local(root.path().to_owned()), &S3Options::default(), None).unwrap();
        let reader = Reader::new(&host, &destination, None);
        std::fs::create_dir(at("volumes")).unwrap();
        std::fs::write(at("notes"), "no backup").unwrap();
        std::fs::write(at("kept"), crate::fixtures::released_backup("0.2.0")).unwrap();
        assert_eq!(named_backups(&reader).await.unwrap().len(), 1);
        std::fs::write(at("encrypted"), "CORTNBK1").unwrap();
        assert!(named_backups(&reader).await.is_err());
        std::fs::remove_file(at("encrypted")).unwrap();
        std::os::unix::fs::symlink(at("unmounted/copy"), at("link")).unwrap();
        assert!(named_backups(&reader).await.is_err());
    }
}
