//! Informers for NetworkPolicy. While a policy exists, they also watch Namespaces, the node's own Pods,
//! and the peers that the rules of those Pods select.
//!
//! Rules computed from too few peers allow too little, never too much. So a change that needs a new watch
//! is held back until that has synced, but at most for `PEER_TIMEOUT`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::types::core::v1::{Namespace, Pod};
use api::types::networking::v1::NetworkPolicy;
use client::checkpoint::REPLAYED_REVISION;
use client::{Client, Informer, ListOptions};
use futures::future::join_all;
use network_policy::selection::{PodSelection, select_peers};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::evaluation::{ClusterDns, ClusterState, NodeIsolation, merge_pods};
pub(crate) use super::pod_watches::Wake;
use super::pod_watches::{Alarm, PodWatches, Source, StartInformer, Watch, runs_on};
use super::rules::{DEFAULT_BRIDGE, render};
use super::saved_pods::SavedPods;
use super::subscriptions::{self, NamespaceLabels};
use crate::nftables::ruleset::Rules;

/// After this long without the API server, a new Pod gets the cached policies.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit for a watch to deliver a listed policy.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// After this long, policies are enforced without the peers of the watches that have not synced.
/// Together with [`LIST_TIMEOUT`], it is below the time for which the kubelet waits.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Caches of NetworkPolicies and of the objects that they select.
pub struct PolicyInformers {
    client: Client,
    policies: Arc<Informer<NetworkPolicy>>,
    state: Mutex<State>,
    /// Whether the next evaluation goes into the first sync, which replaces all rules.
    is_starting: AtomicBool,
    /// Whether the last list for a new Pod failed.
    is_offline: AtomicBool,
}

/// The result of [`PolicyInformers::evaluate`].
pub(crate) struct Evaluation {
    /// `None` while the previous rules are to stay.
    pub(crate) isolation: Option<NodeIsolation>,
    /// Whether new Pods must wait for a later evaluation.
    pub(crate) delays_pods: bool,
}

struct State {
    namespaces: Option<Watch<Namespace>>,
    pods: PodWatches,
    saved: Option<SavedPods>,
    peer_timeout: Duration,
    /// The end of the wait for watches that have not synced.
    deadline: Option<(Instant, Alarm)>,
}

/// The objects of one evaluation.
#[derive(Default)]
struct Inputs {
    policies: Vec<Arc<NetworkPolicy>>,
    namespaces: NamespaceLabels,
    pods: Vec<Arc<Pod>>,
    /// `None` if nothing is missing; otherwise until when to wait for it.
    deadline: Option<Instant>,
}

impl PolicyInformers {
    /// Starts watching NetworkPolicies.
    #[must_use]
    pub fn start(client: &Client) -> Self {
        let unsaved = client.clone().with_checkpoint(None);
        Self::with_pod_informers(
            client,
            Box::new(move |subscription| Informer::empty(Vec::new()).subscribe_to(&unsaved, subscription)),
            PEER_TIMEOUT,
        )
    }

    pub(super) fn with_pod_informers(client: &Client, start: StartInformer, peer_timeout: Duration) -> Self {
        let saved = client.checkpoint().map(SavedPods::read);
        let pods = PodWatches::new(start, saved.as_ref().map(SavedPods::list).unwrap_or_default());
        Self {
            client: client.clone(),
            policies: Informer::empty(Vec::new()).subscribe_to(client, &subscriptions::policies()),
            state: Mutex::new(State { namespaces: None, pods, saved, peer_timeout, deadline: None }),
            is_starting: AtomicBool::new(false),
            is_offline: AtomicBool::new(false),
        }
    }

    /// Waits for the first lists. Rules computed earlier would lift the isolation in force.
    /// The node is not known yet, so every Pod is watched until [`Self::rules`] names it.
    pub async fn ready(&self, wake: &Wake) {
        if self.list_policies_and_namespaces(wake).await {
            self.state.lock().pods.watch(&Source::Peers(PodSelection::default()), wake);
            self.list_pods().await;
        }
    }

    /// [`Self::ready`] for the Pods that one node needs. The next evaluation is not held back.
    pub(crate) async fn ready_for(&self, node: &str, sandboxes: &[Pod], wake: &Wake) {
        while self.list_policies_and_namespaces(wake).await {
            let Some(deadline) = self.read(node, sandboxes, wake).deadline else { break };
            let has_checkpoint = self.state.lock().pods.has_restored_pods();
            if self.is_replayed() || (has_checkpoint && Instant::now() >= deadline) {
                break;
            }
            if tokio::time::timeout(PEER_TIMEOUT, self.list_pods()).await.is_err() {
                tracing::warn!("still waiting for the Pods that NetworkPolicies select");
            }
        }
        self.is_starting.store(true, Ordering::Relaxed);
    }

    /// Calls `wake` whenever a NetworkPolicy changes.
    pub fn subscribe(&self, wake: &Wake) {
        let wake = Arc::clone(wake);
        self.policies.subscribe(move |_| wake());
    }

    /// The rules for a node's Pods as the API shows them. `None` until the caches that they need are
    /// synced, when `wake` is called.
    pub fn rules(&self, node: &str, wake: &Wake) -> Option<Rules> {
        let inputs = self.read(node, &[], wake);
        let is_complete = inputs.deadline.is_none();
        is_complete.then(|| render(&inputs.evaluate(node, &[], &ClusterDns::default()), DEFAULT_BRIDGE))
    }

    /// Evaluates the cached policies, and adapts the watches to them. `wake` is called when the
    /// result may have changed.
    pub(crate) fn evaluate(
        &self,
        node: &str,
        sandboxes: &[Pod],
        dns: &ClusterDns,
        wake: &Wake,
    ) -> Evaluation {
        let inputs = self.read(node, sandboxes, wake);
        let is_starting = self.is_starting.swap(false, Ordering::Relaxed);
        let is_replayed = self.is_replayed();
        let is_overdue = inputs.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        let has_waited = inputs.deadline.is_none() || is_replayed;
        Evaluation {
            isolation: (has_waited || is_overdue || is_starting)
                .then(|| inputs.evaluate(node, sandboxes, dns)),
            delays_pods: !(has_waited || (is_overdue && self.is_offline.load(Ordering::Relaxed))),
        }
    }

    /// Waits until the cache has the current policies of a namespace: a Pod can overtake the watch
    /// event of a policy that was created just before it. Returns false if the watch stays behind.
    pub(crate) async fn catch_up(&self, namespace: String) -> bool {
        let options = ListOptions { namespace, ..ListOptions::default() };
        let listed = tokio::time::timeout(LIST_TIMEOUT, self.client.list::<NetworkPolicy>(&options)).await;
        self.is_offline.store(!matches!(listed, Ok(Ok(_))), Ordering::Relaxed);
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

    /// Returns whether any policy exists.
    async fn list_policies_and_namespaces(&self, wake: &Wake) -> bool {
        self.policies.synced().await;
        if self.policies.is_empty() {
            return false;
        }
        let namespaces = self.state.lock().watch_namespaces(&self.client, wake);
        namespaces.synced().await;
        true
    }

    async fn list_pods(&self) {
        let informers = self.state.lock().pods.informers();
        join_all(informers.into_iter().map(|informer| async move { informer.synced().await })).await;
    }

    /// Whether the policies come from the checkpoint, so that no list of Pods is to be expected.
    fn is_replayed(&self) -> bool {
        self.policies.revision() == REPLAYED_REVISION
    }

    /// Reads each cache once, and derives the watches from exactly what it read.
    fn read(&self, node: &str, sandboxes: &[Pod], wake: &Wake) -> Inputs {
        let mut state = self.state.lock();
        let policies = self.policies.list();
        if policies.is_empty() {
            state.clear();
            return Inputs::default();
        }
        let namespaces = state.watch_namespaces(&self.client, wake);
        let has_namespaces = namespaces.is_synced();
        let labels = |namespace: &Arc<Namespace>| {
            Some((namespace.metadata.name.clone()?, namespace.metadata.labels.clone()))
        };
        let namespaces: NamespaceLabels = namespaces.list().iter().filter_map(labels).collect();
        let snapshot = state.pods.snapshot(node);
        let pods: Vec<Arc<Pod>> = snapshot.pods.values().cloned().collect();
        let peers = select_peers(&policies, &namespaces, &own_pods(node, &pods, sandboxes));
        let wanted: BTreeSet<Source> =
            peers.into_iter().map(Source::Peers).chain([Source::Node(node.to_owned())]).collect();
        let is_complete = state.pods.update(&wanted, &snapshot, wake) && has_namespaces;
        if let Some(saved) = &mut state.saved {
            saved.replace(snapshot.pods);
        }
        Inputs { policies, namespaces, pods, deadline: state.update_deadline(is_complete, wake) }
    }
}

impl State {
    fn watch_namespaces(&mut self, client: &Client, wake: &Wake) -> Arc<Informer<Namespace>> {
        let watch = self.namespaces.get_or_insert_with(|| {
            let informer =
                Informer::<Namespace>::empty(Vec::new()).subscribe_to(client, &subscriptions::namespaces());
            let on_change = Arc::clone(wake);
            informer.subscribe(move |_| on_change());
            Watch::new(informer, wake)
        });
        Arc::clone(&watch.informer)
    }

    /// Further changes do not move a deadline, so they cannot hold the rules back for ever.
    fn update_deadline(&mut self, is_complete: bool, wake: &Wake) -> Option<Instant> {
        if is_complete {
            self.deadline = None;
            return None;
        }
        let timeout = self.peer_timeout;
        let (deadline, _) = self.deadline.get_or_insert_with(|| {
            let deadline = Instant::now() + timeout;
            (deadline, Alarm::after(tokio::time::sleep_until(deadline), wake))
        });
        Some(*deadline)
    }

    fn clear(&mut self) {
        (self.namespaces, self.deadline) = (None, None);
        self.pods.clear();
        if let Some(saved) = &mut self.saved {
            saved.replace(BTreeMap::new());
        }
    }
}

impl Inputs {
    fn evaluate(&self, node: &str, sandboxes: &[Pod], dns: &ClusterDns) -> NodeIsolation {
        let pods = merge_pods(&self.pods, sandboxes);
        let state = ClusterState { policies: &self.policies, pods: &pods, namespaces: &self.namespaces };
        NodeIsolation::new(state, dns, node)
    }
}

/// The Pods of a node, each with the labels that [`merge_pods`] gives it.
pub(super) fn own_pods<'a>(node: &str, published: &'a [Arc<Pod>], sandboxes: &'a [Pod]) -> Vec<&'a Pod> {
    let mut pods: Vec<&Pod> = published.iter().map(|pod| &**pod).filter(|pod| runs_on(pod, node)).collect();
    let uids: BTreeSet<_> = pods.iter().copied().map(|pod| &pod.metadata.uid).collect();
    pods.extend(sandboxes.iter().filter(|pod| !uids.contains(&pod.metadata.uid)));
    pods
}
