//! The node lifecycle controller: monitors heartbeats and taints Nodes by condition (upstream:
//! `pkg/controller/nodelifecycle`).
//!
//! A sign of life is a change of the node's lease or of its heartbeat, timed by
//! our own clock when it is seen: the nodes' clocks need not agree with ours.

mod combined;
mod plan;
pub(crate) mod pod_readiness;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::types::coordination::v1::Lease;
use api::types::core::v1::Node;
use client::Informer;
use daemon::Clock;
use jiff::Timestamp;
use parking_lot::Mutex;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::node_indexes;
use crate::objects::{nodes, owners};

use combined::Combined;
use pod_readiness::PodReadiness;
use zones::{Rates, Turn, Turns, Zone};

/// When each node last gave a sign of life.
type Signs = Arc<Mutex<HashMap<String, Timestamp>>>;

/// The loop's caches; its keys are nodes.
pub struct NodeLifecycle {
    nodes: Arc<Informer<Node>>,
    signs: Signs,
    grace: Duration,
    clock: Arc<dyn Clock>,
    rates: Rates,
    turns: Mutex<Turns>,
    /// The uids of the nodes that were seen, by name.
    known: Mutex<HashMap<String, String>>,
}

/// The input of a plan.
pub enum Observed {
    /// A node that is there.
    Present(Present),
    /// Name and uid of one that is there no more.
    Gone(String, String),
}

/// A node, and what is known of it.
pub struct Present {
    node: Arc<Node>,
    /// Whether it is seen for the first time.
    is_new: bool,
    last_sign: Option<Timestamp>,
    grace: Duration,
    /// Whether no node at all is well: then the fault may be ours, and nobody
    /// is to be evicted.
    all_are_lost: bool,
    /// When its pods may be driven away.
    turn: Turn,
}

/// The whole controller as one loop. The daemon runs its halves apart, so that taints do not wait
/// for the writes to other Nodes' Pods.
pub fn start(context: &Context) -> Controller {
    let pods = PodReadiness::new(context);
    wire(context, |nodes| Combined { nodes, pods }).reads(&context.caches.pods())
}

/// The half that writes Nodes' conditions and taints.
pub(crate) fn start_nodes(context: &Context) -> Controller {
    wire(context, |nodes| nodes)
}

fn wire<R: Reconciler>(context: &Context, wrap: impl FnOnce(NodeLifecycle) -> R) -> Controller {
    let (nodes, leases) = (context.caches.nodes(), context.caches.node_leases());
    let signs = Signs::default();
    let reconciler = NodeLifecycle {
        nodes: Arc::clone(&nodes),
        signs: Arc::clone(&signs),
        grace: context.flags.node_monitor_grace_period,
        clock: Arc::clone(&context.clock),
        rates: Rates {
            healthy: context.flags.node_eviction_rate,
            unhealthy: context.flags.secondary_node_eviction_rate,
            threshold: context.flags.unhealthy_zone_threshold,
            small: context.flags.large_cluster_size_threshold,
        },
        turns: Mutex::default(),
        known: Mutex::default(),
    };
    let (clock, by_lease, by_node) = (Arc::clone(&context.clock), Arc::clone(&signs), signs);
    let now = Arc::clone(&clock);
    Controller::new(wrap(reconciler), 8)
        .mapped(&nodes, move |change| {
            let heartbeat =
                |node: &Arc<Node>| nodes::condition(node, "Ready").map(|one| one.last_heartbeat_time.clone());
            match change.new {
                None => drop(by_node.lock().remove(&change.key.name)),
                // One that never said how it is has its time from when it was made.
                Some(new)
                    if heartbeat(new).is_some() && change.old.map(heartbeat) != Some(heartbeat(new)) =>
                {
                    by_node.lock().insert(change.key.name.clone(), clock.now());
                }
                Some(_) => {}
            }
            vec![change.key.clone()]
        })
        .mapped(&leases, move |change| {
            let renewed = |lease: &Arc<Lease>| lease.spec.as_ref().and_then(|spec| spec.renew_time.clone());
            let news = change.new.is_some() && change.old.map(renewed) != change.new.map(renewed);
            if news {
                by_lease.lock().insert(change.key.name.clone(), now.now());
            }
            // A renewal in time changes nothing; the key wakes when one is missed.
            Vec::new()
        })
}

impl NodeLifecycle {
    /// The turn of a node; one that is well, or was driven from already, needs none.
    fn turn(&self, node: &Node) -> Turn {
        let is_lost = nodes::condition(node, "Ready").is_some() && !nodes::is_ready(node);
        if !is_lost || plan::is_driven_from(node) {
            return Turn::Now;
        }
        let zone = node_indexes::zone(node);
        let [ready, not_ready] = node_indexes::count(&self.nodes, &zone);
        let mut turns = self.turns.lock();
        turns.take((&zone, owners::name(node)), Zone { ready, not_ready }, self.rates, self.clock.now())
    }
}

impl Reconciler for NodeLifecycle {
    const NAME: &'static str = "node-lifecycle";
    const SOURCE: &'static str = "node-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let Some(node) = self.nodes.get_key(key) else {
            let uid = self.known.lock().remove(&key.name)?;
            return Some(Observed::Gone(key.name.clone(), uid));
        };
        let uid = owners::uid(&*node).to_owned();
        let before = self.known.lock().insert(key.name.clone(), uid.clone());
        let [ready, not_ready] = node_indexes::count(&self.nodes, node_indexes::ALL_ZONES);
        let well = ready > 0 || not_ready == 0;
        let last_sign = self.signs.lock().get(owners::name(&*node)).copied();
        let turn = if well { self.turn(&node) } else { Turn::Now };
        let is_new = before != Some(uid);
        Some(Observed::Present(Present {
            node,
            is_new,
            last_sign,
            grace: self.grace,
            all_are_lost: !well,
            turn,
        }))
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, sync_context: &SyncContext) -> ActionGraph {
        plan::plan(observed, sync_context.now)
    }
}
