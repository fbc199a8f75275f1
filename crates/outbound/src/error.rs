//! Errors of a connection or a request, worded as Go's client words them.

use crate::x509::CertificateError;

/// A failed connection or request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server answered a TLS handshake in plain HTTP.
    #[error("http: server gave HTTP response to HTTPS client")]
    PlainHttp,
    /// The TLS handshake failed, with OpenSSL's reason.
    #[error("tls: {0}")]
    Handshake(String),
    /// The server's certificate is not trusted.
    #[error("tls: failed to verify certificate")]
    Certificate(#[from] CertificateError),
    /// OpenSSL rejects a setting or the client certificate.
    #[error("configure TLS")]
    Configuration(#[from] openssl::error::ErrorStack),
    /// The server closed the connection without a response.
    #[error("EOF")]
    NoResponse,
    /// The response ends early.
    #[error("unexpected EOF")]
    Truncated,
    /// The response is not HTTP.
    #[error("malformed HTTP {part} {text:?}")]
    Malformed {
        /// The part of the response.
        part: &'static str,
        /// Its beginning.
        text: String,
    },
    /// The response's headers or trailers exceed the limit.
    #[error("server response headers are too large")]
    HeadersTooLarge,
    /// A `Location` header is not a URL.
    #[error("failed to parse Location header {0:?}")]
    Location(String),
    /// A redirect names a scheme other than HTTP and HTTPS.
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
    /// The request cannot be expressed.
    #[error("invalid request")]
    Request(#[from] http::Error),
    /// A failure that hyper reports.
    #[error(transparent)]
    Protocol(#[from] hyper::Error),
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Error {
    pub(crate) fn malformed(part: &'static str, text: &[u8]) -> Self {
        Self::Malformed { part, text: String::from_utf8_lossy(text).chars().take(80).collect() }
    }
}
