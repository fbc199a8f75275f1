//! Informers for NetworkPolicy. Pods and Namespaces are watched only while a policy exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{Container, Namespace, Pod, PodSpec, PodStatus};
use api::types::networking::v1::NetworkPolicy;
use client::{Client, Informer, ListOptions, Scope};
use parking_lot::Mutex;

use super::evaluation::{ClusterDns, ClusterState, NodeIsolation, PolicyPod, merge_pods};
use super::rules::{DEFAULT_BRIDGE, render};
use crate::nftables::ruleset::Rules;
use crate::objects;

const ACTIVE_PODS: &str = "status.phase!=Succeeded,status.phase!=Failed";
/// After this long without the API server, a new Pod gets the cached policies.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit for a watch to deliver a listed policy.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Called when the rules may have changed.
pub(crate) type Wake = Arc<dyn Fn() + Send + Sync>;

/// Caches of NetworkPolicies and of the objects that they select.
pub struct PolicyInformers {
    client: Client,
    policies: Arc<Informer<NetworkPolicy>>,
    peers: Mutex<Option<PeerCaches>>,
}

#[derive(Clone)]
struct PeerCaches {
    pods: Arc<Informer<Pod>>,
    namespaces: Arc<Informer<Namespace>>,
}

impl PolicyInformers {
    /// Starts watching NetworkPolicies.
    #[must_use]
    pub fn start(client: &Client) -> Self {
        Self {
            client: client.clone(),
            policies: Informer::start(client, Scope::default()),
            peers: Mutex::new(None),
        }
    }

    /// Waits for the first lists. Rules computed earlier would lift the isolation in force.
    pub async fn ready(&self, wake: &Wake) {
        self.policies.synced().await;
        if !self.policies.is_empty() {
            let peers = self.peers(wake);
            tokio::join!(peers.pods.synced(), peers.namespaces.synced());
        }
    }

    /// Calls `wake` whenever a NetworkPolicy changes.
    pub fn subscribe(&self, wake: &Wake) {
        let wake = Arc::clone(wake);
        self.policies.subscribe(move |_| wake());
    }

    /// The rules for a node's Pods as the API shows them. `None` until the caches are synced, when
    /// `wake` is called.
    pub fn rules(&self, node: &str, wake: &Wake) -> Option<Rules> {
        Some(render(&self.evaluate(node, &[], &ClusterDns::default(), wake)?, DEFAULT_BRIDGE))
    }

    /// Evaluates the cached policies; `None` as for [`Self::rules`].
    pub(crate) fn evaluate(
        &self,
        node: &str,
        sandboxes: &[Pod],
        dns: &ClusterDns,
        wake: &Wake,
    ) -> Option<NodeIsolation> {
        let policies = self.policies.list();
        if policies.is_empty() {
            *self.peers.lock() = None;
            return Some(NodeIsolation::default());
        }
        let PeerCaches { pods, namespaces } = self.peers(wake);
        if !pods.is_synced() || !namespaces.is_synced() {
            return None;
        }
        let labels = |namespace: &Arc<Namespace>| {
            Some((namespace.metadata.name.clone()?, namespace.metadata.labels.clone()))
        };
        let namespaces: BTreeMap<_, _> = namespaces.list().iter().filter_map(labels).collect();
        let pods = merge_pods(&pods.list(), sandboxes);
        Some(NodeIsolation::new(
            ClusterState { policies: &policies, pods: &pods, namespaces: &namespaces },
            dns,
            node,
        ))
    }

    /// Waits until the cache has the current policies of a namespace: a Pod can overtake the watch
    /// event of a policy that was created just before it. Returns false if the watch stays behind.
    pub(crate) async fn catch_up(&self, namespace: String) -> bool {
        let options = ListOptions { namespace, ..ListOptions::default() };
        let listed = tokio::time::timeout(LIST_TIMEOUT, self.client.list::<NetworkPolicy>(&options)).await;
        let Ok(Ok(list)) = listed else { return true };
        let revisions =
            list.items.iter().filter_map(|policy| policy.metadata.resource_version.as_ref()?.parse().ok());
        let newest = revisions.max().unwrap_or(0);
        let is_current = tokio::time::timeout(WATCH_TIMEOUT, self.policies.reached(newest)).await.is_ok();
        // After a power cut, the Pod must not come back without these policies.
        if let Some(checkpoint) = self.client.checkpoint().filter(|_| !list.items.is_empty()) {
            checkpoint.commit().await;
        }
        is_current
    }

    fn peers(&self, wake: &Wake) -> PeerCaches {
        self.peers.lock().get_or_insert_with(|| self.watch_peers(wake)).clone()
    }

    fn watch_peers(&self, wake: &Wake) -> PeerCaches {
        let scope = Scope { fields: ACTIVE_PODS.to_owned(), ..Scope::default() };
        let peers = PeerCaches {
            pods: Informer::empty(Vec::new()).lightened(trim_pod).follow(&self.client, scope),
            namespaces: Informer::start(&self.client, Scope::default()),
        };
        let (on_pod, on_namespace, on_sync) = (Arc::clone(wake), Arc::clone(wake), Arc::clone(wake));
        peers.pods.subscribe(move |change| {
            let relevant = |pod: Option<&Arc<Pod>>| pod.and_then(|pod| PolicyPod::of(pod));
            if relevant(change.old) != relevant(change.new) {
                on_pod();
            }
        });
        peers.namespaces.subscribe(move |_| on_namespace());
        let syncing = peers.clone();
        daemon::tasks::spawn("policy-informers", async move {
            tokio::join!(syncing.pods.synced(), syncing.namespaces.synced());
            on_sync();
        });
        peers
    }
}

/// Keeps only what [`PolicyPod`] reads: every node caches every Pod.
fn trim_pod(pod: &mut Pod) {
    let ports = Some(objects::container_ports(pod).cloned().collect());
    let containers = vec![Container { ports, ..Container::default() }];
    (pod.metadata.annotations, pod.metadata.owner_references) = (None, None);
    pod.spec = pod.spec.take().map(|PodSpec { host_network, node_name, .. }| PodSpec {
        containers,
        host_network,
        node_name,
        ..PodSpec::default()
    });
    pod.status = pod.status.take().map(|PodStatus { phase, pod_ip, pod_ips, .. }| PodStatus {
        phase,
        pod_ip,
        pod_ips,
        ..PodStatus::default()
    });
}
