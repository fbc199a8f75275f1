//! The idle connections that kubelets behind NAT have opened: see [`client::failover::tunnel`].

use std::collections::{HashMap, VecDeque};
use std::io;
use std::time::Duration;

use client::failover::tunnel;
use client::{ClientFiles, Stream};
use http::Uri;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, oneshot};

/// Idle connections of one node. A kubelet may know this server by several addresses.
const MAX_IDLE: usize = 16;
/// After this time the kubelet must authenticate again. It also ends the connections of lost hosts.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// After this time the next connection is tried: a NAT gateway may have forgotten this one.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(4);
/// Time to get a working connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Asks the task that watches an idle connection to hand it over.
type Claim = oneshot::Sender<oneshot::Sender<Box<dyn Stream>>>;

/// Idle connections by node name. A node has an entry from its first connection until it can be dialled.
#[derive(Default)]
pub(crate) struct ReverseTunnels {
    idle: Mutex<HashMap<String, VecDeque<Claim>>>,
    added: Notify,
}

impl ReverseTunnels {
    /// Whether a node is reached through its tunnel.
    pub(crate) fn is_used_by(&self, node: &str) -> bool {
        self.idle.lock().contains_key(node)
    }

    /// Offers a connection of an authenticated node until it is taken, closed or too old.
    pub(crate) async fn offer(&self, node: &str, mut stream: Box<dyn Stream>) {
        let (claim, claimed) = oneshot::channel();
        self.add(node, claim);
        let taker = tokio::select! {
            taker = claimed => taker.ok(),
            // A kubelet sends nothing before the TLS handshake, so this is the end of the connection.
            _ = stream.read_u8() => None,
            () = tokio::time::sleep(IDLE_TIMEOUT) => None,
        };
        if let Some(taker) = taker {
            // If the taker has given up, the connection is closed and the kubelet opens another.
            drop(taker.send(stream));
        }
    }

    /// Closes a node's idle connections.
    pub(super) fn forget(&self, node: &str) {
        self.idle.lock().remove(node);
    }

    /// A TLS connection to a node's kubelet, which is verified as if it had been dialled.
    pub(super) async fn connect(
        &self,
        node: &str,
        kubelet: &Uri,
        files: &ClientFiles,
    ) -> io::Result<Box<dyn Stream>> {
        let attempts = async {
            loop {
                let handshake = tunnel::handshake(kubelet, files, self.take(node).await);
                if let Ok(outcome) = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
                    return outcome;
                }
            }
        };
        let outcome = tokio::time::timeout(CONNECT_TIMEOUT, attempts).await;
        outcome.unwrap_or_else(|_| Err(io::Error::other("the kubelet has opened no working connection")))
    }

    fn add(&self, node: &str, claim: Claim) {
        let mut all = self.idle.lock();
        let idle = all.entry(node.to_owned()).or_default();
        idle.retain(|claim| !claim.is_closed());
        if idle.len() >= MAX_IDLE {
            idle.pop_front();
        }
        idle.push_back(claim);
        self.added.notify_waiters();
    }

    /// Waits for a connection. The newest is the most likely to work.
    async fn take(&self, node: &str) -> Box<dyn Stream> {
        loop {
            let added = self.added.notified();
            let newest = self.idle.lock().get_mut(node).and_then(VecDeque::pop_back);
            let Some(claim) = newest else {
                added.await;
                continue;
            };
            let (taker, taken) = oneshot::channel();
            drop(claim.send(taker));
            if let Ok(stream) = taken.await {
                return stream;
            }
        }
    }
}
