//! Moves a PersistentVolume to another node.
//!
//! Its node affinity is immutable, so the object is replaced by one of the same name, which its claim binds
//! to again. A ConfigMap holds the replacement meanwhile, so that an interrupted move can be finished.

use anyhow::{Context as _, ensure};
use api::Reason;
use api::metav1::ObjectMeta;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume, Pod};
use client::{Client, DeleteOptions, ListOptions, Patch};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::inventory::{self, HOSTNAME, Volume};
use crate::cluster::backup::{NAMESPACE, decode, encode, metadata};

/// The label of the ConfigMap.
const LABEL: &str = "corten.dev/volume-move";
const KEY: &str = "move";

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Move {
    old_uid: String,
    node: String,
    replacement: Value,
}

/// Ties a volume to a node that has its directory.
pub(super) async fn relocate(client: &Client, volume: &str, node: &Node) -> anyhow::Result<()> {
    let old = client.get::<PersistentVolume>("", volume).await.context("cannot read the PersistentVolume")?;
    let hostname = inventory::hostname(node).context("the Node has no name")?;
    let planned = Move {
        old_uid: old.metadata.uid.clone().unwrap_or_default(),
        node: node.metadata.name.clone().unwrap_or_default(),
        replacement: api::json::to_value(&replacement(old, hostname))?,
    };
    let mut map = ConfigMap { metadata: metadata(&format!("corten-move-{volume}")), ..ConfigMap::default() };
    map.metadata.labels = Some([(LABEL.to_owned(), String::new())].into());
    map.data = Some([(KEY.to_owned(), encode(&planned)?)].into());
    client.create(&map).await.context("cannot record the move")?;
    finish(client, &map).await
}

/// The records of interrupted moves.
pub(super) async fn pending(client: &Client) -> anyhow::Result<Vec<ConfigMap>> {
    let options =
        ListOptions { namespace: NAMESPACE.to_owned(), labels: LABEL.to_owned(), ..ListOptions::default() };
    Ok(client.list::<ConfigMap>(&options).await.context("cannot list the interrupted moves")?.items)
}

/// Does the steps of a move that are not done yet.
pub(super) async fn finish(client: &Client, record: &ConfigMap) -> anyhow::Result<()> {
    let record_name = record.metadata.name.as_deref().unwrap_or_default();
    let text = record.data.as_ref().and_then(|data| data.get(KEY)).map(String::as_bytes).unwrap_or_default();
    let Move { old_uid, node, replacement } = decode(text, &format!("the ConfigMap {record_name}"))?;
    let replacement: PersistentVolume = api::json::from_value(&replacement)?;
    let volume = Volume::of(&replacement).with_context(|| format!("{record_name} holds no local volume"))?;
    let name = volume.name.as_str();
    let current_uid = async || {
        let found = client.find::<PersistentVolume>("", name).await;
        found.map(|found| found.and_then(|volume| volume.metadata.uid))
    };
    if current_uid().await?.as_ref() == Some(&old_uid) {
        // Deleting a bound volume never deletes its directory.
        ignore_not_found(
            client.delete::<PersistentVolume>("", name, &DeleteOptions::of_uid(&old_uid)).await,
        )?;
        let patch = Patch::Merge(json!({"metadata": {"uid": old_uid, "finalizers": null}}));
        ignore_not_found(client.patch::<PersistentVolume>("", name, &patch).await.map(drop))?;
    }
    match current_uid().await? {
        Some(uid) => ensure!(uid != old_uid, "the PersistentVolume {name} is still being deleted"),
        None => {
            client.create(&replacement).await.map(drop).context("cannot recreate the PersistentVolume")?
        }
    }
    // Pods on the old node would wait for the directory for ever.
    for pod in volume.pods(client).await? {
        let assigned = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        if !assigned.is_empty() && assigned != node {
            let options = DeleteOptions::of_uid(pod.metadata.uid.unwrap_or_default());
            let pod_name = pod.metadata.name.unwrap_or_default();
            ignore_not_found(client.delete::<Pod>(&volume.namespace, &pod_name, &options).await)?;
        }
    }
    ignore_not_found(client.delete::<ConfigMap>(NAMESPACE, record_name, &DeleteOptions::default()).await)
}

fn replacement(old: PersistentVolume, hostname: &str) -> PersistentVolume {
    let PersistentVolume { metadata: ObjectMeta { name, labels, annotations, .. }, mut spec, .. } = old;
    let required = spec.as_mut().and_then(|spec| spec.node_affinity.as_mut()?.required.as_mut());
    let terms = required.into_iter().flat_map(|required| &mut required.node_selector_terms);
    for expression in terms.flat_map(|term| term.match_expressions.iter_mut().flatten()) {
        if expression.key == HOSTNAME {
            expression.values = Some(vec![hostname.to_owned()]);
        }
    }
    PersistentVolume {
        metadata: ObjectMeta { name, labels, annotations, ..ObjectMeta::default() },
        spec,
        status: None,
    }
}

/// A conflict means that the name has passed to another object.
fn ignore_not_found(outcome: Result<(), api::Status>) -> anyhow::Result<()> {
    match outcome {
        Err(status) if status.reason == Reason::NotFound || status.reason == Reason::Conflict => Ok(()),
        outcome => Ok(outcome?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_has_the_same_claim_and_path_on_another_node() {
        let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["old"]}]});
        let old = json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {
                "name": "pvc-1", "uid": "u", "resourceVersion": "7",
                "annotations": {"pv.kubernetes.io/provisioned-by": "corten.dev/local-path"},
            },
            "spec": {
                "claimRef": {"namespace": "shop", "name": "db", "uid": "1"},
                "hostPath": {"path": "/srv/pvc-1"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            },
        });
        let new = replacement(api::json::from_value(&old).unwrap(), "new");
        let volume = Volume::of(&new).unwrap();
        assert_eq!([volume.label(), volume.path, volume.node], ["shop/db", "/srv/pvc-1", "new"]);
        assert_eq!((new.metadata.uid, new.metadata.resource_version), (None, None));
    }
}
