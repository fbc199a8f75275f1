//! HTTPS client for kubeconfig-based webhooks (authentication, authorization, audit) and OIDC issuers.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use client::kubeconfig::Session;
use client::{ClientFiles, Material, Trust};
use daemon::Clock;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use outbound::{Alpn, Connection, TlsConfig};
use parking_lot::Mutex;
use serde_json::Value;

/// The largest answer taken.
const MAX_ANSWER: usize = 1 << 20;
/// How long credentials are used before their files are read again.
const FRESH: Duration = Duration::from_secs(60);

const AGENT: &str = concat!("kube-apiserver/", env!("CARGO_PKG_VERSION"));
/// How often a busy server is asked.
const ATTEMPTS: u32 = 5;
/// After how long it is asked again for the first time, as upstream has it.
pub(crate) const FIRST_WAIT: Duration = Duration::from_millis(500);

type Https = Client<Connector, Full<Bytes>>;

/// Opens the pool's connections, with TLS only.
#[derive(Clone)]
struct Connector(Arc<TlsConfig>);

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Connection>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = Arc::clone(&self.0);
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Box::pin(async move {
            if uri.scheme_str() != Some("https") {
                return Err(io::Error::other("the URL must use https"));
            }
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let stream =
                tower_service::Service::call(&mut tcp, uri).await.map_err(io::Error::other)?.into_inner();
            tls.connect(Box::new(stream), &host, Alpn::Any).await.map(TokioIo::new).map_err(io::Error::other)
        })
    }
}

/// Why a remote server gave no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookError {
    /// Its credentials cannot be used.
    #[error("use the credentials for {url}")]
    Credentials {
        /// Whom it was about.
        url: String,
        /// Why.
        source: io::Error,
    },
    /// The request cannot be made.
    #[error("build a request for {url}")]
    Request {
        /// Whom it was about.
        url: String,
        /// Why.
        source: http::Error,
    },
    /// It cannot be reached.
    #[error("call {url}")]
    Call {
        /// Whom it was about.
        url: String,
        /// Why.
        source: hyper_util::client::legacy::Error,
    },
    /// It took too long.
    #[error("call {url}: timed out after {limit:?}")]
    Late {
        /// Whom it was about.
        url: String,
        /// How long it had.
        limit: Duration,
    },
    /// The answer broke off or is too large.
    #[error("read the response of {url}: {why}")]
    Body {
        /// Whom it was about.
        url: String,
        /// Why.
        why: String,
    },
    /// The answer is a refusal.
    #[error("{url} answers {code}")]
    Code {
        /// Whom it was about.
        url: String,
        /// The HTTP code.
        code: u16,
    },
}

impl WebhookError {
    /// Whether it may work a moment later, as upstream's webhooks judge it.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Code { code, .. } => *code == 429 || *code >= 500,
            Self::Call { .. } | Self::Body { .. } => true,
            Self::Credentials { .. } | Self::Request { .. } | Self::Late { .. } => false,
        }
    }

    /// What happened and why, in one line.
    fn told(&self) -> String {
        let below = std::error::Error::source(self).map(|source| format!(": {source}"));
        format!("{self}{}", below.unwrap_or_default())
    }
}

/// The server.
pub(crate) struct WebhookClient {
    url: String,
    files: ClientFiles,
    token: Option<Material>,
    limit: Duration,
    clock: Arc<dyn Clock>,
    made: Mutex<Option<(Instant, Https)>>,
}

impl WebhookClient {
    /// The server of a kubeconfig file's current context; an answer may take `limit`.
    ///
    /// # Errors
    /// The file cannot be read or names no server of HTTPS.
    pub(crate) fn load(path: &Path, limit: Duration, clock: Arc<dyn Clock>) -> anyhow::Result<Self> {
        let session = Session::from_file(path).with_context(|| format!("cannot read {}", path.display()))?;
        let url: Uri = session.server.parse().with_context(|| format!("the server of {}", path.display()))?;
        ensure!(url.scheme_str() == Some("https"), "the server of {} must use https", path.display());
        let files = session.files();
        let remote =
            Self { url: session.server, files, token: session.token, limit, clock, made: Mutex::default() };
        // What cannot work shall be told at the start.
        remote.client().with_context(|| format!("cannot use {}", path.display()))?;
        Ok(remote)
    }

    /// A server by its address, which shows a certificate signed by `ca` (PEM; `None`:
    /// by one of the system's roots).
    pub(crate) fn new(url: &str, ca: Option<Vec<u8>>, limit: Duration, clock: Arc<dyn Clock>) -> Self {
        let trust = Trust::of(ca.map(Material::Bytes));
        let files = ClientFiles { trust, identity: None, server_name: None };
        Self { url: url.to_owned(), files, token: None, limit, clock, made: Mutex::default() }
    }

    /// Gets a document of the server.
    pub(crate) async fn get(&self, url: &str) -> Result<Bytes, WebhookError> {
        let named = || url.to_owned();
        let getting = async {
            let request = Request::get(url)
                .header(header::ACCEPT, "application/json")
                .header(header::USER_AGENT, AGENT)
                .body(Full::default())
                .map_err(|source| WebhookError::Request { url: named(), source })?;
            self.answer(request, url).await
        };
        let answer = tokio::time::timeout(self.limit, getting).await;
        answer.unwrap_or_else(|_| Err(WebhookError::Late { url: named(), limit: self.limit }))
    }

    /// Sends JSON, a few times if the server is busy, a while after the other; upstream's
    /// back-off.
    pub(crate) async fn post_again(&self, body: Bytes, mut wait: Duration) -> Result<Bytes, WebhookError> {
        for _ in 1..ATTEMPTS {
            match self.post(body.clone()).await {
                Err(error) if error.may_pass() => tokio::time::sleep(wait).await,
                settled => return settled,
            }
            wait = wait.mul_f64(1.5);
        }
        self.post(body).await
    }

    /// Sends a review, and gives what the server puts into its status.
    ///
    /// # Errors
    /// No answer, or one that is no such review; in one line.
    pub(crate) async fn review(&self, review: &Value, wait: Duration) -> Result<Value, String> {
        let answer = self.post_again(review.to_string().into(), wait).await;
        let answer = answer.map_err(|error| error.told())?;
        let mut answer: Value = serde_json::from_slice(&answer).map_err(|error| error.to_string())?;
        if answer["kind"] != review["kind"] {
            return Err(format!("{} answers with {}", self.url, answer["kind"]));
        }
        Ok(answer["status"].take())
    }

    async fn answer(&self, request: Request<Full<Bytes>>, url: &str) -> Result<Bytes, WebhookError> {
        let named = || url.to_owned();
        let response = self.client()?.request(request).await;
        let response = response.map_err(|source| WebhookError::Call { url: named(), source })?;
        let code = response.status();
        let body = Limited::new(response.into_body(), MAX_ANSWER).collect().await;
        let body = body.map_err(|error| WebhookError::Body { url: named(), why: error.to_string() })?;
        if !code.is_success() {
            return Err(WebhookError::Code { url: named(), code: code.as_u16() });
        }
        Ok(body.to_bytes())
    }

    fn client(&self) -> Result<Https, WebhookError> {
        let now = self.clock.monotonic();
        let mut made = self.made.lock();
        if let Some((at, client)) = &*made
            && now.saturating_duration_since(*at) < FRESH
        {
            return Ok(client.clone());
        }
        let tls = TlsConfig::load(&self.files)
            .map_err(|source| WebhookError::Credentials { url: self.url.clone(), source })?;
        let client = Client::builder(TokioExecutor::new())
            .http1_title_case_headers(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true)
            .build(Connector(Arc::new(tls)));
        *made = Some((now, client.clone()));
        Ok(client)
    }

    /// Sends JSON, and gives the answer's body.
    pub(crate) async fn post(&self, body: Bytes) -> Result<Bytes, WebhookError> {
        match tokio::time::timeout(self.limit, self.try_post(body)).await {
            Ok(answer) => answer,
            Err(_) => Err(WebhookError::Late { url: self.url.clone(), limit: self.limit }),
        }
    }

    async fn try_post(&self, body: Bytes) -> Result<Bytes, WebhookError> {
        let url = || self.url.clone();
        let mut request = Request::post(self.url.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, AGENT)
            .body(Full::new(body))
            .map_err(|source| WebhookError::Request { url: url(), source })?;
        if let Some(token) = &self.token {
            let token = token.read().map_err(|source| WebhookError::Credentials {
                url: url(),
                source: io::Error::other(source),
            })?;
            let text = format!("Bearer {}", String::from_utf8_lossy(&token).trim());
            let mut value = HeaderValue::from_str(&text).map_err(|source| WebhookError::Credentials {
                url: url(),
                source: io::Error::other(source),
            })?;
            value.set_sensitive(true);
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        self.answer(request, &self.url).await
    }
}
