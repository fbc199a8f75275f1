//! `kubeadm certs`.

use std::time::Duration;

use clap::{Args, Subcommand};
use daemon::{Clock as _, SystemClock};
use kubeadm::cluster::bootstrap_token;
use kubeadm::commands::certs;

use super::{HostFlags, block_on, say};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show when this host's certificates expire.
    CheckExpiration(HostFlags),
    /// Renew certificates.
    Renew(Renew),
}

#[derive(Args)]
pub(crate) struct Renew {
    #[command(flatten)]
    host: HostFlags,
    /// Certificate name from `check-expiration`, or `all`.
    #[arg(value_name = "NAME")]
    name: String,
    /// Renew only certificates that expire within this time, or are not valid yet.
    #[arg(long, value_parser = bootstrap_token::parse_life, value_name = "DURATION")]
    if_expires_within: Option<Duration>,
}

pub(crate) fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::CheckExpiration(flags) => {
            println!("{}", certs::report(&flags.host()?, SystemClock.now())?);
            Ok(())
        }
        Command::Renew(flags) => {
            let host = flags.host.host()?;
            let _lock = kubeadm::host::installation::lock(&host).ok();
            block_on(certs::renew(&host, &flags.name, flags.if_expires_within, SystemClock.now(), &say))
        }
    }
}
