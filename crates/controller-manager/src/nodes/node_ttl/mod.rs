//! Annotates Nodes with the cache TTL for Secrets and ConfigMaps, by cluster size (upstream:
//! `pkg/controller/ttl`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::Node;
use client::Informer;
use parking_lot::Mutex;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The loop's cache.
pub struct NodeTtl {
    nodes: Arc<Informer<Node>>,
    /// Where among the sizes the cluster was last.
    step: Mutex<usize>,
}

/// The input of a plan.
pub struct Observed {
    node: Arc<Node>,
    /// Where among the sizes the cluster is.
    step: usize,
}

/// Builds the controller. A node is looked at when it changes, which its kubelet sees to.
pub fn start(context: &Context) -> Controller {
    let nodes = context.caches.nodes();
    Controller::new(NodeTtl { nodes: Arc::clone(&nodes), step: Mutex::default() }, 5).own(&nodes)
}

impl Reconciler for NodeTtl {
    const NAME: &'static str = "ttl";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let mut step = self.step.lock();
        *step = plan::step(*step, self.nodes.len());
        Some(Observed { node: self.nodes.get_key(key)?, step: *step })
    }

    fn plan(&self, observed: &Observed, _: &SyncContext) -> Plan {
        plan::plan(&observed.node, observed.step)
    }
}
