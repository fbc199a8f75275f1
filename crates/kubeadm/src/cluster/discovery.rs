//! Cluster discovery: fetches the CA and verifies it against `--discovery-token-ca-cert-hash`.
//!
//! The server shows its chain, the authority last. The connection is good only
//! if a certificate in the chain has one of the digests, and the server's own
//! certificate is signed by it and made for the address. Nothing is sent before.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use base64::Engine as _;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::pki::certificate::Digest;

const PATIENCE: Duration = Duration::from_secs(10);
/// How long a virtual IP or a load balancer may take to come up after `kubeadm init`, as upstream.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(300);
const ENDPOINT_RETRY: Duration = Duration::from_secs(1);

/// A cluster that was found.
#[derive(Clone, Debug)]
pub struct DiscoveredCluster {
    /// Its authority's certificate, PEM.
    pub authority: String,
    /// The address of this host from which it was reached.
    pub own_address: IpAddr,
}

/// Trusts an authority by the digest of its key.
#[derive(Debug)]
struct Pinned {
    digests: Vec<Digest>,
    provider: Arc<CryptoProvider>,
    found: Mutex<Option<Vec<u8>>>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        status: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned =
            |one: &&CertificateDer<'_>| Digest::of(one).is_ok_and(|digest| self.digests.contains(&digest));
        // From the end: a cross certificate with the same key may come before the CA's own.
        let authority = others.iter().rfind(is_pinned).ok_or_else(|| {
            Error::General(
                "the server's CA does not match --discovery-token-ca-cert-hash: it is another cluster, or \
            the connection is intercepted"
                    .to_owned(),
            )
        })?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider))
                .build()
                .map_err(|error| Error::General(error.to_string()))?;
        let verified = verifier.verify_server_cert(own, others, name, status, now)?;
        *self.found.lock().unwrap_or_else(PoisonError::into_inner) = Some(authority.to_vec());
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Connects to `HOST:PORT` and returns the authority with one of the digests.
///
/// # Errors
/// The server cannot be reached, or is not one of the cluster.
pub async fn find(endpoint: &str, digests: &[Digest]) -> anyhow::Result<DiscoveredCluster> {
    let (host, _) = endpoint.rsplit_once(':').with_context(|| format!("{endpoint:?} is not HOST:PORT"))?;
    let host = host.trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).with_context(|| format!("the host {host:?}"))?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let pinned = Arc::new(Pinned {
        digests: digests.to_vec(),
        provider: Arc::clone(&provider),
        found: Mutex::default(),
    });
    let verifier: Arc<dyn ServerCertVerifier> = Arc::clone(&pinned) as Arc<dyn ServerCertVerifier>;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .context("cannot choose TLS versions")?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    let connecting = async {
        let stream =
            TcpStream::connect(endpoint).await.with_context(|| format!("cannot connect to {endpoint}"))?;
        let own_address = stream.local_addr().context("cannot read this host's address")?.ip();
        let connector = TlsConnector::from(Arc::new(config));
        connector.connect(name, stream).await.with_context(|| format!("TLS with {endpoint}"))?;
        Ok::<_, anyhow::Error>(own_address)
    };
    let own_address = tokio::time::timeout(PATIENCE, connecting).await.map_err(|_| {
        anyhow!("cannot connect to {endpoint}: timed out after {} seconds", PATIENCE.as_secs())
    })??;
    let found = pinned.found.lock().unwrap_or_else(PoisonError::into_inner).take();
    let der = found.with_context(|| format!("{endpoint} presented no CA certificate"))?;
    Ok(DiscoveredCluster { authority: to_pem(&der), own_address: own_address.to_canonical() })
}

fn to_pem(der: &[u8]) -> String {
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<&str> =
        text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap_or_default()).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

/// Waits until an endpoint accepts connections. If it never does, [`find`] reports why.
pub(crate) async fn wait_for_endpoint(endpoint: &str, say: &dyn Fn(&str)) {
    let Err(error) = connect(endpoint).await else { return };
    let minutes = ENDPOINT_TIMEOUT.as_secs() / 60;
    say(&format!("[discovery] Cannot connect to {endpoint}: {error}; retrying for {minutes} minutes"));
    let retries = async {
        while connect(endpoint).await.is_err() {
            tokio::time::sleep(ENDPOINT_RETRY).await;
        }
    };
    let _timed_out = tokio::time::timeout(ENDPOINT_TIMEOUT, retries).await;
}

async fn connect(endpoint: &str) -> std::io::Result<TcpStream> {
    tokio::time::timeout(PATIENCE, TcpStream::connect(endpoint)).await?
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn an_endpoint_may_come_up_after_the_first_attempt() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let endpoint = socket.local_addr().unwrap().to_string();
        let (socket, listener) = (RefCell::new(Some(socket)), RefCell::new(None));
        wait_for_endpoint(&endpoint, &|_| {
            listener.replace(socket.take().map(|socket| socket.listen(1).unwrap()));
        })
        .await;
        let listener = listener.into_inner().expect("the refusal is reported");
        tokio::time::timeout(PATIENCE, listener.accept()).await.expect("a second attempt").unwrap();
    }
}
