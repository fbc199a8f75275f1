//! The whole command line: [`Flags`], and the settings of offline boot, source checks, masquerading and conntrack.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};

use crate::flags::{Flags, POD_NETWORK, SERVICES};
use crate::host::Sysctl;

const ABOUT: &str =
    "Proxy Services, enforce NetworkPolicy and connect this node's Pods to those of other nodes";
/// Upstream's defaults for `--conntrack-max-per-core` and `--conntrack-min`.
const DEFAULT_TABLE_SIZE: (u32, u32) = (32_768, 131_072);
/// Upstream's limit of the size that is scaled by the cores.
const MAX_SCALED_TABLE_SIZE: u64 = 1 << 20;
const TABLE_SIZE: &str = "net.netfilter.nf_conntrack_max";

/// The command line of kube-proxy.
#[derive(Clone, Debug, Parser)]
#[command(about = ABOUT, name = "kube-proxy", version)]
pub struct CommandLine {
    /// The main flags.
    #[command(flatten)]
    pub flags: Flags,
    #[command(flatten)]
    pub(crate) tuning: Tuning,
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Tuning {
    /// Directory for the checkpoint of --offline-boot.
    #[arg(long, value_name = "DIR")]
    pub(crate) cache_dir: Option<PathBuf>,
    /// Save the watched objects in --cache-dir, and use them if the API server is unreachable at start.
    #[arg(long, num_args = 0..=1, value_name = "BOOL", hide_possible_values = true)]
    #[arg(requires_if("true", "cache_dir"))]
    pub(crate) offline_boot: bool,
    /// Drop packets that a Pod of the built-in network sends from an IP or MAC address that is not its own.
    #[arg(long, num_args = 0..=1, value_name = "BOOL", hide_possible_values = true, help_heading = POD_NETWORK)]
    #[arg(requires_if("true", "pod_network_dir"))]
    pub(crate) check_source_addresses: bool,
    /// Masquerade all traffic to cluster IPs, also that of Pods.
    #[arg(long, num_args = 0..=1, value_name = "BOOL", hide_possible_values = true, help_heading = SERVICES)]
    pub(crate) masquerade_all: bool,
    /// Conntrack entries per CPU core; 32768 if only --conntrack-min is set. With 0, or without both flags, the kernel's limit stays.
    #[arg(long, value_name = "COUNT", help_heading = SERVICES)]
    conntrack_max_per_core: Option<u32>,
    /// Minimum of conntrack entries, whatever the number of cores; 131072 if only --conntrack-max-per-core is set.
    #[arg(long, value_name = "COUNT", help_heading = SERVICES)]
    conntrack_min: Option<u32>,
    /// Do not mark TCP packets outside the window as invalid.
    #[arg(long, num_args = 0..=1, value_name = "BOOL", hide_possible_values = true, help_heading = SERVICES)]
    conntrack_tcp_be_liberal: bool,
    /// Conntrack idle timeout of UDP flows without a reply; 0 keeps the kernel's value.
    #[arg(long, default_value = "0s", value_parser = api::duration::parse_flag, value_name = "DURATION", help_heading = SERVICES)]
    conntrack_udp_timeout: Duration,
    /// Conntrack idle timeout of UDP flows in both directions; 0 keeps the kernel's value.
    #[arg(long, default_value = "0s", value_parser = api::duration::parse_flag, value_name = "DURATION", help_heading = SERVICES)]
    conntrack_udp_timeout_stream: Duration,
}

impl CommandLine {
    /// The conntrack settings for a host with this many cores.
    pub(crate) fn sysctls(&self, cores: u64) -> Vec<Sysctl> {
        let Self { flags, tuning } = self;
        let values = [
            (
                "net.netfilter.nf_conntrack_tcp_timeout_established",
                flags.conntrack_tcp_timeout_established.as_secs(),
            ),
            (
                "net.netfilter.nf_conntrack_tcp_timeout_close_wait",
                flags.conntrack_tcp_timeout_close_wait.as_secs(),
            ),
            ("net.netfilter.nf_conntrack_tcp_be_liberal", u64::from(tuning.conntrack_tcp_be_liberal)),
            ("net.netfilter.nf_conntrack_udp_timeout", tuning.conntrack_udp_timeout.as_secs()),
            ("net.netfilter.nf_conntrack_udp_timeout_stream", tuning.conntrack_udp_timeout_stream.as_secs()),
        ];
        let given = values.into_iter().filter(|(_, value)| *value > 0);
        let given = given.map(|(name, value)| Sysctl::Exactly(name, value));
        given.chain(tuning.table_size(cores).into_iter().flatten()).collect()
    }
}

impl Tuning {
    /// The size of the conntrack table and of its hash table, as upstream computes them.
    fn table_size(&self, cores: u64) -> Option<[Sysctl; 2]> {
        let per_core = self.conntrack_max_per_core.unwrap_or(DEFAULT_TABLE_SIZE.0);
        let minimum = self.conntrack_min.unwrap_or(DEFAULT_TABLE_SIZE.1);
        if per_core == 0 || self.conntrack_max_per_core.or(self.conntrack_min).is_none() {
            return None;
        }
        let scaled = u64::from(per_core) * cores;
        let size =
            if scaled > MAX_SCALED_TABLE_SIZE { MAX_SCALED_TABLE_SIZE } else { scaled.max(minimum.into()) };
        // Generated configuration files repeat the defaults, and release 0.2 ignored those and 0. Neither
        // may undo an operator's sysctl.
        let limit = if per_core == DEFAULT_TABLE_SIZE.0 && [0, DEFAULT_TABLE_SIZE.1].contains(&minimum) {
            Sysctl::AtLeast(TABLE_SIZE, size)
        } else {
            Sysctl::Exactly(TABLE_SIZE, size)
        };
        Some([limit, Sysctl::AtLeast("net.netfilter.nf_conntrack_buckets", size / 4)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &str) -> CommandLine {
        let arguments = ["kube-proxy", "--kubeconfig=k"].into_iter().chain(flags.split_whitespace());
        CommandLine::try_parse_from(arguments).expect("parses")
    }

    #[test]
    fn the_table_is_sized_only_on_request() {
        for (flags, cores, expected) in [
            ("", 8, None),
            ("--conntrack-max-per-core=0 --conntrack-min=500000", 8, None),
            ("--conntrack-min=500000", 8, Some(Sysctl::Exactly(TABLE_SIZE, 500_000))),
            ("--conntrack-min=0", 2, Some(Sysctl::AtLeast(TABLE_SIZE, 65_536))),
            ("--conntrack-min=1000", 8, Some(Sysctl::Exactly(TABLE_SIZE, 262_144))),
            ("--conntrack-max-per-core=1000", 8, Some(Sysctl::Exactly(TABLE_SIZE, 131_072))),
            ("--conntrack-max-per-core=65536", 64, Some(Sysctl::Exactly(TABLE_SIZE, 1_048_576))),
            (
                "--conntrack-max-per-core=32768 --conntrack-min=131072",
                2,
                Some(Sysctl::AtLeast(TABLE_SIZE, 131_072)),
            ),
        ] {
            assert_eq!(parse(flags).tuning.table_size(cores).map(|[limit, _]| limit), expected, "{flags}");
        }
    }

    #[test]
    fn zero_keeps_the_kernels_timeout() {
        let flags = "--conntrack-tcp-timeout-established=0s --conntrack-tcp-be-liberal --conntrack-udp-timeout-stream=3m";
        let expected = [
            Sysctl::Exactly("net.netfilter.nf_conntrack_tcp_timeout_close_wait", 3600),
            Sysctl::Exactly("net.netfilter.nf_conntrack_tcp_be_liberal", 1),
            Sysctl::Exactly("net.netfilter.nf_conntrack_udp_timeout_stream", 180),
        ];
        assert_eq!(parse(flags).sysctls(2), expected);
    }
}
