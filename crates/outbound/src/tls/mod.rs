//! TLS handshakes with the versions, cipher suites, groups and signature schemes of Go's client.

#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use api::yaml::decode_text;
use client::{ClientFiles, Material, Stream};
use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{self, Ssl, SslContext, SslMethod, SslMode, SslOptions, SslRef, SslVersion};
use openssl::x509::X509;
use parking_lot::Mutex;
use tokio_openssl::SslStream;
use tokio_util::io::InspectReader;

use crate::connection::Connection;
use crate::error::Error;
use crate::x509;

const TLS13_CIPHERS: &str = "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256";
const TLS12_CIPHERS: &str = "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:\
    ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384:\
    ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305:\
    ECDHE-ECDSA-AES128-SHA:ECDHE-RSA-AES128-SHA:ECDHE-ECDSA-AES256-SHA:ECDHE-RSA-AES256-SHA";
const SIGNATURE_SCHEMES: &str = "rsa_pss_rsae_sha256:ecdsa_secp256r1_sha256:ed25519:\
    rsa_pss_rsae_sha384:rsa_pss_rsae_sha512:rsa_pkcs1_sha256:rsa_pkcs1_sha384:rsa_pkcs1_sha512:\
    ecdsa_secp384r1_sha384:ecdsa_secp521r1_sha512";
/// The first list that OpenSSL accepts is used: ML-KEM needs version 3.5, and FIPS mode lacks X25519.
const GROUPS: [&str; 3] = [
    "*X25519MLKEM768:SecP256r1MLKEM768:SecP384r1MLKEM1024:*X25519:P-256:P-384:P-521",
    "X25519:P-256:P-384:P-521",
    "P-256:P-384:P-521",
];
/// `SSL_OP_LEGACY_SERVER_CONNECT`: allows servers without RFC 5746. Renegotiation itself is off.
const LEGACY_SERVER_CONNECT: SslOptions = SslOptions::from_bits_retain(0x4);
const HTTP_PREFIX: &[u8] = b"HTTP/";

/// OpenSSL is initialised by the first connection.
static CONTEXT: LazyLock<Result<SslContext, ErrorStack>> = LazyLock::new(context);

/// The HTTP versions that the handshake offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alpn {
    /// No ALPN extension, which implies HTTP/1.
    Absent,
    /// HTTP/1.1 only.
    Http1,
    /// HTTP/2 or HTTP/1.1.
    Any,
}

/// The trusted CAs and the client certificate of a connection.
pub struct TlsConfig {
    /// DER certificates; `None` verifies nothing.
    roots: Option<Vec<Vec<u8>>>,
    identity: Option<Identity>,
    server_name: Option<String>,
}

struct Identity {
    leaf: X509,
    intermediates: Vec<X509>,
    key: PKey<Private>,
}

impl TlsConfig {
    /// Accepts any certificate, as probes, lifecycle hooks and the Pod proxy do.
    #[must_use]
    pub fn insecure() -> Self {
        Self { roots: None, identity: None, server_name: None }
    }

    /// Reads the files as they are now.
    ///
    /// # Errors
    /// A file cannot be read, or lacks the certificate or key.
    pub fn load(files: &ClientFiles) -> io::Result<Self> {
        let roots: Option<Vec<Vec<u8>>> = files
            .trust
            .certificates()?
            .map(|bundle| bundle.iter().map(|der| der.as_ref().to_vec()).collect());
        if roots.as_ref().is_some_and(|roots| roots.iter().all(|der| x509::parse(der).is_err())) {
            return Err(io::Error::other("the CA bundle contains no valid certificate"));
        }
        let identity = files.identity.as_ref().map(|(certificate, key)| Identity::load(certificate, key));
        clear_error_queue();
        Ok(Self { roots, identity: identity.transpose()?, server_name: files.server_name.clone() })
    }

    /// Performs the handshake and verifies the server. `host` is the name for SNI and verification,
    /// unless the files gave one; an IP address or an empty name sends no SNI.
    ///
    /// # Errors
    /// The handshake fails, or the server's certificate is not trusted.
    pub async fn connect(
        &self,
        stream: Box<dyn Stream>,
        host: &str,
        alpn: Alpn,
    ) -> Result<Connection, Error> {
        let host = self.server_name.as_deref().unwrap_or(host);
        let first_bytes = Arc::new(Mutex::new(Vec::<u8>::new()));
        let recorded = Arc::clone(&first_bytes);
        let stream = InspectReader::new(stream, move |data: &[u8]| {
            let mut recorded = recorded.lock();
            let missing = HTTP_PREFIX.len() - recorded.len();
            recorded.extend(data.iter().take(missing));
        });
        let mut stream = SslStream::new(self.session(host, alpn)?, stream)?;
        if let Err(error) = Pin::new(&mut stream).connect().await {
            let is_http = first_bytes.lock().as_slice() == HTTP_PREFIX;
            return Err(if is_http { Error::PlainHttp } else { handshake_error(error) });
        }
        // OpenSSL has checked that the server holds the leaf's key. No application data is sent yet.
        self.verify(stream.ssl(), host)?;
        let is_http2 = stream.ssl().selected_alpn_protocol() == Some(b"h2".as_slice());
        Ok(Connection { stream: Box::new(stream), is_http2 })
    }

    fn session(&self, host: &str, alpn: Alpn) -> Result<Ssl, ErrorStack> {
        let context: &SslContext = CONTEXT.as_ref().map_err(ErrorStack::clone)?;
        let mut session = Ssl::new(context)?;
        let name = host.trim_end_matches('.');
        if !name.is_empty() && !name.contains('\0') && name.parse::<IpAddr>().is_err() {
            session.set_hostname(name)?;
        }
        match alpn {
            Alpn::Absent => {}
            Alpn::Http1 => session.set_alpn_protos(b"\x08http/1.1")?,
            Alpn::Any => session.set_alpn_protos(b"\x02h2\x08http/1.1")?,
        }
        if let Some(identity) = &self.identity {
            session.set_certificate(&identity.leaf)?;
            session.set_private_key(&identity.key)?;
            for certificate in &identity.intermediates {
                session.add_chain_cert(certificate.clone())?;
            }
        }
        Ok(session)
    }

    fn verify(&self, session: &SslRef, host: &str) -> Result<(), Error> {
        let Some(roots) = &self.roots else { return Ok(()) };
        let mut presented = Vec::new();
        for certificate in session.peer_cert_chain().into_iter().flatten() {
            presented.push(certificate.to_der()?);
        }
        let result = x509::verify(&presented, roots, host);
        clear_error_queue();
        Ok(result?)
    }
}

impl Identity {
    fn load(certificate: &Material, key: &Material) -> io::Result<Self> {
        let (certificate, key) = (certificate.read()?, key.read()?);
        let mut chain = X509::stack_from_pem(decode_text(&certificate).as_bytes())
            .map_err(|error| io::Error::other(format!("invalid client certificate: {error}")))?
            .into_iter();
        let leaf = chain.next().ok_or_else(|| io::Error::other("invalid client certificate: no PEM data"))?;
        // Without a passphrase, OpenSSL would prompt on the terminal for an encrypted key.
        let key = PKey::private_key_from_pem_passphrase(decode_text(&key).as_bytes(), b"")
            .map_err(|error| io::Error::other(format!("invalid client key: {error}")))?;
        if !leaf.public_key().is_ok_and(|public| key.public_eq(&public)) {
            return Err(io::Error::other("the client key does not match the client certificate"));
        }
        Ok(Self { leaf, intermediates: chain.collect(), key })
    }
}

/// Sets every parameter that the host's `openssl.cnf` or crypto policy could otherwise change.
fn context() -> Result<SslContext, ErrorStack> {
    let mut context = SslContext::builder(SslMethod::tls_client())?;
    context.set_security_level(0);
    context.set_min_proto_version(Some(SslVersion::TLS1_2))?;
    context.set_max_proto_version(Some(SslVersion::TLS1_3))?;
    context.clear_options(SslOptions::NO_TLSV1_2 | SslOptions::NO_TLSV1_3);
    context.set_options(
        SslOptions::NO_COMPRESSION
            | SslOptions::NO_RENEGOTIATION
            | SslOptions::IGNORE_UNEXPECTED_EOF
            | LEGACY_SERVER_CONNECT,
    );
    context.set_mode(
        SslMode::AUTO_RETRY
            | SslMode::ENABLE_PARTIAL_WRITE
            | SslMode::ACCEPT_MOVING_WRITE_BUFFER
            | SslMode::RELEASE_BUFFERS,
    );
    context.set_ciphersuites(TLS13_CIPHERS)?;
    context.set_cipher_list(TLS12_CIPHERS)?;
    context.set_sigalgs_list(SIGNATURE_SCHEMES)?;
    context
        .set_groups_list(GROUPS[0])
        .or_else(|_| context.set_groups_list(GROUPS[1]))
        .or_else(|_| context.set_groups_list(GROUPS[2]))?;
    // Certificates are verified after the handshake, by Go's rules.
    context.set_verify(ssl::SslVerifyMode::NONE);
    Ok(context.build())
}

/// A stale entry in this thread's queue would fail the next read of an unrelated connection.
fn clear_error_queue() {
    drop(ErrorStack::get());
}

fn handshake_error(error: ssl::Error) -> Error {
    match error.into_io_error() {
        Ok(error) => Error::Io(error),
        Err(error) => {
            let reason = error.ssl_error().and_then(|stack| stack.errors().first()?.reason());
            reason.map_or(Error::NoResponse, |reason| Error::Handshake(reason.to_owned()))
        }
    }
}
