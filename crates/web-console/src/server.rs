//! The HTTP server and its routes.
//!
//! | Path | Serves | Needs the token |
//! |---|---|---|
//! | `/`, `/FILE` | the pages, which hold no cluster data | no |
//! | `/cluster/PATH` | the API server's `PATH` | yes |
//! | `/stream/PATH` | a GET of the same, over a WebSocket | yes |
//! | `/call` | a [`Backend::Operation`], posted as JSON | yes |

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use api::Status;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::header::{CONTENT_TYPE, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};

use crate::assets::Assets;
use crate::backend::{Backend, Body};
use crate::{guard, stream};

const JSON: &str = "application/json";
const MAX_OPERATION_BYTES: usize = 8 << 20;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Headers that are proxied, in both directions. Credentials, impersonation, cookies and redirects are not.
const PROXIED_HEADERS: &[&str] = &[
    "accept",
    "connection",
    "content-type",
    "sec-websocket-accept",
    "sec-websocket-key",
    "sec-websocket-version",
    "upgrade",
    "warning",
];

const SECURITY_HEADERS: &[(&str, &str)] = &[
    // The editor and the terminal create style elements.
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

/// A loopback listener with a token of its own.
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    token: String,
    assets: Assets,
}

impl Server {
    /// Listens on 127.0.0.1. Port 0 picks a free one.
    pub async fn bind(port: u16, assets: Assets) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        Ok(Self { address: listener.local_addr()?, listener, token: guard::generate_token(), assets })
    }

    /// The port that was bound.
    pub const fn port(&self) -> u16 {
        self.address.port()
    }

    /// The URL to open. It contains the token, which grants the user's access to the cluster.
    pub fn url(&self) -> String {
        format!("http://{}/#token={}", self.address, self.token)
    }

    /// Serves until the future is dropped. Connections share the caller's task, so the backend need not
    /// be `Send`, and should spawn long computations.
    pub async fn serve(&self, backend: &impl Backend) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream, backend)),
                    // Running out of file descriptors is temporary.
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
                },
                // A failed connection concerns only its client.
                Some(_) = connections.next() => {}
            }
        }
    }

    async fn serve_connection(&self, stream: TcpStream, backend: &impl Backend) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let service = service_fn(|request| async {
            let mut response = self.route(request, backend).await.unwrap_or_else(|status| failure(&status));
            for (name, value) in SECURITY_HEADERS {
                response.headers_mut().insert(*name, HeaderValue::from_static(value));
            }
            Ok::<_, Infallible>(response)
        });
        let connection =
            http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
        connection.with_upgrades().await.map_err(io::Error::other)
    }

    async fn route(
        &self,
        request: Request<Incoming>,
        backend: &impl Backend,
    ) -> Result<Response<Body>, Status> {
        guard::check_origin(request.headers())?;
        if request.method() == Method::GET
            && let Some((media_type, content)) = self.assets.get(request.uri().path())
        {
            return Ok(respond(media_type, content));
        }
        guard::check_token(request.headers(), &self.token)?;
        let target = request.uri().to_string();
        // The slash keeps the rest from extending the API server's host name.
        let below = |prefix| target.strip_prefix(prefix).filter(|path: &&str| path.starts_with('/'));
        if let Some(path) = below("/cluster") {
            proxy(backend, path, request).await
        } else if let Some(path) = below("/stream") {
            stream::open(backend, path, request).await
        } else if target == "/call" && request.method() == Method::POST {
            call(backend, request.into_body()).await
        } else {
            Err(Status::no_such_resource())
        }
    }
}

async fn proxy(
    backend: &impl Backend,
    path: &str,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Status> {
    *request.headers_mut() = proxied_headers(request.headers());
    let mut response =
        backend.forward(path, request.map(|body| body.map_err(Into::into).boxed_unsync())).await?;
    *response.headers_mut() = proxied_headers(response.headers());
    Ok(response)
}

fn proxied_headers(headers: &HeaderMap) -> HeaderMap {
    headers
        .iter()
        .filter(|(name, _)| PROXIED_HEADERS.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .chain(guard::subprotocol(headers).map(|protocol| (SEC_WEBSOCKET_PROTOCOL, protocol)))
        .collect()
}

async fn call(backend: &impl Backend, body: Incoming) -> Result<Response<Body>, Status> {
    let body = Limited::new(body, MAX_OPERATION_BYTES).collect().await;
    let body = body.map_err(|error| Status::bad_request(format!("read the request: {error}")))?;
    let operation = serde_json::from_slice(&body.to_bytes())
        .map_err(|error| Status::bad_request(format!("invalid operation: {error}")))?;
    Ok(respond(JSON, backend.call(operation).await?.to_string().into()))
}

fn failure(status: &Status) -> Response<Body> {
    let mut response = respond(JSON, status.to_bytes().into());
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response
}

fn respond(media_type: &'static str, content: Bytes) -> Response<Body> {
    let mut response = Response::new(Full::new(content).map_err(|never| match never {}).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
