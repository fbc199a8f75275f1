//! Taint-based eviction: deletes Pods that do not tolerate a Node's `NoExecute` taint (upstream:
//! `pkg/controller/tainteviction`).

mod plan;

use std::collections::HashMap;
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{Node, Taint};
use client::Informer;
use daemon::Clock;
use jiff::Timestamp;
use parking_lot::Mutex;
use reconcile::{Loop, Moment, Plan, Reconciler};

use crate::context::Context;
use crate::informers::shared::TIED_TO;
use crate::informers::trimmed_pod::Pod;
use crate::objects::{nodes, owners, pods};

/// The loop's caches; its keys are pods.
pub struct TaintEviction {
    pods: Arc<Informer<Pod>>,
    nodes: Arc<Informer<Node>>,
    clock: Arc<dyn Clock>,
    /// Pods whose time runs out: their uids, and until when they have.
    leaving: Mutex<HashMap<ObjectKey, (String, Timestamp)>>,
}

/// What a plan is made of.
pub struct Observed {
    pod: Arc<Pod>,
    node: Arc<Node>,
    /// Until when it had time when it was last seen, if that was running out: that is not made
    /// longer by other taints or tolerations.
    until: Option<Timestamp>,
}

fn expelling(node: &Node) -> Vec<&Taint> {
    nodes::taints(node).filter(|taint| taint.effect == "NoExecute").collect()
}

/// The loop, wired.
pub fn start(context: &Context) -> Loop {
    let (pods, nodes) = (context.caches.pods(), context.caches.nodes());
    let (known_pods, known_nodes) = (Arc::clone(&pods), Arc::clone(&nodes));
    let reconciler = TaintEviction {
        pods: Arc::clone(&pods),
        nodes: Arc::clone(&nodes),
        clock: Arc::clone(&context.clock),
        leaving: Mutex::default(),
    };
    Loop::new(reconciler, 8)
        .mapped(&nodes, move |change| {
            let [old, new] =
                [change.old, change.new].map(|node| node.map(|node| expelling(node)).unwrap_or_default());
            let concerned =
                if old == new { Vec::new() } else { known_pods.indexed(TIED_TO, &change.key.name) };
            concerned.iter().map(|pod| ObjectKey::of(&**pod)).collect()
        })
        .mapped(&pods, move |change| {
            let pod = change.new.or(change.old);
            let node = pod.and_then(|pod| known_nodes.get("", pods::node_name(pod)));
            let expels = node.is_some_and(|node| !expelling(&node).is_empty());
            expels.then(|| change.key.clone()).into_iter().collect()
        })
}

impl Reconciler for TaintEviction {
    const NAME: &'static str = "taint-eviction";
    const SOURCE: &'static str = "taint-eviction-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let before = self.leaving.lock().remove(key);
        let pod = self.pods.get_key(key)?;
        let node = self.nodes.get("", pods::node_name(&pod))?;
        let uid = owners::uid(&*pod).to_owned();
        let until = before.filter(|(of, _)| *of == uid).map(|(_, until)| until);
        let observed = Observed { pod, node, until };
        let now = self.clock.now();
        if let Some(left) = plan::left(&observed, now).filter(|left| !left.is_zero()) {
            self.leaving.lock().insert(key.clone(), (uid, now.checked_add(left).unwrap_or(Timestamp::MAX)));
        }
        Some(observed)
    }

    fn plan(&self, observed: &Observed, moment: &Moment) -> Plan {
        plan::plan(observed, moment.now)
    }
}
