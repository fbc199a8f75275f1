//! Volumes that were created after a backup, and that its restore would leave on their disks without a trace.
//!
//! They are noted on the host before the store is replaced, so that an interrupted restore does not lose them.
//! Afterwards each gets an entry in the volume trash. Where that is not proven right, its PersistentVolume is
//! created again instead, which moves nothing.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use api::Reason;
use api::metav1::ObjectMeta;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use client::{Client, ListOptions};
use component_rules::local_path;
use component_rules::volume_trash::{self, Entry, RESTORE_FROM};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::inventory;
use crate::cluster::backup::{decode, encode};
use crate::cluster::extra_args::KEEP_VOLUMES;
use crate::commands::backup::identity::StoreId;
use crate::host::Host;
use crate::host::installation::Installation;
use crate::os::files;

/// A PersistentVolume that the running cluster has and the backup lacks.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::commands::backup) struct Forgotten {
    /// The store that had it.
    store: StoreId,
    volume: PersistentVolume,
    /// The Node that has its directory, if the deletion of its claim would put it into the trash there.
    trash_node: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
struct Notes {
    volumes: Vec<Forgotten>,
}

/// The restored cluster's objects that concern a forgotten volume.
struct Observed<'a> {
    volumes: &'a [PersistentVolume],
    /// The UID of the claim with the name that the volume is bound to.
    claim_uid: Option<String>,
    has_trash_entry: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Disposal<'a> {
    /// The cluster has a PersistentVolume of that name.
    Known,
    /// The backup has its claim, which was waiting for it.
    Rebind,
    Trash {
        node: &'a str,
    },
    Retain,
}

impl Forgotten {
    /// The claimed volumes of the running cluster that `is_in_backup` does not know by name.
    pub(in crate::commands::backup) async fn find(
        host: &Host,
        client: &Client,
        store: StoreId,
        is_in_backup: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Vec<Self>> {
        let (all, has_trash) = (ListOptions::default(), !trash_retention(host)?.is_zero());
        let nodes = client.list::<Node>(&all).await.context("cannot list the Nodes")?.items;
        let volumes =
            client.list::<PersistentVolume>(&all).await.context("cannot list the PersistentVolumes")?;
        let mut found = Vec::new();
        for volume in volumes.items {
            let trash_node = trash_node(&volume, &nodes).filter(|_| has_trash);
            found.push(Self { store, volume, trash_node });
        }
        found.retain(|one| {
            !is_in_backup(one.name())
                && one.claim().is_some()
                && one.volume.metadata.deletion_timestamp.is_none()
        });
        Ok(found)
    }

    /// A line of the restore's plan.
    pub(in crate::commands::backup) fn describe(&self) -> String {
        let fate = match &self.trash_node {
            Some(node) => format!(
                "goes to the trash of {node}, where it expires. To keep it, first set its \
                 persistentVolumeReclaimPolicy to Retain"
            ),
            None => "stays as a Released PersistentVolume".to_owned(),
        };
        format!("{} is newer than the backup. Unless the backup has the claim, it {fate}", self.label())
    }

    /// Adds volumes to those that the next [`Self::settle`] handles.
    pub(in crate::commands::backup) fn note(host: &Host, volumes: Vec<Self>) -> anyhow::Result<()> {
        let mut notes = read_notes(host)?;
        if volumes.is_empty() && notes.volumes.is_empty() {
            return Ok(());
        }
        notes.volumes.retain(|earlier| volumes.iter().all(|one| one.name() != earlier.name()));
        // This restore's plan did not name them, and their policy may have changed.
        notes.volumes.iter_mut().for_each(|earlier| earlier.trash_node = None);
        notes.volumes.extend(volumes);
        files::write(&notes_file(host), encode(&notes)?, 0o600)
    }

    /// Makes the noted volumes known to the restored cluster.
    pub(in crate::commands::backup) async fn settle(
        host: &Host,
        client: &Client,
        now: Timestamp,
        say: &dyn Fn(&str),
    ) -> anyhow::Result<()> {
        let notes = read_notes(host)?;
        if notes.volumes.is_empty() {
            return Ok(());
        }
        let cluster = StoreId::running(client).await?.cluster();
        let expiry = now.checked_add(trash_retention(host)?).unwrap_or(Timestamp::MAX);
        let volumes = client.list::<PersistentVolume>(&ListOptions::default()).await?.items;
        for one in &notes.volumes {
            // The restore has made a separate copy, or the host was reset since an interrupted one.
            if one.store.cluster() != cluster {
                say(&format!("[volumes] {} is of another cluster, and stays on its disk", one.label()));
                continue;
            }
            let settled = one.settle_one(client, &volumes, now, expiry).await;
            settled
                .with_context(|| format!("cannot keep the volume {}", one.name()))?
                .iter()
                .for_each(|line| say(line));
        }
        let path = notes_file(host);
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
    }

    async fn settle_one(
        &self,
        client: &Client,
        volumes: &[PersistentVolume],
        now: Timestamp,
        expiry: Timestamp,
    ) -> anyhow::Result<Option<String>> {
        let (namespace, claim, uid) = self.claim().context("it has no claim")?;
        let (name, label) = (self.name(), self.label());
        let found = client.find::<PersistentVolumeClaim>(namespace, claim).await?;
        let entry =
            client.find::<ConfigMap>(volume_trash::NAMESPACE, &volume_trash::entry_name(name)).await?;
        let is_own = |map: &ConfigMap| {
            Entry::read(map).is_ok_and(|entry| entry.volume.metadata.uid == self.volume.metadata.uid)
        };
        if entry.as_ref().is_some_and(is_own) {
            return Ok(None);
        }
        let claim_uid = found.and_then(|claim| claim.metadata.uid);
        let way_back = format!(
            "To get it back, create the claim with volumeName: {name} and the annotation {RESTORE_FROM}: {uid}"
        );
        let observed = Observed { volumes, claim_uid, has_trash_entry: entry.is_some() };
        Ok(match self.disposal(&observed).without_trash_if(expiry <= now) {
            Disposal::Known => None,
            Disposal::Rebind => {
                self.create_volume(client, None).await?;
                Some(format!("[volumes] {label} is bound again, since the backup has the claim"))
            }
            Disposal::Trash { node } => {
                client.create(&Entry::new(&self.volume, node, now, expiry).to_config_map()).await?;
                Some(format!(
                    "[volumes] {label} goes to the trash of {node}, until {expiry:.0} at most. {way_back}"
                ))
            }
            Disposal::Retain => {
                self.create_volume(client, Some("Retain")).await?;
                Some(format!("[volumes] {label} is kept as a Released PersistentVolume. {way_back}"))
            }
        })
    }

    fn disposal(&self, observed: &Observed<'_>) -> Disposal<'_> {
        if observed.volumes.iter().any(|other| other.metadata.name == self.volume.metadata.name) {
            return Disposal::Known;
        }
        if observed.claim_uid.is_some()
            && observed.claim_uid.as_deref() == self.claim().map(|(_, _, uid)| uid)
        {
            return Disposal::Rebind;
        }
        let overlaps = |other: &PersistentVolume| {
            directory(other)
                .zip(directory(&self.volume))
                .is_some_and(|(other, own)| other.starts_with(own) || own.starts_with(other))
        };
        match &self.trash_node {
            Some(node) if !observed.has_trash_entry && !observed.volumes.iter().any(overlaps) => {
                Disposal::Trash { node }
            }
            _ => Disposal::Retain,
        }
    }

    async fn create_volume(&self, client: &Client, policy: Option<&str>) -> anyhow::Result<()> {
        let ObjectMeta { name, labels, annotations, .. } = self.volume.metadata.clone();
        let mut spec = self.volume.spec.clone().unwrap_or_default();
        spec.persistent_volume_reclaim_policy =
            policy.map(str::to_owned).or(spec.persistent_volume_reclaim_policy);
        let metadata = ObjectMeta { name, labels, annotations, ..ObjectMeta::default() };
        match client.create(&PersistentVolume { metadata, spec: Some(spec), status: None }).await {
            // The provisioner has served the waiting claim, under the same name.
            Err(status) if status.reason == Reason::AlreadyExists => Ok(()),
            created => Ok(created.map(drop)?),
        }
    }

    fn name(&self) -> &str {
        self.volume.metadata.name.as_deref().unwrap_or_default()
    }

    /// The namespace, name and UID of its claim.
    fn claim(&self) -> Option<(&str, &str, &str)> {
        let claim = self.volume.spec.as_ref()?.claim_ref.as_ref()?;
        Some((
            claim.namespace.as_deref()?,
            claim.name.as_deref()?,
            claim.uid.as_deref().filter(|uid| !uid.is_empty())?,
        ))
    }

    fn label(&self) -> String {
        let (namespace, claim, _) = self.claim().unwrap_or_default();
        format!("The volume {} of {}/{}", self.name(), namespace.escape_debug(), claim.escape_debug())
    }
}

impl Disposal<'_> {
    /// The trash may have been turned off since the volume was noted.
    const fn without_trash_if(self, is_off: bool) -> Self {
        if is_off && matches!(self, Self::Trash { .. }) { Self::Retain } else { self }
    }
}

fn directory(volume: &PersistentVolume) -> Option<&Path> {
    inventory::directory(volume.spec.as_ref()?).ok().map(Path::new)
}

/// The trash expires, so it takes only Corten's own volumes, and none that is to be retained. On a disk
/// that is nearly full it takes none.
fn trash_node(volume: &PersistentVolume, nodes: &[Node]) -> Option<String> {
    let spec = volume
        .spec
        .as_ref()
        .filter(|spec| spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete"))?;
    local_path::directory(volume)?;
    Entry::new(volume, "", Timestamp::MIN, Timestamp::MIN).directory()?;
    let hostname = inventory::only_node(spec)?;
    let node = nodes.iter().find(|node| inventory::hostname(node) == Some(hostname))?;
    node.metadata.name.clone().filter(|_| volume_trash::can_keep(node, volume))
}

/// Zero if the trash is off.
fn trash_retention(host: &Host) -> anyhow::Result<Duration> {
    let daemons = Installation::require(host)?.daemons();
    let flag = daemons.iter().find_map(|daemon| daemon.flag(KEEP_VOLUMES.0));
    Ok(flag.and_then(api::duration::parse).unwrap_or_default())
}

fn notes_file(host: &Host) -> PathBuf {
    host.data.with_file_name("forgotten-volumes.json")
}

fn read_notes(host: &Host) -> anyhow::Result<Notes> {
    let path = notes_file(host);
    match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Notes::default()),
        read => {
            decode(&read.with_context(|| format!("cannot read {}", path.display()))?, &path.to_string_lossy())
        }
    }
}

#[cfg(test)]
mod tests {
    use component_rules::local_path::{PROVISIONED_BY, PROVISIONER};
    use component_rules::volume_trash::{MINIMUM_AGE_FEATURE as FEATURE, SHORT};
    use serde_json::json;

    use super::*;

    fn volume(name: &str, path: &str, provisioner: &str, policy: &str) -> PersistentVolume {
        let term =
            json!({"matchExpressions": [{"key": inventory::HOSTNAME, "operator": "In", "values": ["one"]}]});
        let object = json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: provisioner}},
            "spec": {
                "claimRef": {"namespace": "shop", "name": "db", "uid": "1"},
                "local": {"path": path},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
                "persistentVolumeReclaimPolicy": policy,
            },
        });
        api::json::from_value(&object).unwrap()
    }

    fn forgotten(name: &str) -> Forgotten {
        let volume = volume(name, "/srv/pvc-1_shop_db", PROVISIONER, "Delete");
        Forgotten { store: StoreId(1), volume, trash_node: Some("one".to_owned()) }
    }

    #[test]
    fn only_a_volume_that_its_claims_deletion_would_trash_may_go_there() {
        for (case, path, provisioner, policy, feature, is_trashed) in [
            ("Corten's own", "/srv/pvc-1_shop_db", PROVISIONER, "Delete", FEATURE, true),
            ("retained", "/srv/pvc-1_shop_db", PROVISIONER, "Retain", FEATURE, false),
            ("of k3s", "/srv/pvc-1_shop_db", "rancher.io/local-path", "Delete", FEATURE, false),
            ("another directory", "/srv/data", PROVISIONER, "Delete", FEATURE, false),
            ("a full disk", "/full/pvc-1_shop_db", PROVISIONER, "Delete", FEATURE, false),
            ("an old kubelet", "/srv/pvc-1_shop_db", PROVISIONER, "Delete", "Other", false),
        ] {
            let node = json!({"apiVersion": "v1", "kind": "Node",
                "metadata": {"name": "one", "annotations": {SHORT: r#"["/full"]"#}},
                "status": {"declaredFeatures": [feature]}});
            let nodes = [api::json::from_value(&node).unwrap()];
            assert_eq!(
                trash_node(&volume("pvc-1", path, provisioner, policy), &nodes).is_some(),
                is_trashed,
                "{case}"
            );
        }
    }

    #[test]
    fn a_note_of_an_earlier_restore_trashes_nothing() {
        let root = tempfile::tempdir().unwrap();
        let host = crate::fixtures::host(root.path());
        Forgotten::note(&host, vec![forgotten("pvc-1")]).unwrap();
        Forgotten::note(&host, Vec::new()).unwrap();
        let noted = read_notes(&host).unwrap().volumes;
        assert_eq!(
            noted.iter().map(|one| (one.name(), &one.trash_node)).collect::<Vec<_>>(),
            [("pvc-1", &None)]
        );
    }

    #[test]
    fn nothing_moves_that_the_restored_cluster_may_use() {
        let one = forgotten("pvc-1");
        for (case, (name, path), claim_uid, has_trash_entry, expected) in [
            ("unknown", ("pvc-2", "/srv/pvc-2"), None, false, Disposal::Trash { node: "one" }),
            (
                "an earlier claim of its name",
                ("pvc-2", "/srv/pvc-2"),
                Some("2"),
                false,
                Disposal::Trash { node: "one" },
            ),
            ("its claim was waiting", ("pvc-2", "/srv/pvc-2"), Some("1"), false, Disposal::Rebind),
            ("known by name", ("pvc-1", "/elsewhere"), None, false, Disposal::Known),
            ("inside another volume", ("all", "/srv"), None, false, Disposal::Retain),
            ("in the backup's trash", ("pvc-2", "/srv/pvc-2"), None, true, Disposal::Retain),
        ] {
            let volumes = &[volume(name, path, "", "Retain")];
            let observed = Observed { volumes, claim_uid: claim_uid.map(str::to_owned), has_trash_entry };
            assert_eq!(one.disposal(&observed), expected, "{case}");
        }
    }

    #[test]
    fn a_repeated_restore_keeps_the_notes_of_the_interrupted_one() {
        let root = tempfile::tempdir().unwrap();
        let host = crate::fixtures::host(root.path());
        for names in [&["pvc-1", "pvc-2"][..], &[], &["pvc-2"]] {
            Forgotten::note(&host, names.iter().map(|name| forgotten(name)).collect()).unwrap();
        }
        let notes = read_notes(&host).unwrap();
        assert_eq!(notes.volumes.iter().map(Forgotten::name).collect::<Vec<_>>(), ["pvc-1", "pvc-2"]);
    }
}
