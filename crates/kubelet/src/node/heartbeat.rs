//! The intervals of the Node's Lease and status.

use std::time::Duration;

use crate::command_line::Tuning;

#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat {
    /// How often the status is computed.
    pub(super) update: Duration,
    /// How often an unchanged status is written.
    report: Duration,
    pub(super) lease_seconds: i32,
}

impl Heartbeat {
    pub(super) fn of(tuning: &Tuning) -> Self {
        Self {
            update: tuning.node_status_update_frequency,
            report: tuning.node_status_report_frequency,
            lease_seconds: tuning.node_lease_duration_seconds,
        }
    }

    pub(super) fn lease_renewal(self) -> Duration {
        Duration::from_secs(self.lease_seconds.unsigned_abs().into()) / 4
    }

    /// Rounds to the nearest update. A write ends after its update began, so with equal intervals an exact
    /// comparison would skip every second one.
    pub(super) fn is_report_due(self, since_last: Duration) -> bool {
        since_last + self.update / 2 >= self.report
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn intervals_follow_the_flags() {
        let heartbeat = Heartbeat::of(&Tuning::parse_from([
            "kubelet",
            "--node-status-update-frequency=4s",
            "--node-status-report-frequency=8s",
            "--node-lease-duration-seconds=10",
        ]));
        assert_eq!(heartbeat.lease_renewal(), Duration::from_millis(2500));
        let is_due = |millis| heartbeat.is_report_due(Duration::from_millis(millis));
        assert_eq!((is_due(3990), is_due(7990)), (false, true));
    }
}
