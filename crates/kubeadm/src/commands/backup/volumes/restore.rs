//! Lists the volumes that are missing, and brings them back. It never overwrites a directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::types::core::v1::Node;
use client::Client;

use super::inventory::{self, Inventory, State, Volume};
use super::restic::{self, Repository, Snapshot};
use super::task::{self, Action};
use super::{password, relocate};
use crate::cluster::backup::{Keys, Schedule};
use crate::commands::backup::destination::Destination;
use crate::commands::backup::identity::StoreId;
use crate::commands::backup::location::Location;
use crate::commands::backup::s3_options::S3Options;
use crate::commands::init;
use crate::host::Host;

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
    /// The start of a snapshot's ID; by default each volume's newest is used.
    pub snapshot: Option<String>,
    /// The directory or `s3://` prefix of the backups.
    pub directory: Option<PathBuf>,
}

struct Restorer<'a> {
    client: &'a Client,
    options: &'a VolumeOptions,
    repository: Repository,
    snapshots: Vec<Snapshot>,
    /// The ID of this cluster.
    cluster: String,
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
        let wanted: Vec<Volume> = volumes.into_iter().filter(|volume| needs_work(volume, options)).collect();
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
        let repository = find_repository(host, client, options, s3, origin).await?;
        password::ensure_password(host, &repository).await?;
        let new_node = match &options.node {
            Some(name) => Some(client.get::<Node>("", name).await.context("--to-node")?),
            None => None,
        };
        let snapshots = repository.snapshots(host).await?;
        let store = client.store_report().await.context("cannot read this cluster's ID")?.cluster.id;
        let cluster = StoreId(store).cluster().to_string();
        Restorer { client, options, repository, snapshots, cluster, new_node, say }.restore_all(&wanted).await
    };
    task::exclusively(client, say, work).await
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
        ensure!(is_known, "--claim {claim} is not the NAMESPACE/NAME of a claim with a local volume");
    }
    volumes.retain(|volume| options.claims.is_empty() || options.claims.contains(&volume.label()));
    inventory::inspect(client, volumes).await
}

fn needs_work(volume: &Volume, options: &VolumeOptions) -> bool {
    let is_wanted_elsewhere = options.node.as_ref().is_some_and(|node| *node != volume.node);
    volume.state != State::Present
        || (is_wanted_elsewhere || options.snapshot.is_some()) && !options.claims.is_empty()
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
        let node = target_node(volume, self.options)?;
        let snapshot = choose(&self.snapshots, volume, &self.cluster, self.options.snapshot.as_deref())?;
        let (label, path) = (volume.label(), volume.path.clone());
        let action =
            Action::Restore { repository: self.repository.clone(), path, snapshot: snapshot.clone() };
        if task::run(self.client, node, action).await?.is_empty() {
            (self.say)(&format!("[volumes] {node} has the directory of {label} already; it stays as it is"));
        } else {
            (self.say)(&format!("[volumes] Restored {label} on {node} from {}", describe(snapshot)));
        }
        let stays = volume.state == State::Missing && node == volume.node;
        if let Some(new_node) = self.new_node.as_ref().filter(|_| !stays) {
            relocate::relocate(self.client, &volume.name, new_node).await?;
            (self.say)(&format!("[volumes] Moved {label} from {} to {node}", volume.node));
        }
        Ok(())
    }
}

/// A volume moves only if its node is known not to have it: otherwise two copies could take writes.
fn target_node<'a>(volume: &'a Volume, options: &'a VolumeOptions) -> anyhow::Result<&'a str> {
    let (old, new) = (volume.node.as_str(), options.node.as_deref());
    match &volume.state {
        State::Missing => Ok(new.filter(|_| !options.claims.is_empty()).unwrap_or(old)),
        State::NodeDeleted => new.with_context(|| {
            format!("its Node {old} was deleted; join a host of that name, or give --to-node")
        }),
        State::Unknown(reason) => bail!("{reason}. If the host is lost: kubectl delete node {old}"),
        State::Present => {
            bail!("{old} still has {}; stop its Pods and rename that directory first", volume.path)
        }
    }
}

/// `snapshots` are oldest first. A hand-made volume's name may have served another claim or another cluster, so
/// their snapshots need an `id`. Only a copy of a cluster, which has none of its own, gets the original's.
fn choose<'a>(
    snapshots: &'a [Snapshot],
    volume: &Volume,
    cluster: &str,
    id: Option<&str>,
) -> anyhow::Result<&'a Snapshot> {
    let own: Vec<&Snapshot> =
        snapshots.iter().filter(|snapshot| snapshot.tag("volume") == Some(volume.name.as_str())).collect();
    ensure!(!own.is_empty(), "the volume has no snapshot");
    let (claim, has_own) =
        (volume.label(), snapshots.iter().any(|snapshot| snapshot.tag("cluster") == Some(cluster)));
    let is_wanted = |snapshot: &&Snapshot| match id {
        Some(id) => snapshot.id.starts_with(id),
        None => {
            snapshot.tag("claim") == Some(claim.as_str())
                && (!has_own || snapshot.tag("cluster").is_none_or(|tag| tag == cluster))
        }
    };
    let found = own.iter().copied().rfind(is_wanted);
    // During an upgrade, a control plane of an earlier release takes snapshots without a sequence.
    let unordered = own.iter().copied().filter(is_wanted).rfind(|snapshot| snapshot.sequence() == 0);
    if let Some((found, unordered)) = found.zip(unordered) {
        ensure!(
            unordered.time <= found.time,
            "it is unclear whether {} or {} is the newest; give --claim and --snapshot",
            describe(found),
            describe(unordered)
        );
    }
    found.with_context(|| {
        let known: Vec<String> = own.iter().map(|snapshot| describe(snapshot)).collect();
        let wanted = if id.is_some() { "such snapshot" } else { "snapshot of this claim and cluster" };
        format!("the volume has no {wanted}, only {}", known.join(", "))
    })
}

fn describe(snapshot: &Snapshot) -> String {
    format!("snapshot {:.8} of {:.0}", snapshot.id, snapshot.time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_moves_only_when_its_node_cannot_have_it() {
        let target = |state: State, claims: &[&str], node: Option<&str>| {
            let [name, namespace, claim, path, old] =
                ["pvc-1", "shop", "db", "/pvc-1", "old"].map(str::to_owned);
            let volume = Volume { name, namespace, claim, path, node: old, state };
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
        assert_eq!(target(State::Present, db, new), "refused");
        assert_eq!(target(State::Present, db, Some("old")), "untouched");
        assert_eq!(target(State::Present, &[], new), "untouched");
    }

    #[test]
    fn a_reused_name_does_not_get_the_data_of_another_claim_or_cluster() {
        let [name, namespace, claim, path, node] = ["disk", "shop", "db", "/disk", "one"].map(str::to_owned);
        let volume = Volume { name, namespace, claim, path, node, state: State::Missing };
        let snapshots = [("a", "shop/db", "own"), ("b", "shop/db", "other"), ("c", "blog/db", "own")];
        let snapshots = snapshots.map(|(id, claim, cluster)| {
            let tags = vec!["volume=disk".to_owned(), format!("claim={claim}"), format!("cluster={cluster}")];
            Snapshot { id: id.to_owned(), time: crate::fixtures::NOW, paths: Vec::new(), tags }
        });
        assert_eq!(choose(&snapshots, &volume, "own", None).unwrap().id, "a");
        assert_eq!(choose(&snapshots, &volume, "own", Some("c")).unwrap().id, "c");
        assert_eq!(choose(&snapshots[..1], &volume, "copy", None).unwrap().id, "a");
        assert!(choose(&snapshots[1..], &volume, "own", None).is_err());
    }

    #[test]
    fn a_snapshot_of_a_present_volume_is_refused() {
        let [name, namespace, claim, path, node] =
            ["pvc-1", "shop", "db", "/pvc-1", "old"].map(str::to_owned);
        let volume = Volume { name, namespace, claim, path, node, state: State::Present };
        let options = VolumeOptions {
            claims: vec!["shop/db".to_owned()],
            snapshot: Some("ab".to_owned()),
            ..VolumeOptions::default()
        };
        assert!(needs_work(&volume, &options) && target_node(&volume, &options).is_err());
    }
}
