//! Whether, and when, a request goes.

use std::time::Duration;

use api::types::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition};
use jiff::Timestamp;
use reconcile::{Action, Plan};
use x509_parser::pem::parse_x509_pem;

use crate::auth::csr as requests;

/// How long a request stays about which something was decided.
const DECIDED: Duration = Duration::from_hours(1);
/// How long a request waits for a decision.
const PENDING: Duration = Duration::from_hours(24);

pub(super) fn plan(request: &CertificateSigningRequest, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    if request.metadata.deletion_timestamp.is_some() {
        return plan;
    }
    let Some(end) = ends(request) else { return plan };
    let left = end.duration_since(now);
    match Duration::try_from(left) {
        Ok(left) if !left.is_zero() => plan.wake(left),
        _ => plan.actions.push(Action::delete(request)),
    }
    plan
}

/// When nobody needs the request any more.
fn ends(request: &CertificateSigningRequest) -> Option<Timestamp> {
    let after = |start: Timestamp, time: Duration| start.checked_add(time).ok();
    let certificate = requests::certificate(request);
    let conditions = request.status.as_ref().and_then(|status| status.conditions.as_deref());
    let conditions = conditions.unwrap_or_default();
    if conditions.is_empty() {
        return after(request.metadata.creation_timestamp.as_ref()?.0, PENDING);
    }
    let stays = |kind: &str| match kind {
        // A signer of others may take its time.
        "Approved" if certificate.is_none() => Some(PENDING),
        "Approved" | "Denied" | "Failed" => Some(DECIDED),
        _ => None,
    };
    let decided = |one: &CertificateSigningRequestCondition| {
        after(one.last_update_time.as_ref()?.0, stays(&one.type_)?)
    };
    let is_approved = conditions.iter().any(|one| one.type_ == "Approved");
    let expires = certificate.filter(|_| is_approved).and_then(expiry);
    conditions.iter().filter_map(decided).chain(expires).min()
}

fn expiry(pem: &[u8]) -> Option<Timestamp> {
    let (_, block) = parse_x509_pem(pem).ok()?;
    let certificate = block.parse_x509().ok()?;
    Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fault_simulation::{Trial, merge};
    use crate::testing::{certificate_request, now, signing_request};

    fn left(changes: Value) -> Option<u64> {
        let request = signing_request(&certificate_request("jane", &[], &[]), changes);
        let plan = plan(&request, now());
        assert_ne!(plan.actions.is_empty(), plan.wake_after.is_none(), "{request:?}");
        plan.wake_after.map(|after| after.as_secs())
    }

    fn decided(kind: &str, at: &str) -> Value {
        json!({"status": {"conditions": [{"type": kind, "status": "True", "lastUpdateTime": at}]}})
    }

    #[test]
    fn requests_go_when_their_time_is_over() {
        let created = |at: &str| json!({"metadata": {"creationTimestamp": at}});
        assert_eq!(left(created("2026-11-23T11:00:00Z")), Some(23 * 3600));
        assert_eq!(left(created("2026-11-22T12:00:00Z")), None);
        assert_eq!(
            left(decided("Approved", "2026-11-23T11:00:00Z")),
            Some(23 * 3600),
            "it is yet to be signed"
        );
        for kind in ["Denied", "Failed"] {
            assert_eq!(left(decided(kind, "2026-11-23T11:30:00Z")), Some(1800), "{kind}");
            assert_eq!(left(decided(kind, "2026-11-23T11:00:00Z")), None, "{kind}");
        }
        let mut signed = decided("Approved", "2026-11-23T11:30:00Z");
        signed["status"]["certificate"] = "Zm9v".into();
        assert_eq!(left(signed), Some(1800), "one that cannot be read does not expire");
    }

    #[test]
    fn what_others_said_of_a_request_keeps_it() {
        let request = |changes| signing_request(&certificate_request("jane", &[], &[]), changes);
        assert_eq!(plan(&request(decided("Seen", "2026-01-01T00:00:00Z")), now()), Plan::default());
        let mut going = decided("Denied", "2026-01-01T00:00:00Z");
        going["metadata"] = json!({"deletionTimestamp": "2026-11-23T11:00:00Z"});
        assert_eq!(plan(&request(going), now()), Plan::default());
    }

    #[test]
    fn a_certificate_that_expired_takes_its_request_along() {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2026, 11, 23);
        let key = rcgen::KeyPair::generate().expect("key");
        let pem = params.self_signed(&key).expect("certificate").pem();
        use base64::Engine as _;
        let mut changes = decided("Approved", "2026-11-23T11:59:00Z");
        changes["status"]["certificate"] = base64::engine::general_purpose::STANDARD.encode(pem).into();
        assert_eq!(left(changes), None);
    }

    #[test]
    fn in_any_order_and_with_faults_requests_go_in_their_time() {
        let named = |name: &str, changes: Value| {
            let mut all = json!({"metadata": {"name": name}});
            api::patch::merge_patch(&mut all, changes);
            signing_request("PEM", all)
        };
        let end = Trial {
            loops: vec![crate::auth::certificate_cleaner::start],
            given: |world| {
                for name in ["denied", "waits"] {
                    world.put(&signing_request("PEM", json!({"metadata": {"name": name}})));
                }
            },
            deeds: vec![|world| {
                let at = api::time::format(world.now);
                merge::<CertificateSigningRequest>(world, "", "denied", decided("Denied", &at))
            }],
            lasts: Duration::from_hours(2),
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("certificatesigningrequests"), ["waits"]);
        assert_eq!(plan(&named("old", decided("Denied", "2026-11-23T10:00:00Z")), now()).actions.len(), 1);
    }
}
