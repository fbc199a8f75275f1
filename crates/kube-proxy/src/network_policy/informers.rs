//! What network policies depend on, followed only while there are policies: without any, a
//! node need not know the pods of others.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::types::core::v1::{Namespace, Pod};
use api::types::networking::v1::NetworkPolicy;
use client::{Cache, Client, Scope};
use parking_lot::Mutex;

use crate::network_policy::evaluation::{ClusterState, PolicyPod};
use crate::network_policy::rules::compute;
use crate::nftables::ruleset::Rules;

/// Pods that have ended reach nobody.
const LIVING_PODS: &str = "status.phase!=Succeeded,status.phase!=Failed";

type Wake = Arc<dyn Fn() + Send + Sync>;

/// The policies and what they are about.
pub struct PolicyInformers {
    client: Client,
    policies: Arc<Cache<NetworkPolicy>>,
    others: Mutex<Option<Others>>,
}

struct Others {
    pods: Arc<Cache<Pod>>,
    namespaces: Arc<Cache<Namespace>>,
}

impl PolicyInformers {
    /// Policies of a cluster.
    #[must_use]
    pub fn start(client: &Client) -> Self {
        let policies = Cache::start(client, Scope::default());
        Self { client: client.clone(), policies, others: Mutex::new(None) }
    }

    /// Waits until everything that rules depend on was read once: rules that are made
    /// before would let pass what was refused.
    pub async fn ready(&self, wake: &Wake) {
        self.policies.synced().await;
        if self.policies.is_empty() {
            return;
        }
        let (pods, namespaces) = {
            let mut others = self.others.lock();
            let others = others.get_or_insert_with(|| self.follow(wake));
            (Arc::clone(&others.pods), Arc::clone(&others.namespaces))
        };
        tokio::join!(pods.synced(), namespaces.synced());
    }

    /// Calls `wake` when rules may be others.
    pub fn subscribe(&self, wake: &Wake) {
        let wake = Arc::clone(wake);
        self.policies.subscribe(move |_| wake());
    }

    /// The rules for the pods of a node; `None`: what they depend on is still being read, and
    /// `wake` is called when it is there.
    pub fn rules(&self, node: &str, wake: &Wake) -> Option<Rules> {
        let policies = self.policies.list();
        let mut others = self.others.lock();
        if policies.is_empty() {
            *others = None;
            return Some(Rules::default());
        }
        let Others { pods, namespaces } = others.get_or_insert_with(|| self.follow(wake));
        if !pods.is_synced() || !namespaces.is_synced() {
            return None;
        }
        let members: Vec<PolicyPod> = pods.list().iter().filter_map(|pod| PolicyPod::of(pod)).collect();
        let namespaces: BTreeMap<_, _> = namespaces
            .list()
            .iter()
            .map(|one| (one.metadata.name.clone().unwrap_or_default(), one.metadata.labels.clone()))
            .collect();
        Some(compute(ClusterState { policies: &policies, pods: &members, namespaces: &namespaces }, node))
    }

    fn follow(&self, wake: &Wake) -> Others {
        let scope = Scope { fields: LIVING_PODS.to_owned(), ..Scope::default() };
        let others = Others {
            pods: Cache::start(&self.client, scope),
            namespaces: Cache::start(&self.client, Scope::default()),
        };
        let waking = Arc::clone(wake);
        others.pods.subscribe(move |change| {
            let seen = |pod: Option<&Arc<Pod>>| pod.and_then(|pod| PolicyPod::of(pod));
            if seen(change.old) != seen(change.new) {
                waking();
            }
        });
        let waking = Arc::clone(wake);
        others.namespaces.subscribe(move |_| waking());
        let (pods, namespaces, waking) =
            (Arc::clone(&others.pods), Arc::clone(&others.namespaces), Arc::clone(wake));
        daemon::tasks::spawn("policies", async move {
            tokio::join!(pods.synced(), namespaces.synced());
            waking();
        });
        others
    }
}
