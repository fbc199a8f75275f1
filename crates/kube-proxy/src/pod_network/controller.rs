//! Keeps the pod network in line with the Nodes, and reports unreachable peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Node;
use client::Informer;
use tokio::sync::{Notify, watch};

use super::backend::{Backend, SyncOutcome};
use super::claims;
use super::peer::Peer;
use super::probe::Prober;
use super::routes::Routes;
use crate::kubelet_sync::{SharedDirectory, Status};

/// The period of repairs, for devices and routes that another program deleted.
const RESYNC_PERIOD: Duration = Duration::from_secs(10);
const PROBE_PERIOD: Duration = Duration::from_secs(5);
/// The most peers that a Node condition names.
const MAX_NAMED_PEERS: usize = 5;

pub(crate) struct PodNetworkController {
    pub(crate) backend: Backend,
    pub(crate) routes: Routes,
    pub(crate) nodes: Arc<Informer<Node>>,
    pub(crate) node_name: String,
    pub(crate) directory: Option<SharedDirectory>,
}

impl PodNetworkController {
    /// Never returns.
    pub(crate) async fn run(self) {
        let (sender, receiver) = watch::channel(Vec::new());
        tokio::join!(self.sync(receiver), self.probe(sender));
    }

    async fn sync(&self, mut unreachable: watch::Receiver<Vec<String>>) {
        let nodes_changed = Arc::new(Notify::new());
        let notify = Arc::clone(&nodes_changed);
        self.nodes.subscribe(move |change| {
            let relevant = |node: &Arc<Node>| (Peer::of(node), claims::foreign_pools(node));
            if change.old.map(relevant) != change.new.map(relevant) {
                notify.notify_one();
            }
        });
        let mut reported: Vec<String> = Vec::new();
        loop {
            let (own, peers) = self.members();
            self.update_status(|status| {
                status.built_in_cidrs = claims::built_in(&own, &peers);
                (status.foreign_cidrs, status.foreign_nodes) = claims::foreign(&own, &self.nodes.list());
            });
            let (problems, public_key) = match self.backend.sync(&self.routes, &own, &peers).await {
                Ok(SyncOutcome { unroutable, public_key }) => {
                    let problem =
                        unreachable_peers(self.backend, unroutable, &unreachable.borrow_and_update());
                    (Vec::from_iter(problem), public_key)
                }
                // The key stays published: the tunnel may still work.
                Err(error) => (vec![format!("cannot {error:#}")], own.public_key),
            };
            if reported != problems {
                problems.iter().for_each(|problem| tracing::warn!(problem, "pod network degraded"));
                reported.clone_from(&problems);
            }
            self.update_status(|status| {
                (status.problems, status.wireguard_public_key) = (problems, public_key)
            });
            tokio::select! {
                () = nodes_changed.notified() => {}
                Ok(()) = unreachable.changed() => {}
                () = tokio::time::sleep(RESYNC_PERIOD) => {}
            }
        }
    }

    fn update_status(&self, change: impl FnOnce(&mut Status)) {
        if let Some(directory) = &self.directory {
            directory.update_status(change);
        }
    }

    async fn probe(&self, unreachable: watch::Sender<Vec<String>>) {
        let mut prober = Prober::default();
        loop {
            tokio::time::sleep(PROBE_PERIOD).await;
            prober.round(&self.members().1).await;
            if !unreachable.borrow().iter().eq(prober.unreachable()) {
                unreachable.send_replace(prober.unreachable().cloned().collect());
            }
        }
    }

    /// This node and the others, oldest first, so that a newer Node cannot take over a public key.
    fn members(&self) -> (Peer, Vec<Peer>) {
        let mut nodes = self.nodes.list();
        nodes.sort_by_cached_key(|node| {
            (node.metadata.creation_timestamp.clone(), node.metadata.name.clone())
        });
        let (mut own, peers): (Vec<_>, _) =
            nodes.iter().map(|node| Peer::of(node)).partition(|peer| peer.name == self.node_name);
        (own.pop().unwrap_or_default(), peers)
    }
}

fn unreachable_peers(
    backend: Backend,
    unroutable: BTreeMap<String, String>,
    silent: &[String],
) -> Option<String> {
    let mut reasons: BTreeMap<_, _> =
        silent.iter().map(|name| (name.clone(), "no reply to ping".to_owned())).collect();
    reasons.extend(unroutable);
    let mut named: Vec<_> =
        reasons.iter().take(MAX_NAMED_PEERS).map(|(name, reason)| format!("{name} ({reason})")).collect();
    if reasons.len() > named.len() {
        named.push(format!("and {} more", reasons.len() - named.len()));
    }
    (!named.is_empty())
        .then(|| format!("cannot reach the Pods on {}; {}", named.join(", "), backend.remedy()))
}
