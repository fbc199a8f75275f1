//! Connections from an API server to a kubelet that it cannot dial, as behind NAT.
//!
//! The kubelet asks each API server whether it [needs](is_needed) a tunnel. If so, it keeps a few idle
//! connections open, each an HTTP/1.1 upgrade of [`PATH`]. The API server uses one in place of a TCP
//! connection to the kubelet's port, with the same mutual TLS inside.

use std::io;

use futures::TryFutureExt as _;
use http::{StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::proxy::Route;
use crate::session::Session;
use crate::transport::{self, ClientFiles, Dialer, GRPC_PROTOCOLS, Selection, Stream};

/// The path that a kubelet upgrades to [`PROTOCOL`].
pub const PATH: &str = "/kubelet-tunnel";
/// The path of [`is_needed`]. It answers 200 if the API server cannot dial the kubelet, and 204 if it can.
pub const PROBE_PATH: &str = "/kubelet-tunnel/needed";
/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "corten-kubelet-tunnel/1";

/// Whether the session's API server fails to dial the kubelet of the session's node.
///
/// # Errors
/// The API server cannot be reached, or does not know the Node's address yet.
pub async fn is_needed(session: &Session) -> io::Result<bool> {
    let channel = session.channel().map_err(io::Error::other)?;
    let request =
        http::Request::get(PROBE_PATH).body(tonic::body::Body::empty()).map_err(io::Error::other)?;
    match channel.oneshot(request).await.map_err(io::Error::other)?.status() {
        StatusCode::OK => Ok(true),
        // An API server of release 0.2 has no such path, and the client may not be a node.
        StatusCode::NO_CONTENT | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => Ok(false),
        status => Err(io::Error::other(status.to_string())),
    }
}

/// Dials a kubelet, and does the TLS handshake for gRPC.
///
/// # Errors
/// The kubelet cannot be reached, or its certificate is not valid for the name in `files`.
pub async fn dial(kubelet: &Uri, files: &ClientFiles) -> io::Result<Box<dyn Stream>> {
    Ok(dialer(files).connect_any(kubelet, Vec::new(), Selection::Reachable).await?.0.stream)
}

/// Does the TLS handshake of [`dial`] through a tunnel.
///
/// # Errors
/// The tunnel is closed, or the certificate at its end is not valid for the name in `files`.
pub async fn handshake(
    kubelet: &Uri,
    files: &ClientFiles,
    tunnel: Box<dyn Stream>,
) -> io::Result<Box<dyn Stream>> {
    Ok(dialer(files).handshake(kubelet, tunnel).await?.stream)
}

/// A lazily connected gRPC channel over the streams that `connect` gets from [`dial`] or [`handshake`].
pub fn channel<F>(kubelet: Uri, connect: impl Fn() -> F + Send + 'static) -> Channel
where
    F: Future<Output = io::Result<Box<dyn Stream>>> + Send + 'static,
{
    let connector = tower::service_fn(move |_: Uri| connect().map_ok(TokioIo::new));
    transport::endpoint(kubelet).connect_with_connector_lazy(connector)
}

fn dialer(files: &ClientFiles) -> Dialer {
    Dialer { files: files.clone(), route: Route::Straight, protocols: GRPC_PROTOCOLS }
}
