//! The whole command line: [`Flags`], whose fields are fixed since its release, and the newer flags.

use std::time::Duration;

use api::duration::parse_flag as duration;
use clap::Parser;

use crate::flags::Flags;

const ABOUT: &str = "The node agent: runs the Pods that are assigned to this node, through containerd";

/// The command line of the kubelet.
#[derive(Clone, Debug, Parser)]
#[command(about = ABOUT, name = "kubelet", version)]
pub struct CommandLine {
    /// The main flags.
    #[command(flatten)]
    pub flags: Flags,
    #[command(flatten)]
    pub(crate) tuning: Tuning,
}

#[derive(Clone, Debug, Parser)]
pub(crate) struct Tuning {
    /// Save Pods with their ConfigMaps, Secrets and tokens in --root-dir, and run them if the API server
    /// is unreachable at start. Turning it off deletes the checkpoint.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", help_heading = "Node")]
    pub(crate) offline_boot: bool,
    /// Interval at which the Node's status is computed, and written if it has changed.
    #[arg(long, default_value = "10s", value_parser = positive_duration)]
    #[arg(value_name = "DURATION", help_heading = "Node")]
    pub(crate) node_status_update_frequency: Duration,
    /// Interval at which an unchanged Node status is written.
    #[arg(long, default_value = "5m", value_parser = positive_duration)]
    #[arg(value_name = "DURATION", help_heading = "Node")]
    pub(crate) node_status_report_frequency: Duration,
    /// Duration of the Node's heartbeat Lease, which is renewed four times as often.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(i32).range(1..))]
    #[arg(value_name = "SECONDS", help_heading = "Node")]
    pub(crate) node_lease_duration_seconds: i32,
    /// Enforce CPU limits with a CFS quota.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", help_heading = "CPU, memory and topology managers")]
    pub(crate) cpu_cfs_quota: bool,
    /// Period of the CFS quota, from 1ms to 1s.
    #[arg(long, default_value = "100ms", value_parser = cfs_period)]
    #[arg(value_name = "DURATION", help_heading = "CPU, memory and topology managers")]
    pub(crate) cpu_cfs_quota_period: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self::parse_from(["kubelet"])
    }
}

fn positive_duration(text: &str) -> Result<Duration, String> {
    duration(text).and_then(|value| (!value.is_zero()).then_some(value).ok_or("must be above 0s".to_owned()))
}

fn cfs_period(text: &str) -> Result<Duration, String> {
    let range = Duration::from_millis(1)..=Duration::from_secs(1);
    duration(text).and_then(|period| {
        range.contains(&period).then_some(period).ok_or("must be from 1ms to 1s".to_owned())
    })
}

impl From<Flags> for CommandLine {
    fn from(flags: Flags) -> Self {
        Self { flags, tuning: Tuning::default() }
    }
}

impl CommandLine {
    /// [`Flags::configuration`], with the newer flags.
    pub(crate) fn configuration(&self) -> serde_json::Value {
        let (mut configuration, tuning) = (self.flags.configuration(), &self.tuning);
        configuration["cpuCFSQuota"] = tuning.cpu_cfs_quota.into();
        configuration["nodeLeaseDurationSeconds"] = tuning.node_lease_duration_seconds.into();
        for (field, value) in [
            ("cpuCFSQuotaPeriod", tuning.cpu_cfs_quota_period),
            ("nodeStatusUpdateFrequency", tuning.node_status_update_frequency),
            ("nodeStatusReportFrequency", tuning.node_status_report_frequency),
        ] {
            configuration[field] = container_runtime::time::go_duration(value).into();
        }
        configuration
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tuning_is_checked_and_shown() {
        let parse = |flags: &str| {
            CommandLine::try_parse_from(
                ["kubelet", "--pod-manifest-path=/m"].into_iter().chain(flags.split(' ')),
            )
        };
        let shown =
            parse("--cpu-cfs-quota=false --cpu-cfs-quota-period=10ms").expect("valid").configuration();
        assert_eq!(shown["cpuCFSQuota"], false);
        assert_eq!(shown["cpuCFSQuotaPeriod"], "10ms");
        assert_eq!(shown["nodeStatusReportFrequency"], "5m0s");
        for flag in [
            "--cpu-cfs-quota-period=2s",
            "--node-status-update-frequency=0s",
            "--node-lease-duration-seconds=0",
        ] {
            assert!(parse(flag).is_err(), "{flag}");
        }
    }
}
