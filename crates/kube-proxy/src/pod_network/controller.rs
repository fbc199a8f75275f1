//! Keeps the pod network in line with the Nodes, and reports unreachable peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Node;
use client::Informer;
use tokio::sync::{Notify, watch};

use super::backend::{Backend, SyncOutcome};
use super::peer::Peer;
use super::probe::Prober;
use super::routes::Routes;
use crate::kubelet_sync::{NetworkStatus, SharedDirectory};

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
            if change.old.map(|node| Peer::of(node)) != change.new.map(|node| Peer::of(node)) {
                notify.notify_one();
            }
        });
        let mut reported: Option<NetworkStatus> = None;
        loop {
            let (own, peers) = self.members();
            let status = match self.backend.sync(&self.routes, &own, &peers).await {
                Ok(outcome) => status(self.backend, outcome, &unreachable.borrow_and_update()),
                // The key stays published: the tunnel may still work.
                Err(error) => NetworkStatus {
                    problems: vec![format!("cannot {error:#}")],
                    wireguard_public_key: own.public_key,
                },
            };
            if reported.as_ref() != Some(&status) {
                status.problems.iter().for_each(|problem| tracing::warn!(problem, "pod network degraded"));
                match self.directory.iter().try_for_each(|directory| directory.write_status(Some(&status))) {
                    Ok(()) => reported = Some(status),
                    Err(error) => tracing::error!(%error, "cannot write the pod network's status"),
                }
            }
            tokio::select! {
                () = nodes_changed.notified() => {}
                Ok(()) = unreachable.changed() => {}
                () = tokio::time::sleep(RESYNC_PERIOD) => {}
            }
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

fn status(backend: Backend, outcome: SyncOutcome, silent: &[String]) -> NetworkStatus {
    let mut reasons: BTreeMap<_, _> =
        silent.iter().map(|name| (name.clone(), "no reply to ping".to_owned())).collect();
    reasons.extend(outcome.unroutable);
    let mut named: Vec<_> =
        reasons.iter().take(MAX_NAMED_PEERS).map(|(name, reason)| format!("{name} ({reason})")).collect();
    if reasons.len() > named.len() {
        named.push(format!("and {} more", reasons.len() - named.len()));
    }
    let problem = (!named.is_empty())
        .then(|| format!("cannot reach the Pods on {}; {}", named.join(", "), backend.remedy()));
    NetworkStatus { problems: problem.into_iter().collect(), wireguard_public_key: outcome.public_key }
}
