//! Runs a daemon from its first line to its last: logging, cryptography,
//! runtime, signals, health port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use http::{Response, StatusCode};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::logging::{self, LoggingFlags};
use crate::{Clock, Health, Shutdown, SystemClock, systemd, tasks, tls};

/// The check that fails until a daemon has said that it serves.
const STARTED: &str = "started";

/// What a daemon gets from its shell. Clones share everything.
#[derive(Clone)]
pub struct Shell {
    /// When to stop.
    pub shutdown: Shutdown,
    /// Checks and metrics.
    pub health: Health,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// The flags that every daemon has.
#[derive(Clone, Debug, Args)]
pub struct CommonFlags {
    /// YAML file whose keys are flag names, or upstream's configuration kind for this daemon. The command line takes precedence.
    #[arg(long, value_name = "FILE", help_heading = "Common options")]
    pub config: Option<std::path::PathBuf>,
    /// Address of the plain HTTP port with /livez, /readyz and /metrics; keep it on loopback.
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Common options")]
    pub healthz_bind_address: Option<SocketAddr>,
    /// Logging.
    #[command(flatten)]
    pub logging: LoggingFlags,
}

impl Shell {
    /// A shell without signals and ports, for tests and for daemons inside
    /// another process.
    #[must_use]
    pub fn quiet() -> Self {
        Self { shutdown: Shutdown::new(), health: Health::default(), clock: SystemClock::shared() }
    }

    /// Says that the daemon does not serve yet: at `/readyz`.
    fn begins(&self) {
        self.health.ready(STARTED, || Err("the daemon is starting".to_owned()));
    }

    /// Says that the daemon serves: at `/readyz`, to systemd, and in the log.
    pub fn ready(&self) {
        self.health.ready(STARTED, || Ok(()));
        tracing::info!("ready");
        systemd::notify_ready();
    }
}

/// Runs a daemon's main future in its shell until it ends.
///
/// # Errors
/// What `main` returns, or why the shell cannot be made.
pub fn run<Main, Running>(flags: &CommonFlags, main: Main) -> anyhow::Result<()>
where
    Main: FnOnce(Shell) -> Running,
    Running: Future<Output = anyhow::Result<()>>,
{
    run_with_shutdown_delay(flags, Duration::ZERO, main)
}

/// Like [`run`], but the shutdown begins `delay` after the signal. Meanwhile only `/readyz` fails.
///
/// # Errors
/// As [`run`].
pub fn run_with_shutdown_delay<Main, Running>(
    flags: &CommonFlags,
    delay: Duration,
    main: Main,
) -> anyhow::Result<()>
where
    Main: FnOnce(Shell) -> Running,
    Running: Future<Output = anyhow::Result<()>>,
{
    logging::start(&flags.logging)?;
    crate::panics::abort_unless_contained();
    tls::install_crypto();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let outcome = runtime.block_on(async {
        let signal = Shutdown::on_signals().context("cannot install signal handlers")?;
        let health = Health::default();
        let shutdown = if delay.is_zero() { signal } else { delay_shutdown(signal, delay, health.clone()) };
        let shell = Shell { shutdown, health, clock: SystemClock::shared() };
        shell.begins();
        crate::metrics::record_start(shell.clock.now());
        tasks::spawn("start-job", systemd::limit_start_job());
        if let Some(address) = flags.healthz_bind_address {
            let listener =
                TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
            serve_health(listener, shell.health.clone(), shell.shutdown.clone());
        }
        if let Some(silence) = systemd::longest_silence() {
            let telling = systemd::keep_telling(silence, shell.health.clone(), shell.shutdown.clone());
            tasks::spawn("watchdog", telling);
        }
        let outcome = main(shell).await;
        systemd::notify_stopping();
        outcome
    });
    // Blocking threads (a disk that hangs) must not keep the process from ending.
    runtime.shutdown_timeout(Duration::from_secs(2));
    outcome
}

fn delay_shutdown(signal: Shutdown, delay: Duration, health: Health) -> Shutdown {
    let shutdown = Shutdown::new();
    let delayed = shutdown.clone();
    tasks::spawn("shutdown-delay", async move {
        signal.begun().await;
        health.ready("shutdown", || Err("the server is stopping".to_owned()));
        tracing::info!(?delay, "serving until the shutdown delay is over");
        systemd::extend_stop_timeout(delay);
        tokio::time::sleep(delay).await;
        delayed.begin();
    });
    shutdown
}

/// Serves `/livez`, `/readyz`, `/healthz` and `/metrics` in plain HTTP until shutdown.
pub fn serve_health(listener: TcpListener, health: Health, shutdown: Shutdown) {
    tasks::spawn("health", async move {
        loop {
            let accepted = tokio::select! {
                () = shutdown.begun() => return,
                accepted = listener.accept() => accepted,
            };
            let Ok((stream, _)) = accepted else {
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let health = health.clone();
            tasks::spawn_contained("health-connection", async move {
                let service =
                    hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
                        let answer = answer_health(&health, request.uri().path(), request.uri().query());
                        async move { Ok::<_, std::convert::Infallible>(answer) }
                    });
                let served = hyper::server::conn::http1::Builder::new()
                    .timer(hyper_util::rt::TokioTimer::new())
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
                if let Err(error) = served {
                    tracing::debug!(%error, "health connection ended");
                }
            });
        }
    });
}

pub(crate) fn answer_health(
    health: &Health,
    path: &str,
    query: Option<&str>,
) -> Response<Full<bytes::Bytes>> {
    let status_of = |is_well| if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let (status, text) = match path {
        _ if let Some(page) = health.page_at(path) => {
            let (is_well, text) = page();
            (status_of(is_well), text)
        }
        "/metrics" => (StatusCode::OK, health.metrics_text()),
        "/metrics/slis" => (StatusCode::OK, health.slis_text()),
        "/livez" | "/readyz" | "/healthz" => {
            let report = health.report(if path == "/readyz" { "readyz" } else { "livez" }, &[]);
            let status = if report.ok { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
            let verbose = query.is_some_and(|query| query.split('&').any(|part| part.starts_with("verbose")));
            let text = if report.ok && !verbose { "ok".to_owned() } else { report.lines.join("\n") + "\n" };
            (status, text)
        }
        _ => (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()),
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    // Prometheus 3 rejects a scrape without it.
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_ready_before_saying_so() {
        let shell = Shell::quiet();
        assert!(!shell.health.fails(STARTED));
        shell.begins();
        assert!(shell.health.fails(STARTED));
        assert_eq!(answer_health(&shell.health, "/readyz", None).status(), StatusCode::INTERNAL_SERVER_ERROR);
        assert_eq!(answer_health(&shell.health, "/livez", None).status(), StatusCode::OK);
        shell.ready();
        assert_eq!(answer_health(&shell.health, "/readyz", None).status(), StatusCode::OK);
    }
}
