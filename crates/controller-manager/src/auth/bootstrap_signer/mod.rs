//! Signs the `cluster-info` ConfigMap with each bootstrap token (upstream: `pkg/controller/bootstrap`).

mod plan;
mod signature;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{ConfigMap, Secret};
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::shared::CLUSTER_INFO;

/// The controller's informers.
pub struct BootstrapSigner {
    descriptions: Arc<Informer<ConfigMap>>,
    tokens: Arc<Informer<Secret>>,
}

/// The input of a plan.
pub struct Observed {
    description: Arc<ConfigMap>,
    tokens: Vec<Arc<Secret>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let descriptions = context.caches.cluster_info();
    let tokens = context.caches.bootstrap_tokens();
    let reconciler = BootstrapSigner { descriptions: Arc::clone(&descriptions), tokens: Arc::clone(&tokens) };
    Controller::new(reconciler, 1)
        .own(&descriptions)
        .mapped(&tokens, |_| vec![ObjectKey::new(CLUSTER_INFO.0, CLUSTER_INFO.1)])
}

impl Reconciler for BootstrapSigner {
    const NAME: &'static str = "bootstrap-signer";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        Some(Observed { description: self.descriptions.get_key(key)?, tokens: self.tokens.list() })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        plan::plan(observed, sync_context.now)
    }
}
