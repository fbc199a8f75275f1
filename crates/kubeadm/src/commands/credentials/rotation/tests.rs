//! The file changes of each rotation, on a control plane in a temporary directory.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::keys::Recipient;
use super::*;
use crate::cluster::features::{ENCRYPTION_FILE, Feature};
use crate::commands::certs;
use crate::fixtures::{self, NOW};
use crate::pki::bundle;

fn control_plane(root: &tempfile::TempDir, name: &str) -> Host {
    let host = fixtures::host(&root.path().join(name));
    fixtures::control_plane(&host);
    host
}

fn file(host: &Host, name: &str) -> String {
    std::fs::read_to_string(host.pki.join(name)).unwrap()
}

fn start(host: &Host, credential: Credential) -> (Step, Keys) {
    let (keys, public) = keys::generate(host, credential, NOW).unwrap();
    (Step { id: "1".to_owned(), credential, phase: Phase::Check, public }, keys)
}

/// Twice, as after an interruption.
async fn carry_out(host: &Host, (step, keys): &(Step, Keys), phase: Phase) {
    for _ in 0..2 {
        apply::change_files(host, &Step { phase, ..step.clone() }, keys, NOW).await.unwrap();
    }
}

fn verifies_server(host: &Host, authority: &str) -> bool {
    let parse = |pem: &str| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
    };
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(parse(authority));
    let verifier = WebPkiServerVerifier::builder(Arc::new(roots)).build().unwrap();
    let chain = parse(&file(host, "apiserver.crt"));
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW.as_second().unsigned_abs()));
    verifier
        .verify_server_cert(&chain[0], &chain[1..], &ServerName::try_from("kubernetes").unwrap(), &[], now)
        .is_ok()
}

#[tokio::test]
async fn a_new_ca_refuses_old_clients_but_old_pods_still_verify_the_server() {
    let root = tempfile::tempdir().unwrap();
    let host = control_plane(&root, "host");
    let first = file(&host, "ca.crt");
    for _ in 0..2 {
        let old_admin = certs::named(&host, "admin.conf").unwrap();
        let rotation = start(&host, Credential::Ca);
        for (phase, accepts_old) in [(Phase::Trust, true), (Phase::Switch, true), (Phase::Retire, false)] {
            carry_out(&host, &rotation, phase).await;
            let trusted = file(&host, "ca.crt");
            assert!(trusted.contains(&rotation.1["ca.crt"]), "{phase:?}");
            assert_eq!(bundle::issuer(old_admin.pem(), &trusted).is_some(), accepts_old, "{phase:?}");
            assert!(verifies_server(&host, &trusted) && verifies_server(&host, &first), "{phase:?}");
            let authorities = trusted.clone() + &file(&host, "front-proxy-ca.crt");
            for held in certs::held(&host).unwrap() {
                assert!(bundle::issuer(held.pem(), &authorities).is_some(), "{phase:?}: {}", held.name());
            }
            for name in ["admin.conf", "kubelet.conf", "kube-proxy.conf"] {
                let session = client::Session::from_file(&host.kubeconfig(name)).unwrap();
                assert_eq!(session.trust.authority().unwrap().read().unwrap(), trusted.as_bytes(), "{name}");
            }
        }
    }
    let succeeds =
        |other: &str| bundle::is_or_succeeds(&file(&host, "ca.crt"), &file(&host, "ca.key"), other);
    assert!(succeeds(&first) && succeeds(&file(&host, "ca.crt")));
    assert!(!succeeds(&file(&control_plane(&root, "other"), "ca.crt")));
}

#[test]
fn a_host_refuses_a_foreign_ca_and_files_that_are_not_its_own() {
    let root = tempfile::tempdir().unwrap();
    let (host, other) = (fixtures::host(root.path()), control_plane(&root, "other"));
    let mut daemons = fixtures::control_plane(&host).daemons();
    assert!(apply::check(&host, &daemons, &start(&host, Credential::Ca).0).is_ok());
    assert!(apply::check(&host, &daemons, &start(&other, Credential::Ca).0).is_err());
    let (step, _) = start(&host, Credential::ServiceAccountKey);
    assert!(apply::check(&host, &daemons, &step).is_ok());
    daemons[0].set("service-account-signing-key-file", "/srv/sa2.key");
    assert!(apply::check(&host, &daemons, &step).is_err());
}

#[test]
fn a_host_refuses_its_own_ca_key_in_somebody_elses_certificate() {
    let root = tempfile::tempdir().unwrap();
    let host = control_plane(&root, "host");
    let public_key = rcgen::KeyPair::from_pem(&file(&host, "ca.key")).unwrap();
    let stranger =
        rcgen::Issuer::new(rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    let forged = rcgen::CertificateParams::default().signed_by(&public_key, &stranger).unwrap();
    let step = Step { public: forged.pem() + &file(&host, "ca.crt"), ..start(&host, Credential::Ca).0 };
    assert!(apply::check(&host, &[], &step).is_err());
}

#[tokio::test]
async fn a_key_is_accepted_before_it_is_used() {
    let root = tempfile::tempdir().unwrap();
    let host = control_plane(&root, "host");
    Feature::SecretsEncryption.ensure_file(&host).unwrap();
    let (old_key, old_public) = (file(&host, "sa.key"), file(&host, "sa.pub"));
    let rotation = start(&host, Credential::ServiceAccountKey);
    let (key, public) = (rotation.1["sa.key"].clone(), rotation.1["sa.pub"].clone());
    for (phase, expected) in [
        (Phase::Trust, (old_key, format!("{old_public}{public}"))),
        (Phase::Switch, (key.clone(), format!("{public}{old_public}"))),
        (Phase::Retire, (key.clone(), public.clone())),
    ] {
        carry_out(&host, &rotation, phase).await;
        assert_eq!((file(&host, "sa.key"), file(&host, "sa.pub")), expected, "{phase:?}");
    }

    let providers =
        || api::yaml::parse(&file(&host, ENCRYPTION_FILE)).unwrap()["resources"][0]["providers"].clone();
    let (old, rotation) = (providers(), start(&host, Credential::SecretsKey));
    let new: serde_json::Value = serde_json::from_str(&rotation.1[ENCRYPTION_FILE]).unwrap();
    carry_out(&host, &rotation, Phase::Trust).await;
    assert_eq!(providers(), serde_json::json!([old[0], old[1], new]));
    carry_out(&host, &rotation, Phase::Switch).await;
    assert_eq!(providers(), serde_json::json!([new, old[0], old[1]]));
}

#[test]
fn sealed_keys_open_only_for_their_control_plane_and_phase() {
    let root = tempfile::tempdir().unwrap();
    let (host, other) = (control_plane(&root, "host"), control_plane(&root, "other"));
    let ((step, keys), recipient) = (start(&host, Credential::Ca), Recipient::generate());
    let sealed = keys::seal(&host, &step, &keys, &recipient.public_key().unwrap()).unwrap();
    assert_eq!(recipient.open(&host, &step, &sealed).unwrap(), keys);
    assert!(Recipient::generate().open(&host, &step, &sealed).is_err());
    assert!(recipient.open(&other, &step, &sealed).is_err());
    assert!(recipient.open(&host, &Step { phase: Phase::Retire, ..step }, &sealed).is_err());
}

#[test]
fn a_newer_journal_is_refused_by_name() {
    let root = tempfile::tempdir().unwrap();
    let host = control_plane(&root, "host");
    State { id: "1".to_owned(), ..State::default() }.write(&host).unwrap();
    assert_eq!(State::read(&host).unwrap().id, "1");
    std::fs::write(host.kubelet_pki().join("rotation.json"), r#"{"version": 2}"#).unwrap();
    assert!(State::read(&host).err().unwrap().to_string().contains("rotation.json has version 2"));
}

#[tokio::test]
async fn a_host_without_a_journal_finds_the_new_keys_in_its_files() {
    for credential in [Credential::Ca, Credential::ServiceAccountKey] {
        let root = tempfile::tempdir().unwrap();
        let host = control_plane(&root, "host");
        let rotation = start(&host, credential);
        carry_out(&host, &rotation, Phase::Trust).await;
        assert_eq!(keys::in_use(&host, &rotation.0).unwrap(), None, "{credential}");
        carry_out(&host, &rotation, Phase::Switch).await;
        assert_eq!(keys::in_use(&host, &rotation.0).unwrap(), Some(rotation.1), "{credential}");
    }
}

#[tokio::test]
async fn a_restored_announcement_is_withdrawn_only_once_the_old_credential_is_refused() {
    for credential in [Credential::Ca, Credential::ServiceAccountKey] {
        let root = tempfile::tempdir().unwrap();
        let host = control_plane(&root, "host");
        let rotation = start(&host, credential);
        let is_finished = || preconditions::is_finished(&host, &rotation.0).unwrap();
        assert!(!is_finished(), "{credential}: this host has not seen it");
        State { past: vec![rotation.0.id.clone()], ..State::default() }.write(&host).unwrap();
        for phase in [Phase::Trust, Phase::Switch, Phase::Retire] {
            carry_out(&host, &rotation, phase).await;
            assert_eq!(is_finished(), phase == Phase::Retire, "{credential}: {phase:?}");
        }
    }
}
