//! Fills in the rules of aggregated ClusterRoles (upstream: `pkg/controller/clusterroleaggregation`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::rbac::v1::ClusterRole;
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The loop's cache.
pub struct Aggregation {
    roles: Arc<Informer<ClusterRole>>,
}

/// The input of a plan.
pub struct Observed {
    role: Arc<ClusterRole>,
    all: Vec<Arc<ClusterRole>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let roles = context.caches.cluster_roles();
    let known = Arc::clone(&roles);
    Controller::new(Aggregation { roles: Arc::clone(&roles) }, 5).mapped(&roles, move |_| {
        // Nobody knows which selectors a change concerns, and there are few of them.
        let all = known.list();
        let made = all.iter().filter(|role| role.aggregation_rule.is_some());
        made.map(|role| ObjectKey::of(&**role)).collect()
    })
}

impl Reconciler for Aggregation {
    const NAME: &'static str = "clusterrole-aggregation";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        Some(Observed { role: self.roles.get_key(key)?, all: self.roles.list() })
    }

    fn plan(&self, observed: &Observed, _: &SyncContext) -> Plan {
        plan::plan(&observed.role, &observed.all)
    }
}
