//! Both halves of the controller in one reconciler, for programs that call [`super::start`].

use api::ObjectKey;
use reconcile::{Moment, Plan, Reconciler};

use super::pod_readiness::PodReadiness;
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

    fn plan(&self, (node, pods): &Self::Observed, moment: &Moment) -> Plan {
        let mut plan = self.nodes.plan(node, moment);
        if let Some(Plan { actions, wake_after }) = pods.as_ref().map(|pods| self.pods.plan(pods, moment)) {
            plan.actions.extend(actions);
            if let Some(after) = wake_after {
                plan.wake(after);
            }
        }
        plan
    }
}
