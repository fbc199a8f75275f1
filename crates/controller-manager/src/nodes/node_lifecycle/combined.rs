//! Both halves of the controller in one reconciler, for programs that call [`super::start`].

use api::ObjectKey;
use reconcile::{ActionGraph, Plan, Reconciler, SyncContext};

use super::pod_readiness::{self, PodReadiness};
use super::{NodeLifecycle, Observed};

pub(super) struct Combined {
    pub(super) nodes: NodeLifecycle,
    pub(super) pods: PodReadiness,
}

impl Reconciler for Combined {
    const NAME: &'static str = NodeLifecycle::NAME;
    const SOURCE: &'static str = NodeLifecycle::SOURCE;
    type Observed = (Observed, Option<<PodReadiness as Reconciler>::Observed>);

    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed> {
        Some((self.nodes.observe(key)?, self.pods.observe(key)))
    }

    fn plan(&self, observed: &Self::Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, (node, pods): &Self::Observed, sync_context: &SyncContext) -> ActionGraph {
        let mut graph = self.nodes.graph(node, sync_context);
        if let Some(pods) = pods {
            pod_readiness::plan(pods, sync_context.now, &mut graph);
        }
        graph
    }
}
