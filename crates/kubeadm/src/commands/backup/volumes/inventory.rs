//! The cluster's local volumes, whether their nodes have them, and the volumes that backups leave out.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use api::types::core::v1::{Node, NodeSelectorTerm, PersistentVolume, PersistentVolumeSpec, Pod};
use client::{Client, ListOptions};
use futures::{StreamExt as _, stream};

use super::restic::Snapshot;
use super::task::{self, Action, Outcome, STAGING, Wait};

pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The annotation of a PersistentVolume that backups leave out.
const SKIP: &str = "backup.corten.dev/skip";
const KERNEL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];
pub(super) const NODES_ASKED_AT_ONCE: usize = 32;

/// A claim's `local` or `hostPath` PersistentVolume on one node, whoever provisioned it.
#[derive(Clone, Debug)]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) claim: String,
    pub(super) path: String,
    /// The Node's name; for a deleted Node, its host name.
    pub(super) node: String,
    pub(super) state: State,
    /// Whether the directory exists only once a Pod has mounted it, as with `DirectoryOrCreate`.
    pub(super) is_created_on_mount: bool,
    /// Whether the directory exists and holds nothing, as on a replaced disk.
    pub(super) is_empty: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Present,
    /// The node lacks the directory.
    Missing,
    /// The directory exists, and so does this staging directory of a restore that did not finish.
    Interrupted(String),
    NodeDeleted,
    /// The node did not answer, for this reason.
    Unknown(String),
}

impl Volume {
    /// The volume, as if its Node were deleted; `None` for any other kind of PersistentVolume.
    pub(super) fn of(volume: &PersistentVolume) -> Option<Self> {
        Self::classify(volume)?.ok()
    }

    /// The volume, or why backups leave it out; `None` if it has never had a claim.
    fn classify(volume: &PersistentVolume) -> Option<Result<Self, &'static str>> {
        let spec = volume.spec.as_ref()?;
        let reference = spec.claim_ref.as_ref()?;
        let (name, namespace, claim) =
            (volume.metadata.name.clone()?, reference.namespace.clone()?, reference.name.clone()?);
        if matches!(phase(volume), Some("Released" | "Failed")) {
            return Some(Err("its claim was deleted"));
        }
        Some(directory(spec).and_then(|path| {
            let node =
                only_node(spec).ok_or("its nodeAffinity does not name exactly one kubernetes.io/hostname")?;
            Ok(Self {
                name,
                namespace,
                claim,
                path: path.clone(),
                node: node.clone(),
                state: State::NodeDeleted,
                is_empty: false,
                is_created_on_mount: spec.host_path.as_ref().and_then(|source| source.type_.as_deref())
                    == Some("DirectoryOrCreate"),
            })
        }))
    }

    fn lies_in(&self, outer: &PersistentVolume) -> bool {
        let Some(spec) = outer.spec.as_ref().filter(|spec| spec.claim_ref.is_some()) else { return false };
        let parent = Path::new(&self.path).parent();
        directory(spec).is_ok_and(|path| parent.is_some_and(|parent| parent.starts_with(path)))
            && only_node(spec).is_none_or(|node| *node == self.node)
    }

    /// The name of another PersistentVolume whose directory may be this one's, in it or around it.
    pub(super) async fn sharer(&self, client: &Client) -> anyhow::Result<Option<String>> {
        let listed = client.list::<PersistentVolume>(&ListOptions::default()).await;
        Ok(self.sharer_among(&listed.context("cannot list the PersistentVolumes")?.items))
    }

    fn sharer_among(&self, volumes: &[PersistentVolume]) -> Option<String> {
        let (own, others): (Vec<_>, Vec<_>) =
            volumes.iter().partition(|volume| volume.metadata.name.as_ref() == Some(&self.name));
        let host = own.first().and_then(|volume| only_node(volume.spec.as_ref()?));
        let overlaps = |spec: &PersistentVolumeSpec| {
            let path = spec.local.as_ref().map(|source| &source.path);
            let path = path.or(spec.host_path.as_ref().map(|source| &source.path)).map(Path::new);
            path.is_some_and(|path| path.starts_with(&self.path) || Path::new(&self.path).starts_with(path))
                && only_node(spec).zip(host).is_none_or(|(other, host)| other == host)
        };
        others.into_iter().find(|other| other.spec.as_ref().is_some_and(overlaps))?.metadata.name.clone()
    }

    /// Whether nothing shows that the missing directory ever existed.
    pub(super) fn is_unused(&self, snapshots: &[Snapshot]) -> bool {
        self.is_created_on_mount
            && self.state == State::Missing
            && snapshots.iter().all(|snapshot| snapshot.tag("volume") != Some(&self.name))
    }

    /// Whether the directory is empty, although a snapshot of it has data.
    pub(super) fn has_become_empty(&self, snapshots: &[Snapshot]) -> bool {
        let has_data = |snapshot: &Snapshot| {
            snapshot.tag("volume") == Some(&self.name) && snapshot.tag("empty").is_none()
        };
        self.is_empty && snapshots.iter().any(has_data)
    }

    /// A sentence about a volume that [`Self::is_unused`].
    pub(super) fn describe_unused(&self) -> String {
        let Self { name, node, path, .. } = self;
        format!(
            "backups leave out the volume {name} of {}: no Pod has created {path} on {node} yet",
            self.label()
        )
    }

    /// `NAMESPACE/CLAIM`.
    pub(super) fn label(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }

    /// A sentence about the state.
    pub(super) fn describe(&self) -> String {
        let Self { node, path, .. } = self;
        let state = match &self.state {
            State::Present if self.is_empty => format!(
                "is an empty directory on {node}. If it had data, mount its disk, or stop its Pods and run: kubeadm \
                 restore --volumes --claim {}",
                self.label()
            ),
            State::Present => format!("is on {node}"),
            State::Interrupted(staging) => format!(
                "may lack its data: a restore on {node} did not finish. Stop its Pods, move all out of {path}, and \
                 restore it again; or, to keep it as it is, delete {staging}"
            ),
            State::Missing => format!("is missing: {node} has no {path}, or its disk is not mounted"),
            State::NodeDeleted => format!("is missing: its Node {node} was deleted"),
            State::Unknown(reason) => format!("may be missing: {reason}"),
        };
        format!("{} {state}", self.label())
    }

    /// Where a restore stages the files: beside a missing directory, and inside an empty one.
    fn staging_paths(&self) -> [String; 2] {
        let path = Path::new(&self.path);
        [path.with_file_name(format!("{}{STAGING}", self.name)), path.join(STAGING)]
            .map(|staging| staging.display().to_string())
    }

    /// Takes the state from its node's answer about the directory and [`Self::staging_paths`].
    fn observe(&mut self, answer: &Outcome) {
        let staging = self.staging_paths().into_iter().find(|staging| !answer.missing.contains(staging));
        self.is_empty = answer.empty.contains(&self.path);
        self.state = if answer.missing.contains(&self.path) {
            State::Missing
        } else {
            staging.map_or(State::Present, State::Interrupted)
        };
    }

    /// The Pods that mount the claim.
    pub(super) async fn pods(&self, client: &Client) -> anyhow::Result<Vec<Pod>> {
        let options = ListOptions { namespace: self.namespace.clone(), ..ListOptions::default() };
        let mut pods = client.list::<Pod>(&options).await.context("cannot list Pods")?.items;
        pods.retain(|pod| {
            let pod_name = pod.metadata.name.as_deref().unwrap_or_default();
            pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| {
                volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == self.claim)
                    || volume.ephemeral.is_some() && format!("{pod_name}-{}", volume.name) == self.claim
            })
        });
        Ok(pods)
    }
}

/// The value by which volumes select a Node.
pub(super) fn hostname(node: &Node) -> Option<&String> {
    node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME)).or(node.metadata.name.as_ref())
}

/// The cluster's PersistentVolumes, sorted by how backups treat them.
#[derive(Default)]
pub(super) struct Inventory {
    /// The volumes that backups save. Their states are unknown until [`inspect`] has asked the nodes.
    pub(super) volumes: Vec<Volume>,
    /// Local volumes that are annotated to be skipped, or unbound. `--claim` restores them from earlier snapshots.
    pub(super) opted_out: Vec<Volume>,
    /// The names of the volumes that are left out because they lie in another.
    pub(super) nested: Vec<String>,
    /// One warning for each claimed volume that backups leave out, with the reason.
    pub(super) skipped: Vec<String>,
    /// The names of all PersistentVolumes.
    pub(super) names: Vec<String>,
    /// The store's revision when they were listed.
    pub(super) revision: u64,
}

impl Inventory {
    pub(super) async fn load(client: &Client) -> anyhow::Result<Self> {
        let listed = client.list::<PersistentVolume>(&ListOptions::default()).await;
        let listed = listed.context("cannot list the PersistentVolumes")?;
        Ok(Self { revision: listed.revision, ..Self::of(&listed.items) })
    }

    fn of(objects: &[PersistentVolume]) -> Self {
        let mut inventory = Self::default();
        for object in objects {
            let name = object.metadata.name.clone().unwrap_or_default();
            let annotation = object.metadata.annotations.as_ref().and_then(|all| all.get(SKIP));
            let reason = match Volume::classify(object) {
                Some(Ok(volume)) if annotation.is_some_and(|value| value == "true") => {
                    inventory.opted_out.push(volume);
                    Some("it has the annotation backup.corten.dev/skip")
                }
                Some(Ok(volume)) if matches!(phase(object), Some("Pending" | "Available")) => {
                    inventory.opted_out.push(volume);
                    Some("it is not bound yet")
                }
                // A Pod of the outer volume could replace this one with a link to the host's files.
                Some(Ok(volume)) if objects.iter().any(|outer| volume.lies_in(outer)) => {
                    inventory.nested.push(volume.name);
                    Some("it lies in the directory of another volume")
                }
                Some(Ok(volume)) => {
                    inventory.volumes.push(volume);
                    None
                }
                Some(Err(reason)) => Some(reason),
                None => None,
            };
            let claim = object.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
            if let (Some(reason), Some(claim)) = (reason, claim) {
                let [namespace, claim] =
                    [&claim.namespace, &claim.name].map(|text| text.as_deref().unwrap_or_default());
                inventory
                    .skipped
                    .push(format!("backups leave out the volume {name} of {namespace}/{claim}: {reason}"));
            }
            inventory.names.push(name);
        }
        inventory.volumes.sort_by_key(Volume::label);
        inventory
    }
}

fn phase(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

pub(super) fn is_system(path: &Path) -> bool {
    path.parent().is_none() || KERNEL_DIRECTORIES.iter().any(|directory| path.starts_with(directory))
}

pub(super) fn directory(spec: &PersistentVolumeSpec) -> Result<&String, &'static str> {
    let (path, kind) = match (&spec.local, &spec.host_path) {
        (Some(local), _) => (&local.path, None),
        (None, Some(host_path)) => (&host_path.path, host_path.type_.as_deref()),
        (None, None) => return Err("it is neither local nor hostPath"),
    };
    if spec.volume_mode.as_deref() == Some("Block")
        || !matches!(kind, None | Some("" | "Directory" | "DirectoryOrCreate"))
    {
        return Err("it is not a directory");
    }
    if is_system(Path::new(path)) {
        Err("it is the host's root directory, or below /dev, /proc or /sys")
    } else {
        Ok(path)
    }
}

/// The host name that every term of the node affinity requires.
pub(super) fn only_node(spec: &PersistentVolumeSpec) -> Option<&String> {
    fn required(term: &NodeSelectorTerm) -> Option<&String> {
        let found = term
            .match_expressions
            .iter()
            .flatten()
            .find(|one| one.key == HOSTNAME && one.operator == "In")?;
        if let [only] = found.values.as_deref()? { Some(only) } else { None }
    }
    let terms = &spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
    required(terms.first()?).filter(|node| terms.iter().all(|term| required(term) == Some(*node)))
}

/// Asks the nodes which of the volumes they have. Returns the volumes in the order of their nodes.
pub(super) async fn inspect(
    client: &Client,
    volumes: Vec<Volume>,
    wait: Wait,
) -> anyhow::Result<Vec<Volume>> {
    let nodes = client.list::<Node>(&ListOptions::default()).await.context("cannot list the Nodes")?.items;
    let mut by_hostname: BTreeMap<String, Vec<Volume>> = BTreeMap::new();
    for volume in volumes {
        by_hostname.entry(volume.node.clone()).or_default().push(volume);
    }
    let mut inspections = Vec::new();
    for (host, volumes) in by_hostname {
        let node = nodes.iter().find(|node| hostname(node) == Some(&host));
        inspections.push(inspect_node(
            client,
            node.and_then(|node| node.metadata.name.as_deref()),
            volumes,
            wait,
        ));
    }
    let inspected: Vec<Vec<Volume>> = stream::iter(inspections).buffered(NODES_ASKED_AT_ONCE).collect().await;
    Ok(inspected.concat())
}

async fn inspect_node(
    client: &Client,
    node: Option<&str>,
    mut volumes: Vec<Volume>,
    wait: Wait,
) -> Vec<Volume> {
    let Some(node) = node else { return volumes };
    let directories = volumes.iter().map(|volume| volume.path.clone());
    let paths = directories.chain(volumes.iter().flat_map(Volume::staging_paths)).collect();
    let answer = task::run(client, node, Action::FindMissing { paths, reads_exports: false }, wait).await;
    for volume in &mut volumes {
        node.clone_into(&mut volume.node);
        match &answer {
            Ok(answer) => volume.observe(answer),
            Err(error) => volume.state = State::Unknown(format!("{error:#}")),
        }
    }
    volumes
}

#[cfg(test)]
impl Volume {
    /// The volume `disk` of the claim `shop/db` on the Node `old`.
    pub(super) fn fixture(state: State) -> Self {
        let [name, namespace, claim, path, node] = ["disk", "shop", "db", "/disk", "old"].map(str::to_owned);
        Self { name, namespace, claim, path, node, state, is_created_on_mount: false, is_empty: false }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn unbound_and_nested_volumes_are_named_and_not_saved() {
        let volume = |(name, node, path, phase): (&str, &str, &str, &str)| {
            let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
            let spec = json!({"local": {"path": path}, "claimRef": {"namespace": "shop", "name": name},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
            let object = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
                "spec": spec, "status": {"phase": phase}});
            api::json::from_value(&object).unwrap()
        };
        let objects = [
            ("outer", "one", "/data/a", "Bound"),
            ("nested", "one", "/data/a/b", "Bound"),
            ("elsewhere", "two", "/data/a/b", "Bound"),
            ("beside", "one", "/data/ab", "Bound"),
            ("reserved", "one", "/data/c", "Available"),
        ];
        let mut objects: Vec<PersistentVolume> = objects.map(volume).into();
        let mut unclaimed = volume(("unclaimed", "one", "/data", "Available"));
        unclaimed.spec.as_mut().unwrap().claim_ref = None;
        objects.push(unclaimed);
        let Inventory { volumes, skipped, nested, .. } = Inventory::of(&objects);
        assert_eq!(nested, ["nested"]);
        assert_eq!(
            volumes.iter().map(|volume| &*volume.name).collect::<Vec<_>>(),
            ["beside", "elsewhere", "outer"]
        );
        assert!(skipped[0].contains("another volume") && skipped[1].contains("not bound"), "{skipped:?}");
    }

    #[test]
    fn every_volume_with_a_claim_is_saved_or_named() {
        let on = |operator: &str, nodes: &[&str]| {
            let term =
                json!({"matchExpressions": [{"key": HOSTNAME, "operator": operator, "values": nodes}]});
            json!({"required": {"nodeSelectorTerms": [term]}})
        };
        let (one, disk) = (on("In", &["one"]), json!({"path": "/mnt/disk"}));
        let k3s = json!({"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"});
        for (annotations, mut spec, reason) in [
            (k3s.clone(), json!({"local": disk, "nodeAffinity": one}), None),
            (
                k3s,
                json!({"hostPath": {"path": "/a", "type": "DirectoryOrCreate"}, "nodeAffinity": one}),
                None,
            ),
            (Value::Null, json!({"hostPath": disk, "nodeAffinity": one}), None),
            (json!({SKIP: "true"}), json!({"local": disk, "nodeAffinity": one}), Some("annotation")),
            (Value::Null, json!({"hostPath": disk}), Some("nodeAffinity")),
            (
                Value::Null,
                json!({"local": disk, "nodeAffinity": on("In", &["one", "two"])}),
                Some("nodeAffinity"),
            ),
            (
                Value::Null,
                json!({"local": disk, "nodeAffinity": on("NotIn", &["one"])}),
                Some("nodeAffinity"),
            ),
            (
                Value::Null,
                json!({"local": disk, "volumeMode": "Block", "nodeAffinity": one}),
                Some("directory"),
            ),
            (
                Value::Null,
                json!({"hostPath": {"path": "/s", "type": "Socket"}, "nodeAffinity": one}),
                Some("directory"),
            ),
            (Value::Null, json!({"hostPath": {"path": "/"}, "nodeAffinity": one}), Some("root directory")),
            (Value::Null, json!({"nfs": {"server": "nas", "path": "/a"}}), Some("neither")),
        ] {
            spec["claimRef"] = json!({"namespace": "shop", "name": "db"});
            let metadata = json!({"name": "pv", "annotations": annotations});
            let object =
                json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec});
            let Inventory { volumes, skipped, .. } =
                Inventory::of(&[api::json::from_value(&object).unwrap()]);
            match reason {
                None => assert!(volumes[0].node == "one" && skipped.is_empty(), "{object}"),
                Some(reason) => {
                    assert!(volumes.is_empty(), "{object}");
                    assert!(
                        skipped[0].contains("pv of shop/db") && skipped[0].contains(reason),
                        "{skipped:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_missing_directory_is_unused_only_if_a_mount_creates_it_and_it_was_never_saved() {
        let saved = [Snapshot::fixture("a", "volume=disk")];
        let volume = Volume { is_created_on_mount: true, ..Volume::fixture(State::Missing) };
        assert!(volume.is_unused(&[]) && !volume.is_unused(&saved));
        assert!(!Volume::fixture(State::Missing).is_unused(&[]));
        assert!(!Volume { state: State::NodeDeleted, ..volume }.is_unused(&[]));
    }

    #[test]
    fn a_directory_is_shared_only_on_its_own_node() {
        let object = |name: &str, path: &str, host: &str| -> PersistentVolume {
            let term = serde_json::json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]});
            let spec = serde_json::json!({"local": {"path": path}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
            serde_json::from_value(serde_json::json!({"metadata": {"name": name}, "spec": spec})).unwrap()
        };
        for (path, host, is_shared) in [
            ("/disk/", "old", true),
            ("/disk/a", "old", true),
            ("/disk", "new", false),
            ("/disk2", "old", false),
        ] {
            let volumes = [object("disk", "/disk", "old"), object("other", path, host)];
            assert_eq!(
                Volume::fixture(State::Present).sharer_among(&volumes).is_some(),
                is_shared,
                "{path} {host}"
            );
        }
    }

    #[test]
    fn a_directory_with_an_unfinished_restore_is_not_present() {
        let (beside, inside) = ("/disk.corten-restoring", "/disk/.corten-restoring");
        for (missing, expected) in [
            ([beside, inside], State::Present),
            (["/disk", inside], State::Missing),
            (["/other", inside], State::Interrupted(beside.to_owned())),
            (["/other", beside], State::Interrupted(inside.to_owned())),
        ] {
            let mut volume = Volume::fixture(State::NodeDeleted);
            volume.observe(&Outcome { missing: missing.map(str::to_owned).into(), ..Outcome::default() });
            assert_eq!(volume.state, expected);
        }
    }
}
