//! The command line of `kube-apiserver`, and the defaults that depend on the host.

mod advertise_address;
mod cert_dir;

use std::path::PathBuf;

use clap::Parser;

use crate::flags::{ABOUT, Flags, given};
use crate::options::ServerOptions;

/// The API server's flags, and those that only supply their defaults.
#[derive(Clone, Debug, Parser)]
#[command(about = ABOUT, name = "kube-apiserver", version)]
pub struct CommandLine {
    /// The flags as given.
    #[command(flatten)]
    pub flags: Flags,
    /// The tuning flags.
    #[command(flatten)]
    pub options: ServerOptions,
    /// Directory of apiserver.crt and apiserver.key, which are served unless --tls-cert-file is set.
    /// If both are absent, a self-signed pair is written there.
    #[arg(long, default_value = "/var/run/kubernetes", value_name = "DIR", help_heading = "Serving")]
    cert_dir: PathBuf,
}

impl CommandLine {
    /// Chooses the advertise address and the serving certificate, where the flags leave them open.
    ///
    /// # Errors
    /// `--cert-dir` cannot be written, or a certificate comes without its key.
    pub fn complete(self, now: jiff::Timestamp) -> anyhow::Result<Flags> {
        let mut flags = self.flags;
        anyhow::ensure!(
            given(&flags.kubelet_client_certificate).is_some() == given(&flags.kubelet_client_key).is_some(),
            "--kubelet-client-certificate and --kubelet-client-key must be set together"
        );
        let service_range = flags.service_cluster_ip_range.first().copied();
        if flags.advertise_address.is_unspecified() {
            let is_ipv6 = service_range.is_some_and(|range| range.addr().is_ipv6());
            flags.advertise_address = advertise_address::choose(flags.bind_address, is_ipv6);
            tracing::info!(address = %flags.advertise_address, "--advertise-address is not set; chose one");
        }
        if flags.advertise_address.is_loopback() {
            tracing::warn!("the advertise address is loopback, so the kubernetes Service gets no endpoints");
        }
        if given(&flags.tls_cert_file).is_none() {
            let service = service_range.and_then(|range| range.hosts().find(|host| *host != range.network()));
            let addresses = [flags.advertise_address, flags.bind_address].into_iter().chain(service);
            let addresses: Vec<_> = addresses.filter(|address| !address.is_unspecified()).collect();
            (flags.tls_cert_file, flags.tls_private_key_file) =
                cert_dir::ensure(&self.cert_dir, &addresses, now)?;
        }
        Ok(flags)
    }
}
