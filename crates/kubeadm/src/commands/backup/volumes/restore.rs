//! Lists the volumes that are missing, and brings them back. It never overwrites a file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::types::core::v1::{Node, Pod};
use client::Client;

use super::inventory::{self, Inventory, State, Volume};
use super::restic::{self, Repository, Snapshot};
use super::selection::{RestorePoint, Selector};
use super::task::{self, Action, Wait};
use super::{password, relocate, save, strays};
use crate::cluster::backup::{Keys, Schedule};
use crate::commands::backup::destination::Destination;
use crate::commands::backup::identity::StoreId;
use crate::commands::backup::location::Location;
use crate::commands::backup::s3_options::S3Options;
use crate::commands::init;
use crate::host::Host;

/// Takes the place of a backup's name in the snapshot that a move takes.
const MOVE: &str = "move";
/// The `--snapshot` that restores nothing, and takes the directory that the new node has.
const NO_SNAPSHOT: &str = "none";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The volume flags of `kubeadm restore`.
#[derive(Clone, Debug, Default)]
pub struct VolumeOptions {
    /// Whether missing volumes are restored, and not only listed.
    pub restores: bool,
    /// `NAMESPACE/NAME` of the claims to consider; empty for all.
    pub claims: Vec<String>,
    /// The Node for the named claims, or else for the volumes of deleted Nodes.
    pub node: Option<String>,
    /// The start of a snapshot's ID; by default the newest, or that of the restored backup's run.
    pub snapshot: Option<String>,
    /// The directory or `s3://` prefix of the backups.
    pub directory: Option<PathBuf>,
}

struct Restorer<'a> {
    host: &'a Host,
    client: &'a Client,
    options: &'a VolumeOptions,
    repository: Repository,
    snapshots: Vec<Snapshot>,
    store: StoreId,
    /// The backup that the store was restored from.
    restored: Option<RestorePoint>,
    /// The Node that [`VolumeOptions::node`] names.
    new_node: Option<Node>,
    say: &'a dyn Fn(&str),
}

/// `origin` is the destination that the store was just restored from.
pub(in crate::commands::backup) async fn restore(
    host: &Host,
    options: &VolumeOptions,
    s3: &S3Options,
    origin: Option<Destination>,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let client = init::admin(host).context("volumes are restored as root on a control plane")?;
    let client = &client.with_timeout(REQUEST_TIMEOUT);
    // Without an API server this fails, where the Lease would be awaited for ever.
    relocate::pending(client).await?;
    let work = async {
        for record in relocate::pending(client).await? {
            relocate::finish(client, &record).await.context("cannot finish an interrupted move")?;
        }
        let volumes = select(client, options, say).await?;
        let total = volumes.len();
        let (wanted, others): (Vec<Volume>, Vec<Volume>) =
            volumes.into_iter().partition(|volume| needs_work(volume, options));
        for volume in others.iter().filter(|volume| volume.is_empty) {
            say(&format!("\t[WARNING Volumes]: {}", volume.describe()));
        }
        if wanted.is_empty() {
            say(&format!("[volumes] No local volume is missing ({total} checked)"));
            return anyhow::Ok(());
        }
        if !options.restores {
            wanted.iter().for_each(|volume| say(&format!("[volumes] {}", volume.describe())));
            say(
                "[volumes] The Pods of a missing volume wait. Mount its disk, or run: kubeadm restore --volumes",
            );
            return Ok(());
        }
        if options.snapshot.as_deref() == Some(NO_SNAPSHOT) {
            for volume in &wanted {
                adopt(client, volume, options, say).await.with_context(|| volume.label())?;
            }
            return Ok(());
        }
        let repository = find_repository(host, client, options, s3, origin).await?;
        password::ensure_password(host, &repository).await?;
        let new_node = match &options.node {
            Some(name) => Some(client.get::<Node>("", name).await.context("--to-node")?),
            None => None,
        };
        let snapshots = repository.snapshots(host).await?;
        let store = StoreId::running(client).await?;
        let restored = RestorePoint::load(client, store).await?;
        let restorer =
            Restorer { host, client, options, repository, snapshots, store, restored, new_node, say };
        restorer.restore_all(&wanted).await
    };
    task::exclusively(client, None, say, work).await
}

/// Names the directories of local-path volumes that belong to no PersistentVolume.
pub(in crate::commands::backup) async fn list_strays(host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let client = &init::admin(host)?.with_timeout(REQUEST_TIMEOUT);
    task::exclusively(client, None, say, strays::list(client, say)).await
}

async fn select(client: &Client, options: &VolumeOptions, say: &dyn Fn(&str)) -> anyhow::Result<Vec<Volume>> {
    let Inventory { mut volumes, opted_out, skipped, .. } = Inventory::load(client).await?;
    if options.claims.is_empty() {
        skipped.iter().for_each(|text| say(&format!("\t[WARNING Volumes]: not checked, because {text}")));
    } else {
        volumes.extend(opted_out);
    }
    for claim in &options.claims {
        let is_known = volumes.iter().any(|volume| volume.label() == *claim);
        if let Some(reason) =
            skipped.iter().find(|text| !is_known && text.contains(&format!(" of {claim}: ")))
        {
            anyhow::bail!("--claim {claim}: {reason}");
        }
        ensure!(is_known, "--claim {claim} is not the NAMESPACE/NAME of a claim with a local volume");
    }
    volumes.retain(|volume| options.claims.is_empty() || options.claims.contains(&volume.label()));
    inventory::inspect(client, volumes, if options.restores { Wait::LONG } else { Wait::SHORT }).await
}

fn needs_work(volume: &Volume, options: &VolumeOptions) -> bool {
    let is_wanted_elsewhere = options.node.as_ref().is_some_and(|node| *node != volume.node);
    volume.state != State::Present
        || needs_refill(volume, options)
        || (is_wanted_elsewhere || options.snapshot.is_some()) && !options.claims.is_empty()
}

/// A workload may have emptied its volume on purpose, so only `--claim` or an unfinished restore fills it.
fn needs_refill(volume: &Volume, options: &VolumeOptions) -> bool {
    let is_wanted = if options.claims.is_empty() {
        matches!(volume.state, State::Interrupted(_))
    } else {
        options.node.as_ref().is_none_or(|node| *node == volume.node)
    };
    volume.is_empty && is_wanted
}

/// Ties a volume to a node that has its directory already, as one does that joined again under another name.
async fn adopt(
    client: &Client,
    volume: &Volume,
    options: &VolumeOptions,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let name = target_node(volume, options)?;
    ensure!(options.node.is_some(), "--snapshot {NO_SNAPSHOT} needs --to-node");
    let node = client.get::<Node>("", name).await.context("--to-node")?;
    let action = Action::FindMissing { paths: vec![volume.path.clone()], reads_exports: false };
    ensure!(
        task::run(client, name, action, Wait::LONG).await?.missing.is_empty(),
        "{name} has no {}",
        volume.path
    );
    relocate::relocate(client, &volume.name, &node).await?;
    say(&format!("[volumes] {} now uses {} on {name} as it is", volume.label(), volume.path));
    Ok(())
}

/// The repository of `--dir`, else the one beside the restored backup, else the schedule's.
async fn find_repository(
    host: &Host,
    client: &Client,
    options: &VolumeOptions,
    s3: &S3Options,
    origin: Option<Destination>,
) -> anyhow::Result<Repository> {
    let keys = Keys::load(client).await?.unwrap_or_else(|| Keys::generate(host));
    if let Some(origin) = origin.filter(|_| options.directory.is_none())
        && restic::exists(&origin).await?
    {
        return Repository::new(&origin, &keys.restic_password);
    }
    let location = match &options.directory {
        Some(directory) => Location::parse(directory)?,
        None => {
            let schedule =
                Schedule::load(client).await?.context("the cluster has no schedule; give --dir")?;
            Location::parse(Path::new(&schedule.destination))?
        }
    };
    let destination = Destination::open(location, s3, keys.s3.as_ref())?;
    ensure!(restic::exists(&destination).await?, "{} holds no backup of volumes", destination.location);
    Repository::new(&destination, &keys.restic_password)
}

impl Restorer<'_> {
    async fn restore_all(&self, volumes: &[Volume]) -> anyhow::Result<()> {
        let mut problems = Vec::new();
        for volume in volumes {
            if let Err(error) = self.restore_one(volume).await {
                problems.push(format!("{}: {error:#}", volume.label()));
            }
        }
        ensure!(problems.is_empty(), "not all volumes were restored:\n\t{}", problems.join("\n\t"));
        Ok(())
    }

    async fn restore_one(&self, volume: &Volume) -> anyhow::Result<()> {
        if volume.is_unused(&self.snapshots) && self.options.claims.is_empty() {
            (self.say)(&format!("\t[WARNING Volumes]: not restored, because {}", volume.describe_unused()));
            return Ok(());
        }
        if needs_refill(volume, self.options) {
            return self.refill(volume).await;
        }
        let (node, label) = (target_node(volume, self.options)?, volume.label());
        if volume.state == State::Present {
            self.copy(volume, node).await?;
            self.set_aside(volume).await;
        } else {
            let selector = Selector::new(&self.snapshots, self.store, self.restored.as_ref());
            let snapshot = selector.choose(&volume.name, Some(&label), self.options.snapshot.as_deref())?;
            (self.say)(&match self.place(volume, node, snapshot).await? {
                true => format!("[volumes] Restored {label} on {node} from {}", selector.explain(snapshot)),
                false if node != volume.node => bail!(
                    "{node} has {} already. If that is the volume's disk, it is newer than any snapshot; to use it, give \
                     --claim {label} --snapshot {NO_SNAPSHOT}. If it is out of date or empty, rename it there, and run \
                     this again",
                    volume.path
                ),
                false if volume.state == State::Missing => bail!(
                    "{} has appeared on {node} meanwhile, and nothing was restored; check what it holds",
                    volume.path
                ),
                false => format!("[volumes] {node} has the directory of {label} already; it stays as it is"),
            });
        }
        let stays = volume.state == State::Missing && node == volume.node;
        if let Some(new_node) = self.new_node.as_ref().filter(|_| !stays) {
            relocate::relocate(self.client, &volume.name, new_node).await?;
            (self.say)(&format!("[volumes] Moved {label} from {} to {node}", volume.node));
        }
        Ok(())
    }

    /// Restores into an empty directory. Backups may have saved it in that state since it lost its data.
    async fn refill(&self, volume: &Volume) -> anyhow::Result<()> {
        let (label, mut snapshots) = (volume.label(), self.snapshots.clone());
        snapshots.retain(|snapshot| snapshot.tag("empty").is_none());
        let selector = Selector::new(&snapshots, self.store, self.restored.as_ref());
        let chosen = selector.choose(&volume.name, Some(&label), self.options.snapshot.as_deref());
        let snapshot = chosen.context("it is empty, and only snapshots with data count")?;
        self.require_no_pods(volume).await?;
        let (repository, path) = (self.repository.clone(), volume.path.clone());
        let action = Action::Refill { repository, path, snapshot: snapshot.clone() };
        task::run(self.client, &volume.node, action, Wait::LONG).await?;
        (self.say)(&format!(
            "[volumes] Restored {label} on {} from {}",
            volume.node,
            selector.explain(snapshot)
        ));
        Ok(())
    }

    /// Saves a volume that its node still has, and restores that snapshot on `node`.
    async fn copy(&self, volume: &Volume, node: &str) -> anyhow::Result<()> {
        self.require_no_pods(volume).await?;
        let revision = Inventory::load(self.client).await?.revision;
        let point = RestorePoint { name: MOVE.to_owned(), store: self.store, revision };
        let tags = save::tags(volume, &point, &self.repository.snapshots(self.host).await?);
        let (repository, path) = (self.repository.clone(), volume.path.clone());
        let action = Action::Save { repository, path, tags: tags.clone(), has_hook: false, old_export: None };
        task::run(self.client, &volume.node, action, Wait::LONG).await?;
        (self.say)(&format!("[volumes] Saved {} from {}", volume.label(), volume.node));
        let snapshots = self.repository.snapshots(self.host).await?;
        let saved = snapshots.iter().rfind(|snapshot| tags.iter().all(|tag| snapshot.tags.contains(tag)));
        let saved = saved.context("the repository lacks the new snapshot")?;
        ensure!(
            !has_lost_its_data(saved, &snapshots),
            "{} on {} is empty, but an earlier snapshot has data. Mount its disk; or rename the directory, and give \
             --snapshot; or, if it is meant to be empty, create a file in it",
            volume.path,
            volume.node
        );
        ensure!(
            self.place(volume, node, saved).await?,
            "{node} has {} already, which may be out of date; rename or delete it there",
            volume.path
        );
        self.require_no_pods(volume).await.context("a Pod started during the move, so the volume stays")
    }

    /// Under its own name, the old copy would count as the volume after a rollback or a move back.
    async fn set_aside(&self, volume: &Volume) {
        let Volume { node, path, .. } = volume;
        let renaming = async {
            if let Some(other) = volume.sharer(self.client).await? {
                bail!("the volume {other} also uses {path} on {node}, so it was not renamed");
            }
            task::run(self.client, node, Action::SetAside { path: path.clone() }, Wait::LONG).await
        };
        (self.say)(&match renaming.await {
            Ok(outcome) => {
                format!("[volumes] {node} keeps the old copy as {}", outcome.found.concat().escape_debug())
            }
            // A mount point cannot be renamed.
            Err(error) => {
                format!("\t[WARNING Volumes]: {error:#}. That copy of {} is out of date", volume.label())
            }
        });
    }

    async fn require_no_pods(&self, volume: &Volume) -> anyhow::Result<()> {
        let pods = volume.pods(self.client).await?;
        let names: Vec<&str> =
            pods.iter().filter(|pod| may_write(pod)).filter_map(|pod| pod.metadata.name.as_deref()).collect();
        ensure!(names.is_empty(), "its Pods may write to it; stop them first: {}", names.join(", "));
        Ok(())
    }

    /// Returns false if `node` has the directory already.
    async fn place(&self, volume: &Volume, node: &str, snapshot: &Snapshot) -> anyhow::Result<bool> {
        let (repository, path) = (self.repository.clone(), volume.path.clone());
        let action = Action::Restore { repository, path, snapshot: snapshot.clone() };
        Ok(!task::run(self.client, node, action, Wait::LONG).await?.missing.is_empty())
    }
}

/// An empty directory may be the mount point of a disk that `/etc/fstab` does not name.
fn has_lost_its_data(saved: &Snapshot, snapshots: &[Snapshot]) -> bool {
    let has_data = |snapshot: &Snapshot| snapshot.tag("empty").is_none();
    !has_data(saved)
        && snapshots.iter().any(|other| other.tag("volume") == saved.tag("volume") && has_data(other))
}

fn may_write(pod: &Pod) -> bool {
    let is_scheduled =
        pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).is_some_and(|name| !name.is_empty());
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    is_scheduled && !matches!(phase, Some("Succeeded" | "Failed"))
}

/// A volume never leaves a node that does not answer: two copies could take writes.
fn target_node<'a>(volume: &'a Volume, options: &'a VolumeOptions) -> anyhow::Result<&'a str> {
    let (old, new) = (volume.node.as_str(), options.node.as_deref());
    match &volume.state {
        State::Missing => Ok(new.filter(|_| !options.claims.is_empty()).unwrap_or(old)),
        State::Interrupted(_) => bail!("{}", volume.describe()),
        State::NodeDeleted => new.with_context(|| {
            format!("its Node {old} was deleted; join a host of that name, or give --to-node")
        }),
        State::Unknown(reason) => bail!(
            "{reason}. If the host runs and stays NotReady, run there: kubeadm reconfigure --api-server HOST:PORT. \
             Only if it is lost for good: kubectl delete node {old}"
        ),
        State::Present => new.filter(|_| options.snapshot.is_none()).with_context(|| {
            format!("{old} still has {}; stop its Pods and rename that directory first", volume.path)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_moves_only_when_its_node_answers_or_was_deleted() {
        let target = |state: State, claims: &[&str], node: Option<&str>| {
            let volume = Volume::fixture(state);
            let options = VolumeOptions {
                claims: claims.iter().map(|&claim| claim.to_owned()).collect(),
                node: node.map(str::to_owned),
                ..VolumeOptions::default()
            };
            match needs_work(&volume, &options) {
                true => target_node(&volume, &options).unwrap_or("refused").to_owned(),
                false => "untouched".to_owned(),
            }
        };
        let (new, db) = (Some("new"), &["shop/db"][..]);
        assert_eq!(target(State::Missing, &[], new), "old");
        assert_eq!(target(State::Missing, db, new), "new");
        assert_eq!(target(State::NodeDeleted, &[], new), "new");
        assert_eq!(target(State::NodeDeleted, &[], None), "refused");
        assert_eq!(target(State::Unknown(String::new()), db, new), "refused");
        assert_eq!(target(State::Present, db, new), "new");
        assert_eq!(target(State::Present, db, Some("old")), "untouched");
        assert_eq!(target(State::Present, &[], new), "untouched");
    }

    #[test]
    fn a_snapshot_of_a_present_volume_is_refused() {
        let volume = Volume::fixture(State::Present);
        for node in [None, Some("new".to_owned())] {
            let (claims, snapshot) = (vec!["shop/db".to_owned()], Some("ab".to_owned()));
            let options = VolumeOptions { claims, node, snapshot, ..VolumeOptions::default() };
            assert!(needs_work(&volume, &options) && target_node(&volume, &options).is_err());
        }
    }

    #[test]
    fn a_volume_that_has_become_empty_does_not_move() {
        let snapshots = ["volume=a", "volume=a empty=true", "volume=b empty=true"]
            .map(|tags| Snapshot::fixture("id", tags));
        assert_eq!(
            snapshots.each_ref().map(|saved| has_lost_its_data(saved, &snapshots)),
            [false, true, false]
        );
    }

    #[test]
    fn an_empty_volume_is_filled_only_on_request_or_to_finish_a_restore() {
        let interrupted = || State::Interrupted(String::new());
        for (state, is_empty, is_named, expected) in [
            (State::Present, true, true, true),
            (State::Present, true, false, false),
            (State::Present, false, true, false),
            (interrupted(), true, false, true),
            (interrupted(), false, true, false),
        ] {
            let volume = Volume { is_empty, ..Volume::fixture(state) };
            let claims = Vec::from_iter(is_named.then(|| volume.label()));
            let options = VolumeOptions { claims, ..VolumeOptions::default() };
            assert_eq!(needs_refill(&volume, &options), expected, "{volume:?}");
        }
        assert!(target_node(&Volume::fixture(interrupted()), &VolumeOptions::default()).is_err());
    }
}
