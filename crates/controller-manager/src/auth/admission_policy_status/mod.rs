//! Type-checks the CEL expressions of a ValidatingAdmissionPolicy and reports warnings in its status
//! (upstream: `pkg/controller/validatingadmissionpolicystatus`).

mod check;
mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::admissionregistration::v1::ValidatingAdmissionPolicy;
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The loop's cache.
pub struct AdmissionPolicyStatus {
    policies: Arc<Informer<ValidatingAdmissionPolicy>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let policies = context.caches.admission_policies();
    Controller::new(AdmissionPolicyStatus { policies: Arc::clone(&policies) }, 1).own(&policies)
}

impl Reconciler for AdmissionPolicyStatus {
    const NAME: &'static str = "validating-admission-policy-status";
    type Observed = Arc<ValidatingAdmissionPolicy>;

    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed> {
        self.policies.get_key(key)
    }

    fn plan(&self, policy: &Self::Observed, _: &SyncContext) -> Plan {
        plan::plan(policy)
    }
}
