//! TLS connections that carry gRPC, opened when wanted and opened anew when
//! lost, with the certificate files as they are at that moment. Without TLS it
//! speaks to its own machine only, where `kubectl proxy` may listen.

use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use nix::sys::socket::{setsockopt, sockopt};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::ServiceExt as _;

use crate::material::Material;
use crate::route::Route;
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
/// After so many seconds of silence the kernel asks whether the other side still lives. A host that
/// answers nothing for [`SILENCE`] is gone; a process that is only slow is not asked.
const ASK_AFTER: u32 = 5;
/// In milliseconds.
const SILENCE: u32 = 8000;

/// The client side of mutual TLS.
#[derive(Clone)]
pub struct ClientFiles {
    /// Who vouches for servers.
    pub trust: Trust,
    /// Certificate and key of the client.
    pub identity: Option<(Material, Material)>,
    /// The name that the server's certificate must have; the URI's host where `None`.
    pub server_name: Option<String>,
}

/// A connection, with TLS or without.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> std::io::Error {
    std::io::Error::other(error)
}

/// A client's TLS configuration, as the files are now.
///
/// # Errors
/// A file that cannot be read or does not hold what it should.
pub fn client_tls(files: &ClientFiles, protocols: &[&[u8]]) -> std::io::Result<rustls::ClientConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(other)?
        .dangerous()
        .with_custom_certificate_verifier(files.trust.verifier(provider)?);
    let mut config = match &files.identity {
        Some((certificate, key)) => {
            let chain: Vec<_> = CertificateDer::pem_slice_iter(&certificate.read()?)
                .collect::<Result<_, _>>()
                .map_err(other)?;
            let key = PrivateKeyDer::from_pem_slice(&key.read()?).map_err(other)?;
            builder.with_client_auth_cert(chain, key).map_err(other)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// A lazily connected gRPC channel to `https://host:port`, or `http://` on this machine.
///
/// # Errors
/// A text that is no URI.
pub fn grpc_channel(
    server: &str,
    files: ClientFiles,
) -> Result<Channel, tonic::codegen::http::uri::InvalidUri> {
    Ok(grpc_channel_among(server.parse()?, Vec::new, files, Route::Straight))
}

/// The same, to one of several servers: at each connection the first, or whichever of the others
/// answers if that does not at once; straight or by a proxy.
pub fn grpc_channel_among(
    first: Uri,
    others: impl Fn() -> Vec<Uri> + Send + 'static,
    files: ClientFiles,
    route: Route,
) -> Channel {
    channel(first, others, files, route, Selection::Reachable)
}

/// How one of several servers is chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection {
    /// The first that accepts a connection.
    Reachable,
    /// The first whose `/readyz` passes. An API server that loses its quorum closes its
    /// connections, and this keeps its clients from coming back.
    Ready,
}

pub(crate) fn channel(
    first: Uri,
    others: impl Fn() -> Vec<Uri> + Send + 'static,
    files: ClientFiles,
    route: Route,
    selection: Selection,
) -> Channel {
    let endpoint = Endpoint::from(first.clone())
        .http2_keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(2 << 20)
        .initial_connection_window_size(8 << 20);
    let connector = tower::service_fn(move |_: Uri| {
        let mut servers = others();
        // A list of one names the only API server, perhaps by another address than `first`.
        let checks_readiness = selection == Selection::Ready && servers.len() > 1;
        servers.retain(|server| server.authority() != first.authority());
        servers.insert(0, first.clone());
        let (files, route) = (files.clone(), route.clone());
        async move {
            if checks_readiness && let Some(ready) = first_ready(&servers, &files, &route).await {
                servers.swap(0, ready);
            }
            connect_among(&servers, &files, &route).await.map(TokioIo::new)
        }
    });
    endpoint.connect_with_connector_lazy(connector)
}

/// The index of the first server to report ready.
async fn first_ready(servers: &[Uri], files: &ClientFiles, route: &Route) -> Option<usize> {
    let checks = servers.iter().enumerate().zip(0..).map(|((index, server), place)| {
        Box::pin(async move {
            tokio::time::sleep(HEAD_START * place).await;
            check_ready(server.clone(), files.clone(), route.clone()).await.map(|()| index)
        })
    });
    let ready = tokio::time::timeout(READINESS_TIMEOUT, futures::future::select_ok(checks)).await;
    ready.ok()?.ok().map(|(index, _)| index)
}

async fn check_ready(server: Uri, files: ClientFiles, route: Route) -> std::io::Result<()> {
    let mut stream = Some(TokioIo::new(connect(&server, &files, &route).await?));
    let connector = tower::service_fn(move |_: Uri| {
        std::future::ready(stream.take().ok_or_else(|| other("the connection was closed")))
    });
    let channel = Endpoint::from(server).connect_with_connector_lazy(connector);
    let request = http::Request::get("/readyz").body(tonic::body::Body::empty()).map_err(other)?;
    let status = channel.oneshot(request).await.map_err(other)?.status();
    // 401 and 403 say nothing about readiness.
    if status.is_server_error() { Err(other(status.to_string())) } else { Ok(()) }
}

/// Connects to the first that answers; there is at least one.
async fn connect_among(
    servers: &[Uri],
    files: &ClientFiles,
    route: &Route,
) -> std::io::Result<Box<dyn Stream>> {
    let attempts = servers.iter().zip(0..).map(|(server, place)| {
        Box::pin(async move {
            tokio::time::sleep(HEAD_START * place).await;
            match tokio::time::timeout(CONNECT, connect(server, files, route)).await {
                Ok(connected) => connected,
                Err(_) => Err(std::io::Error::new(
                    std::io::ErrorKind::TimedOut,
                    format!("connect to {server}: no answer in {} seconds", CONNECT.as_secs()),
                )),
            }
        })
    });
    futures::future::select_ok(attempts).await.map(|(stream, _)| stream)
}

async fn connect(uri: &Uri, files: &ClientFiles, route: &Route) -> std::io::Result<Box<dyn Stream>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    if uri.scheme_str() == Some("http") {
        let port = uri.port_u16().unwrap_or(80);
        let stream = open(host, port, uri, &Route::Straight).await?;
        // Tokens are in what is sent.
        if !stream.peer_addr()?.ip().is_loopback() {
            return Err(other(format!("connect to {host}:{port}: another machine needs https")));
        }
        return Ok(Box::new(stream));
    }
    let port = uri.port_u16().unwrap_or(443);
    let config = client_tls(files, &[b"h2"])?;
    let name = files.server_name.clone().unwrap_or_else(|| host.to_owned());
    let name = ServerName::try_from(name).map_err(other)?;
    let stream = open(host, port, uri, route).await?;
    let stream = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
        .map_err(|error| std::io::Error::new(error.kind(), format!("TLS with {host}:{port}: {error}")))?;
    Ok(Box::new(stream))
}

async fn open(host: &str, port: u16, uri: &Uri, route: &Route) -> std::io::Result<TcpStream> {
    let connected = match route.by_proxy(uri).await {
        Some(connected) => connected.map_err(other),
        None => {
            let dialled = tokio::time::timeout(DIAL, TcpStream::connect((host, port))).await;
            dialled.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
        }
    };
    let stream = connected
        .map_err(|error| std::io::Error::new(error.kind(), format!("connect to {host}:{port}: {error}")))?;
    stream.set_nodelay(true)?;
    notice_silence(&stream)?;
    Ok(stream)
}

/// Has the kernel end a connection whose other host is gone.
fn notice_silence(stream: &TcpStream) -> std::io::Result<()> {
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    setsockopt(stream, sockopt::TcpKeepIdle, &ASK_AFTER)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &1)?;
    setsockopt(stream, sockopt::TcpUserTimeout, &SILENCE)?;
    Ok(())
}
