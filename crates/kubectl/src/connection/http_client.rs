//! Authenticated HTTP requests to the API server, for REST, gRPC and `kubectl proxy`.

use std::sync::Arc;

use client::Session;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, UPGRADE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use tokio::sync::Mutex;

use super::credentials::Credentials;
use super::pool::{self, Body, Pool, pool};
use super::request_log::RequestLog;
use crate::error::Error;

const AGENT: &str = concat!("kubectl/v1.36.0+corten-", env!("CARGO_PKG_VERSION"));

pub(crate) struct HttpClient {
    credentials: Credentials,
    /// Scheme and authority of the server's URL.
    pub(super) origin: String,
    /// Path of the server's URL, without a trailing slash.
    pub(crate) prefix: String,
    pub(super) log: Arc<RequestLog>,
    pools: Mutex<Option<Arc<Pools>>>,
}

/// Connections made with one set of credentials.
struct Pools {
    session: Session,
    expires: Option<Timestamp>,
    negotiated: Pool,
    /// Upgrades need HTTP/1.1.
    upgrades: Pool,
    /// Without TLS, HTTP/2 cannot be negotiated.
    plaintext_grpc: Pool,
}

impl HttpClient {
    pub(crate) fn new(credentials: Credentials, log: Arc<RequestLog>) -> Result<Self, Error> {
        let server = &credentials.session.server;
        let invalid = || Error::message(format!("host must be a URL or a host:port pair: {server:?}"));
        let url: Uri = server.parse().map_err(|_| invalid())?;
        let (scheme, authority) = url.scheme().zip(url.authority()).ok_or_else(invalid)?;
        Ok(Self {
            origin: format!("{scheme}://{authority}"),
            prefix: url.path().trim_end_matches('/').to_owned(),
            credentials,
            log,
            pools: Mutex::default(),
        })
    }

    /// Sends a request to `path`, which replaces the request's URI. The prefix is not added.
    pub(crate) async fn send(
        &self,
        path: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Error> {
        let url = format!("{}{path}", self.origin);
        *request.uri_mut() =
            url.parse().map_err(|error| Error::message(format!("invalid URL {url:?}: {error}")))?;
        *request.version_mut() = Version::HTTP_11;
        let pools = self.pools().await?;
        self.add_headers(&pools.session, request.headers_mut())?;
        let pool = if request.headers().contains_key(UPGRADE) {
            &pools.upgrades
        } else if is_grpc(request.headers()) && self.origin.starts_with("http:") {
            &pools.plaintext_grpc
        } else {
            &pools.negotiated
        };
        let response = pool.request(request).await.map_err(|error| self.connection_error(&error))?;
        if let Some(failover) = &self.credentials.failover {
            failover.learn(response.headers());
        }
        let grpc_status =
            response.headers().get("grpc-status").map(|code| tonic::Code::from_bytes(code.as_bytes()));
        if response.status() == StatusCode::UNAUTHORIZED || grpc_status == Some(tonic::Code::Unauthenticated)
        {
            // The credentials were revoked; the next request obtains new ones.
            *self.pools.lock().await = None;
        }
        Ok(response)
    }

    /// Proxies a request that a local server received. After an upgrade, it joins the two connections.
    pub(crate) async fn forward(
        &self,
        path: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        let downstream = request.headers().contains_key(UPGRADE).then(|| hyper::upgrade::on(&mut request));
        if downstream.is_none() {
            for name in ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding"] {
                request.headers_mut().remove(name);
            }
        }
        let mut response = self.send(path, request).await?;
        if let Some(downstream) = downstream.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS)
        {
            let upstream = hyper::upgrade::on(&mut response);
            client::spawn_task(async move {
                if let (Ok(downstream), Ok(upstream)) = tokio::join!(downstream, upstream) {
                    let (mut downstream, mut upstream) = (TokioIo::new(downstream), TokioIo::new(upstream));
                    // Either side may close the connection at any time.
                    tokio::io::copy_bidirectional(&mut downstream, &mut upstream).await.ok();
                }
            });
        }
        *response.version_mut() = Version::HTTP_11;
        Ok(response.map(|body| body.map_err(Into::into).boxed_unsync()))
    }

    async fn pools(&self) -> Result<Arc<Pools>, Error> {
        let mut current = self.pools.lock().await;
        if let Some(pools) = &*current
            && pools.expires.is_none_or(|expires| crate::clock::now() < expires)
        {
            return Ok(Arc::clone(pools));
        }
        let (session, expires) = self.credentials.obtain().await?;
        let failover = self.credentials.failover.as_ref();
        let pools = Pools {
            negotiated: pool(&session, failover, pool::NEGOTIATED),
            upgrades: pool(&session, failover, pool::HTTP1),
            plaintext_grpc: pool(&session, failover, pool::HTTP2),
            session,
            expires,
        };
        Ok(Arc::clone(current.insert(Arc::new(pools))))
    }

    fn add_headers(&self, session: &Session, headers: &mut HeaderMap) -> Result<(), Error> {
        headers.remove(HOST);
        headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        for (name, value) in session.impersonation.headers() {
            let header = HeaderName::try_from(&name).ok().zip(HeaderValue::try_from(&value).ok());
            let (name, value) = header
                .ok_or_else(|| Error::message(format!("invalid value for the {name} header: {value:?}")))?;
            headers.append(name, value);
        }
        if let Some(authorization) = self.credentials.authorization(session)? {
            let mut value = HeaderValue::try_from(authorization)
                .map_err(|_| Error::message("the bearer token contains invalid characters"))?;
            value.set_sensitive(true);
            headers.entry(AUTHORIZATION).or_insert(value);
        }
        Ok(())
    }

    fn connection_error(&self, error: &hyper_util::client::legacy::Error) -> Error {
        let cause = std::error::Error::source(error).unwrap_or(error);
        match cause.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
            Some(std::io::ErrorKind::ConnectionRefused) => {
                Error::ConnectionRefused(self.origin.rsplit('/').next().unwrap_or_default().to_owned())
            }
            _ => Error::connection(cause),
        }
    }
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}
