//! Verification of server certificates.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::material::Material;

/// System CA bundles of Debian, Fedora, openSUSE and Alpine.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The CAs that a server's certificate must chain to.
#[derive(Clone)]
pub enum Trust {
    /// This CA bundle.
    Authority(Material),
    /// The system's CA bundle, or `$SSL_CERT_FILE`.
    System,
    /// No verification (`insecure-skip-tls-verify`).
    Anybody,
}

impl Trust {
    /// The given CA bundle, or else the system's.
    #[must_use]
    pub fn of(authority: Option<Material>) -> Self {
        authority.map_or(Self::System, Self::Authority)
    }

    /// The CA that is named.
    #[must_use]
    pub fn authority(&self) -> Option<&Material> {
        match self {
            Self::Authority(ca) => Some(ca),
            Self::System | Self::Anybody => None,
        }
    }

    /// The trusted certificates, as the files are now; `None` if nothing is verified.
    ///
    /// # Errors
    /// The bundle cannot be read, or is not PEM.
    pub fn certificates(&self) -> io::Result<Option<Vec<CertificateDer<'static>>>> {
        let pem = match self {
            Self::Authority(ca) => ca.read()?,
            Self::System => Material::File(system_bundle()).read()?,
            Self::Anybody => return Ok(None),
        };
        let bundle: Vec<_> = CertificateDer::pem_slice_iter(api::yaml::decode_text(&pem).as_bytes())
            .collect::<Result<_, _>>()
            .map_err(io::Error::other)?;
        Ok(Some(bundle))
    }

    pub(crate) fn verifier(&self, provider: Arc<CryptoProvider>) -> io::Result<Arc<dyn ServerCertVerifier>> {
        let Some(bundle) = self.certificates()? else {
            return Ok(Arc::new(Verifier { provider, chains: None, bundle: Vec::new() }));
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(bundle.iter().cloned());
        let chains =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build();
        let chains = chains.map_err(|_| io::Error::other("the CA bundle contains no valid certificate"))?;
        Ok(Arc::new(Verifier { provider, chains: Some(chains), bundle }))
    }
}

fn system_bundle() -> PathBuf {
    let configured = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let installed = || SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists());
    configured.or_else(installed).unwrap_or_else(|| SYSTEM_BUNDLES[0].into())
}

#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// `None` accepts any certificate, and any handshake signature: one made with an unverified key proves
    /// nothing, and webpki cannot check it for X.509 v1 certificates or small RSA keys.
    chains: Option<Arc<WebPkiServerVerifier>>,
    bundle: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(chains) = &self.chains else { return Ok(ServerCertVerified::assertion()) };
        match chains.verify_server_cert(leaf, intermediates, name, ocsp, now) {
            // Like Go, accept a serving certificate that is itself in the bundle, even if it is marked
            // as a CA (`openssl req -x509`). Expiry is checked first, and is another error.
            Err(Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::UnknownIssuer))
                if self.bundle.contains(leaf) =>
            {
                rustls::client::verify_server_name(&leaf.try_into()?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.chains.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.chains.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
