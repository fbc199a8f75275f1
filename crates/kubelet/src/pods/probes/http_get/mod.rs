//! HTTP requests of probes and lifecycle hooks.
//!
//! Redirects are followed while they stay on the host. HTTPS is not verified, as upstream.

#[cfg(test)]
mod tests;

use std::time::Duration;

use api::text::chain;
use api::types::core::v1::HTTPGetAction;
use bytes::Bytes;
use futures::TryStreamExt as _;
use http::Method;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use outbound::{Alpn, Connection, Request, Response, TlsConfig, Url, round_trip};
use tokio::net::TcpStream;

use super::target::{Target, Verdict};

/// The most requests in a chain of redirects.
const MAX_REQUESTS: usize = 10;
/// The most that is read of a response body, in bytes.
const MAX_BODY: usize = 10 << 10;
/// The most that is read of the body of a redirect that is followed, in bytes.
const MAX_REDIRECT_BODY: usize = 2 << 10;

/// A request that got no final response.
#[derive(Debug, thiserror::Error)]
#[error("Get \"{url}\"")]
struct GetError {
    url: String,
    source: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Http(#[from] outbound::Error),
    #[error("net/http: invalid header field {0:?}")]
    Header(String),
    #[error("stopped after {MAX_REQUESTS} redirects")]
    Redirects,
}

/// A failed TCP connection, in Go's words.
#[derive(Debug, thiserror::Error)]
#[error("dial tcp {address}: {reason}")]
pub(super) struct DialError {
    address: String,
    reason: String,
}

/// The request of a probe or hook.
struct Get {
    url: Url,
    /// With `Host` only if the Pod sets it.
    headers: HeaderMap,
    alpn: Alpn,
}

/// Runs an HTTP probe: a status from 200 to 399 is a success, once the body's first 10 KiB are read.
///
/// # Errors
/// The probe has no result, and upstream discards it: its target is invalid, or the body breaks off or
/// is late.
pub(super) async fn check(
    action: &HTTPGetAction,
    target: &Target<'_>,
    limit: Duration,
) -> Result<Verdict, String> {
    let url = url_of(action, target)?;
    let mut deadline = std::pin::pin!(tokio::time::sleep(limit));
    let sending = async { Get::new(&url, action, "kube-probe/1.36", Alpn::Any)?.send().await };
    let mut response = tokio::select! {
        biased;
        result = sending => match result {
            Ok(response) => response,
            Err(error) => return Ok(Verdict::Failure(chain(&error))),
        },
        () = &mut deadline => {
            let late = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
            return Ok(Verdict::Failure(format!("Get \"{url}\": {late}")));
        }
    };
    let body = tokio::select! {
        biased;
        body = read_body(&mut response, MAX_BODY) => body.map_err(|error| chain(&error))?,
        () = &mut deadline => {
            let late = "context deadline exceeded (Client.Timeout or context cancellation while reading body)";
            return Err(late.to_owned());
        }
    };
    Ok(match response.status.as_u16() {
        200..300 => Verdict::Success,
        300..400 => Verdict::Warning(format!(
            "Probe terminated redirects, Response body: {}",
            String::from_utf8_lossy(&body)
        )),
        status => Verdict::Failure(format!("HTTP probe failed with statuscode: {status}")),
    })
}

/// Runs an HTTP hook, for which any status is a success. If an HTTPS server answers in plain HTTP, the
/// request is repeated without TLS and without `Authorization`.
///
/// # Errors
/// The reason why there was no response.
pub(crate) async fn call(action: &HTTPGetAction, target: &Target<'_>) -> Result<(), String> {
    let url = url_of(action, target)?;
    let mut get =
        Get::new(&url, action, "kube-lifecycle/1.36", Alpn::Absent).map_err(|error| chain(&error))?;
    let mut response = match get.send().await {
        Ok(response) => response,
        Err(error) if matches!(error.source, Cause::Http(outbound::Error::PlainHttp)) => {
            get.url.is_https = false;
            get.headers.remove(header::AUTHORIZATION);
            let response = get.send().await.map_err(|_| chain(&error))?;
            tracing::warn!(host = %url.authority(), "an HTTPS lifecycle hook fell back to HTTP");
            response
        }
        Err(error) => return Err(chain(&error)),
    };
    // The hook lasts as long as its response: a `preStop` handler may send its headers before it drains.
    discard_body(&mut response, MAX_BODY).await;
    Ok(())
}

/// Host and port, as a URL and upstream's messages have them.
pub(super) fn authority(host: &str, port: u16) -> String {
    Url::new(false, host, port, "").authority()
}

/// Opens a TCP connection.
pub(super) async fn dial(host: &str, port: u16) -> Result<TcpStream, DialError> {
    let failed = |error: std::io::Error| {
        let reason = match error.raw_os_error() {
            Some(code) => format!("connect: {}", nix::errno::Errno::from_raw(code).desc().to_lowercase()),
            None => error.to_string(),
        };
        DialError { address: authority(host, port), reason }
    };
    let stream = TcpStream::connect((host, port)).await.map_err(failed)?;
    // Only an optimisation; it may fail if the server has closed the connection already.
    let _ignored = stream.set_nodelay(true);
    Ok(stream)
}

fn url_of(action: &HTTPGetAction, target: &Target<'_>) -> Result<Url, String> {
    let is_https = action.scheme.as_deref() == Some("HTTPS");
    let (host, port) = (target.host(action.host.as_deref())?, target.port(&action.port)?);
    Ok(Url::new(is_https, &host, port, action.path.as_deref().unwrap_or_default()))
}

impl Get {
    fn new(url: &Url, action: &HTTPGetAction, agent: &'static str, alpn: Alpn) -> Result<Self, GetError> {
        let headers = headers(action, agent).map_err(|source| GetError { url: url.to_string(), source })?;
        Ok(Self { url: url.clone(), headers, alpn })
    }

    /// The response after redirects on the same host.
    async fn send(&self) -> Result<Response, GetError> {
        let (mut url, mut headers) = (self.url.clone(), self.headers.clone());
        for _ in 0..MAX_REQUESTS {
            let failed = |source: Cause| GetError { url: url.to_string(), source };
            let mut response = send_once(&url, &headers, self.alpn).await.map_err(failed)?;
            let redirect = match (response.status.as_u16(), response.headers.get(header::LOCATION)) {
                (301..=303 | 307 | 308, Some(location)) => {
                    url.redirect(location.as_bytes()).map_err(|error| failed(Cause::Http(error)))?
                }
                _ => None,
            };
            let Some(redirect) = redirect else { return Ok(response) };
            discard_body(&mut response, MAX_REDIRECT_BODY).await;
            if !redirect.is_relative {
                headers.remove(header::HOST);
            }
            if !self.headers.contains_key(header::REFERER) {
                let is_downgrade = url.is_https && !redirect.url.is_https;
                match HeaderValue::try_from(url.to_string()) {
                    Ok(referer) if !is_downgrade => headers.insert(header::REFERER, referer),
                    _ => headers.remove(header::REFERER),
                };
            }
            url = redirect.url;
        }
        Err(GetError { url: url.to_string(), source: Cause::Redirects })
    }
}

/// The Pod's headers and the defaults. An empty `User-Agent` or `Accept` is not sent, and an empty `Host`
/// means the default.
fn headers(action: &HTTPGetAction, agent: &'static str) -> Result<HeaderMap, Cause> {
    let mut all = HeaderMap::new();
    for given in action.http_headers.iter().flatten() {
        let invalid = || Cause::Header(given.name.clone());
        let name = HeaderName::from_bytes(given.name.as_bytes()).map_err(|_| invalid())?;
        let value = HeaderValue::from_bytes(given.value.as_bytes()).map_err(|_| invalid())?;
        if name != header::USER_AGENT || !all.contains_key(&name) {
            all.try_append(name, value).map_err(|_| invalid())?;
        }
    }
    for (name, default) in [(header::USER_AGENT, agent), (header::ACCEPT, "*/*"), (header::HOST, "")] {
        if all.entry(&name).or_insert(HeaderValue::from_static(default)).is_empty() {
            all.remove(&name);
        }
    }
    Ok(all)
}

async fn send_once(url: &Url, headers: &HeaderMap, alpn: Alpn) -> Result<Response, Cause> {
    let stream = dial(url.host(), url.port()).await?;
    let connection = if url.is_https {
        TlsConfig::insecure().connect(Box::new(stream), url.host(), alpn).await?
    } else {
        Connection::plain(stream)
    };
    let host = match headers.get(header::HOST) {
        Some(host) => String::from_utf8_lossy(host.as_bytes()).into_owned(),
        None => url.authority(),
    };
    let request = Request {
        method: Method::GET,
        host,
        target: url.target(),
        headers: headers.clone(),
        body: Bytes::new(),
    };
    Ok(round_trip(connection, request).await?)
}

async fn read_body(response: &mut Response, limit: usize) -> Result<Vec<u8>, outbound::Error> {
    let mut body: Vec<u8> = Vec::new();
    while body.len() < limit {
        let Some(data) = response.body.try_next().await? else { break };
        body.extend_from_slice(&data);
    }
    body.truncate(limit);
    Ok(body)
}

/// Lets the server finish writing, unless it announces more than `limit` bytes.
async fn discard_body(response: &mut Response, limit: usize) {
    let length = response.headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if length.is_none_or(|length| length <= limit) {
        // The content is not needed, so it may break off.
        let _ignored = read_body(response, limit).await;
    }
}
