//! HTTP client for one repository on one registry host: authentication challenges and retries.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http_auth::ChallengeRef;
use oci_client::Reference;
use oci_client::errors::OciDistributionError as Error;
use oci_client::secrets::RegistryAuth;
use parking_lot::Mutex;
use reqwest::header::{ACCEPT, CONTENT_TYPE, RANGE, RETRY_AFTER, WWW_AUTHENTICATE};
use reqwest::{Method, NoProxy, Proxy, RequestBuilder, Response, StatusCode};
use serde::Deserialize;

use super::hosts::Host;
use super::tls;

pub(super) const MANIFEST_TYPES: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// Attempts at a request, and at a download that makes no progress.
pub(super) const MAX_ATTEMPTS: u32 = 5;
/// A longer `Retry-After` is left to the image pull back-off.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
/// Redirects to a host that wants a token. Other redirects are reqwest's to follow.
const MAX_CHALLENGED_REDIRECTS: usize = 3;
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_DOCUMENT_BYTES: usize = 16 << 20;

/// Clones share connections and the token.
#[derive(Clone)]
pub(super) struct RegistryClient {
    http: reqwest::Client,
    pub(super) host: Host,
    pub(super) login: RegistryAuth,
    reference: Reference,
    authorization: Arc<Mutex<RegistryAuth>>,
    /// The anonymous tokens of hosts that the registry redirects to, by origin.
    redirect_tokens: Arc<Mutex<HashMap<String, RegistryAuth>>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl RegistryClient {
    pub(super) fn new(host: &Host, login: RegistryAuth, reference: &Reference) -> Result<Self, Error> {
        let mut builder = reqwest::Client::builder()
            .user_agent("corten-kubelet")
            .tls_backend_preconfigured(tls::client_config(host).map_err(std::io::Error::other)?)
            .connect_timeout(host.dial_timeout)
            .read_timeout(READ_TIMEOUT);
        for proxy in proxies() {
            builder = builder.proxy(proxy?);
        }
        let authorization = Arc::new(Mutex::new(RegistryAuth::Anonymous));
        Ok(Self {
            http: builder.build()?,
            host: host.clone(),
            login,
            reference: reference.clone(),
            authorization,
            redirect_tokens: Arc::default(),
        })
    }

    /// The digest of the reference. Uses HEAD, which Docker Hub does not count as a pull.
    pub(super) async fn resolve(&self) -> Result<String, Error> {
        let name = self.reference.digest().or(self.reference.tag()).unwrap_or("latest");
        let announced = match self.send(Method::HEAD, &format!("manifests/{name}"), 0).await {
            Ok(response) => {
                let digest = self.reference.digest().or(header(&response, "docker-content-digest"));
                digest.filter(|digest| super::reference::check_digest(digest).is_ok()).map(str::to_owned)
            }
            // HEAD is not supported, or the reason is in the body.
            Err(Error::ServerError { code: 400 | 403 | 405 | 501, .. }) => None,
            Err(error) => return Err(error),
        };
        if let Some(digest) = announced {
            return Ok(digest);
        }
        let computed = super::store::digest(&self.manifest(name).await?);
        Ok(self.reference.digest().map_or(computed, str::to_owned))
    }

    pub(super) async fn manifest(&self, name: &str) -> Result<Vec<u8>, Error> {
        body(self.send(Method::GET, &format!("manifests/{name}"), 0).await?).await
    }

    /// Requests a blob from an offset. The server may ignore the offset.
    pub(super) async fn blob(&self, digest: &str, offset: u64) -> Result<Response, Error> {
        self.send(Method::GET, &format!("blobs/{digest}"), offset).await
    }

    fn url(&self, path: &str) -> String {
        let (registry, own_address) = (self.reference.registry(), self.reference.resolve_registry());
        let address = match self.host.address.as_str() {
            "docker.io" => "registry-1.docker.io",
            address => address,
        };
        let scheme = if self.host.is_plain { "http" } else { "https" };
        let root = if self.host.overrides_path { "" } else { "/v2" };
        // A mirror of several registries needs to know which one is meant.
        let is_mirror = ![registry, own_address, "registry-1.docker.io"].contains(&address);
        let query = if is_mirror { format!("?ns={registry}") } else { String::new() };
        format!("{scheme}://{address}{root}/{}/{path}{query}", self.reference.repository())
    }

    async fn send(&self, method: Method, path: &str, offset: u64) -> Result<Response, Error> {
        let mut url = self.url(path);
        let mut response = self.send_to(&method, &url, offset).await?;
        for _ in 0..MAX_CHALLENGED_REDIRECTS {
            if response.status() != StatusCode::UNAUTHORIZED || is_from(&response, &url) {
                break;
            }
            // The target of a redirect may ask for a token, but must not get the credentials.
            let origin = response.url().origin().ascii_serialization();
            let known = self.redirect_tokens.lock().get(&origin).cloned();
            let anonymous = Self {
                host: Host { headers: Vec::new(), ..self.host.clone() },
                login: RegistryAuth::Anonymous,
                authorization: Arc::new(Mutex::new(known.unwrap_or(RegistryAuth::Anonymous))),
                ..self.clone()
            };
            url = response.url().to_string();
            response = anonymous.send_to(&method, &url, offset).await?;
            let token = anonymous.authorization.lock().clone();
            self.redirect_tokens.lock().insert(origin, token);
        }
        check_status(response).await
    }

    /// Sends a request, and answers the challenges of the URL's own host.
    async fn send_to(&self, method: &Method, url: &str, offset: u64) -> Result<Response, Error> {
        let request = || {
            let request = self.request(method.clone(), url, &self.authorization.lock());
            let request = request.header(ACCEPT, format!("{}, */*", MANIFEST_TYPES.join(", ")));
            if offset > 0 { request.header(RANGE, format!("bytes={offset}-")) } else { request }
        };
        let mut response = send_with_retries(request).await?;
        // The second challenge may widen the scope of the first.
        for _ in 0..2 {
            if response.status() != StatusCode::UNAUTHORIZED || !is_from(&response, url) {
                break;
            }
            *self.authorization.lock() = self.answer_challenge(&response).await?;
            response = send_with_retries(request).await?;
        }
        Ok(response)
    }

    fn request(&self, method: Method, url: &str, auth: &RegistryAuth) -> RequestBuilder {
        let mut request = self.http.request(method, url);
        for (name, value) in &self.host.headers {
            if *auth == RegistryAuth::Anonymous || !name.eq_ignore_ascii_case("authorization") {
                request = request.header(name, value);
            }
        }
        match auth {
            RegistryAuth::Anonymous => request,
            RegistryAuth::Basic(name, password) => request.basic_auth(name, Some(password)),
            RegistryAuth::Bearer(token) => request.bearer_auth(token),
        }
    }

    async fn answer_challenge(&self, response: &Response) -> Result<RegistryAuth, Error> {
        let headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
        let bearer = headers
            .filter_map(|value| http_auth::parse_challenges(value.to_str().ok()?).ok())
            .flatten()
            .find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"));
        match bearer {
            Some(challenge) => Ok(RegistryAuth::Bearer(self.fetch_token(&challenge).await?)),
            None => Ok(self.login.clone()),
        }
    }

    async fn fetch_token(&self, challenge: &ChallengeRef<'_>) -> Result<String, Error> {
        let [realm, service, scope] = ["realm", "service", "scope"].map(|key| {
            let found = challenge.params.iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
            found.map(|(_, value)| value.to_unescaped()).unwrap_or_default()
        });
        let pull = format!("repository:{}:pull", self.reference.repository());
        let scopes: Vec<&str> =
            scope.split_whitespace().filter(|scope| *scope != pull).chain([pull.as_str()]).collect();
        let mut query: Vec<_> = scopes.iter().map(|scope| ("scope", *scope)).collect();
        query.extend((!service.is_empty()).then_some(("service", service.as_str())));
        let mut response =
            send_with_retries(|| self.request(Method::GET, &realm, &self.login).query(&query)).await?;
        if let (400 | 404 | 405, RegistryAuth::Basic(name, password)) =
            (response.status().as_u16(), &self.login)
        {
            // Some token services offer only the OAuth 2 password grant.
            let form = form_urlencoded::Serializer::new(String::new())
                .extend_pairs([("grant_type", "password"), ("client_id", "corten-kubelet")])
                .extend_pairs([("username", name), ("password", password)])
                .extend_pairs([("service", service), ("scope", scopes.join(" "))])
                .finish();
            let post = || {
                let request = self.request(Method::POST, &realm, &RegistryAuth::Anonymous);
                request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.clone())
            };
            response = send_with_retries(post).await?;
        }
        let issued =
            serde_json::from_slice::<TokenResponse>(&body(check_status(response).await?).await?).ok();
        let token =
            issued.and_then(|issued| issued.token.filter(|token| !token.is_empty()).or(issued.access_token));
        token.ok_or_else(|| Error::RegistryTokenDecodeError(format!("{realm} returned no token")))
    }
}

/// Whether a response comes from the host of `url`, and not from the target of a redirect.
fn is_from(response: &Response, url: &str) -> bool {
    reqwest::Url::parse(url).is_ok_and(|url| url.authority() == response.url().authority())
}

/// The proxies of the environment. As in Go, loopback is never proxied.
fn proxies() -> impl Iterator<Item = reqwest::Result<Proxy>> {
    let variable = |name: &str| {
        [name, &name.to_lowercase()].into_iter().flat_map(std::env::var).find(|value| !value.is_empty())
    };
    let bypass = NoProxy::from_string(&format!(
        "localhost,127.0.0.0/8,::1,{}",
        variable("NO_PROXY").unwrap_or_default()
    ));
    let proxies = [
        variable("HTTPS_PROXY").map(Proxy::https),
        variable("HTTP_PROXY").map(Proxy::http),
        variable("ALL_PROXY").map(Proxy::all),
    ];
    proxies.into_iter().flatten().map(move |proxy| Ok(proxy?.no_proxy(bypass.clone())))
}

/// Whether `HOST[:PORT][/PATH]` is on this machine.
pub(super) fn is_loopback(address: &str) -> bool {
    let url = reqwest::Url::parse(&format!("http://{address}"));
    url.as_ref().ok().and_then(reqwest::Url::host_str).is_some_and(|host| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

/// Whether the registry was unreachable or overloaded, as opposed to refusing.
pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error, Error::RequestError(_) | Error::ServerError { code: 429 | 500.., .. })
}

/// The pause after a number of consecutive failures.
pub(super) fn back_off(failures: u32) -> Duration {
    Duration::from_millis(100) * 2_u32.pow(failures)
}

async fn send_with_retries(request: impl Fn() -> RequestBuilder) -> Result<Response, Error> {
    for attempt in 1..MAX_ATTEMPTS {
        let result = request().send().await;
        let pause = match &result {
            Ok(response) if matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) => {
                let seconds = header(response, RETRY_AFTER.as_str()).and_then(|seconds| seconds.parse().ok());
                Some(seconds.map_or(back_off(attempt), Duration::from_secs))
            }
            Err(error) if error.is_request() && !error.is_connect() && !error.is_timeout() => {
                Some(back_off(attempt))
            }
            _ => None,
        };
        match pause.filter(|pause| *pause <= MAX_RETRY_AFTER) {
            Some(pause) => tokio::time::sleep(pause).await,
            None => return Ok(result?),
        }
    }
    Ok(request().send().await?)
}

/// Turns a failure into an error with the registry's own messages. Other bodies stay out of it: the
/// error reaches the Pod's owner, who may not otherwise be able to read that URL.
async fn check_status(response: Response) -> Result<Response, Error> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let mut url = response.url().clone();
    // A redirect to a CDN carries its signature in the query.
    url.set_query(None);
    let envelope =
        serde_json::from_slice::<oci_client::errors::OciEnvelope>(&body(response).await.unwrap_or_default());
    let message = match envelope.ok().and_then(|envelope| envelope.errors.into_iter().next()) {
        Some(error) => error.message.chars().take(500).collect(),
        None => status.canonical_reason().unwrap_or_default().to_owned(),
    };
    Err(Error::ServerError { code: status.as_u16(), url: url.into(), message })
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

async fn body(mut response: Response) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_DOCUMENT_BYTES {
            return Err(Error::SpecViolationError("the response is larger than 16 MiB".to_owned()));
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    type Requests = Arc<Mutex<Vec<String>>>;

    /// Serves HTTP on loopback. `answer` gets a request's head and the server's address, and returns the
    /// status with any headers, and the body.
    async fn serve(
        answer: impl Fn(&str, &str) -> (String, &'static str) + Send + 'static,
    ) -> (String, Requests) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, requests) = (listener.local_addr().unwrap().to_string(), Requests::default());
        let (own, seen) = (address.clone(), Arc::clone(&requests));
        daemon::tasks::spawn("registry", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await.unwrap() > 2 {}
                let (status, body) = answer(&head, &own);
                seen.lock().push(head);
                let length = body.len();
                let text = format!(
                    "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                );
                stream.write_all(text.as_bytes()).await.unwrap();
            }
        });
        (address, requests)
    }

    #[tokio::test]
    async fn the_target_of_a_redirect_gets_an_anonymous_token_and_no_credentials() {
        let (target, requests) = serve(|head, own| {
            if head.starts_with("GET /token") {
                ("200 OK".to_owned(), r#"{"token": "public"}"#)
            } else if head.contains("Bearer public") {
                ("200 OK".to_owned(), "manifest")
            } else {
                (format!("401 Unauthorized\r\nwww-authenticate: Bearer realm=\"http://{own}/token\""), "")
            }
        })
        .await;
        let (vanity, _) = serve(move |head, _| {
            if head.contains("Basic ") {
                (format!("307 Temporary Redirect\r\nlocation: http://{target}/v2/app/manifests/1"), "")
            } else {
                ("401 Unauthorized\r\nwww-authenticate: Basic realm=\"vanity\"".to_owned(), "")
            }
        })
        .await;
        let reference = crate::images::reference::parse(&format!("{vanity}/app:1")).unwrap();
        let login = RegistryAuth::Basic("user".to_owned(), "secret".to_owned());
        let client = RegistryClient::new(&Host::new(vanity, true), login, &reference).unwrap();
        for _ in 0..2 {
            assert_eq!(client.manifest("1").await.unwrap(), b"manifest");
        }
        let requests = requests.lock().clone();
        assert_eq!(requests.iter().filter(|head| head.starts_with("GET /token")).count(), 1);
        assert!(requests.iter().all(|head| !head.contains("Basic ")), "{requests:?}");
    }
}
