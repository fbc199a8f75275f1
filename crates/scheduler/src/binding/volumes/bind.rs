//! PreBind for volumes: updates claims and volumes, and waits for provisioning.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::ObjectKey;
use api::types::core::v1::{Node, ObjectReference, PersistentVolume, PersistentVolumeClaim};
use client::Client;
use tokio::time::Instant;

use super::{Plan, SELECTED_NODE, annotation, is_complete, matching};
use crate::cache::snapshot::Volumes;

/// Set on a volume whose claim was found for it, not by people.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// Time between looks at claims.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A plan as objects to write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writes {
    volumes: Vec<Arc<PersistentVolume>>,
    claims: Vec<Arc<PersistentVolumeClaim>>,
    /// Claims that must become bound.
    awaited: Vec<ObjectKey>,
    node: String,
}

impl Writes {
    /// What is to be written for a plan on a node.
    pub(crate) fn new(plan: &Plan, node: &str) -> Self {
        let awaited = plan.bindings.iter().map(|(_, claim)| claim).chain(&plan.provisions);
        Self {
            awaited: awaited.map(|claim| ObjectKey::of(&**claim)).collect(),
            volumes: plan.bindings.iter().map(|(volume, claim)| Arc::new(claimed(volume, claim))).collect(),
            claims: plan.provisions.iter().map(|claim| Arc::new(selected(claim, node))).collect(),
            node: node.to_owned(),
        }
    }

    /// Whether there is nothing to write.
    pub(crate) fn is_empty(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Makes the decision count for the next ones.
    pub(crate) fn assume(&self, volumes: &mut Volumes) {
        for volume in &self.volumes {
            volumes.assume_volume(Arc::clone(volume));
        }
        for claim in &self.claims {
            volumes.assume_claim(Arc::clone(claim));
        }
    }

    /// Takes the decision back.
    pub(crate) fn forget(&self, volumes: &mut Volumes) {
        for volume in &self.volumes {
            volumes.forget_volume(volume.metadata.name.as_deref().unwrap_or_default());
        }
        for claim in &self.claims {
            volumes.forget_claim(&ObjectKey::of(&**claim));
        }
    }

    /// Writes, and waits until all claims are bound.
    ///
    /// # Errors
    /// A write was refused, a binding was undone, the Node is gone or cannot use a volume, or it took
    /// too long.
    pub(crate) async fn carry_out(&self, client: &Client, patience: Duration) -> anyhow::Result<()> {
        for volume in &self.volumes {
            client.update(&**volume).await.context("cannot bind a PersistentVolume")?;
        }
        for claim in &self.claims {
            client.update(&**claim).await.context("cannot select a node for a PersistentVolumeClaim")?;
        }
        let deadline = Instant::now() + patience;
        let mut bound = Vec::new();
        for key in &self.awaited {
            loop {
                if let Some(volume) = self.bound_volume(client, key).await? {
                    bound.push(volume);
                    break;
                }
                ensure!(Instant::now() < deadline, "binding volumes: context deadline exceeded");
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        let node = client.get::<Node>("", &self.node).await.context("cannot get the Node")?;
        for name in &bound {
            check_node_affinity(&get_volume(client, name).await?, &node)?;
        }
        Ok(())
    }

    /// The name of a claim's volume, once the binding is complete.
    async fn bound_volume(&self, client: &Client, key: &ObjectKey) -> anyhow::Result<Option<String>> {
        let claim = client.get::<PersistentVolumeClaim>(&key.namespace, &key.name).await;
        let claim = claim.context("cannot get a PersistentVolumeClaim")?;
        let is_to_be_made = self.claims.iter().any(|one| ObjectKey::of(&**one) == *key);
        // Whoever cannot make the volume takes the node away again.
        if is_to_be_made && annotation(&claim, SELECTED_NODE) != Some(&self.node) {
            bail!("provisioning failed for PVC {:?}", key.name);
        }
        if is_complete(&claim) {
            return Ok(claim.spec.and_then(|spec| spec.volume_name));
        }
        if let Some(chosen) = self.volumes.iter().find(|volume| matching::is_meant_for(volume, &claim)) {
            let name = chosen.metadata.name.as_deref().unwrap_or_default();
            check_reserved(&get_volume(client, name).await?, &claim)?;
        }
        Ok(None)
    }
}

async fn get_volume(client: &Client, name: &str) -> anyhow::Result<PersistentVolume> {
    client.get::<PersistentVolume>("", name).await.context("cannot get a PersistentVolume")
}

/// Fails if the volume that was chosen for a claim is no longer reserved for it.
pub(super) fn check_reserved(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> anyhow::Result<()> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    ensure!(matching::is_meant_for(volume, claim), "the claimRef of PersistentVolume {name:?} was reset");
    Ok(())
}

/// Fails if a Node cannot use a volume. A provisioner may ignore the selected Node, and a claim may be
/// bound to another volume than the chosen one.
pub(super) fn check_node_affinity(volume: &PersistentVolume, node: &Node) -> anyhow::Result<()> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    ensure!(
        matching::nodes_of(volume).is_none_or(|terms| terms.matches(node)),
        "the Node does not match the node affinity of PersistentVolume {name:?}"
    );
    Ok(())
}

/// A volume that names a claim as its own.
fn claimed(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> PersistentVolume {
    let mut volume = volume.clone();
    let was_meant = matching::is_meant_for(&volume, claim);
    volume.spec.get_or_insert_default().claim_ref = Some(ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("PersistentVolumeClaim".to_owned()),
        namespace: claim.metadata.namespace.clone(),
        name: claim.metadata.name.clone(),
        uid: claim.metadata.uid.clone(),
        resource_version: claim.metadata.resource_version.clone(),
        field_path: None,
    });
    if !was_meant {
        let annotations = volume.metadata.annotations.get_or_insert_default();
        annotations.insert(BOUND_BY_CONTROLLER.to_owned(), "yes".to_owned());
    }
    volume
}

/// A claim whose volume is to be made for a node.
fn selected(claim: &PersistentVolumeClaim, node: &str) -> PersistentVolumeClaim {
    let mut claim = claim.clone();
    let annotations = claim.metadata.annotations.get_or_insert_default();
    annotations.insert(SELECTED_NODE.to_owned(), node.to_owned());
    claim
}
