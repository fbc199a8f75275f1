//! Deletes bootstrap tokens that have expired (upstream:
//! `pkg/controller/bootstrap`, the token cleaner).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::Secret;
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The loop's cache: bootstrap tokens only.
pub struct TokenCleaner {
    tokens: Arc<Informer<Secret>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let tokens = context.caches.bootstrap_tokens();
    Controller::new(TokenCleaner { tokens: Arc::clone(&tokens) }, 1).own(&tokens)
}

impl Reconciler for TokenCleaner {
    const NAME: &'static str = "token-cleaner";
    type Observed = Arc<Secret>;

    fn observe(&self, key: &ObjectKey) -> Option<Arc<Secret>> {
        self.tokens.get_key(key)
    }

    fn plan(&self, token: &Arc<Secret>, sync_context: &SyncContext) -> Plan {
        plan::plan(token, sync_context.now)
    }
}
