//! Node IPAM: allocates each Node's pod CIDR from the cluster CIDR (upstream: `pkg/controller/nodeipam`).
//!
//! There is one key, so that no two plans give the same part away. Parts are given in
//! turn: one that a node left is the last to be given again, for what others still
//! remember of it.

pub mod cidrs;
mod plan;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::Node;
use client::Informer;
use ipnet::IpNet;
use parking_lot::Mutex;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::objects::owners;
use cidrs::Range;

/// The loop's cache.
pub struct NodeIpam {
    nodes: Arc<Informer<Node>>,
    ranges: Vec<Range>,
    /// Ranges of services' addresses, which no node may get.
    reserved: Vec<IpNet>,
    given: Mutex<Given>,
}

/// What was given away lately.
#[derive(Debug, Default)]
struct Given {
    /// The parts that nodes had at the last look; `None`: there was none.
    seen: Option<HashSet<IpNet>>,
    /// The newest part of each range.
    newest: Vec<Option<IpNet>>,
    /// CIDRs that were planned for a Node that has none yet, by its UID. A request that timed out may
    /// still take effect, so they go to no other Node.
    pending: HashMap<String, Vec<IpNet>>,
}

/// The input of a plan.
pub struct Observed {
    nodes: Vec<Arc<Node>>,
    ranges: Vec<Range>,
    reserved: Vec<IpNet>,
    /// Of each range the part that was given last, if that was seen.
    newest: Vec<Option<IpNet>>,
    /// The CIDRs of earlier plans, by the UID of a Node that has none yet.
    pending: HashMap<String, Vec<IpNet>>,
}

/// The loop, wired; without `--allocate-node-cidrs` there is nothing to give.
pub fn start(context: &Context) -> Controller {
    let nodes = context.caches.nodes();
    let reconciler = NodeIpam {
        nodes: Arc::clone(&nodes),
        // What contradicts itself was refused at the start.
        ranges: cidrs::ranges(&context.flags).unwrap_or_default(),
        reserved: context.flags.service_cluster_ip_range.clone(),
        given: Mutex::default(),
    };
    Controller::new(reconciler, 1).mapped(&nodes, |change| {
        let parts = |node: Option<&Arc<Node>>| node.map(|node| plan::parts_of(node)).unwrap_or_default();
        let is_news = parts(change.new).is_empty() || parts(change.old) != parts(change.new);
        is_news.then(|| ObjectKey::new("", "all")).into_iter().collect()
    })
}

impl Given {
    /// Takes note of the parts that nodes have.
    fn look(&mut self, parts: HashSet<IpNet>, ranges: &[Range]) -> Vec<Option<IpNet>> {
        self.newest.resize(ranges.len(), None);
        if let Some(seen) = &self.seen {
            for (range, newest) in ranges.iter().zip(&mut self.newest) {
                let news = parts.difference(seen).filter(|part| range.range.contains(*part));
                // After the last part comes the first.
                let latest = news.max_by_key(|part| (Some(**part) <= *newest, **part));
                *newest = latest.copied().or(*newest);
            }
        }
        self.seen = Some(parts);
        self.newest.clone()
    }
}

impl Reconciler for NodeIpam {
    const NAME: &'static str = "node-ipam";
    const SOURCE: &'static str = "cidrAllocator";
    type Observed = Observed;

    fn observe(&self, _: &ObjectKey) -> Option<Observed> {
        if self.ranges.is_empty() {
            return None;
        }
        let nodes = self.nodes.list();
        let parts = nodes.iter().flat_map(|node| plan::parts_of(node)).collect();
        let mut given = self.given.lock();
        let newest = given.look(parts, &self.ranges);
        let waiting = nodes.iter().filter(|node| plan::parts_of(node).is_empty());
        let waiting: HashSet<&str> = waiting.map(|node| owners::uid(&**node)).collect();
        given.pending.retain(|uid, _| waiting.contains(uid.as_str()));
        let (ranges, reserved, pending) = (self.ranges.clone(), self.reserved.clone(), given.pending.clone());
        let observed = Observed { nodes, ranges, reserved, newest, pending };
        for (node, parts) in plan::allocate(&observed) {
            given.pending.extend(parts.map(|parts| (owners::uid(node).to_owned(), parts)));
        }
        Some(observed)
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, _: &SyncContext) -> ActionGraph {
        plan::plan(observed)
    }
}
