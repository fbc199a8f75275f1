//! Creates the `default` ServiceAccount in every Namespace (upstream: `pkg/controller/serviceaccount`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{Namespace, ServiceAccount};
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The account that each namespace has.
const DEFAULT: &str = "default";

/// The loop's caches; its keys are namespaces.
pub struct ServiceAccounts {
    namespaces: Arc<Informer<Namespace>>,
    accounts: Arc<Informer<ServiceAccount>>,
}

/// The input of a plan.
pub struct Observed {
    namespace: Arc<Namespace>,
    account: Option<Arc<ServiceAccount>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let (namespaces, accounts) = (context.caches.namespaces(), context.caches.service_accounts());
    let reconciler = ServiceAccounts { namespaces: Arc::clone(&namespaces), accounts: Arc::clone(&accounts) };
    Controller::new(reconciler, context.flags.concurrent_serviceaccount_syncs).own(&namespaces).mapped(
        &accounts,
        |change| {
            let gone = change.new.is_none() && change.key.name == DEFAULT;
            gone.then(|| ObjectKey::new("", change.key.namespace.clone())).into_iter().collect()
        },
    )
}

impl Reconciler for ServiceAccounts {
    const NAME: &'static str = "serviceaccount";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let namespace = self.namespaces.get_key(key)?;
        Some(Observed { namespace, account: self.accounts.get(&key.name, DEFAULT) })
    }

    fn plan(&self, observed: &Observed, _: &SyncContext) -> Plan {
        plan::plan(&observed.namespace, observed.account.as_deref())
    }
}
