//! Verification of a server's certificate chain by the rules of Go's `crypto/x509`.
//!
//! OpenSSL checks keys and signatures. Its own chain builder is not used: it tries one issuer per name, so
//! it fails during a CA rotation, and takes a leaf that shares its CA's name for self-signed.

mod names;

use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Public};
use openssl::x509::X509;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::signature_algorithm::SignatureAlgorithm;
use x509_parser::x509::X509Version;

/// Bounds the work that a server can cause with many intermediates.
const MAX_SIGNATURE_CHECKS: usize = 100;
/// RSA and ECDSA with SHA-256, SHA-384 or SHA-512, and Ed25519.
const SIGNATURE_ALGORITHMS: [&str; 7] = [
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.2.840.10045.4.3.4",
    "1.3.101.112",
];
/// SHA-256, SHA-384 and SHA-512.
const PSS_HASHES: [&str; 3] = ["2.16.840.1.101.3.4.2.1", "2.16.840.1.101.3.4.2.2", "2.16.840.1.101.3.4.2.3"];
const CURVES: [Nid; 4] = [Nid::SECP224R1, Nid::X9_62_PRIME256V1, Nid::SECP384R1, Nid::SECP521R1];

/// The reason why a server's certificate is not trusted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateError {
    /// A certificate cannot be parsed, or there is none.
    #[error("x509: malformed certificate")]
    Malformed,
    /// A certificate is outside its validity period.
    #[error("x509: certificate has expired or is not yet valid")]
    Expired,
    /// No subject alternative name matches the host.
    #[error("x509: certificate is not valid for {0}: no subject alternative name matches")]
    Hostname(String),
    /// No chain leads to the CA bundle.
    #[error("x509: certificate signed by unknown authority")]
    UnknownAuthority,
    /// A certificate has a critical extension that is not understood.
    #[error("x509: unhandled critical extension")]
    CriticalExtension,
    /// The extended key usages exclude server authentication.
    #[error("x509: certificate specifies an incompatible key usage")]
    KeyUsage,
    /// A key or a signature algorithm is weak or unknown.
    #[error("x509: insecure or unsupported algorithm")]
    Algorithm,
    /// An issuer is not a CA, or its path length is exceeded.
    #[error("x509: certificate is not authorized to sign other certificates")]
    NotAuthority,
    /// A name violates an issuer's name constraints.
    #[error("x509: a root or intermediate certificate is not authorized to sign for this name")]
    NameConstraints,
    /// The chain needs policy validation, which is not implemented.
    #[error("x509: the requireExplicitPolicy constraint is not supported")]
    ExplicitPolicy,
}

/// Verifies the DER certificates that a server presented, leaf first.
pub(crate) fn verify(presented: &[Vec<u8>], roots: &[Vec<u8>], host: &str) -> Result<(), CertificateError> {
    let presented = presented.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>()?;
    let (leaf, intermediates) = presented.split_first().ok_or(CertificateError::Malformed)?;
    check_certificate(leaf)?;
    public_key(leaf)?;
    if !names::matches_host(leaf, host) {
        return Err(CertificateError::Hostname(host.to_owned()));
    }
    if roots.iter().any(|root| root.as_slice() == leaf.as_raw()) {
        return Ok(());
    }
    let roots: Vec<_> = roots.iter().filter_map(|der| parse(der).ok()).collect();
    ChainSearch { roots: &roots, intermediates, checks_left: MAX_SIGNATURE_CHECKS }.complete(&[leaf])
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::Malformed)?;
    let is_negative = certificate.raw_serial().first().is_some_and(|byte| *byte >= 0x80);
    let has_duplicates = certificate.extensions_map().is_err();
    if is_negative || has_duplicates { Err(CertificateError::Malformed) } else { Ok(certificate) }
}

struct ChainSearch<'c, 'der> {
    roots: &'c [X509Certificate<'der>],
    intermediates: &'c [X509Certificate<'der>],
    checks_left: usize,
}

impl<'c, 'der> ChainSearch<'c, 'der> {
    /// Extends a chain, leaf first, by each possible issuer until one leads to a root.
    fn complete(&mut self, chain: &[&'c X509Certificate<'der>]) -> Result<(), CertificateError> {
        let last = *chain.last().ok_or(CertificateError::Malformed)?;
        let (roots, intermediates) = (self.roots, self.intermediates);
        let candidates =
            roots.iter().map(|one| (one, true)).chain(intermediates.iter().map(|one| (one, false)));
        let mut failure = CertificateError::UnknownAuthority;
        for (issuer, is_root) in candidates {
            let is_in_chain = chain.iter().any(|one| one.as_raw() == issuer.as_raw());
            if is_in_chain || issuer.subject().as_raw() != last.issuer().as_raw() {
                continue;
            }
            if self.checks_left == 0 {
                break;
            }
            self.checks_left -= 1;
            let mut result =
                check_signature(last, issuer).and_then(|()| check_issuer(issuer, is_root, chain));
            if result.is_ok() && !is_root {
                let mut longer = chain.to_vec();
                longer.push(issuer);
                result = self.complete(&longer);
            }
            match result {
                Ok(()) => return Ok(()),
                Err(error) if failure == CertificateError::UnknownAuthority => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }
}

/// The rules for every certificate of a chain, the root included.
fn check_certificate(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    if !certificate.validity().is_valid() {
        return Err(CertificateError::Expired);
    }
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.any && !usage.server_auth => {
                return Err(CertificateError::KeyUsage);
            }
            ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::BasicConstraints(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::PolicyConstraints(_)
            | ParsedExtension::PolicyMappings(_)
            | ParsedExtension::InhibitAnyPolicy(_) => {}
            _ if extension.critical => return Err(CertificateError::CriticalExtension),
            _ => {}
        }
    }
    // A restriction that cannot be parsed must not count as absent.
    let is_readable = certificate.extended_key_usage().is_ok()
        && certificate.key_usage().is_ok()
        && certificate.basic_constraints().is_ok()
        && certificate.subject_alternative_name().is_ok()
        && certificate.name_constraints().is_ok()
        && certificate.policy_constraints().is_ok();
    if is_readable { Ok(()) } else { Err(CertificateError::Malformed) }
}

/// Checks that `issuer` may certify `chain`.
fn check_issuer(
    issuer: &X509Certificate<'_>,
    is_root: bool,
    chain: &[&X509Certificate<'_>],
) -> Result<(), CertificateError> {
    check_certificate(issuer)?;
    let is_authority = match issuer.basic_constraints().ok().flatten() {
        Some(constraints) => {
            let limit = constraints.value.path_len_constraint;
            constraints.value.ca && limit.is_none_or(|limit| chain.len() as u64 <= u64::from(limit) + 1)
        }
        None => is_root && issuer.version() == X509Version::V1,
    };
    let usage = issuer.key_usage().ok().flatten();
    if !is_authority || usage.is_some_and(|usage| usage.value.flags != 0 && !usage.value.key_cert_sign()) {
        return Err(CertificateError::NotAuthority);
    }
    if !chain.iter().all(|certificate| names::satisfies_constraints(certificate, issuer)) {
        return Err(CertificateError::NameConstraints);
    }
    let requires_policy = |certificate: &&X509Certificate<'_>| {
        let constraints = certificate.policy_constraints().ok().flatten();
        constraints.is_some_and(|constraints| constraints.value.require_explicit_policy.is_some())
    };
    if chain.iter().any(requires_policy) { Err(CertificateError::ExplicitPolicy) } else { Ok(()) }
}

fn check_signature(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let algorithm = &certificate.signature_algorithm;
    let is_secure = match SignatureAlgorithm::try_from(algorithm) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => {
            PSS_HASHES.contains(&parameters.hash_algorithm_oid().to_id_string().as_str())
        }
        _ => SIGNATURE_ALGORITHMS.contains(&algorithm.algorithm.to_id_string().as_str()),
    };
    if !is_secure {
        return Err(CertificateError::Algorithm);
    }
    let key = public_key(issuer)?;
    match X509::from_der(certificate.as_raw()).and_then(|certificate| certificate.verify(&key)) {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(CertificateError::UnknownAuthority),
    }
}

/// The certificate's key, if Go supports its type and size.
fn public_key(certificate: &X509Certificate<'_>) -> Result<PKey<Public>, CertificateError> {
    let key =
        PKey::public_key_from_der(certificate.public_key().raw).map_err(|_| CertificateError::Algorithm)?;
    let is_supported = if key.id() == Id::RSA {
        key.bits() >= 1024
    } else if key.id() == Id::EC {
        key.ec_key()
            .ok()
            .and_then(|key| key.group().curve_name())
            .is_some_and(|curve| CURVES.contains(&curve))
    } else {
        key.id() == Id::ED25519
    };
    if is_supported { Ok(key) } else { Err(CertificateError::Algorithm) }
}
