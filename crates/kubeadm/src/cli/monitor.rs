//! `kubeadm monitor`, in the shell that all daemons share.

use std::net::SocketAddr;

use clap::Args;
use daemon::logging::LoggingFlags;
use daemon::metrics::Counters;
use daemon::shell::{CommonFlags, serve_health};
use tokio::net::TcpListener;

use super::HostFlags;
use crate::commands::monitor;
use crate::host::server_list;

static ERRORS: Counters<0> = Counters::new(
    "kubeadm_monitor_errors",
    "Errors that the monitor has logged; a repeated one counts once",
    [],
);

#[derive(Args)]
pub(crate) struct Flags {
    /// Address of the plain HTTP port with /livez, /readyz and /metrics; keep it on loopback.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:10247")]
    healthz_bind_address: SocketAddr,
    #[command(flatten)]
    logging: LoggingFlags,
}

pub(crate) fn run(flags: Flags) -> anyhow::Result<()> {
    let (host, address) = (HostFlags::default().host()?, flags.healthz_bind_address);
    client::observe_requests(daemon::metrics::api_request);
    let common = CommonFlags { config: None, healthz_bind_address: None, logging: flags.logging };
    daemon::run(&common, async |shell: daemon::Shell| {
        // A port that is taken must not end backups and renewals.
        match TcpListener::bind(address).await {
            Ok(listener) => serve_health(listener, daemon::Health::default(), shell.shutdown.clone()),
            Err(error) => tracing::warn!(%address, %error, "cannot serve metrics"),
        }
        ERRORS.with([]);
        let loops = async {
            tokio::join!(monitor::run(&host, &*shell.clock, &log), server_list::maintain(&host, &log))
        };
        tokio::select! {
            ((), ()) = Box::pin(loops) => {}
            () = shell.shutdown.begun() => {}
        }
        Ok(())
    })
}

/// The loops share their code, and so their lines, with kubeadm's commands.
fn log(line: &str) {
    if let Some(error) = line.strip_prefix("error: ") {
        ERRORS.with([]).inc();
        tracing::error!("{error}");
    } else if line.starts_with("warning: ") || line.starts_with("\t[WARNING") {
        tracing::warn!("{}", line.trim().trim_start_matches("warning: "));
    } else {
        tracing::info!("{line}");
    }
}
