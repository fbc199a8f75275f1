//! HTTP requests of probes and hooks.
//!
//! A probe follows redirects as long as they stay on the host; where one leads away, the
//! container is well, but that is worth a word.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::HTTPGetAction;
use bytes::Bytes;
use client::{ClientFiles, Trust, client_tls};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;

use super::target::{Target, Verdict};

/// How many requests it may take.
const MOST_REDIRECTS: usize = 10;
/// The most that is read of an answer, in bytes.
const LONGEST_BODY: usize = 10 << 10;
/// Somebody was asked for TLS who does not speak it.
pub(crate) const NOT_TLS: &str = "http: server gave HTTP response to HTTPS client";

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Url {
    is_tls: bool,
    host: String,
    port: u16,
    /// With what follows a question mark.
    path: String,
}

/// Host and port, as a URL and upstream's messages have them.
pub(super) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", authority(&self.host, self.port), self.path)
    }
}

impl Url {
    fn of(action: &HTTPGetAction, target: &Target<'_>) -> Result<Self, String> {
        let path = action.path.clone().unwrap_or_default();
        Ok(Self {
            is_tls: action.scheme.as_deref() == Some("HTTPS"),
            host: target.host(action.host.as_deref())?,
            port: target.port(&action.port)?,
            path: if path.starts_with('/') { path } else { format!("/{path}") },
        })
    }

    /// Where a redirect from here leads.
    fn join(&self, location: &str) -> Option<Self> {
        if location.contains("://") {
            let uri: http::Uri = location.parse().ok()?;
            let is_tls = uri.scheme_str() == Some("https");
            return Some(Self {
                is_tls,
                host: uri.host()?.trim_matches(['[', ']']).to_owned(),
                port: uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 }),
                path: uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string),
            });
        }
        let path = if location.starts_with('/') {
            location.to_owned()
        } else {
            let own = self.path.split('?').next().unwrap_or_default();
            let directory = own.rsplit_once('/').map_or("", |(directory, _)| directory);
            format!("{directory}/{location}")
        };
        Some(Self { path, ..self.clone() })
    }
}

/// What a server answered.
#[derive(Debug)]
struct Answer {
    status: u16,
    location: Option<String>,
    body: String,
}

/// Checks by a request: any answer from 200 to 399 is a success. HTTPS is not verified:
/// the kubelet knows no name for a pod.
pub(super) async fn check(
    action: &HTTPGetAction,
    target: &Target<'_>,
    limit: Duration,
) -> Result<Verdict, String> {
    let url = Url::of(action, target)?;
    let late = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
    let answer = tokio::time::timeout(limit, fetch(&url, action, "kube-probe/1.36"))
        .await
        .unwrap_or_else(|_| Err(format!("Get \"{url}\": {late}")));
    Ok(match answer {
        Err(why) => Verdict::Failure(why),
        Ok(Answer { status: 200..300, .. }) => Verdict::Success,
        Ok(Answer { status: 300..400, body, .. }) => {
            Verdict::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        Ok(Answer { status, .. }) => Verdict::Failure(format!("HTTP probe failed with statuscode: {status}")),
    })
}

/// The request of a hook, which any answer will do for. Who is asked for TLS and does not
/// speak it is asked without.
///
/// # Errors
/// Why there was no answer.
pub(crate) async fn call(action: &HTTPGetAction, target: &Target<'_>) -> Result<(), String> {
    let mut url = Url::of(action, target)?;
    let mut answer = fetch(&url, action, "kube-lifecycle/1.36").await;
    if url.is_tls && answer.as_ref().is_err_and(|why| why.ends_with(NOT_TLS)) {
        url.is_tls = false;
        answer = fetch(&url, action, "kube-lifecycle/1.36").await;
    }
    answer.map(drop)
}

/// The answer to a request, after redirects on the same host.
async fn fetch(first: &Url, action: &HTTPGetAction, agent: &str) -> Result<Answer, String> {
    let mut url = first.clone();
    for _ in 0..MOST_REDIRECTS {
        let answer = get(&url, action, agent).await.map_err(|why| format!("Get \"{url}\": {why}"))?;
        let next = answer.location.as_ref().and_then(|location| url.join(location));
        match next.filter(|next| next.host == first.host) {
            Some(next) => url = next,
            None => return Ok(answer),
        }
    }
    Err(format!("Get \"{url}\": stopped after {MOST_REDIRECTS} redirects"))
}

async fn get(url: &Url, action: &HTTPGetAction, agent: &str) -> Result<Answer, String> {
    let mut request = http::Request::get(&url.path)
        .body(Empty::<Bytes>::new())
        .map_err(|error| format!("invalid URL {:?}: {error}", url.path))?;
    *request.headers_mut() = headers(action, agent, &authority(&url.host, url.port))?;
    let stream = dial(&url.host, url.port).await?;
    if !url.is_tls {
        return send(TokioIo::new(stream), request).await;
    }
    let name =
        rustls::pki_types::ServerName::try_from(url.host.clone()).map_err(|error| error.to_string())?;
    let stream = tokio_rustls::TlsConnector::from(unverified().map_err(|error| error.to_string())?)
        .connect(name, stream)
        .await;
    send(TokioIo::new(stream.map_err(|error| tls_error(&error))?), request).await
}

fn tls_error(error: &std::io::Error) -> String {
    use rustls::{Error, InvalidMessage};
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => NOT_TLS.to_owned(),
        _ => error.to_string(),
    }
}

/// The headers of a request: what the pod says of them stands before what is usual, and an
/// empty value takes a usual one away.
fn headers(action: &HTTPGetAction, agent: &str, host: &str) -> Result<HeaderMap, String> {
    let mut all = HeaderMap::new();
    for given in action.http_headers.iter().flatten() {
        let name = HeaderName::from_bytes(given.name.as_bytes()).map_err(|error| error.to_string())?;
        all.append(name, HeaderValue::from_str(&given.value).map_err(|error| error.to_string())?);
    }
    for (name, usual) in [(header::USER_AGENT, agent), (header::ACCEPT, "*/*"), (header::HOST, host)] {
        match all.get(&name) {
            None => {
                all.insert(name, HeaderValue::from_str(usual).map_err(|error| error.to_string())?);
            }
            Some(given) if given.is_empty() => {
                all.remove(&name);
            }
            Some(_) => {}
        }
    }
    all.insert(header::CONNECTION, HeaderValue::from_static("close"));
    Ok(all)
}

async fn send<T>(io: T, request: http::Request<Empty<Bytes>>) -> Result<Answer, String>
where
    T: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
{
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(io).await.map_err(|error| error.to_string())?;
    let call = async {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        let status = response.status().as_u16();
        let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
        let location = location.filter(|_| matches!(status, 301..=303 | 307 | 308)).map(str::to_owned);
        let mut body = String::new();
        // Nobody reads any other.
        if location.is_some()
            && let Ok(whole) = Limited::new(response.into_body(), LONGEST_BODY).collect().await
        {
            body = String::from_utf8_lossy(&whole.to_bytes()).into_owned();
        }
        Ok(Answer { status, location, body })
    };
    tokio::pin!(connection, call);
    tokio::select! {
        answer = &mut call => answer,
        // The server may close as soon as it has answered: the answer is in already.
        _ended = &mut connection => call.await,
    }
}

/// Connects, or says why not in the words that Go has for it.
pub(super) async fn dial(host: &str, port: u16) -> Result<TcpStream, String> {
    TcpStream::connect((host, port)).await.map_err(|error| {
        let why = match error.raw_os_error() {
            Some(code) => {
                format!("connect: {}", nix::errno::Errno::from_raw(code).desc().to_lowercase())
            }
            None => error.to_string(),
        };
        format!("dial tcp {}: {why}", authority(host, port))
    })
}

/// TLS without a check of the server's name or signer, as upstream's probes have it.
fn unverified() -> std::io::Result<Arc<ClientConfig>> {
    client_tls(&ClientFiles { trust: Trust::Anybody, identity: None, server_name: None }, &[]).map(Arc::new)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn action(action: Value) -> HTTPGetAction {
        serde_json::from_value(action).expect("an action")
    }

    #[test]
    fn what_a_request_says() {
        let list = |given: &[(&str, &str)]| {
            let given: Vec<Value> =
                given.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
            let all = headers(&action(json!({"port": 1, "httpHeaders": given})), "probe", "h:1");
            let mut all: Vec<String> = all
                .expect("headers")
                .iter()
                .filter(|(name, _)| *name != header::CONNECTION)
                .map(|(name, value)| format!("{name}={}", value.to_str().expect("text")))
                .collect();
            all.sort();
            all.join(" ")
        };
        for (given, expected) in [
            (&[][..], "accept=*/* host=h:1 user-agent=probe"),
            (&[("X", "1"), ("X", "2")], "accept=*/* host=h:1 user-agent=probe x=1 x=2"),
            (
                &[("User-Agent", "own"), ("Accept", "text/plain"), ("Host", "a")],
                "accept=text/plain host=a user-agent=own",
            ),
            (&[("User-Agent", ""), ("Accept", "")], "host=h:1"),
        ] {
            assert_eq!(list(given), expected, "{given:?}");
        }
    }

    #[test]
    fn where_redirects_lead() {
        let from = Url { is_tls: false, host: "::1".to_owned(), port: 8080, path: "/a/b?c".to_owned() };
        for (location, expected) in [
            ("/x?y", "http://[::1]:8080/x?y"),
            ("x", "http://[::1]:8080/a/x"),
            ("https://[::1]/x", "https://[::1]:443/x"),
            ("http://example.com:81", "http://example.com:81/"),
        ] {
            assert_eq!(from.join(location).expect(location).to_string(), expected);
        }
    }

    /// Answers each request for a path as told, and says where.
    async fn server() -> u16 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        daemon::tasks::spawn("server", async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 4096];
                let length = stream.read(&mut request).await.expect("a request");
                let text = String::from_utf8_lossy(&request[..length]).into_owned();
                let path = text.split(' ').nth(1).unwrap_or_default().trim_start_matches('/').to_owned();
                let (status, location) = match path.as_str() {
                    "away" => ("302", "Location: http://example.com/\r\n".to_owned()),
                    "round" => ("302", "Location: /round\r\n".to_owned()),
                    path => match path.strip_prefix("to-") {
                        Some(next) => ("302", format!("Location: /{next}\r\n")),
                        None => (path, String::new()),
                    },
                };
                let answer = format!("HTTP/1.1 {status} X\r\n{location}Content-Length: 2\r\n\r\nhi");
                stream.write_all(answer.as_bytes()).await.expect("answered");
            }
        });
        port
    }

    #[tokio::test]
    async fn answers_and_redirects() {
        let port = server().await;
        let container = api::types::core::v1::Container::default();
        let host = Some("127.0.0.1".parse().expect("an address"));
        let target = Target { container: "c", specification: &container, host };
        let at = |path: &str| action(json!({"port": port, "path": path}));
        let patience = Duration::from_secs(60);
        let failed = |code: u16| Verdict::Failure(format!("HTTP probe failed with statuscode: {code}"));
        for (path, expected) in [
            ("/200", Verdict::Success),
            ("204", Verdict::Success),
            ("/404", failed(404)),
            ("/to-200", Verdict::Success),
            ("/to-500", failed(500)),
            ("/away", Verdict::Warning("Probe terminated redirects, Response body: hi".to_owned())),
            (
                "/round",
                Verdict::Failure(format!(
                    "Get \"http://127.0.0.1:{port}/round\": stopped after 10 redirects"
                )),
            ),
        ] {
            assert_eq!(check(&at(path), &target, patience).await, Ok(expected), "{path}");
        }
        assert_eq!(call(&at("/500"), &target).await, Ok(()), "a hook was called, whatever the answer");
        let tls = action(json!({"port": port, "path": "/200", "scheme": "HTTPS"}));
        assert_eq!(call(&tls, &target).await, Ok(()), "without TLS, if need be");
    }
}
