//! Signs approved CertificateSigningRequests for the built-in signers (upstream:
//! `pkg/controller/certificates/signer`).
//!
//! The plan says what is to be signed; [`sign`] holds the authority's key only
//! while the plan is carried out, and reads it from its files each time, so that
//! a new authority is used without a restart.

mod plan;
mod sign;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use api::ObjectKey;
use api::types::certificates::v1::CertificateSigningRequest;
use client::Informer;
use reconcile::{Action, Controller, Plan, Reconciler, SyncContext};

use crate::auth::csr as requests;
use crate::context::Context;
use crate::flags::Flags;
use plan::Verdict;

/// The authority's certificate and key.
#[derive(Clone, Debug)]
pub struct AuthorityFiles {
    certificate: PathBuf,
    key: PathBuf,
}

/// The loop's cache.
pub struct Signing {
    requests: Arc<Informer<CertificateSigningRequest>>,
    flags: Flags,
}

/// The authority that signs for a signer; `None`: nobody does here.
fn authority(flags: &Flags, signer: &str) -> Option<AuthorityFiles> {
    let of = &flags.signers;
    let (certificate, key) = match signer {
        requests::KUBELET_SERVING => (&of.kubelet_serving_cert_file, &of.kubelet_serving_key_file),
        requests::KUBELET_CLIENT => (&of.kubelet_client_cert_file, &of.kubelet_client_key_file),
        requests::API_CLIENT => (&of.kube_apiserver_client_cert_file, &of.kube_apiserver_client_key_file),
        requests::LEGACY => (&of.legacy_unknown_cert_file, &of.legacy_unknown_key_file),
        _ => return None,
    };
    let certificate = certificate.as_ref().or(flags.cluster_signing_cert_file.as_ref())?;
    let key = key.as_ref().or(flags.cluster_signing_key_file.as_ref())?;
    Some(AuthorityFiles { certificate: certificate.clone(), key: key.clone() })
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let requests = context.caches.signing_requests();
    Controller::new(Signing { requests: Arc::clone(&requests), flags: context.flags.clone() }, 5)
        .own(&requests)
}

impl Reconciler for Signing {
    const NAME: &'static str = "certificatesigningrequest-signing";
    type Observed = (Arc<CertificateSigningRequest>, AuthorityFiles);

    fn observe(&self, key: &ObjectKey) -> Option<Self::Observed> {
        let request = self.requests.get_key(key)?;
        let authority = authority(&self.flags, &request.spec.signer_name)?;
        Some((request, authority))
    }

    fn plan(&self, (request, authority): &Self::Observed, sync_context: &SyncContext) -> Plan {
        match plan::plan(request, self.flags.cluster_signing_duration, sync_context.now) {
            Verdict::NotOurs => Plan::default(),
            Verdict::Refuse(failed) => Plan::of(vec![Action::update_status(&*failed)]),
            Verdict::Sign(order) => {
                let signature = sign::Signature { order: *order, authority: authority.clone() };
                Plan::of(vec![Action::complete_part("status", &**request, Arc::new(signature))])
            }
        }
    }
}
