//! Errors of the Pod worker, and the backoff with which they are retried.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use container_runtime::containerd::RuntimeError;
use daemon::panics::Panicked;

use crate::cluster::ClusterError;
use crate::pods::status::Waiting;
use crate::resource_managers::devices::DeviceError;
use crate::volumes::VolumeError;

const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(20);

/// A failed step of one of the worker's loops.
#[derive(Debug, thiserror::Error)]
pub(super) enum SyncError {
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error("update the Pod's cgroup")]
    Cgroup(#[source] io::Error),
    #[error("unprepare ResourceClaims: {0}")]
    ResourceClaims(String),
    #[error("remove {}", path.display())]
    Logs { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

/// A container could not be started.
pub(super) struct StartFailure {
    /// The container's state until the next attempt.
    pub(super) waiting: Waiting,
    pub(super) retry_after: Duration,
}

impl StartFailure {
    pub(super) fn new(reason: &str, message: String, retry_after: Duration) -> Self {
        Self { waiting: Waiting { reason: reason.to_owned(), message }, retry_after }
    }
}

/// Exponential backoff.
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) const fn new() -> Self {
        Self(INITIAL_BACKOFF)
    }

    pub(super) fn next_delay(&mut self) -> Duration {
        let doubled = (self.0 * 2).min(MAX_BACKOFF);
        std::mem::replace(&mut self.0, doubled)
    }
}
