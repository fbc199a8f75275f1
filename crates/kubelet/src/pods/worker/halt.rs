//! Waiting reasons of containers that cannot start yet.

use std::time::Duration;

use crate::pods::status::Waiting;

/// Why a container was not started.
pub(super) enum Halt {
    /// It waits for something; look again after this time.
    Waits(Waiting, Duration),
    /// Something else is to be done first: the pod is to go down.
    Down,
}

pub(super) fn waits(reason: &str, message: String, time: Duration) -> Halt {
    Halt::Waits(Waiting { reason: reason.to_owned(), message }, time)
}
