//! The cluster's local-path volumes, and whether their nodes have them.

use std::collections::BTreeMap;

use anyhow::Context as _;
use api::types::core::v1::{Node, PersistentVolume, Pod};
use client::{Client, ListOptions};
use futures::{StreamExt as _, stream};

use super::task::{self, Action};

pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
const PROVISIONER: &str = "corten.dev/local-path";
const NODES_ASKED_AT_ONCE: usize = 32;

/// A bound local-path PersistentVolume.
#[derive(Clone, Debug)]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) claim: String,
    pub(super) path: String,
    /// The Node's name; for a deleted Node, its host name.
    pub(super) node: String,
    pub(super) state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Present,
    /// The node lacks the directory.
    Missing,
    NodeDeleted,
    /// The node did not answer, for this reason.
    Unknown(String),
}

impl Volume {
    /// The volume, as if its Node were deleted; `None` for any other kind of PersistentVolume.
    pub(super) fn of(volume: &PersistentVolume) -> Option<Self> {
        let provisioner = volume.metadata.annotations.as_ref()?.get("pv.kubernetes.io/provisioned-by")?;
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        if provisioner != PROVISIONER || matches!(phase, Some("Released" | "Failed")) {
            return None;
        }
        let spec = volume.spec.as_ref()?;
        let claim = spec.claim_ref.as_ref()?;
        let local = spec.local.as_ref().map(|source| &source.path);
        let terms = &spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
        let mut expressions = terms.iter().flat_map(|term| term.match_expressions.iter().flatten());
        Some(Self {
            name: volume.metadata.name.clone()?,
            namespace: claim.namespace.clone()?,
            claim: claim.name.clone()?,
            path: local.or_else(|| Some(&spec.host_path.as_ref()?.path))?.clone(),
            node: expressions.find(|one| one.key == HOSTNAME)?.values.as_ref()?.first()?.clone(),
            state: State::NodeDeleted,
        })
    }

    /// `NAMESPACE/CLAIM`.
    pub(super) fn label(&self) -> String {
        format!("{}/{}", self.namespace, self.claim)
    }

    /// A sentence about the state.
    pub(super) fn describe(&self) -> String {
        let Self { node, path, .. } = self;
        let state = match &self.state {
            State::Present => format!("is on {node}"),
            State::Missing => format!("is missing: {node} has no {path}"),
            State::NodeDeleted => format!("is missing: its Node {node} was deleted"),
            State::Unknown(reason) => format!("may be missing: {reason}"),
        };
        format!("{} {state}", self.label())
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

/// The volumes in the API; [`inspect`] finds their states.
pub(super) async fn list(client: &Client) -> anyhow::Result<Vec<Volume>> {
    let listed = client.list::<PersistentVolume>(&ListOptions::default()).await;
    let listed = listed.context("cannot list the PersistentVolumes")?;
    let mut volumes: Vec<Volume> = listed.items.iter().filter_map(Volume::of).collect();
    volumes.sort_by_key(Volume::label);
    Ok(volumes)
}

/// Asks the nodes which of the volumes they have. Returns the volumes in the order of their nodes.
pub(super) async fn inspect(client: &Client, volumes: Vec<Volume>) -> anyhow::Result<Vec<Volume>> {
    let nodes = client.list::<Node>(&ListOptions::default()).await.context("cannot list the Nodes")?.items;
    let mut by_hostname: BTreeMap<String, Vec<Volume>> = BTreeMap::new();
    for volume in volumes {
        by_hostname.entry(volume.node.clone()).or_default().push(volume);
    }
    let mut inspections = Vec::new();
    for (host, volumes) in by_hostname {
        let node = nodes.iter().find(|node| hostname(node) == Some(&host));
        inspections.push(inspect_node(client, node.and_then(|node| node.metadata.name.as_deref()), volumes));
    }
    let inspected: Vec<Vec<Volume>> = stream::iter(inspections).buffered(NODES_ASKED_AT_ONCE).collect().await;
    Ok(inspected.concat())
}

async fn inspect_node(client: &Client, node: Option<&str>, mut volumes: Vec<Volume>) -> Vec<Volume> {
    let Some(node) = node else { return volumes };
    let paths = volumes.iter().map(|volume| volume.path.clone()).collect();
    let missing = task::run(client, node, Action::FindMissing { paths }).await;
    for volume in &mut volumes {
        node.clone_into(&mut volume.node);
        volume.state = match &missing {
            Ok(missing) if missing.contains(&volume.path) => State::Missing,
            Ok(_) => State::Present,
            Err(error) => State::Unknown(format!("{error:#}")),
        };
    }
    volumes
}
