//! Populates ServiceAccount token Secrets with a token bound to the Secret, and drops references to
//! deleted ones (upstream: `serviceaccount-token-controller`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{Secret, ServiceAccount};
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::objects::owners;

/// The controller's informers.
pub struct ServiceAccountToken {
    secrets: Arc<Informer<Secret>>,
    accounts: Arc<Informer<ServiceAccount>>,
    certificate: Arc<str>,
}

/// The caches of the loop of accounts' lists. A key names an account and a secret.
pub struct References {
    secrets: Arc<Informer<Secret>>,
    accounts: Arc<Informer<ServiceAccount>>,
}

/// The input of a plan.
pub struct Observed {
    secret: Arc<Secret>,
    /// The account that the secret names.
    account: Option<Arc<ServiceAccount>>,
    /// The cluster's root certificate.
    certificate: Arc<str>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let secrets = context.caches.service_account_tokens();
    let accounts = context.caches.service_accounts();
    let reconciler = ServiceAccountToken {
        secrets: Arc::clone(&secrets),
        accounts: Arc::clone(&accounts),
        certificate: Arc::clone(&context.root_ca),
    };
    let known = Arc::clone(&secrets);
    Controller::new(reconciler, 5).own(&secrets).mapped(&accounts, move |change| {
        let all = known.list();
        let of_account = all.iter().filter(|secret| {
            owners::namespace(&***secret) == change.key.namespace
                && plan::account_of(secret) == Some(&*change.key.name)
        });
        of_account.map(|secret| ObjectKey::of(&**secret)).collect()
    })
}

/// The loop of accounts' lists, wired.
pub fn start_references(context: &Context) -> Controller {
    let secrets = context.caches.service_account_tokens();
    let accounts = context.caches.service_accounts();
    let reconciler = References { secrets: Arc::clone(&secrets), accounts: Arc::clone(&accounts) };
    Controller::new(reconciler, 5).reads(&accounts).mapped(&secrets, |change| {
        let gone = change.old.filter(|_| change.new.is_none());
        let account = gone.and_then(|secret| plan::account_of(secret));
        let key =
            |account| ObjectKey::new(change.key.namespace.clone(), format!("{account}/{}", change.key.name));
        account.map(key).into_iter().collect()
    })
}

impl Reconciler for References {
    const NAME: &'static str = "service-account-token-references";
    type Observed = (Arc<ServiceAccount>, String);

    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed> {
        let (account, secret) = key.name.split_once('/')?;
        if self.secrets.get(&key.namespace, secret).is_some() {
            return None;
        }
        Some((self.accounts.get(&key.namespace, account)?, secret.to_owned()))
    }

    fn plan(&self, (account, secret): &Self::Observed, _: &SyncContext) -> Plan {
        plan::forget(account, secret)
    }
}

impl Reconciler for ServiceAccountToken {
    const NAME: &'static str = "service-account-token";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let secret = self.secrets.get_key(key)?;
        let account = self.accounts.get(&key.namespace, plan::account_of(&secret)?);
        Some(Observed { secret, account, certificate: Arc::clone(&self.certificate) })
    }

    fn plan(&self, observed: &Observed, _: &SyncContext) -> Plan {
        plan::plan(observed)
    }
}
