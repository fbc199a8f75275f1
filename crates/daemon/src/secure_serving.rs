//! The HTTPS port of the scheduler and the controller manager: health checks for everyone, and metrics
//! for bearer tokens that the API server authenticates and authorizes.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::shell::{CommonFlags, answer_health};
use crate::tls::{ServerFiles, ServerTls, TlsPolicy};
use crate::{Health, Shell, tasks};

const MAX_CONNECTIONS: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// Flags of the HTTPS port.
#[derive(Clone, Debug, clap::Args)]
pub struct SecureServingFlags {
    /// HTTPS port for health checks and authenticated metrics; 0 for none.
    #[arg(long, default_value_t = 0, value_name = "PORT", help_heading = "Serving")]
    secure_port: u16,
    /// IP address of the HTTPS port; 0.0.0.0 lets Prometheus scrape it from a Pod.
    #[arg(long, default_value = "127.0.0.1", value_name = "ADDRESS", help_heading = "Serving")]
    bind_address: IpAddr,
    /// Serving certificate (PEM). Defaults to a self-signed one.
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file", help_heading = "Serving")]
    tls_cert_file: Option<PathBuf>,
    /// Private key of --tls-cert-file.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file", help_heading = "Serving")]
    tls_private_key_file: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsPolicy,
}

type TlsSource = Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

impl SecureServingFlags {
    /// The flags for [`crate::run`]: without the plain HTTP port, if the HTTPS port takes its place.
    #[must_use]
    pub fn shell_flags(&self, common: &CommonFlags) -> CommonFlags {
        CommonFlags {
            healthz_bind_address: common.healthz_bind_address.filter(|_| !self.shares_port(common)),
            ..common.clone()
        }
    }

    fn shares_port(&self, common: &CommonFlags) -> bool {
        common.healthz_bind_address.is_some_and(|plain| {
            let overlaps = self.bind_address.is_unspecified()
                || plain.ip().is_unspecified()
                || plain.ip() == self.bind_address;
            self.secure_port != 0 && plain.port() == self.secure_port && overlaps
        })
    }

    /// Serves until shutdown. `review` gets a token and a path, and returns 200 or the status to refuse with.
    ///
    /// # Errors
    /// The port is in use, or the certificate is invalid.
    pub async fn serve<R, F>(&self, common: &CommonFlags, shell: &Shell, review: R) -> anyhow::Result<()>
    where
        R: Fn(String, String) -> F + Send + Sync + 'static,
        F: Future<Output = StatusCode> + Send,
    {
        if self.secure_port == 0 {
            return Ok(());
        }
        let plain =
            common.healthz_bind_address.filter(|_| self.shares_port(common)).map(|address| address.ip());
        let address = SocketAddr::new(
            plain.filter(IpAddr::is_unspecified).unwrap_or(self.bind_address),
            self.secure_port,
        );
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
        let server = Arc::new(Server { health: shell.health.clone(), tls: self.tls(shell)?, plain, review });
        let (shutdown, slots) = (shell.shutdown.clone(), Arc::new(Semaphore::new(MAX_CONNECTIONS)));
        tasks::spawn("secure-serving", async move {
            while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
                let accepted = tokio::select! {
                    () = shutdown.begun() => return,
                    accepted = listener.accept() => accepted,
                };
                let server = Arc::clone(&server);
                tasks::spawn_contained("secure-connection", async move {
                    if let Err(error) = async { server.connection(accepted?.0).await }.await {
                        tracing::debug!(%error, "metrics connection ended");
                        // Holding the slot paces the loop when accepting fails.
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    drop(slot);
                });
            }
        });
        Ok(())
    }

    fn tls(&self, shell: &Shell) -> anyhow::Result<TlsSource> {
        if let Some((certificate, key)) = self.tls_cert_file.clone().zip(self.tls_private_key_file.clone()) {
            let files = ServerTls::load_with(
                ServerFiles { certificate, key, client_ca: None, front_proxy_ca: None },
                &self.tls,
            )?;
            files.watch(shell.shutdown.clone());
            return Ok(Box::new(move || {
                let mut config = ServerConfig::clone(&files.acceptance().config);
                config.alpn_protocols.clear();
                Arc::new(config)
            }));
        }
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let key = rustls_pki_types::PrivatePkcs8KeyDer::from(pair.signing_key.serialize_der());
        let config = Arc::new(
            self.tls.builder()?.with_no_client_auth().with_single_cert(vec![pair.cert.into()], key.into())?,
        );
        Ok(Box::new(move || Arc::clone(&config)))
    }
}

struct Server<R> {
    health: Health,
    tls: TlsSource,
    /// The address at which this port also serves `--healthz-bind-address`.
    plain: Option<IpAddr>,
    review: R,
}

impl<R: Fn(String, String) -> F, F: Future<Output = StatusCode>> Server<R> {
    async fn connection(&self, stream: TcpStream) -> anyhow::Result<()> {
        let mut first = [0];
        timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await??;
        let local = stream.local_addr()?.ip().to_canonical();
        if first != [TLS_HANDSHAKE]
            && self.plain.is_some_and(|plain| plain.is_unspecified() || plain == local)
        {
            return self.requests(stream, true).await;
        }
        let stream = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from((self.tls)()).accept(stream)).await??;
        self.requests(stream, false).await
    }

    async fn requests(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        is_plain: bool,
    ) -> anyhow::Result<()> {
        let service = hyper::service::service_fn(|request| async move {
            Ok::<_, Infallible>(self.respond(request, is_plain).await)
        });
        let mut http = hyper::server::conn::http1::Builder::new();
        Ok(http.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await?)
    }

    async fn respond(&self, request: Request<Incoming>, is_plain: bool) -> Response<Full<Bytes>> {
        let path = request.uri().path();
        let token = request
            .headers()
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let status = match token {
            _ if is_plain || matches!(path, "/healthz" | "/livez" | "/readyz") => StatusCode::OK,
            Some(token) => (self.review)(token.to_owned(), path.to_owned()).await,
            None => StatusCode::UNAUTHORIZED,
        };
        if status == StatusCode::OK {
            return answer_health(&self.health, path, request.uri().query());
        }
        let mut response = Response::new(Full::from(format!("{status}\n")));
        *response.status_mut() = status;
        response
    }
}
