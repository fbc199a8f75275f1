//! Health checks under upstream's names, which probes and monitoring refer to.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use daemon::{Shell, tasks};
use parking_lot::Mutex;
use tokio::time::Instant;

const LOG_PERIOD: Duration = Duration::from_secs(60);
/// Logging counts as blocked when a flush takes longer.
const LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// The steps of startup, by the names of upstream's post-start hooks for the same work. Upstream
/// runs them while it serves; here they have run before the first request is answered.
const STARTUP_STEPS: [&str; 18] = [
    // The watch cache, which stands in for every informer.
    "poststarthook/storage-readiness",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-kube-aggregator-informers",
    // The admission chain.
    "poststarthook/start-apiserver-admission-initializer",
    // `extensions::crd`.
    "poststarthook/crd-informer-synced",
    "poststarthook/start-apiextensions-controllers",
    // `bootstrap`.
    "poststarthook/bootstrap-controller",
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/rbac/bootstrap-roles",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/start-cluster-authentication-info-controller",
    // `registry::service_allocator`.
    "poststarthook/start-service-ip-repair-controllers",
    // `extensions::aggregation`.
    "poststarthook/apiservice-registration-controller",
    "poststarthook/apiservice-status-local-available-controller",
    "poststarthook/apiservice-status-remote-available-controller",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/kube-apiserver-autoregistration",
];

/// Registers the checks. Call it when every step of startup has run.
pub(crate) fn register(shell: &Shell) {
    for name in STARTUP_STEPS.into_iter().chain(["autoregister-completion"]) {
        shell.health.live(name, || Ok(()));
    }
    shell.health.ready("informer-sync", || Ok(()));
    register_log(shell);
}

/// Fails while a write to standard error is stuck, as on a pipe that nobody reads.
fn register_log(shell: &Shell) {
    let flushing_since: Arc<Mutex<Option<Instant>>> = Arc::default();
    let since = Arc::clone(&flushing_since);
    shell.health.live("log", move || {
        let is_blocked = since.lock().is_some_and(|since| since.elapsed() > LOG_TIMEOUT);
        if is_blocked { Err("logging is blocked".to_owned()) } else { Ok(()) }
    });
    let shutdown = shell.shutdown.clone();
    tasks::spawn("log-health", async move {
        loop {
            tokio::select! {
                () = shutdown.begun() => return,
                () = tokio::time::sleep(LOG_PERIOD) => {}
            }
            *flushing_since.lock() = Some(Instant::now());
            // It waits for the lock that a stuck writer holds. Only the wait matters, not the result.
            drop(tokio::task::spawn_blocking(|| std::io::stderr().flush()).await);
            *flushing_since.lock() = None;
        }
    });
}
