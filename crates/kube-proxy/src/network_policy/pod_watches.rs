//! A changing set of Pod informers, read as one cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::Pod;
use client::informer::Cached;
use client::{Informer, Subscription};
use network_policy::selection::{MAX_SELECTIONS, PodSelection};
use tokio::task::JoinHandle;

use super::evaluation::PolicyPod;
use super::subscriptions;

/// Beyond this many watches, replaced ones are stopped before their successors have synced.
const MAX_WATCHES: usize = 3 * MAX_SELECTIONS;

/// Called when the rules may have changed.
pub(crate) type Wake = Arc<dyn Fn() + Send + Sync>;

/// Creates the informer of a subscription.
pub(super) type StartInformer = Box<dyn Fn(&Subscription) -> Arc<Informer<Pod>> + Send + Sync>;

/// The Pods of one watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Node(String),
    Peers(PodSelection),
}

pub(super) struct PodWatches {
    start: StartInformer,
    watches: BTreeMap<Source, Watch<Pod>>,
    /// Pods from the checkpoint. Each counts until a watch that would have it is synced.
    restored: Vec<Arc<Pod>>,
}

/// The union of the synced watches at one moment.
pub(super) struct Snapshot {
    pub(super) pods: BTreeMap<ObjectKey, Arc<Pod>>,
    synced: BTreeSet<Source>,
}

/// An informer that calls its [`Wake`] when it has synced, even with an empty list.
pub(super) struct Watch<K> {
    pub(super) informer: Arc<Informer<K>>,
    _on_sync: Alarm,
}

/// Calls a [`Wake`] after a future, unless it is dropped first.
pub(super) struct Alarm(JoinHandle<()>);

impl PodWatches {
    pub(super) fn new(start: StartInformer, restored: Vec<Arc<Pod>>) -> Self {
        Self { start, watches: BTreeMap::new(), restored }
    }

    /// A Pod that several watches have is taken at its newest version. The Pods of `node` come from its
    /// own watch alone, so that their isolation never depends on which peers are watched.
    pub(super) fn snapshot(&mut self, node: &str) -> Snapshot {
        let is_synced = |(_, watch): &(&Source, &Watch<Pod>)| watch.informer.is_synced();
        let synced: BTreeSet<Source> =
            self.watches.iter().filter(is_synced).map(|(source, _)| source.clone()).collect();
        let own = Source::Node(node.to_owned());
        let has_own = synced.contains(&own);
        self.restored.retain(|pod| {
            if runs_on(pod, node) { !has_own } else { !synced.iter().any(|source| source.selects_peer(pod)) }
        });
        let watched = synced.iter().flat_map(|source| {
            let mut pods = self.watches[source].informer.list();
            if has_own && *source != own {
                pods.retain(|pod| !runs_on(pod, node));
            }
            pods
        });
        let mut pods = BTreeMap::<ObjectKey, Arc<Pod>>::new();
        for pod in watched.chain(self.restored.iter().cloned()) {
            let newest = pods.entry(ObjectKey::of(&*pod)).or_insert_with(|| Arc::clone(&pod));
            if revision(&pod) > revision(newest) {
                *newest = pod;
            }
        }
        Snapshot { pods, synced }
    }

    /// Starts the wanted watches, and stops the others once those are synced. Returns whether the
    /// snapshot has every wanted Pod.
    pub(super) fn update(&mut self, wanted: &BTreeSet<Source>, snapshot: &Snapshot, wake: &Wake) -> bool {
        let keeps_replaced = !wanted.is_subset(&snapshot.synced) && self.watches.len() <= MAX_WATCHES;
        self.watches.retain(|source, _| {
            wanted.contains(source) || (keeps_replaced && snapshot.synced.contains(source))
        });
        // The snapshot may have outdated Pods from a stopped watch, which no event will correct.
        if snapshot.synced.iter().any(|source| !self.watches.contains_key(source)) {
            wake();
        }
        for source in wanted {
            self.watch(source, wake);
        }
        let is_complete = wanted.iter().all(|one| snapshot.synced.iter().any(|other| other.covers(one)));
        if is_complete {
            self.restored = Vec::new();
        }
        is_complete
    }

    /// Starts a watch, unless it runs.
    pub(super) fn watch(&mut self, source: &Source, wake: &Wake) {
        if self.watches.contains_key(source) {
            return;
        }
        let informer = (self.start)(&source.subscription());
        let (on_change, is_own) = (Arc::clone(wake), matches!(source, Source::Node(_)));
        informer.subscribe(move |change| {
            // The labels of the node's own Pods count before their status has an IP.
            let relevant = |pod: Option<&Arc<Pod>>| {
                let labels = pod.filter(|_| is_own).map(|pod| pod.metadata.labels.clone());
                (pod.and_then(|pod| PolicyPod::of(pod)), labels)
            };
            if relevant(change.old) != relevant(change.new) {
                on_change();
            }
        });
        self.watches.insert(source.clone(), Watch::new(informer, wake));
    }

    pub(super) fn informers(&self) -> Vec<Arc<Informer<Pod>>> {
        self.watches.values().map(|watch| Arc::clone(&watch.informer)).collect()
    }

    pub(super) fn has_restored_pods(&self) -> bool {
        !self.restored.is_empty()
    }

    /// Stops every watch, and forgets every Pod.
    pub(super) fn clear(&mut self) {
        self.watches.clear();
        self.restored = Vec::new();
    }
}

impl Source {
    fn subscription(&self) -> Subscription {
        match self {
            Self::Node(node) => subscriptions::own_pods(node),
            Self::Peers(selection) => subscriptions::selected_pods(selection),
        }
    }

    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Peers(this), Self::Peers(other)) => this.covers(other),
            (Self::Peers(this), Self::Node(_)) => *this == PodSelection::default(),
            (Self::Node(_), _) => self == other,
        }
    }

    fn selects_peer(&self, pod: &Pod) -> bool {
        matches!(self, Self::Peers(selection) if selection.matches(pod))
    }
}

impl<K: Cached> Watch<K> {
    pub(super) fn new(informer: Arc<Informer<K>>, wake: &Wake) -> Self {
        let syncing = Arc::clone(&informer);
        Self { informer, _on_sync: Alarm::after(async move { syncing.synced().await }, wake) }
    }
}

impl Alarm {
    pub(super) fn after(event: impl Future<Output = ()> + Send + 'static, wake: &Wake) -> Self {
        let wake = Arc::clone(wake);
        Self(daemon::tasks::spawn("policy-alarm", async move {
            event.await;
            wake();
        }))
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) fn runs_on(pod: &Pod, node: &str) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.node_name.as_deref() == Some(node))
}

fn revision(pod: &Pod) -> Option<u64> {
    pod.metadata.resource_version.as_ref()?.parse().ok()
}
