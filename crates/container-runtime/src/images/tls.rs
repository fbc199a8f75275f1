//! TLS settings for a registry host: CAs, self-signed certificates and client certificates.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::parse_x509_certificate;

use super::hosts::{Host, HostsError};

pub(super) fn client_config(host: &Host) -> Result<ClientConfig, HostsError> {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let authorities: Result<Vec<_>, _> = host.authorities.iter().map(|path| certificates(path)).collect();
    let identities = host.client_certificates.iter().map(|(chain, key)| identity(chain, key, &provider));
    let identities = ClientCertificates(identities.collect::<Result<_, _>>()?);
    let verifier = Verifier {
        authorities: authorities?.concat(),
        skips_verification: host.skips_verification,
        algorithms: provider.signature_verification_algorithms,
    };
    Ok(ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(identities)))
}

fn read(path: &Path) -> Result<String, HostsError> {
    api::yaml::read_text(path).map_err(|source| HostsError::Read { path: path.to_owned(), source })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, HostsError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect();
    let invalid = || HostsError::Unfit { path: path.to_owned(), why: "not a PEM certificate".to_owned() };
    parsed.ok().filter(|certificates| !certificates.is_empty()).ok_or_else(invalid)
}

fn identity(chain: &Path, key: &Path, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, HostsError> {
    let invalid =
        || HostsError::Unfit { path: key.to_owned(), why: "not a supported PEM private key".to_owned() };
    let der = PrivateKeyDer::from_pem_slice(read(key)?.as_bytes()).map_err(|_| invalid())?;
    let signer = provider.key_provider.load_private_key(der).map_err(|_| invalid())?;
    Ok(Arc::new(CertifiedKey::new(certificates(chain)?, signer)))
}

/// Presents the certificate whose issuer the server accepts, or else the first.
#[derive(Debug)]
struct ClientCertificates(Vec<Arc<CertifiedKey>>);

impl ResolvesClientCert for ClientCertificates {
    fn resolve(&self, issuers: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_accepted = |der: &CertificateDer<'_>| {
            parse_x509_certificate(der).is_ok_and(|(_, parsed)| issuers.contains(&parsed.issuer().as_raw()))
        };
        self.0.iter().find(|identity| identity.cert.iter().any(is_accepted)).or(self.0.first()).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

/// Like Go's verifier, accepts a server certificate that is itself trusted. webpki refuses one
/// with the CA flag, which `openssl req -x509` sets by default.
#[derive(Debug)]
struct Verifier {
    authorities: Vec<CertificateDer<'static>>,
    skips_verification: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.skips_verification {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        // Read on each handshake, so that a newly installed CA needs no restart.
        let mut trusted = rustls_native_certs::load_native_certs().certs;
        trusted.extend_from_slice(&self.authorities);
        let (_, fields) = parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
        if trusted.iter().any(|certificate| certificate == leaf) {
            let now = now.as_secs().cast_signed();
            if now < fields.validity().not_before.timestamp() {
                return Err(CertificateError::NotValidYet.into());
            }
            if now > fields.validity().not_after.timestamp() {
                return Err(CertificateError::Expired.into());
            }
        } else if fields.is_ca() {
            return Err(CertificateError::UnknownIssuer.into());
        } else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
