//! Options of `kubeadm join`.

use std::net::IpAddr;
use std::path::PathBuf;

use crate::cluster::bootstrap_token::Token;
use crate::commands::init::CertificateKey;
use crate::pki::certificate::Digest;

/// What to join.
#[derive(Clone, Debug)]
pub struct Options {
    /// `HOST:PORT` of the API server.
    pub endpoint: String,
    /// What proves that this host is wanted.
    pub token: Token,
    /// What proves the cluster.
    pub digests: Vec<Digest>,
    /// This host as a node.
    pub node_name: String,
    /// Where this host is reached; from where it reaches the API server, if not given.
    pub address: Option<IpAddr>,
    /// Archives of images that are loaded at start.
    pub images: Option<PathBuf>,
    /// Preflight checks that are only warnings.
    pub ignored: Vec<String>,
    /// The key of what control planes share, if this host becomes one.
    pub control_plane: Option<CertificateKey>,
    /// Whether pods stay away from a control plane.
    pub taint: bool,
}
