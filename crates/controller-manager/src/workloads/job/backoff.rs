//! How long a job waits after failures before it starts a pod again.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::informers::trimmed_pod::Pod;
use crate::objects::pods;

/// The delay after the first failure, doubled by each further one.
const FIRST: f64 = 10.0;
const LONGEST: f64 = 600.0;

/// What is left of the delay after a number of failures; `None`: nothing.
pub(super) fn left(failures: usize, last: Timestamp, now: Timestamp) -> Option<Duration> {
    let doublings = i32::try_from(failures.checked_sub(1)?).unwrap_or(i32::MAX).min(16);
    let delay = (FIRST * 2_f64.powi(doublings)).min(LONGEST);
    let left = delay - now.duration_since(last).as_secs_f64();
    (left > 0.0).then(|| Duration::from_secs_f64(left))
}

/// How long to wait after the failures since the last success. Pods that are deleted do not count:
/// most of them had to go because they were too many, or because the job was suspended.
pub(super) fn of_job(all: &[Arc<Pod>], now: Timestamp) -> Option<Duration> {
    let success = all.iter().filter(|pod| pods::phase(pod) == "Succeeded").map(|pod| pods::ended(pod)).max();
    let failed = all.iter().filter(|pod| pods::phase(pod) == "Failed" && !pods::is_being_deleted(pod));
    let ends = failed.map(|pod| pods::ended(pod));
    let failures: Vec<Timestamp> = ends.filter(|at| success.is_none_or(|success| *at > success)).collect();
    left(failures.len(), *failures.iter().max()?, now)
}
