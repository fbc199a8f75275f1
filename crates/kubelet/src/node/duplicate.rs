//! Recognises a host that is the copy of a running node, as a cloned VM is, before it starts that node's Pods.
//!
//! The copy is marked for good. Otherwise it would take the Pods, with stale volumes, at the original's next
//! reboot.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use api::types::core::v1::Node;
use client::cluster_id::DUPLICATE_FILE;
use daemon::Shutdown;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Identity, LEASES};
use crate::cluster::{Cluster, ClusterError, EventMessage};

const POLL: Duration = Duration::from_secs(1);
/// After this long without an answer, the API server counts as away.
const OFFLINE: Duration = Duration::from_secs(3);
/// One change of the Lease could be this host's last write, or a restore.
const RENEWALS: usize = 2;

/// How far the check has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Checking,
    /// The API server has not answered.
    Offline,
    Unique,
}

/// The result of the check, for the tasks that act in the node's name.
#[derive(Clone)]
pub(crate) struct Uniqueness(watch::Receiver<State>);

impl Uniqueness {
    /// Starts the check. If another host runs this node, it begins `shutdown`.
    pub(crate) fn check(
        identity: &Identity,
        root: &Path,
        cluster: Arc<dyn Cluster>,
        shutdown: Shutdown,
    ) -> anyhow::Result<Self> {
        let marker = root.join(DUPLICATE_FILE);
        match std::fs::read_to_string(&marker) {
            Ok(original) => return Err(refusal(&marker, &identity.name, original.trim())),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", marker.display())),
        }
        let (state, result) = watch::channel(State::Checking);
        let silence = identity.heartbeat.lease_renewal() * 3 / 2;
        let check = Check { cluster, name: identity.name.clone(), silence, marker, state };
        daemon::tasks::spawn("duplicate-check", check.run(shutdown));
        Ok(Self(result))
    }

    /// Runs `task` once no other host is known to run this node.
    pub(crate) async fn then(self, task: impl Future<Output = ()>) {
        self.wait(false).await;
        task.await;
    }

    /// Returns once no other host is known to run this node; with `or_offline`, also if nobody can be asked.
    pub(crate) async fn wait(mut self, or_offline: bool) {
        let is_over = |state: &State| *state == State::Unique || (or_offline && *state == State::Offline);
        if self.0.wait_for(is_over).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn refusal(marker: &Path, name: &str, original: &str) -> anyhow::Error {
    anyhow!(
        "the node {name} was found running at {original}, so one of the two hosts is a clone. To use this host \
         beside that one, run kubeadm reset here, and join it under another name. To use it instead of that one, \
         switch that one off for good, and delete {}",
        marker.display()
    )
}

struct Check {
    cluster: Arc<dyn Cluster>,
    name: String,
    /// A Lease that stays unchanged for this long has no kubelet.
    silence: Duration,
    marker: PathBuf,
    state: watch::Sender<State>,
}

impl Check {
    async fn run(self, shutdown: Shutdown) {
        let mut pause = Duration::from_millis(100);
        let original = loop {
            match self.find_original().await {
                Ok(Some(original)) => break original,
                Ok(None) => {
                    self.state.send_replace(State::Unique);
                    return;
                }
                Err(error) => {
                    tracing::warn!(node = self.name, %error, "cannot get the Node; retrying");
                    self.state.send_replace(State::Offline);
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(POLL * 2);
        };
        if let Err(error) = atomic_file::replace(&self.marker, format!("{original}\n").as_bytes(), 0o600) {
            tracing::warn!(%error, file = %self.marker.display(), "cannot mark this host as a copy");
        }
        tracing::error!(error = %refusal(&self.marker, &self.name, &original.to_string()), "stopping");
        let message =
            format!("Another host tried to run this node, which is at {original}; its kubelet has stopped.");
        self.cluster.tell_node(&self.name, EventMessage::warning("DuplicateNode", message));
        // Time for the Event to be sent.
        tokio::time::sleep(POLL).await;
        shutdown.begin();
    }

    /// The Node's address, if that is another host's whose kubelet is running.
    async fn find_original(&self) -> Result<Option<IpAddr>, ClusterError> {
        let mut getting = self.cluster.node(&self.name);
        let node = match tokio::time::timeout(OFFLINE, &mut getting).await {
            Ok(node) => node,
            Err(_) => {
                self.state.send_replace(State::Offline);
                getting.await
            }
        };
        let Some(address) = found(node)?.as_ref().and_then(foreign_address) else { return Ok(None) };
        let (mut seen, mut changed, mut renewals) = (self.renew_time().await?, Instant::now(), 0);
        while renewals < RENEWALS && changed.elapsed() < self.silence {
            tokio::time::sleep(POLL).await;
            let renewed = self.renew_time().await?;
            if renewed != seen {
                (seen, changed, renewals) = (renewed, Instant::now(), renewals + 1);
            }
        }
        Ok((renewals == RENEWALS).then_some(address))
    }

    async fn renew_time(&self) -> Result<Option<jiff::Timestamp>, ClusterError> {
        let lease = found(self.cluster.lease(LEASES, &self.name).await)?;
        Ok(lease.and_then(|lease| Some(lease.spec?.renew_time?.0)))
    }
}

/// A kubelet without an API server has no objects.
fn found<K>(answer: Result<K, ClusterError>) -> Result<Option<K>, ClusterError> {
    match answer {
        Err(ClusterError::NotFound { .. } | ClusterError::Absent) => Ok(None),
        answer => answer.map(Some),
    }
}

/// The Node's first InternalIP, unless this host has one of them. A Node whose status is `Unknown` counts too,
/// because its kubelet may be waiting for the same API server as this one.
fn foreign_address(node: &Node) -> Option<IpAddr> {
    let listed = node.status.as_ref()?.addresses.iter().flatten();
    let internal = listed.filter(|address| address.type_ == "InternalIP");
    let addresses: Vec<IpAddr> = internal.filter_map(|address| address.address.parse().ok()).collect();
    let is_foreign = |address: &IpAddr| {
        UdpSocket::bind((*address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    addresses.first().copied().filter(|_| addresses.iter().all(is_foreign))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::fake::Objects;

    /// Checks a Node at `address`, whose Lease is renewed so many times. Returns the state and the marker.
    async fn check(address: &str, renewals: u8, silence: u64) -> (State, Option<String>) {
        let (cluster, root) = (Arc::new(Objects::default()), tempfile::tempdir().unwrap());
        let addresses = json!([{"type": "InternalIP", "address": address}]);
        cluster.put("nodes", json!({"metadata": {"name": "a"}, "status": {"addresses": addresses}}));
        let renew = async {
            for second in 0..renewals {
                tokio::time::sleep(POLL * 3 / 2).await;
                let spec = json!({"renewTime": format!("2026-01-01T00:00:0{second}.000000Z")});
                cluster.put("leases", json!({"metadata": {"name": "a", "namespace": LEASES}, "spec": spec}));
            }
        };
        let ((state, result), shutdown) = (watch::channel(State::Checking), Shutdown::new());
        let (name, silence, marker) =
            ("a".to_owned(), Duration::from_secs(silence), root.path().join(DUPLICATE_FILE));
        let check = Check { cluster: cluster.clone(), name, silence, marker: marker.clone(), state };
        tokio::join!(renew, check.run(shutdown.clone()));
        assert_eq!(shutdown.has_begun(), marker.exists());
        (*result.borrow(), std::fs::read_to_string(marker).ok())
    }

    #[tokio::test]
    async fn only_a_running_kubelet_on_another_host_is_an_original() {
        assert_eq!(check("192.0.2.77", 3, 60).await, (State::Checking, Some("192.0.2.77\n".to_owned())));
        for (case, address, renewals) in [
            ("a new address", "192.0.2.77", 0),
            ("a late write", "192.0.2.77", 1),
            ("this host", "127.0.0.1", 3),
        ] {
            assert_eq!(check(address, renewals, 2).await, (State::Unique, None), "{case}");
        }
    }
}
