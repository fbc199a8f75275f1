use std::os::unix::fs::PermissionsExt as _;

use super::*;

const NOW: jiff::Timestamp = jiff::Timestamp::constant(1_790_000_000, 0);

#[test]
fn a_second_run_changes_nothing_and_keys_are_private() {
    let dir = tempfile::tempdir().expect("temp dir");
    let folder = Folder::new(dir.path());
    let make = || {
        let authority = folder.authority(NOW).expect("authority");
        let server = Subject::server("kube-apiserver", vec!["kubernetes".into(), "127.0.0.1".into()]);
        folder.ensure("apiserver", &authority, &server, NOW).expect("certificate");
        folder.ensure_service_account_keys().expect("keys");
    };
    make();
    let before: Vec<_> =
        ["ca.crt", "apiserver.crt", "sa.key"].map(|name| fs::read(folder.path(name)).expect("there")).into();
    make();
    let after: Vec<_> =
        ["ca.crt", "apiserver.crt", "sa.key"].map(|name| fs::read(folder.path(name)).expect("there")).into();
    assert_eq!(before, after);
    for name in ["ca.key", "apiserver.key", "sa.key"] {
        let mode = fs::metadata(folder.path(name)).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
}

#[test]
fn a_certificate_names_the_key_of_its_authority() {
    use x509_parser::extensions::ParsedExtension::{AuthorityKeyIdentifier, SubjectKeyIdentifier};
    let key_id = |pem: &str| {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).expect("PEM");
        let certificate = pem.parse_x509().expect("a certificate");
        certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0.to_vec()),
            SubjectKeyIdentifier(id) if certificate.is_ca() => Some(id.0.to_vec()),
            _ => None,
        })
    };
    let (generated, pair) = Authority::generate("kubernetes", NOW).expect("authority");
    let expected = key_id(&pair.certificate).expect("the authority has a key identifier");
    for authority in [generated, Authority::load(&pair).expect("loaded")] {
        let issued = authority.issue(&Subject::server("server", vec!["localhost".into()]), NOW);
        assert_eq!(key_id(&issued.expect("issued").certificate).as_ref(), Some(&expected));
    }
}

#[test]
fn a_lifetime_is_exact_to_the_second() {
    let now = jiff::Timestamp::constant(1_790_000_000, 0);
    let (authority, _) = Authority::generate("kubernetes", now).expect("a CA");
    let issue = |lifetime| authority.issue_for(&Subject::client("jane", &[]), now, Some(lifetime));
    let lifetime = std::time::Duration::from_secs(601);
    let pair = issue(lifetime).expect("signs");
    assert_eq!(certificate::read(&pair.certificate).expect("reads").expires, now + lifetime);
    assert!(issue(std::time::Duration::MAX).is_err());
}

#[test]
fn a_key_without_its_public_half_is_kept() {
    let dir = tempfile::tempdir().expect("temp dir");
    let folder = Folder::new(dir.path());
    for round in ["1", "2"] {
        for (key, public) in [("ca.key", "ca.crt"), ("sa.key", "sa.pub")] {
            fs::write(folder.path(key), round).expect("written");
            drop(fs::remove_file(folder.path(public)));
        }
        folder.authority(NOW).and_then(|_| folder.ensure_service_account_keys()).expect("generated");
    }
    for (name, text) in [("ca.key.before-1", "1"), ("ca.key.before-2", "2"), ("sa.key.before-1", "1")] {
        assert_eq!(read(&folder.path(name)).expect(name), text);
    }
}
