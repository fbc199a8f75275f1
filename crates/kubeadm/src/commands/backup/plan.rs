//! The plan of a restore, shown before it asks: the backup, what the running cluster loses, and the snapshots.
//!
//! A broken cluster must stay restorable, so a part that cannot be found out is named, and stops nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::archive::Passphrase;
use super::destination::Destination;
use super::identity::{Scanner, StoreId};
use super::objects::{Loss, Objects};
use super::run::REQUEST_TIMEOUT;
use super::verify::UNKNOWN_FORMAT;
use super::volumes::{self, Forgotten, RestorePoint, Selector};
use crate::commands::init;
use crate::host::Host;

const NODES: &str = "core/nodes";
const CLAIMS: &str = "core/persistentvolumeclaims";
const VOLUMES: &str = "core/persistentvolumes";
/// The objects of one resource that a line names. Nodes and claims are all named.
const NAMED: usize = 5;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) struct Plan {
    pub(super) point: RestorePoint,
    /// The revision that is restored, which `--time` or `--revision` may put before the backup's own.
    until: u64,
    pub(super) objects: Objects,
    pub(super) forgotten: Vec<Forgotten>,
}

impl Plan {
    /// Reads the decrypted backup `name`, which is restored up to the revision `until`.
    pub(super) fn read(snapshot: &Path, name: &str, until: u64) -> anyhow::Result<Self> {
        let (mut file, mut scanner, mut part) =
            (File::open(snapshot)?, Scanner::with_objects(until), vec![0; 1 << 16]);
        while let length @ 1.. = file.read(&mut part)? {
            scanner.feed(&part[..length]);
        }
        let ((store, revision), objects) = scanner.finish().zip(scanner.objects).context(UNKNOWN_FORMAT)?;
        Ok(Self {
            point: RestorePoint { name: name.to_owned(), store, revision },
            until,
            objects,
            forgotten: Vec::new(),
        })
    }

    /// Names the backup, and compares it with the cluster of this host, if it `has_cluster`.
    pub(super) async fn show_objects(&mut self, host: &Host, has_cluster: bool, say: &dyn Fn(&str)) {
        let RestorePoint { name, store, revision } = &self.point;
        let (name, cluster) = (name.escape_debug(), store.cluster());
        say(&format!("[plan] The backup {name} is of the cluster {cluster}, at revision {revision}"));
        if self.until != *revision {
            say(&format!("[plan] It is restored as of revision {}", self.until));
        }
        if !has_cluster {
            say(
                "[plan] This host gets the keys that the backup has. A CA or ServiceAccount key that was retired \
                 since is valid again; then repeat: kubeadm certs rotate",
            );
        }
        let compared = match has_cluster {
            true => self.compare(host, say).await.map_err(|error| format!("{error:#}")),
            false => Err("this host has no cluster to compare it with".to_owned()),
        };
        if let Err(reason) = compared {
            say(&format!("[plan] All that is newer is dropped, and cannot be listed: {reason}"));
            say(&format!(
                "[plan] The backup knows the Nodes {}. Any other is not told of a new address; run there: kubeadm \
                 reconfigure --api-server HOST:PORT",
                list(&self.objects.names(NODES).collect::<Vec<_>>(), usize::MAX)
            ));
            say(
                "[plan] Newer volumes stay on their disks; kubeadm restore --list-volumes names them afterwards",
            );
        }
    }

    async fn compare(&mut self, host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let client = init::admin(host)?.with_timeout(REQUEST_TIMEOUT);
        let reachable = tokio::time::timeout(REQUEST_TIMEOUT, StoreId::running(&client)).await;
        let store = reachable.context("the API server does not answer")??;
        let mut scanner = Scanner::with_objects(u64::MAX);
        let reading = client.backup(|part, _| {
            scanner.feed(&part);
            Ok(())
        });
        let read =
            tokio::time::timeout(SNAPSHOT_TIMEOUT, reading).await.context("the store is read too slowly")?;
        read.context("cannot read the running store")?;
        ensure!(scanner.finish().is_some(), "the running store has an unknown format");
        let running = scanner.objects.context("no objects were collected")?;
        let is_same_cluster = store.cluster() == self.point.store.cluster();
        if !is_same_cluster {
            say(&format!(
                "[plan] This host has another cluster, {}, whose volumes stay as they are",
                store.cluster()
            ));
        }
        describe_losses(&running, &self.objects).iter().for_each(|line| say(&format!("[plan] {line}")));
        if is_same_cluster && running.lost_to(&self.objects).iter().any(|(key, _)| key.starts_with(VOLUMES)) {
            let is_in_backup = |name: &str| self.objects.names(VOLUMES).any(|other| other == name);
            match Forgotten::find(host, &client, store, is_in_backup).await {
                Ok(found) => self.forgotten = found,
                Err(error) => {
                    say(&format!("[plan] Newer volumes stay on their disks, outside the trash: {error:#}"))
                }
            }
        }
        self.forgotten.iter().for_each(|volume| say(&format!("[plan] {}", volume.describe())));
        Ok(())
    }

    /// Names the snapshot that each volume of the backup gets if its directory is missing.
    pub(super) async fn show_snapshots(
        &self,
        host: &Host,
        origin: Option<&Destination>,
        passphrase: Option<&Passphrase>,
        say: &dyn Fn(&str),
    ) {
        let names: Vec<&str> = self.objects.names(VOLUMES).collect();
        if names.is_empty() {
            return;
        }
        let snapshots = match origin {
            Some(origin) => volumes::read_snapshots(host, origin, passphrase).await,
            None => Ok(None),
        };
        let snapshots = match snapshots {
            Ok(Some(snapshots)) => snapshots,
            Ok(None) => {
                return say("[plan] Volumes keep their data. No snapshots of them are beside the backup");
            }
            Err(error) => {
                return say(&format!(
                    "[plan] Volumes keep their data. Cannot list their snapshots: {error:#}"
                ));
            }
        };
        say("[plan] Volumes keep their data. For those that are missing, --volumes uses these snapshots:");
        let selector = Selector::after_restore(&snapshots, &self.point);
        for name in names {
            say(&match selector.choose(name, None, None) {
                Ok(chosen) => {
                    let claim = chosen.tag("claim").unwrap_or(name).escape_debug();
                    format!("[plan]   {claim}: {}", selector.explain(chosen))
                }
                Err(error) => format!("[plan]   {}: {error:#}", name.escape_debug()),
            });
        }
    }
}

fn describe_losses(running: &Objects, backup: &Objects) -> Vec<String> {
    let losses = running.lost_to(backup);
    let count =
        |losses: &[(&str, Loss)], wanted: Loss| losses.iter().filter(|(_, loss)| *loss == wanted).count();
    let reverted = count(&losses, Loss::Reverted);
    let mut lines = vec![format!(
        "Objects: {} are dropped, {reverted} return to an earlier state, and {} deleted ones come back",
        losses.len() - reverted,
        count(&backup.lost_to(running), Loss::Dropped) + count(&losses, Loss::Replaced)
    )];
    let mut dropped: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (key, loss) in losses.into_iter().filter(|(_, loss)| *loss != Loss::Reverted) {
        let Some((at, _)) = key.match_indices('/').nth(1) else { continue };
        let (resource, name) = (&key[..at], &key[at + 1..]);
        if (resource, loss) == (VOLUMES, Loss::Replaced) {
            lines.push(format!(
                "  The PersistentVolume {name} was replaced since, as by a move. It returns to its earlier directory"
            ));
        } else {
            dropped.entry(resource).or_default().push(name);
        }
    }
    for (resource, names) in &dropped {
        let limit = if [NODES, CLAIMS].contains(resource) { usize::MAX } else { NAMED };
        lines.push(format!("  Dropped {}: {}", resource.trim_start_matches("core/"), list(names, limit)));
    }
    if dropped.contains_key(NODES) {
        lines.push(
            "  Dropped Nodes register again, without the labels and taints that were added to them"
                .to_owned(),
        );
    }
    lines
}

fn list(names: &[&str], limit: usize) -> String {
    let named: Vec<String> = names.iter().take(limit).map(|name| name.escape_debug().to_string()).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
