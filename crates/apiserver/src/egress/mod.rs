//! Egress from the API server to webhooks and aggregated APIs. [`endpoints`] resolves a Service, and
//! [`dial`] reaches its Pods.
//!
//! Connections are kept, so that a call costs only its own round trip.

pub(crate) mod credentials;
pub(crate) mod dial;
pub(crate) mod endpoints;
mod kubelet;
pub(crate) mod relay;
pub(crate) mod reverse_tunnel;
mod route;
pub(crate) mod tunnel;
pub(crate) mod webhook_client;

use std::collections::HashMap;
use std::io::Read as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::text::chain;
use base64::Engine as _;
use bytes::Bytes;
use client::{ClientFiles, Material};
use futures::FutureExt as _;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use outbound::{Alpn, Connection, TlsConfig, Url};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::Digest as _;

use crate::storage::stored::Stored;
use crate::storage::watch_cache::WatchCache;
use credentials::Credential;
use dial::{Attempt, Dialer, first_success};
use endpoints::{Endpoint, Endpoints};

pub use kubelet::{Kubelets, NodeClient};

/// The largest answer taken.
const MAX_ANSWER: usize = 8 << 20;
/// Idle connections kept to one destination.
const MAX_IDLE: usize = 16;
/// The most requests in a chain of redirects.
const MAX_REQUESTS: usize = 10;
/// How long a kept connection may be silent before its endpoint is checked.
const MAX_SILENCE: Duration = Duration::from_secs(1);

type Sender = outbound::Sender<Full<Bytes>>;

/// A connection to a webhook.
struct Pooled {
    endpoint: Endpoint,
    sender: Sender,
}

/// A connection, and the response that has begun on it.
type Exchange = (Pooled, http::Response<Incoming>);

impl Pooled {
    async fn post(mut self, to: &Destination, body: &Bytes) -> Result<Exchange, String> {
        let mut request = Request::post(&to.path)
            .header(header::HOST, to.authority())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, "kube-apiserver-admission")
            .body(Full::new(body.clone()))
            .map_err(|error| error.to_string())?;
        if let Some(value) = to.credential.as_ref().and_then(|credential| credential.authorization()) {
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        let response = self.sender.send(request).await.map_err(|error| chain(&error))?;
        Ok((self, response))
    }
}

/// A response that is read whole.
struct Response {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

/// Whom to ask.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    /// Where it is.
    pub(crate) place: EgressTarget,
    /// Path and query.
    pub(crate) path: String,
    /// PEM, in base64, of who signed its certificate; empty: the system's roots.
    pub(crate) ca_bundle: String,
    /// What the API server authenticates with.
    pub(crate) credential: Option<Arc<Credential>>,
}

/// Whose certificates are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Those that the bundle, or the system's roots, vouch for.
    Verified,
    /// All.
    Anybody,
}

/// Where a server is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum EgressTarget {
    /// A host and a port.
    Host(String, u16),
    /// A port of a service.
    Service { namespace: String, name: String, port: u16 },
}

impl Destination {
    /// Reads a `clientConfig`, with what comes behind its path.
    ///
    /// # Errors
    /// One that names nobody.
    pub(crate) fn read(config: &Value, suffix: &str) -> Result<Self, String> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let ca_bundle = text(&config["caBundle"]);
        let service = &config["service"];
        if service.is_object() {
            let port = service["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(443);
            let place = EgressTarget::Service {
                namespace: text(&service["namespace"]),
                name: text(&service["name"]),
                port,
            };
            let path = text(&service["path"]);
            let path = if path.starts_with('/') { path } else { format!("/{path}") };
            return Ok(Self { place, path: format!("{path}{suffix}"), ca_bundle, credential: None });
        }
        // The path may need escaping before it is part of a URI.
        let text = text(&config["url"]);
        let path_start = text.match_indices('/').nth(2).map_or(text.len(), |(at, _)| at);
        let url: http::Uri = text[..path_start].parse().map_err(|error| format!("its url: {error}"))?;
        let host = url.host().ok_or("its url has no host")?.trim_matches(['[', ']']).to_owned();
        if url.scheme_str() != Some("https") {
            return Err("its url is not https".to_owned());
        }
        let port = url.port_u16().unwrap_or(443);
        let target = Url::new(true, &host, port, &text).target();
        // envtest registers `https://HOST//path`, which client-go requests as `/path`.
        let path = format!("/{}", target.trim_start_matches('/'));
        let place = EgressTarget::Host(host, port);
        Ok(Self { place, path: format!("{path}{suffix}"), ca_bundle, credential: None })
    }

    /// The name that the server's certificate must have.
    fn server_name(&self) -> String {
        match &self.place {
            EgressTarget::Host(host, _) => host.clone(),
            EgressTarget::Service { namespace, name, .. } => format!("{name}.{namespace}.svc"),
        }
    }

    fn port(&self) -> u16 {
        match &self.place {
            EgressTarget::Host(_, port) | EgressTarget::Service { port, .. } => *port,
        }
    }

    /// Name and port.
    pub(crate) fn authority(&self) -> String {
        Url::new(true, &self.server_name(), self.port(), "").authority()
    }

    /// The address as messages show it.
    pub(crate) fn url(&self) -> String {
        format!("https://{}{}", self.authority(), self.path)
    }

    /// The destination of a 307 or 308 redirect, if it stays on the server.
    fn redirect(&self, status: StatusCode, headers: &HeaderMap) -> Option<Self> {
        let location = headers.get(header::LOCATION).filter(|_| matches!(status.as_u16(), 307 | 308))?;
        let own = Url::new(true, &self.server_name(), self.port(), &self.path);
        let url = own.redirect(location.as_bytes()).ok()??.url;
        (url.is_https && url.port() == self.port()).then(|| Self { path: url.target(), ..self.clone() })
    }

    /// As upstream, only a webhook on loopback is offered HTTP/2, which would pin all calls to one backend.
    fn webhook_alpn(&self) -> Alpn {
        let name = self.server_name();
        let is_local = name.eq_ignore_ascii_case("localhost")
            || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        if is_local { Alpn::Any } else { Alpn::Http1 }
    }

    /// What tells connections apart.
    fn key(&self) -> (EgressTarget, [u8; 32]) {
        let user = self.credential.as_ref().map_or("", |credential| &credential.id);
        let digest = sha2::Sha256::new().chain_update(&self.ca_bundle).chain_update([0]).chain_update(user);
        (self.place.clone(), digest.finalize().into())
    }
}

/// The client.
pub struct EgressClient {
    cache: Arc<WatchCache>,
    kubelets: Arc<Kubelets>,
    idle: Mutex<HashMap<(EgressTarget, [u8; 32]), Vec<Pooled>>>,
}

impl EgressClient {
    /// A client that finds Services and Pods in the cache.
    #[must_use]
    pub fn new(cache: Arc<WatchCache>, kubelets: Arc<Kubelets>) -> Self {
        Self { cache, kubelets, idle: Mutex::default() }
    }

    /// Posts JSON and gives the answer's JSON.
    ///
    /// # Errors
    /// The server cannot be reached in time, or answers with anything but 200 and JSON.
    pub(crate) async fn post(&self, to: &Destination, body: Bytes, limit: Duration) -> Result<Bytes, String> {
        let failed = |why: String| format!("Post {:?}: {why}", to.url());
        match tokio::time::timeout(limit, self.try_post(to, body, limit)).await {
            Ok(answer) => answer.map_err(failed),
            Err(_) => {
                // If the connection was dead, the others probably are, and each would cost a call.
                self.idle.lock().remove(&to.key());
                Err(failed("context deadline exceeded".to_owned()))
            }
        }
    }

    async fn try_post(&self, to: &Destination, body: Bytes, limit: Duration) -> Result<Bytes, String> {
        let mut to = to.clone();
        for _ in 0..MAX_REQUESTS {
            let response = self.post_once(&to, &body, limit).await?;
            if response.status.is_success() {
                return Ok(response.body);
            }
            let Some(next) = to.redirect(response.status, &response.headers) else {
                let text: String = String::from_utf8_lossy(&response.body).chars().take(512).collect();
                let verb =
                    if response.status.is_client_error() { "rejected our request with" } else { "answered" };
                return Err(format!("the server {verb} {}: {text}", response.status));
            };
            to = next;
        }
        Err(format!("stopped after {MAX_REQUESTS} redirects"))
    }

    async fn post_once(&self, to: &Destination, body: &Bytes, limit: Duration) -> Result<Response, String> {
        let endpoints = self.resolve(&to.place)?;
        let (connection, response) = loop {
            let Some(kept) = self.take(to, &endpoints) else {
                break self.connect(to, &endpoints.ready).await?.post(to, body).await?;
            };
            let endpoint = kept.endpoint.clone();
            let fail_over = async {
                tokio::time::sleep(MAX_SILENCE.min(limit / 4)).await;
                // Boxed, because few calls get here.
                self.fail_over(to, body, &endpoint, &endpoints).boxed().await
            };
            tokio::select! {
                // A kept connection may have been closed by its server.
                sent = kept.post(to, body) => if let Ok(exchange) = sent {
                    break exchange;
                },
                Some(exchange) = fail_over => break exchange,
            }
        };
        let response = read_response(response).await?;
        self.keep(to, connection);
        Ok(response)
    }

    /// Repeats a call at another endpoint if the silent one has also stopped accepting connections, as
    /// on a Node that lost power. A webhook that is only slow is not called twice.
    async fn fail_over(
        &self,
        to: &Destination,
        body: &Bytes,
        silent: &Endpoint,
        endpoints: &Endpoints,
    ) -> Option<Exchange> {
        let mut candidates = vec![silent.clone()];
        candidates.extend(endpoints.ready.iter().filter(|other| *other != silent).cloned());
        if candidates.len() == 1 {
            return None;
        }
        let fresh = self.connect(to, &candidates).await.ok()?;
        if fresh.endpoint == *silent {
            self.keep(to, fresh);
            return None;
        }
        self.idle.lock().entry(to.key()).or_default().retain(|kept| kept.endpoint != *silent);
        fresh.post(to, body).await.ok()
    }

    fn take(&self, to: &Destination, endpoints: &Endpoints) -> Option<Pooled> {
        let mut idle = self.idle.lock();
        let kept = idle.get_mut(&to.key())?;
        kept.retain(|one| endpoints.allows_reuse(&one.endpoint));
        kept.pop()
    }

    fn keep(&self, to: &Destination, connection: Pooled) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(to.key()).or_default();
        kept.retain(|one| !one.sender.is_closed());
        if kept.len() < MAX_IDLE {
            kept.push(connection);
        }
    }

    /// Gets a path's body; the headers say who asks.
    ///
    /// # Errors
    /// The server cannot be reached in time, or answers with anything but success.
    pub(crate) async fn get(
        &self,
        to: &Destination,
        path: &str,
        headers: &[(&'static str, &'static str)],
        (identity, trust): (Option<(Material, Material)>, Trust),
        limit: Duration,
    ) -> Result<Bytes, String> {
        let asking = async {
            let connection = self.open(to, identity, trust, Alpn::Any).await?;
            let mut sender = Sender::handshake(connection).await.map_err(|error| chain(&error))?;
            let request = headers
                .iter()
                .fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
            let request = request
                .header(header::HOST, to.authority())
                .header(header::USER_AGENT, "kube-apiserver")
                .body(Full::new(Bytes::new()));
            let request = request.map_err(|error| error.to_string())?;
            let response = sender.send(request).await.map_err(|error| chain(&error))?;
            let Response { status, body, .. } = read_response(response).await?;
            if status.is_success() { Ok(body) } else { Err(format!("bad status: {}", status.as_u16())) }
        };
        tokio::time::timeout(limit, asking)
            .await
            .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
    }

    /// Whether a service's port has somebody behind it.
    pub(crate) fn has_endpoints(&self, namespace: &str, name: &str, port: u16) -> bool {
        self.resolve_service(namespace, name, port).is_ok_and(|endpoints| !endpoints.ready.is_empty())
    }

    /// A new connection to a webhook.
    async fn connect(&self, to: &Destination, endpoints: &[Endpoint]) -> Result<Pooled, String> {
        let identity = to.credential.as_ref().and_then(|credential| credential.identity.clone());
        let (endpoint, connection) =
            self.open_any(to, endpoints, (identity, Trust::Verified), to.webhook_alpn()).await?;
        let sender = Sender::handshake(connection).await.map_err(|error| chain(&error))?;
        Ok(Pooled { endpoint, sender })
    }

    /// A connection to a server, which is shown a certificate if there is one.
    ///
    /// # Errors
    /// It cannot be reached, or is not who it should be.
    pub(crate) async fn open(
        &self,
        to: &Destination,
        identity: Option<(Material, Material)>,
        trust: Trust,
        alpn: Alpn,
    ) -> Result<Connection, String> {
        let endpoints = self.resolve(&to.place)?;
        Ok(self.open_any(to, &endpoints.ready, (identity, trust), alpn).await?.1)
    }

    /// The first endpoint that completes the TLS handshake. The kernel accepts connections even for a
    /// server that hangs.
    async fn open_any(
        &self,
        to: &Destination,
        endpoints: &[Endpoint],
        (identity, trust): (Option<(Material, Material)>, Trust),
        alpn: Alpn,
    ) -> Result<(Endpoint, Connection), String> {
        if let (EgressTarget::Service { name, .. }, []) = (&to.place, endpoints) {
            return Err(format!("no endpoints available for service {name:?}"));
        }
        let trust = match trust {
            Trust::Anybody => client::Trust::Anybody,
            Trust::Verified if to.ca_bundle.is_empty() => client::Trust::System,
            Trust::Verified => {
                let bundle = base64::engine::general_purpose::STANDARD.decode(&to.ca_bundle);
                client::Trust::Authority(Material::Bytes(
                    bundle.map_err(|error| format!("caBundle: {error}"))?,
                ))
            }
        };
        let sources = if identity.is_some() { "caBundle or client certificate" } else { "caBundle" };
        let files = ClientFiles { trust, identity, server_name: None };
        let tls = &TlsConfig::load(&files).map_err(|error| format!("{sources}: {error}"))?;
        let dialer = Dialer { cache: &self.cache, kubelets: &self.kubelets, is_proxy: false };
        let mut attempts: Vec<Attempt<'_, (Endpoint, Connection)>> = Vec::new();
        for endpoint in endpoints {
            let attempt = async move {
                let stream = dialer.dial(endpoint).await?;
                let connected = tls.connect(stream, &to.server_name(), alpn).await;
                connected.map(|connection| (endpoint.clone(), connection)).map_err(|error| chain(&error))
            };
            attempts.push(attempt.boxed());
        }
        first_success(attempts).await
    }

    /// The EndpointSlices of a Service.
    pub(crate) fn endpoint_slices(&self, namespace: &str, name: &str) -> Vec<Arc<Stored>> {
        endpoints::slices(&self.cache, namespace, name)
    }

    fn resolve(&self, target: &EgressTarget) -> Result<Endpoints, String> {
        match target {
            EgressTarget::Host(host, port) => Ok(Endpoints::of_host(host, *port)),
            EgressTarget::Service { namespace, name, port } => self.resolve_service(namespace, name, *port),
        }
    }

    fn resolve_service(&self, namespace: &str, name: &str, port: u16) -> Result<Endpoints, String> {
        let found = self.cache.resource("", "services").get(namespace, name);
        let service = found.ok_or_else(|| format!("service {name:?} not found"))?;
        let service = service.object().map_err(|error| error.to_string())?;
        if service.text(&["spec", "type"]) == "ExternalName" {
            return Ok(Endpoints::of_host(service.text(&["spec", "externalName"]), port));
        }
        let port_name = endpoints::port_name(&service, port)
            .ok_or_else(|| format!("service {name:?} has no port {port}"))?;
        Ok(Endpoints::of_service(&self.cache, &service, port_name))
    }
}

/// Reads a body of bounded size. Servers written for Go's client may compress it without being asked.
async fn read_response(response: http::Response<Incoming>) -> Result<Response, String> {
    let (parts, body) = response.into_parts();
    let body = Limited::new(body, MAX_ANSWER).collect().await;
    let body = body.map_err(|error| format!("cannot read the response: {error}"))?.to_bytes();
    let body =
        decompress(&parts.headers, body).map_err(|error| format!("cannot read the response: {error}"))?;
    Ok(Response { status: parts.status, headers: parts.headers, body })
}

fn decompress(headers: &HeaderMap, body: Bytes) -> std::io::Result<Bytes> {
    let encoding = headers.get(header::CONTENT_ENCODING);
    if body.is_empty() || !encoding.is_some_and(|encoding| encoding.as_bytes().eq_ignore_ascii_case(b"gzip"))
    {
        return Ok(body);
    }
    let mut plain = Vec::new();
    flate2::read::MultiGzDecoder::new(&body[..]).take(MAX_ANSWER as u64 + 1).read_to_end(&mut plain)?;
    if plain.len() > MAX_ANSWER {
        Err(std::io::Error::other("length limit exceeded"))
    } else {
        Ok(Bytes::from(plain))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn destinations_are_read() {
        let service =
            json!({"service": {"namespace": "n", "name": "hook", "path": "check"}, "caBundle": "QQ=="});
        let to = Destination::read(&service, "?timeout=5s").expect("reads");
        assert_eq!(to.url(), "https://hook.n.svc:443/check?timeout=5s");
        let host = json!({"url": "https://[::1]:8443/a"});
        let to = Destination::read(&host, "").expect("reads");
        assert_eq!((to.place.clone(), to.path.as_str()), (EgressTarget::Host("::1".to_owned(), 8443), "/a"));
        let to = Destination::read(&json!({"url": "https://[::1]/a b"}), "?c").expect("reads");
        assert_eq!(to.url(), "https://[::1]:443/a%20b?c");
        let to = Destination::read(&json!({"url": "https://hook//validate"}), "?c").expect("reads");
        assert_eq!(to.url(), "https://hook:443/validate?c");
        for bad in [json!({}), json!({"url": "http://x/"}), json!({"url": "https://"})] {
            assert!(Destination::read(&bad, "").is_err(), "{bad}");
        }
    }

    #[test]
    fn redirects_stay_on_the_server() {
        let to = Destination::read(&json!({"url": "https://hook/a?b"}), "").expect("reads");
        for (status, location, expected) in [
            (307, "/a/?b", Some("/a/?b")),
            (308, "https://hook/c", Some("/c")),
            (302, "/c", None),
            (307, "http://hook:443/c", None),
            (307, "https://hook:8443/c", None),
            (307, "https://other/c", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::LOCATION, http::HeaderValue::from_static(location));
            let next = to.redirect(StatusCode::from_u16(status).expect("a status"), &headers);
            assert_eq!(next.map(|next| next.path).as_deref(), expected, "{status} {location}");
        }
    }

    #[test]
    fn gzip_responses_are_decompressed_within_the_limit() {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_ENCODING, http::HeaderValue::from_static("gzip"));
        let length_after_round_trip = |length: usize| {
            let (plain, mut packed) = (vec![b' '; length], Vec::new());
            let mut encoder = flate2::read::GzEncoder::new(plain.as_slice(), flate2::Compression::fast());
            encoder.read_to_end(&mut packed).expect("compresses");
            decompress(&headers, Bytes::from(packed)).ok().map(|body| body.len())
        };
        assert_eq!(length_after_round_trip(1000), Some(1000));
        assert_eq!(length_after_round_trip(MAX_ANSWER + 1), None);
    }
}
