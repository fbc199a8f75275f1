//! The command line: flags under upstream's names, parsed into the options of
//! the library, and its answers printed.

#![expect(clippy::print_stdout, reason = "its output is what people run it for")]

pub(crate) mod apply;
pub(crate) mod backup;
pub(crate) mod certs;
pub(crate) mod config;
mod confirm;
pub(crate) mod dev;
pub(crate) mod examples;
mod extra_args;
mod ingress;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod kubeconfig;
pub(crate) mod members;
pub(crate) mod migrate;
pub(crate) mod monitor;
pub(crate) mod reconfigure;
pub(crate) mod reset;
pub(crate) mod token;
pub(crate) mod upgrade;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use crate::host::Host;

/// Flags that locate this host's installation.
#[derive(Args, Default)]
pub(crate) struct HostFlags {
    /// Directory of the cluster's keys and certificates [default: as given to init or join, else /etc/kubernetes/pki]
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<PathBuf>,
    /// containerd's socket [default: as given to init or join, else unix:///run/containerd/containerd.sock]
    #[arg(long, value_name = "SOCKET")]
    cri_socket: Option<String>,
}

impl HostFlags {
    pub(crate) fn host(&self) -> anyhow::Result<Host> {
        let installed =
            crate::host::installation::installed_host(Host::new(None, "/run/containerd/containerd.sock")?);
        let pki = self.cert_dir.as_ref().map_or(Ok(installed.pki), std::path::absolute)?;
        anyhow::ensure!(
            !pki.to_string_lossy().contains(char::is_control),
            "--cert-dir contains a control character"
        );
        Host::new(Some(pki), self.cri_socket.as_deref().unwrap_or(&installed.containerd.to_string_lossy()))
    }
}

/// Checks a DNS name, which may be a wildcard, or an IP address.
pub(crate) fn subject_alternative_name(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = rustls::pki_types::ServerName::try_from(text.strip_prefix("*.").unwrap_or(text)).is_ok();
    is_valid.then(|| text.to_owned()).ok_or("expected a DNS name or an IP address, without scheme or port")
}

/// Flags shared by `init` and `join`.
#[derive(Args)]
pub(crate) struct NodeFlags {
    /// Node name. Defaults to the hostname.
    #[arg(long, value_name = "NAME")]
    pub(crate) node_name: Option<String>,
    /// This node's address in the second IP family of a dual-stack cluster. Detected by default.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) secondary_node_ip: Option<std::net::IpAddr>,
    /// Directory of image archives (docker save, OCI) that the kubelet imports at startup, for air-gapped
    /// nodes.
    #[arg(long, value_name = "DIR")]
    image_archives: Option<PathBuf>,
    /// Preflight checks whose errors become warnings, or `all`.
    #[arg(long, value_delimiter = ',', value_name = "CHECK")]
    pub(crate) ignore_preflight_errors: Vec<String>,
}

impl NodeFlags {
    /// The folder of archives, as units need it: absolute, and there.
    pub(crate) fn images(&self) -> anyhow::Result<Option<PathBuf>> {
        let absolute = |folder: &PathBuf| {
            std::fs::canonicalize(folder)
                .with_context(|| format!("--image-archives: open {}", folder.display()))
        };
        self.image_archives.as_ref().map(absolute).transpose()
    }
}

/// A command goes on when its SSH connection is lost, so that it can still roll back.
pub(crate) fn say(line: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stdout(), format!("{line}\n").as_bytes());
}

pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}
