//! systemd integration: readiness and watchdog notifications (`sd_notify`), and socket activation.

use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};
use std::time::Duration;

use sd_notify::NotifyState;

use crate::{Health, Shutdown};

/// `StatusText` of a unit whose daemon is not ready yet, even if the unit is active.
pub const STATUS_STARTING: &str = "not ready yet";
/// Longest time for which a daemon keeps its start job, and with it the boot, pending.
const START_JOB_LIMIT: Duration = Duration::from_secs(30);

/// Tells the service manager that the daemon is ready; does nothing without one.
pub fn notify_ready() {
    notify(&[NotifyState::Ready, NotifyState::Status("ready")]);
}

/// Reports [`STATUS_STARTING`] at once. The returned future completes the start job of a daemon that is
/// still waiting, for an API server or a quorum, so that booting never depends on another host.
pub(crate) fn limit_start_job() -> impl Future<Output = ()> {
    notify(&[NotifyState::Status(STATUS_STARTING)]);
    async {
        tokio::time::sleep(START_JOB_LIMIT).await;
        notify(&[NotifyState::Ready]);
    }
}

/// Tells the service manager that the daemon is stopping.
pub fn notify_stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Gives the daemon its usual time to stop (`TimeoutStopSec=`) after a delay.
pub(crate) fn extend_stop_timeout(delay: Duration) {
    const STOP_TIMEOUT: Duration = Duration::from_secs(60);
    let microseconds = u32::try_from(delay.saturating_add(STOP_TIMEOUT).as_micros()).unwrap_or(u32::MAX);
    notify(&[NotifyState::ExtendTimeoutUsec(microseconds)]);
}

/// The silence after which the service manager takes the daemon for dead (`WatchdogSec=`).
#[must_use]
pub fn longest_silence() -> Option<Duration> {
    sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero())
}

/// Tells the service manager that the daemon works, often enough, while it does.
pub async fn keep_telling(silence: Duration, health: Health, shutdown: Shutdown) {
    tell_while_alive(silence, &health, &shutdown, || notify(&[NotifyState::Watchdog])).await;
}

async fn tell_while_alive(silence: Duration, health: &Health, shutdown: &Shutdown, tell: impl Fn()) {
    let mut ticks = tokio::time::interval(silence / 4);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shutdown.begun() => return,
            _ = ticks.tick() => {}
        }
        let report = health.report("livez", &[]);
        if report.ok {
            tell();
        } else {
            tracing::warn!(
                checks = report.lines.join("; "),
                "liveness check failed; not resetting the systemd watchdog"
            );
        }
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, ?states, "cannot notify systemd");
    }
}

/// The sockets passed by the service manager (`LISTEN_FDS`), in order.
///
/// Call it once, before other code opens descriptors.
#[must_use]
pub fn listen_sockets() -> Vec<OwnedFd> {
    const FIRST: RawFd = 3;
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u32>().ok());
    if number("LISTEN_PID").is_some_and(|pid| pid != std::process::id()) {
        return Vec::new();
    }
    let count = number("LISTEN_FDS").and_then(|count| RawFd::try_from(count).ok()).unwrap_or(0);
    (FIRST..FIRST + count).map(adopt).collect()
}

#[expect(unsafe_code, reason = "the service manager's protocol hands descriptors over by number")]
fn adopt(fd: RawFd) -> OwnedFd {
    // SAFETY: LISTEN_FDS says that these descriptors are open and ours, and the
    // caller takes them once.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_daemon_that_hangs_is_silent() {
        let (health, shutdown) = (Health::default(), Shutdown::new());
        let asked = Arc::new(AtomicU32::new(0));
        let (count, end) = (Arc::clone(&asked), shutdown.clone());
        // It works for three looks, and hangs for the next three.
        health.live("works", move || match count.fetch_add(1, Ordering::Relaxed) {
            0..3 => Ok(()),
            3..5 => Err("hangs".to_owned()),
            _ => {
                end.begin();
                Err("hangs".to_owned())
            }
        });
        let told = AtomicU32::new(0);
        let tell = || _ = told.fetch_add(1, Ordering::Relaxed);
        tell_while_alive(Duration::from_millis(4), &health, &shutdown, tell).await;
        assert!(asked.load(Ordering::Relaxed) >= 6);
        assert_eq!(told.load(Ordering::Relaxed), 3, "no word of a daemon that hangs");
    }
}
