//! Signs the `cluster-info` ConfigMap with each bootstrap token (upstream: `pkg/controller/bootstrap`).

mod plan;
mod signature;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{ConfigMap, Secret};
use client::Informer;
use reconcile::{Loop, Moment, Plan, Reconciler};

use crate::context::Context;
use crate::informers::shared::CLUSTER_INFO;

/// The loop's caches.
pub struct BootstrapSigner {
    descriptions: Arc<Informer<ConfigMap>>,
    tokens: Arc<Informer<Secret>>,
}

/// What a plan is made of.
pub struct Observed {
    description: Arc<ConfigMap>,
    tokens: Vec<Arc<Secret>>,
}

/// The loop, wired.
pub fn start(context: &Context) -> Loop {
    let descriptions = context.caches.cluster_info();
    let tokens = context.caches.bootstrap_tokens();
    let reconciler = BootstrapSigner { descriptions: Arc::clone(&descriptions), tokens: Arc::clone(&tokens) };
    Loop::new(reconciler, 1)
        .own(&descriptions)
        .mapped(&tokens, |_| vec![ObjectKey::new(CLUSTER_INFO.0, CLUSTER_INFO.1)])
}

impl Reconciler for BootstrapSigner {
    const NAME: &'static str = "bootstrap-signer";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        Some(Observed { description: self.descriptions.get_key(key)?, tokens: self.tokens.list() })
    }

    fn plan(&self, observed: &Observed, moment: &Moment) -> Plan {
        plan::plan(observed, moment.now)
    }
}
