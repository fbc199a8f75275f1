//! TLS connections to API servers, with failover and reconnection. Certificate files are read for
//! every connection. Plaintext gRPC is limited to loopback, where `kubectl proxy` listens.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::yaml::decode_text;
use hyper_util::rt::TokioIo;
use rustls::CipherSuite;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::ServiceExt as _;

use crate::cluster_id;
use crate::material::Material;
use crate::proxy::Route;
use crate::trust::Trust;

/// Time to open a connection, TLS included. A host that is down fails sooner, after [`DIAL`], and
/// failover does not wait for either: see [`HEAD_START`].
const CONNECT: Duration = Duration::from_secs(30);
/// Time to find a ready API server among several; then any that accepts a connection is used.
const READINESS_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for the TCP handshake.
const DIAL: Duration = Duration::from_secs(15);
/// How long a server may take before the next one is tried beside it.
const HEAD_START: Duration = Duration::from_millis(300);
/// Idle time before TCP keepalive probes start.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
/// Time without a TCP acknowledgement after which a gRPC peer's host counts as down.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(8);
pub(crate) const GRPC_PROTOCOLS: &[&[u8]] = &[b"h2"];

/// The client side of mutual TLS.
#[derive(Clone)]
pub struct ClientFiles {
    /// The trusted CAs.
    pub trust: Trust,
    /// Certificate and key of the client.
    pub identity: Option<(Material, Material)>,
    /// The name that the server's certificate must have; the URI's host where `None`.
    pub server_name: Option<String>,
}

/// An established connection.
pub struct Connection {
    /// The byte stream.
    pub stream: Box<dyn Stream>,
    /// Whether ALPN selected HTTP/2.
    pub is_http2: bool,
}

/// A byte stream, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> std::io::Error {
    std::io::Error::other(error)
}

/// A client's TLS configuration, as the files are now.
///
/// # Errors
/// A file that cannot be read or does not hold what it should.
pub fn client_tls(files: &ClientFiles, protocols: &[&[u8]]) -> std::io::Result<rustls::ClientConfig> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // client-go's first choice too. Unlike SHA-384, its hash has CPU instructions.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    let provider = Arc::new(provider);
    let builder = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(other)?
        .dangerous()
        .with_custom_certificate_verifier(files.trust.verifier(provider)?);
    let mut config = match &files.identity {
        Some((certificate, key)) => builder
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified_key(certificate, key)?))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

fn certified_key(certificate: &Material, key: &Material) -> std::io::Result<CertifiedKey> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(decode_text(&certificate.read()?).as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| other(format!("invalid client certificate: {error}")))?;
    let key = PrivateKeyDer::from_pem_slice(decode_text(&key.read()?).as_bytes())
        .map_err(|error| other(format!("invalid client key: {error}")))?;
    let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).map_err(other)?;
    // `CertifiedKey::keys_match` rejects X.509 v1 certificates, which Go accepts.
    let leaf = chain.first().ok_or_else(|| other("invalid client certificate: no PEM data"))?;
    if key.public_key().is_some_and(|public| !leaf.windows(public.len()).any(|window| *window == *public)) {
        return Err(other("the client key does not match the client certificate"));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// A lazily connected gRPC channel to `https://host:port`, or `http://` on this machine.
///
/// # Errors
/// The address is not a valid URI.
pub fn grpc_channel(
    server: &str,
    files: ClientFiles,
) -> Result<Channel, tonic::codegen::http::uri::InvalidUri> {
    Ok(grpc_channel_among(server.parse()?, Vec::new, files, Route::Straight))
}

/// Like [`grpc_channel`], failing over to `others` when `first` does not respond promptly.
pub fn grpc_channel_among(
    first: Uri,
    others: impl Fn() -> Vec<Uri> + Send + 'static,
    files: ClientFiles,
    route: Route,
) -> Channel {
    channel(first, others, files, route, Selection::Reachable)
}

/// How one of several servers is chosen.
#[derive(Clone)]
pub(crate) enum Selection {
    /// The first that accepts a connection.
    Reachable,
    /// The first whose `/readyz` passes. An API server that loses its quorum closes its
    /// connections, and this keeps its clients from coming back. The check also fails on a server of
    /// another cluster than the one in the file.
    Ready { cluster_file: Option<PathBuf> },
}

pub(crate) fn channel(
    first: Uri,
    others: impl Fn() -> Vec<Uri> + Send + 'static,
    files: ClientFiles,
    route: Route,
    selection: Selection,
) -> Channel {
    let endpoint = endpoint(first.clone());
    let dialer = Dialer { files, route, protocols: GRPC_PROTOCOLS };
    let connector = tower::service_fn(move |_: Uri| {
        let (dialer, first, others, selection) = (dialer.clone(), first.clone(), others(), selection.clone());
        async move {
            dialer
                .connect_any(&first, others, selection)
                .await
                .map(|(connection, _)| TokioIo::new(connection.stream))
        }
    });
    endpoint.connect_with_connector_lazy(connector)
}

pub(crate) fn endpoint(server: Uri) -> Endpoint {
    Endpoint::from(server)
        .http2_keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(2 << 20)
        .initial_connection_window_size(8 << 20)
}

#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) files: ClientFiles,
    pub(crate) route: Route,
    /// Offered through ALPN.
    pub(crate) protocols: &'static [&'static [u8]],
}

impl Dialer {
    /// Connects to whichever server responds first, giving each a head start over the next, and names it.
    pub(crate) async fn connect_any(
        &self,
        first: &Uri,
        mut servers: Vec<Uri>,
        selection: Selection,
    ) -> std::io::Result<(Connection, Uri)> {
        // A list of one names the only API server, perhaps by another address than `first`.
        let checks_readiness = servers.len() > 1;
        servers.retain(|server| server.authority() != first.authority());
        servers.insert(0, first.clone());
        if checks_readiness
            && let Selection::Ready { cluster_file } = &selection
            && let Some(ready) = self.first_ready(&servers, cluster_file.as_deref()).await
        {
            servers.swap(0, ready);
        }
        let attempts = servers.iter().zip(0..).map(|(server, rank)| {
            Box::pin(async move {
                if rank > 0 {
                    tokio::time::sleep(HEAD_START * rank).await;
                }
                let connected =
                    tokio::time::timeout(CONNECT, self.connect(server)).await.unwrap_or_else(|_| {
                        let message = format!("connect to {server}: timed out after {CONNECT:?}");
                        Err(std::io::Error::new(std::io::ErrorKind::TimedOut, message))
                    });
                connected.map(|connection| (connection, server.clone()))
            })
        });
        futures::future::select_ok(attempts).await.map(|(chosen, _)| chosen)
    }

    /// The index of the first server to report ready.
    async fn first_ready(&self, servers: &[Uri], cluster_file: Option<&Path>) -> Option<usize> {
        let checks = servers.iter().enumerate().zip(0..).map(|((index, server), rank)| {
            Box::pin(async move {
                tokio::time::sleep(HEAD_START * rank).await;
                Self { protocols: GRPC_PROTOCOLS, ..self.clone() }
                    .check_ready(server.clone(), cluster_file)
                    .await
                    .map(|()| index)
            })
        });
        let ready = tokio::time::timeout(READINESS_TIMEOUT, futures::future::select_ok(checks)).await;
        ready.ok()?.ok().map(|(index, _)| index)
    }

    async fn check_ready(self, server: Uri, cluster_file: Option<&Path>) -> std::io::Result<()> {
        let mut stream = Some(TokioIo::new(self.connect(&server).await?.stream));
        let connector = tower::service_fn(move |_: Uri| {
            std::future::ready(stream.take().ok_or_else(|| other("the connection was closed")))
        });
        let channel = Endpoint::from(server).connect_with_connector_lazy(connector);
        let mut request = http::Request::get("/readyz").body(tonic::body::Body::empty()).map_err(other)?;
        if let Some(id) = cluster_file.map(cluster_id::read).transpose()?.flatten() {
            request.headers_mut().insert(cluster_id::HEADER, id);
        }
        let status = channel.oneshot(request).await.map_err(other)?.status();
        // 401 and 403 say nothing about readiness.
        if status.is_server_error() { Err(other(status.to_string())) } else { Ok(()) }
    }

    async fn connect(&self, uri: &Uri) -> std::io::Result<Connection> {
        let host = host_of(uri);
        if uri.scheme_str() == Some("http") {
            let port = uri.port_u16().unwrap_or(80);
            let stream = self
                .dial(host, port, uri, if self.is_grpc() { &Route::Straight } else { &self.route })
                .await?;
            // gRPC requests carry bearer tokens.
            if self.is_grpc() && !stream.peer_addr()?.ip().is_loopback() {
                return Err(other(format!("connect to {host}:{port}: a remote server needs https")));
            }
            return Ok(Connection { stream: Box::new(stream), is_http2: self.is_grpc() });
        }
        let tls = self.tls(uri)?;
        let stream = self.dial(host, uri.port_u16().unwrap_or(443), uri, &self.route).await?;
        secure(uri, tls, stream).await
    }

    /// Starts TLS on a stream that leads to `uri`.
    pub(crate) async fn handshake(&self, uri: &Uri, stream: Box<dyn Stream>) -> std::io::Result<Connection> {
        secure(uri, self.tls(uri)?, stream).await
    }

    fn tls(&self, uri: &Uri) -> std::io::Result<(TlsConnector, ServerName<'static>)> {
        let config = client_tls(&self.files, self.protocols)?;
        let name = self.files.server_name.clone().unwrap_or_else(|| host_of(uri).to_owned());
        Ok((TlsConnector::from(Arc::new(config)), ServerName::try_from(name).map_err(other)?))
    }

    async fn dial(&self, host: &str, port: u16, uri: &Uri, route: &Route) -> std::io::Result<TcpStream> {
        let connected = match route.by_proxy(uri).await {
            Some(connected) => connected.map_err(other),
            None => {
                let dialled = tokio::time::timeout(DIAL, TcpStream::connect((host, port))).await;
                dialled.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
            }
        };
        let stream = connected.map_err(|error| {
            std::io::Error::new(error.kind(), format!("connect to {host}:{port}: {error}"))
        })?;
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        let interval = if self.is_grpc() { Duration::from_secs(1) } else { KEEPALIVE_IDLE };
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(interval))?;
        // The user timeout also ends a connection whose peer stops reading, which is how HTTP/1.1
        // applies backpressure.
        #[cfg(target_os = "linux")]
        if self.is_grpc() {
            socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
        }
        Ok(stream)
    }

    fn is_grpc(&self) -> bool {
        self.protocols == GRPC_PROTOCOLS
    }
}

fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn secure<S: Stream + 'static>(
    uri: &Uri,
    (connector, name): (TlsConnector, ServerName<'static>),
    stream: S,
) -> std::io::Result<Connection> {
    let stream = connector.connect(name, stream).await.map_err(|error| {
        let (host, port) = (host_of(uri), uri.port_u16().unwrap_or(443));
        std::io::Error::new(error.kind(), format!("TLS handshake with {host}:{port}: {error}"))
    })?;
    Ok(Connection { is_http2: stream.get_ref().1.alpn_protocol() == Some(b"h2"), stream: Box::new(stream) })
}
