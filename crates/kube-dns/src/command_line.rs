//! The whole command line: [`Flags`], whose fields are fixed since its release, and the newer flags.

use clap::Parser;

use crate::flags::Flags;

const ABOUT: &str = "Resolve the names of Services, Pods and Nodes, and forward other DNS queries";

/// The command line of kube-dns.
#[derive(Clone, Debug, Parser)]
#[command(about = ABOUT, name = "kube-dns", version)]
pub struct CommandLine {
    /// The main flags.
    #[command(flatten)]
    pub flags: Flags,
    /// Save the watched objects in --cache-dir, and use them if the API server is unreachable at start.
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL", hide_possible_values = true)]
    #[arg(requires_if("true", "cache_dir"))]
    pub(crate) offline_boot: bool,
}
