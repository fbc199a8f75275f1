//! `proxy`: the API server on a local port, as the kubeconfig's user.

mod calls;
mod files;
mod filter;

use std::convert::Infallible;
use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};

use super::Verb;
use crate::clock::parse_duration;
use crate::connection::http_client::{HttpClient, is_grpc};
use crate::connection::pool::Body;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use files::say;
use filter::{Filter, Patterns};

/// What is accepted where the command line does not say it.
const HOSTS: &str = r"^localhost$,^127\.0\.0\.1$,^\[::1\]$";
const PATHS: &str = "^.*";
const REJECTED: &str = "^/api/.*/pods/.*/exec,^/api/.*/pods/.*/attach";
const METHODS: &str = "^$";
const PORT: u16 = 8001;

#[derive(Args)]
pub(crate) struct Proxy {
    /// Port to listen on; 0 picks a free one
    #[arg(short = 'p', long, default_value_t = PORT)]
    port: u16,
    /// The address to serve on
    #[arg(long, default_value = "127.0.0.1")]
    address: String,
    /// A Unix socket to serve on
    #[arg(short = 'u', long)]
    unix_socket: Option<PathBuf>,
    /// URL prefix of the API
    #[arg(long, default_value = "/", value_name = "PATH")]
    api_prefix: String,
    /// Directory of static files to serve
    #[arg(short = 'w', long, value_name = "DIR")]
    www: Option<PathBuf>,
    /// URL prefix of the static files
    #[arg(short = 'P', long, default_value = "/static/", value_name = "PATH")]
    www_prefix: String,
    /// Host headers to accept
    #[arg(long, default_value = HOSTS, value_name = "REGEX,...")]
    accept_hosts: String,
    /// Paths to accept
    #[arg(long, default_value = PATHS, value_name = "REGEX,...")]
    accept_paths: String,
    /// Paths to reject
    #[arg(long, default_value = REJECTED, value_name = "REGEX,...")]
    reject_paths: String,
    /// HTTP methods to reject
    #[arg(long, default_value = METHODS, value_name = "REGEX,...")]
    reject_methods: String,
    /// Prefix requests with the path of the server's URL
    #[arg(long)]
    append_server_path: bool,
    /// Accept every request, which allows cross-site request forgery
    #[arg(long)]
    disable_filter: bool,
    /// Ignored: TCP keepalive is always on
    #[arg(hide = true, long, default_value = "0s")]
    keepalive: String,
}

/// What each connection needs.
struct ProxyServer {
    http: Arc<HttpClient>,
    filter: Option<Filter>,
    api_prefix: String,
    files: Option<(String, PathBuf)>,
    append_server_path: bool,
}

impl Verb for Proxy {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if self.port != PORT && self.unix_socket.is_some() {
            return Err(Error::message("cannot set --unix-socket and --port at the same time"));
        }
        let handler = Arc::new(self.handler(kube)?);
        let Some(path) = &self.unix_socket else {
            let address = format!("{}:{}", self.address, self.port);
            let failed = |error| Error::message(format!("listen tcp {address}: bind: {error}"));
            let listener = TcpListener::bind(&address).await.map_err(failed)?;
            printers::line(format!("Starting to serve on {}", listener.local_addr()?))?;
            loop {
                let (stream, _) = listener.accept().await?;
                client::spawn_task(serve(handler.clone(), stream));
            }
        };
        if std::fs::symlink_metadata(path).is_ok_and(|about| about.file_type().is_socket()) {
            std::fs::remove_file(path)?;
        }
        // Whoever can open the socket acts as the kubeconfig's user.
        let before = nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
        let listener = UnixListener::bind(path);
        nix::sys::stat::umask(before);
        let listener = listener
            .map_err(|error| Error::message(format!("listen unix {}: bind: {error}", path.display())))?;
        printers::line(format!("Starting to serve on {}", path.display()))?;
        loop {
            let (stream, _) = listener.accept().await?;
            client::spawn_task(serve(handler.clone(), stream));
        }
    }
}

fn boxed(body: Incoming) -> Body {
    body.map_err(Into::into).boxed_unsync()
}

/// A prefix with a slash at its end.
fn prefix(text: &str) -> String {
    if text.ends_with('/') { text.to_owned() } else { format!("{text}/") }
}

impl Proxy {
    fn handler(&self, kube: &Kube) -> Result<ProxyServer, Error> {
        parse_duration(&self.keepalive)?;
        let http = Arc::clone(&kube.rest()?.http);
        if !self.append_server_path && !http.prefix.is_empty() {
            eprintln!(
                "Your kube context contains a server path {}, use --append-server-path to automatically append the path \
                 to each request",
                http.prefix
            );
        }
        if self.disable_filter && self.unix_socket.is_none() {
            eprintln!(
                "Request filter disabled, your proxy is vulnerable to XSRF attacks, please be cautious"
            );
        }
        if let Some(folder) = self.www.as_deref().filter(|folder| !folder.is_dir()) {
            eprintln!("Static file directory {} is not a directory", folder.display());
        }
        let patterns = Patterns {
            accepted_paths: &self.accept_paths,
            rejected_paths: &self.reject_paths,
            accepted_hosts: &self.accept_hosts,
            rejected_methods: &self.reject_methods,
        };
        Ok(ProxyServer {
            http,
            filter: if self.disable_filter { None } else { Some(Filter::new(&patterns)?) },
            api_prefix: prefix(&self.api_prefix),
            files: self.www.clone().map(|folder| (prefix(&self.www_prefix), folder)),
            append_server_path: self.append_server_path,
        })
    }
}

/// Answers all requests of one connection.
async fn serve(handler: Arc<ProxyServer>, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let service = service_fn(move |request| {
        let handler = handler.clone();
        async move { Ok::<_, Infallible>(handler.answer(request).await) }
    });
    let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    // A client that hangs up is no news.
    builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await.ok();
}

/// The host that a request names: HTTP/2 has it in the address.
fn host<B>(request: &Request<B>) -> &str {
    let header = request.headers().get("host").and_then(|host| host.to_str().ok());
    header.or_else(|| request.uri().authority().map(|host| host.as_str())).unwrap_or_default()
}

impl ProxyServer {
    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        if is_grpc(request.headers()) {
            return self.call(request).await;
        }
        let path = format!("/{}", request.uri().path().trim_start_matches('/'));
        let files = self.files.as_ref().filter(|(prefix, _)| path.starts_with(prefix.as_str()));
        if let Some((prefix, folder)) = files.filter(|(prefix, _)| prefix.len() > self.api_prefix.len()) {
            return files::serve(folder, &path[prefix.len()..]);
        }
        if !path.starts_with(&self.api_prefix) {
            return say(StatusCode::NOT_FOUND, "404 page not found");
        }
        let path = if self.api_prefix.starts_with("/api") {
            path.as_str()
        } else {
            &path[self.api_prefix.len() - 1..]
        };
        let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        let accepts = |filter: &Filter| filter.accepts(request.method().as_str(), &decoded, host(&request));
        if !self.filter.as_ref().is_none_or(accepts) {
            return say(StatusCode::FORBIDDEN, "Forbidden");
        }
        let folder = if self.append_server_path { self.http.prefix.as_str() } else { "" };
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        let target = format!("{folder}{path}{query}");
        match self.http.forward(&target, request.map(boxed)).await {
            Ok(answer) => answer,
            Err(error) => say(StatusCode::INTERNAL_SERVER_ERROR, &error.text()),
        }
    }
}
