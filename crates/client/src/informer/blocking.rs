//! Keeps an informer's long synchronous passes off the runtime's workers.
//!
//! Passing half a million objects to the subscribers takes longer than a leader's renew deadline.
//! A worker that runs such a pass, or waits for its lock, would hold up the Lease renewal.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Passes over fewer objects are not worth another thread.
const LONG_PASS: usize = 1000;
/// Longer than the subscribers take for one event.
const LONG_WAIT: Duration = Duration::from_millis(20);

/// Runs a pass over `objects` objects.
pub fn long_pass<T>(objects: usize, pass: impl FnOnce() -> T) -> T {
    if objects < LONG_PASS { pass() } else { off_worker(pass) }
}

/// Takes a lock that a pass may hold.
pub fn lock_after_pass<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.try_lock_for(LONG_WAIT).unwrap_or_else(|| off_worker(|| mutex.lock()))
}

fn off_worker<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
