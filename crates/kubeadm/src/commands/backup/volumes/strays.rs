//! Directories of local-path volumes that belong to no PersistentVolume, as after a restore on a new host.
//!
//! Nothing proves whose they are, so they are only named.

use std::collections::BTreeSet;

use anyhow::Context as _;
use api::types::core::v1::{Node, PersistentVolume};
use api::types::storage::v1::StorageClass;
use client::{Client, ListOptions};
use futures::{StreamExt as _, stream};

use super::inventory::{self, NODES_ASKED_AT_ONCE};
use super::task::{self, Action, Wait};
use crate::host::node;

const DEFAULT_ROOT: &str = "/var/lib/corten/local-path";

/// Asks each Node that is Ready about the default directory of volumes, and those of classes and volumes.
pub(super) async fn list(client: &Client, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let all = ListOptions::default();
    let nodes = client.list::<Node>(&all).await.context("cannot list the Nodes")?.items;
    let volumes = client.list::<PersistentVolume>(&all).await.context("cannot list the PersistentVolumes")?;
    let classes = client.list::<StorageClass>(&all).await.context("cannot list the StorageClasses")?.items;
    let specs = volumes.items.iter().filter_map(|volume| volume.spec.as_ref());
    let known: Vec<_> = specs
        .filter_map(|spec| Some((inventory::directory(spec).ok()?, inventory::only_node(spec))))
        .collect();
    let roots = known.iter().filter_map(|(path, _)| Some(path.rsplit_once("/pvc-")?.0)).chain([DEFAULT_ROOT]);
    let own = classes.iter().filter(|class| class.provisioner == component_rules::local_path::PROVISIONER);
    let roots = roots
        .chain(own.filter_map(|class| Some(class.parameters.as_ref()?.get("path")?.trim_end_matches('/'))));
    let roots: Vec<String> = BTreeSet::from_iter(roots).into_iter().map(str::to_owned).collect();
    let mut questions = Vec::new();
    for node in nodes.iter().filter(|node| node::is_ready(node)) {
        let (name, action) =
            (node.metadata.name.as_deref().unwrap_or_default(), Action::ListVolumes { roots: roots.clone() });
        questions.push(async move { (name, node, task::run(client, name, action, Wait::SHORT).await) });
    }
    let mut answers = stream::iter(questions).buffered(NODES_ASKED_AT_ONCE);
    while let Some((name, node, answer)) = answers.next().await {
        let is_known = |path: &String| {
            known
                .iter()
                .any(|(other, host)| *other == path && (host.is_none() || *host == inventory::hostname(node)))
        };
        match answer {
            Ok(outcome) => outcome.found.iter().filter(|path| !is_known(path)).for_each(|path| {
                say(&format!("[volumes] {name} has {}, which no PersistentVolume uses", path.escape_debug()));
            }),
            Err(error) => {
                say(&format!("\t[WARNING Volumes]: cannot list the directories of {name}: {error:#}"))
            }
        }
    }
    Ok(())
}
