//! Command-line flags of the scheduler.

use std::path::PathBuf;
use std::time::Duration;

use api::duration::parse_flag;
use clap::Parser;
use daemon::secure_serving::SecureServingFlags;
use daemon::shell::CommonFlags;

const EXAMPLES: &str = r"Examples:
  # Run with the default profile
  kube-scheduler --kubeconfig=/etc/kubernetes/scheduler.conf

  # Run the profiles of a KubeSchedulerConfiguration
  kube-scheduler --kubeconfig=/etc/kubernetes/scheduler.conf --config=/etc/kubernetes/scheduler.yaml";

/// Assign pending Pods to Nodes.
#[derive(Clone, Debug, Parser)]
#[command(after_help = EXAMPLES, name = "kube-scheduler", version)]
pub struct Flags {
    /// Flags common to all daemons.
    #[command(flatten)]
    pub common: CommonFlags,
    /// The HTTPS port.
    #[command(flatten)]
    pub serving: SecureServingFlags,
    /// Kubeconfig file. Overrides clientConnection.kubeconfig of a KubeSchedulerConfiguration.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Use leader election, for high availability. Defaults to the configuration file's value, or true.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub leader_elect: Option<bool>,
    /// Holder identity in the leader election Lease. Defaults to the hostname and a random suffix.
    #[arg(long, value_name = "NAME")]
    pub leader_elect_identity: Option<String>,
}

/// Assign pending Pods to Nodes.
#[derive(Debug, Parser)]
#[command(name = "kube-scheduler", version)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub(crate) flags: Flags,
    /// Time without a renewal after which another instance takes the Lease. Defaults to the configuration file's value, or 15s.
    #[arg(long, value_parser = parse_flag, value_name = "DURATION", help_heading = "Leader election")]
    pub(crate) leader_elect_lease_duration: Option<Duration>,
    /// Time after which a leader that cannot renew the Lease stops; less than the lease duration. Defaults to the configuration file's value, or 10s.
    #[arg(long, value_parser = parse_flag, value_name = "DURATION", help_heading = "Leader election")]
    pub(crate) leader_elect_renew_deadline: Option<Duration>,
    /// Time between attempts to acquire or renew the Lease. Defaults to the configuration file's value, or 2s.
    #[arg(long, value_parser = parse_flag, value_name = "DURATION", help_heading = "Leader election")]
    pub(crate) leader_elect_retry_period: Option<Duration>,
}

impl Flags {
    /// The name of this instance.
    #[must_use]
    pub fn identity(&self) -> String {
        self.leader_elect_identity.clone().unwrap_or_else(|| {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            format!("{}_{:016x}", host.trim(), rand::random::<u64>())
        })
    }
}
