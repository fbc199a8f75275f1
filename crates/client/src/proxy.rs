//! HTTP CONNECT and SOCKS5 proxies, from a kubeconfig's `proxy-url` or from `HTTPS_PROXY` and
//! `NO_PROXY`.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::Service;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Proxy selection for connections to an API server.
#[derive(Clone, Debug, Default)]
pub enum Route {
    /// A direct connection.
    #[default]
    Straight,
    /// This proxy.
    Proxy(Intercept),
    /// The environment's proxy, except for loopback addresses.
    Environment(Arc<Matcher>),
}

impl Route {
    /// Through the proxy at a URL: `http://`, `socks5://` or `socks5h://`, with a name and a password
    /// before the host if it wants them.
    ///
    /// # Errors
    /// The URL is invalid or has another scheme.
    pub fn through(url: &str) -> Result<Self, &'static str> {
        let scheme = url.split_once("://").map(|(scheme, _)| scheme);
        if !matches!(scheme, Some("http" | "socks5" | "socks5h")) {
            return Err("must be a URL that begins with http://, socks5:// or socks5h://");
        }
        let proxy = Matcher::builder().all(url).build().intercept(&Uri::from_static("https://server"));
        proxy.map(Self::Proxy).ok_or("is not a valid URL")
    }

    /// What `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY` say, as curl reads them.
    #[must_use]
    pub fn of_environment() -> Self {
        Self::Environment(Arc::new(Matcher::from_env()))
    }

    fn proxy(&self, server: &Uri) -> Option<Intercept> {
        match self {
            Self::Straight => None,
            Self::Proxy(proxy) => Some(proxy.clone()),
            Self::Environment(rules) => rules.intercept(server).filter(|_| !is_local(server)),
        }
    }

    /// A connection to a server by its proxy; `None` where it has none.
    pub(crate) async fn by_proxy(&self, server: &Uri) -> Option<Result<TcpStream, Failure>> {
        let proxy = self.proxy(server)?;
        let mut straight = HttpConnector::new();
        straight.enforce_http(false);
        Some(tunnel(proxy, straight, server.clone()).await.map(TokioIo::into_inner))
    }
}

fn is_local(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

async fn tunnel(
    proxy: Intercept,
    straight: HttpConnector,
    server: Uri,
) -> Result<TokioIo<TcpStream>, Failure> {
    let at = proxy.uri().clone();
    let connected = match at.scheme_str() {
        Some("http") => {
            let tunnel = Tunnel::new(at.clone(), straight);
            match proxy.basic_auth() {
                Some(auth) => tunnel.with_auth(auth.clone()),
                None => tunnel,
            }
            .call(server)
            .await
            .map_err(Failure::from)
        }
        Some(scheme @ ("socks5" | "socks5h")) => {
            let socks = SocksV5::new(at.clone(), straight).local_dns(scheme == "socks5");
            match proxy.raw_auth() {
                Some((user, password)) => socks.with_auth(user.to_owned(), password.to_owned()),
                None => socks,
            }
            .call(server)
            .await
            .map_err(Failure::from)
        }
        scheme => Err(format!("unsupported proxy scheme {:?}", scheme.unwrap_or_default()).into()),
    };
    connected.map_err(|error| format!("through proxy {at}: {}", api::text::chain(&*error)).into())
}

/// Connects by a route, for a client that speaks HTTP itself.
#[derive(Clone, Debug)]
pub struct Connector {
    /// The proxy selection.
    pub route: Route,
    /// How connections are made.
    pub straight: HttpConnector,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.straight.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        if let Some(proxy) = self.route.proxy(&server) {
            return Box::pin(tunnel(proxy, self.straight.clone(), server));
        }
        let connecting = self.straight.call(server);
        Box::pin(async move { Ok(connecting.await?) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn urls_of_proxies() {
        for url in ["http://proxy:3128", "http://me:secret@proxy", "socks5://10.0.0.1:1080"] {
            let route = Route::through(url).expect(url);
            assert!(!format!("{route:?}").contains("secret"));
            assert!(route.proxy(&Uri::from_static("https://127.0.0.1:6443")).is_some(), "it was named");
        }
        for url in ["", "proxy:3128", "https://proxy", "ftp://proxy", "http://"] {
            assert!(Route::through(url).is_err(), "{url}");
        }
    }

    #[test]
    fn this_machine_needs_no_proxy_of_the_environment() {
        let rules = Matcher::builder().https("http://proxy:3128").no("10.0.0.0/8,.corp").build();
        let route = Route::Environment(Arc::new(rules));
        for (server, is_asked) in [
            ("https://api.example:6443", true),
            ("https://10.1.2.3", false),
            ("https://api.corp", false),
            ("https://127.0.0.1:6443", false),
            ("https://[::1]:6443", false),
            ("https://localhost", false),
        ] {
            assert_eq!(route.proxy(&server.parse().expect(server)).is_some(), is_asked, "{server}");
        }
    }

    #[tokio::test]
    async fn a_proxy_is_asked_to_connect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://me:secret@{}", listener.local_addr().expect("an address"));
        let response = |line: &'static str| async {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let mut asked = vec![0; 4096];
            let length = stream.read(&mut asked).await.expect("a request");
            stream.write_all(line.as_bytes()).await.expect("an answer");
            (String::from_utf8_lossy(&asked[..length]).into_owned(), stream)
        };
        let route = Route::through(&url).expect("a route");
        let server = Uri::from_static("https://api.example:6443");
        let (connected, (asked, mut other)) =
            tokio::join!(route.by_proxy(&server), response("HTTP/1.1 200 OK\r\n\r\n"));
        assert!(asked.starts_with("CONNECT api.example:6443 HTTP/1.1\r\n"), "{asked}");
        assert!(asked.contains("Proxy-Authorization: Basic bWU6c2VjcmV0\r\n"), "{asked}");
        let mut stream = connected.expect("a proxy").expect("a connection");
        other.write_all(b"hello").await.expect("write");
        let mut heard = [0; 5];
        stream.read_exact(&mut heard).await.expect("read");
        assert_eq!(&heard, b"hello");

        let (refused, _) = tokio::join!(
            route.by_proxy(&server),
            response("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n")
        );
        let error = refused.expect("a proxy").expect_err("no way in").to_string();
        assert!(
            error.contains("through proxy http://127.0.0.1:") && error.contains("authorization required")
        );
        assert!(!error.contains("secret"), "{error}");
    }
}
