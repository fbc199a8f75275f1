use std::time::Duration;

use api::types::certificates::v1::CertificateSigningRequest;
use clap::Parser as _;
use jiff::Timestamp;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::plan::{Verdict, plan};
use super::sign::{Authority, Order};
use crate::auth::csr as requests;
use crate::fault_simulation::{Trial, merge};
use crate::flags::Flags;
use crate::testing::{certificate_request, now, signing_request};

const YEAR: Duration = Duration::from_hours(365 * 24);

fn approved(request: &str, changes: Value) -> CertificateSigningRequest {
    let mut all = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
    api::patch::merge_patch(&mut all, changes);
    signing_request(request, all)
}

fn order(request: &CertificateSigningRequest) -> Order {
    match plan(request, YEAR, now()) {
        Verdict::Sign(order) => *order,
        other => panic!("{other:?}"),
    }
}

fn refusal(request: &CertificateSigningRequest) -> String {
    match plan(request, YEAR, now()) {
        Verdict::Refuse(failed) => {
            let failed = requests::condition(&failed, "Failed").cloned().expect("a condition");
            assert_eq!(failed.reason.as_deref(), Some("SignerValidationFailure"));
            failed.message.expect("a message")
        }
        other => panic!("{other:?}"),
    }
}

fn authority(ends: (i32, u8, u8)) -> (Authority, String) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "kubernetes");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(ends.0, ends.1, ends.2);
    let key = KeyPair::generate().expect("key");
    let certificate = params.self_signed(&key).expect("certificate").pem();
    (Authority::of(&certificate, &key.serialize_pem()).expect("an authority"), certificate)
}

#[test]
fn only_approved_requests_of_our_signers_are_signed() {
    let node = certificate_request("system:node:n1", &["system:nodes"], &[]);
    let cases = [
        (json!({}), true),
        (json!({"spec": {"signerName": "example.com/own"}}), false),
        (json!({"status": {"conditions": []}}), false),
        (json!({"status": {"certificate": "Zm9v"}}), false),
        (
            json!({"status": {"conditions": [
                {"type": "Approved", "status": "True"}, {"type": "Denied", "status": "True"}]}}),
            false,
        ),
        (
            json!({"status": {"conditions": [
                {"type": "Approved", "status": "True"}, {"type": "Failed", "status": "True"}]}}),
            false,
        ),
    ];
    for (changes, signed) in cases {
        let verdict = plan(&approved(&node, changes.clone()), YEAR, now());
        assert_eq!(matches!(verdict, Verdict::Sign(_)), signed, "{changes}: {verdict:?}");
        assert_eq!(verdict == Verdict::NotOurs, !signed, "{changes}");
    }
}

#[test]
fn what_a_signer_does_not_sign_fails() {
    let node = certificate_request("system:node:n1", &["system:nodes"], &[]);
    let serving = certificate_request("system:node:n1", &["system:nodes"], &["n1"]);
    assert!(refusal(&approved(&serving, json!({}))).contains("DNS"));
    assert!(refusal(&approved(&node, json!({"spec": {"usages": ["server auth"]}}))).contains("usages"));
    let server = json!({"spec": {"signerName": requests::KUBELET_SERVING, "usages": ["server auth"]}});
    assert!(refusal(&approved(&serving, server)).contains("usages"));
    let client = json!({"spec": {"signerName": requests::API_CLIENT, "usages": ["server auth"]}});
    assert!(refusal(&approved(&node, client)).contains("invalid usage"));
}

#[test]
fn what_makes_no_sense_is_left_alone() {
    let node = certificate_request("system:node:n1", &["system:nodes"], &[]);
    let legacy = json!({"spec": {"signerName": requests::LEGACY, "usages": ["world peace"]}});
    assert_eq!(plan(&approved(&node, legacy), YEAR, now()), Verdict::NotOurs);
    assert_eq!(plan(&approved("rubbish", json!({})), YEAR, now()), Verdict::NotOurs);
}

#[test]
fn each_signer_may_have_an_authority_of_its_own() {
    let signs = |flags: &[&str], signer: &str| {
        let all = ["x", "--kubeconfig=k"].iter().chain(flags);
        let flags = Flags::try_parse_from(all).expect("valid flags");
        super::authority(&flags, signer).map(|files| files.certificate.display().to_string())
    };
    let general = ["--cluster-signing-cert-file=a", "--cluster-signing-key-file=b"];
    assert_eq!(signs(&general, requests::LEGACY).as_deref(), Some("a"));
    let special =
        ["--cluster-signing-kubelet-client-cert-file=c", "--cluster-signing-kubelet-client-key-file=d"];
    assert_eq!(signs(&special, requests::KUBELET_CLIENT).as_deref(), Some("c"));
    assert_eq!(signs(&special, requests::KUBELET_SERVING), None);
    assert_eq!(signs(&general, "example.com/own"), None);
}

#[test]
fn lives() {
    let node = certificate_request("system:node:n1", &["system:nodes"], &[]);
    let life = |seconds: Option<i32>| {
        let order = order(&approved(&node, json!({"spec": {"expirationSeconds": seconds}})));
        assert_eq!(now().as_second() - order.not_before.as_second(), 300);
        order.not_after.as_second() - now().as_second()
    };
    assert_eq!(life(None), 365 * 24 * 3600 - 300);
    assert_eq!(life(Some(3600)), 3600);
    assert_eq!(life(Some(60)), 600);
    assert_eq!(life(Some(i32::MAX)), 365 * 24 * 3600 - 300);
    let short = plan(&approved(&node, json!({})), Duration::from_mins(1), now());
    assert!(matches!(short, Verdict::Sign(order) if order.not_after == now() + Duration::from_mins(1)));
}

#[test]
fn the_certificate_is_what_was_asked_for() {
    let names = ["n1", "10.0.0.1", "fd00::1"];
    let request = certificate_request("jane", &["devs", "admins"], &names);
    let usages = json!(["digital signature", "client auth", "server auth"]);
    let legacy = json!({"spec": {"signerName": requests::LEGACY, "usages": usages}});
    let order = order(&approved(&request, legacy));
    let (authority, own) = authority((2030, 1, 1));
    let der = authority.sign(&order).expect("signs");
    let (_, certificate) = X509Certificate::from_der(&der).expect("a certificate");
    let own = x509_parser::pem::parse_x509_pem(own.as_bytes()).expect("PEM").1;
    let own = own.parse_x509().expect("a certificate");
    certificate.verify_signature(Some(own.public_key())).expect("signed by the authority");
    assert_eq!(certificate.issuer(), own.subject());
    let groups: Vec<_> =
        certificate.subject().iter_organization().map(|one| one.as_str().expect("text")).collect();
    assert_eq!(groups, ["devs", "admins"], "every group is there, in order");
    let asked = requests::der(request.as_bytes()).expect("DER");
    let (_, asked) =
        x509_parser::certification_request::X509CertificationRequest::from_der(&asked).expect("a request");
    assert_eq!(certificate.public_key().raw, asked.certification_request_info.subject_pki.raw);
    let names = certificate.subject_alternative_name().expect("reads").expect("names");
    assert_eq!(names.value.general_names.len(), 3);
    assert!(matches!(names.value.general_names[0], GeneralName::DNSName("n1")));
    assert!(!certificate.is_ca());
    let usage = certificate.extended_key_usage().expect("reads").expect("usages");
    assert!(usage.value.client_auth && usage.value.server_auth && !usage.value.any);
    assert_eq!(certificate.validity().not_before.timestamp(), order.not_before.as_second());
    assert_eq!(certificate.validity().not_after.timestamp(), order.not_after.as_second());
    let other = authority.sign(&order).expect("signs");
    let (_, other) = X509Certificate::from_der(&other).expect("a certificate");
    assert_ne!(certificate.raw_serial(), other.raw_serial());
}

#[test]
fn nothing_outlives_its_authority() {
    let node = certificate_request("system:node:n1", &["system:nodes"], &[]);
    let (authority, _) = authority((2026, 12, 1));
    let der = authority.sign(&order(&approved(&node, json!({})))).expect("signs");
    let (_, certificate) = X509Certificate::from_der(&der).expect("a certificate");
    let ends: Timestamp = "2026-12-01T00:00:00Z".parse().expect("a time");
    assert_eq!(certificate.validity().not_after.timestamp(), ends.as_second());
    let (expired, _) = self::authority((2026, 11, 1));
    assert!(expired.sign(&order(&approved(&node, json!({})))).is_err());
}

#[test]
fn in_any_order_and_with_faults_a_request_is_signed_once() {
    let directory = std::env::temp_dir().join(format!("corten-signing-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("a directory");
    let (certificate, key) = (directory.join("ca.crt"), directory.join("ca.key"));
    let own = KeyPair::generate().expect("key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(&certificate, params.self_signed(&own).expect("certificate").pem()).expect("writes");
    std::fs::write(&key, own.serialize_pem()).expect("writes");
    let flag = |name: &str, file: &std::path::Path| -> &'static str {
        format!("--cluster-signing-{name}-file={}", file.display()).leak()
    };
    Trial {
        loops: vec![super::start],
        flags: vec![flag("cert", &certificate), flag("key", &key)],
        given: |world| {
            let pem = certificate_request("system:node:n1", &["system:nodes"], &[]);
            world.put(&signing_request(&pem, json!({})));
        },
        deeds: vec![|world| {
            let approved = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
            merge::<CertificateSigningRequest>(world, "", "csr", approved)
        }],
        open: vec!["request", "certificate"],
        check: |world| {
            let all = world.history().iter().filter_map(|change| change.object.as_ref());
            let signed: std::collections::BTreeSet<&str> =
                all.filter_map(|request| request["status"]["certificate"].as_str()).collect();
            assert_eq!(signed.len(), 1);
        },
        ..Trial::default()
    }
    .endure();
    std::fs::remove_dir_all(&directory).expect("removes");
}

#[test]
fn a_subject_with_two_common_names_is_refused() {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "system:node:n1");
    params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "system:node:n2");
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    let request = params.serialize_request(&KeyPair::generate().expect("key")).expect("a request");
    assert_eq!(refusal(&approved(&request.pem().expect("PEM"), json!({}))), requests::SEVERAL_NAMES);
}
