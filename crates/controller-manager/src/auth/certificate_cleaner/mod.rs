//! Deletes old CertificateSigningRequests (upstream: `pkg/controller/certificates/cleaner`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::certificates::v1::CertificateSigningRequest;
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The loop's cache.
pub struct Cleaner {
    requests: Arc<Informer<CertificateSigningRequest>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let requests = context.caches.signing_requests();
    Controller::new(Cleaner { requests: Arc::clone(&requests) }, 1).own(&requests)
}

impl Reconciler for Cleaner {
    const NAME: &'static str = "certificatesigningrequest-cleaner";
    type Observed = Arc<CertificateSigningRequest>;

    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed> {
        self.requests.get_key(key)
    }

    fn plan(&self, request: &Self::Observed, sync_context: &SyncContext) -> Plan {
        plan::plan(request, sync_context.now)
    }
}
