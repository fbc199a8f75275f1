//! Whether a request is signed, and as what.

use std::time::Duration;

use api::types::certificates::v1::CertificateSigningRequest;
use jiff::Timestamp;

use super::sign::{Order, is_known};
use crate::auth::csr as requests;

/// Clocks that are a little behind must take a fresh certificate.
const BACKDATED: Duration = Duration::from_mins(5);
/// Certificates of a shorter life keep all of it.
const SHORT: Duration = Duration::from_hours(8);
/// No certificate lives shorter.
const SHORTEST: Duration = Duration::from_mins(10);

/// What becomes of a request.
#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    /// Nothing, here.
    NotOurs,
    /// It is marked as failed.
    Refuse(Box<CertificateSigningRequest>),
    /// It is signed.
    Sign(Box<Order>),
}

pub(super) fn plan(request: &CertificateSigningRequest, longest: Duration, now: Timestamp) -> Verdict {
    let is_approved = requests::condition(request, "Approved").is_some();
    let is_over = requests::condition(request, "Failed").is_some()
        || requests::condition(request, "Denied").is_some()
        || requests::certificate(request).is_some();
    let signer = request.spec.signer_name.as_str();
    let is_ours = matches!(
        signer,
        requests::API_CLIENT | requests::KUBELET_CLIENT | requests::KUBELET_SERVING | requests::LEGACY
    );
    if !is_ours || !is_approved || is_over {
        return Verdict::NotOurs;
    }
    match order(request, signer, longest, now) {
        Ok(Some(order)) => Verdict::Sign(Box::new(order)),
        // What cannot be read, the API server does not take: nobody is there to be told.
        Ok(None) => Verdict::NotOurs,
        Err(why) => {
            let kind = ("Failed", "SignerValidationFailure");
            Verdict::Refuse(Box::new(requests::with_condition(request, kind, &why, now)))
        }
    }
}

/// What to sign; `None` for a request that makes no sense, and why the signer refuses it.
fn order(
    request: &CertificateSigningRequest,
    signer: &str,
    longest: Duration,
    now: Timestamp,
) -> Result<Option<Order>, String> {
    let pem = &request.spec.request.0;
    let (der, asked) = match (requests::der(pem), requests::read(pem)) {
        (Ok(der), Ok(asked)) => (der, asked),
        (_, Err(requests::InvalidCsr::Damaged(why))) if why == requests::SEVERAL_NAMES => return Err(why),
        _ => return Ok(None),
    };
    let usages = request.spec.usages.clone().unwrap_or_default();
    match signer {
        requests::KUBELET_CLIENT => requests::check_kubelet_client(&asked, &usages)?,
        requests::KUBELET_SERVING => requests::check_kubelet_serving(&asked, &usages)?,
        requests::API_CLIENT => requests::check_api_client(&usages)?,
        _ => {}
    }
    if !usages.iter().all(|usage| is_known(usage)) {
        return Ok(None);
    }
    let wanted = request.spec.expiration_seconds;
    let wanted = wanted.map(|seconds| Duration::from_secs(seconds.max(0).unsigned_abs().into()));
    let life = match wanted {
        Some(wanted) if wanted <= longest => wanted.max(SHORTEST),
        _ => longest,
    };
    let ends = if life < SHORT { now + life } else { now + life - BACKDATED };
    Ok(Some(Order { request: der, asked, usages, now, not_before: now - BACKDATED, not_after: ends }))
}
