//! Panic containment.
//!
//! A panic inside [`contain`] or [`contain_future`] fails that unit of work (a request, a reconcile
//! key, a pod worker), is logged, and is counted in `contained_panics_total`. Any other panic aborts
//! the daemon, so that systemd restarts it: a daemon that has lost its Raft thread or an informer
//! must not keep running. Tasks and threads started by a contained unit are not contained.

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

static BY_UNIT: LazyLock<Family<[(&str, &str); 1], Counter>> = LazyLock::new(Family::default);
static TOTAL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// A contained panic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{unit} panicked: {message}")]
pub struct Panicked {
    /// The kind of work that failed.
    pub unit: &'static str,
    /// The panic message.
    pub message: String,
}

/// Runs `work` and turns its panic into an error. The caller discards any state that `work` may
/// have left half changed.
///
/// ```
/// let outcome = daemon::panics::contain("example", || "x".parse::<u8>().expect("a number"));
/// assert!(outcome.is_err());
/// ```
///
/// # Errors
/// `work` panicked.
pub fn contain<T>(unit: &'static str, work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let outer = IS_CONTAINED.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(outer);
    outcome.map_err(|payload| record(unit, &*payload))
}

/// [`contain`] for every poll of a future.
///
/// # Errors
/// `future` panicked.
pub fn contain_future<F: Future>(
    unit: &'static str,
    future: F,
) -> impl Future<Output = Result<F::Output, Panicked>> {
    // An `async fn` would hold the future twice: as its argument, and pinned.
    let mut future: Pin<Box<F>> = Box::pin(future);
    std::future::poll_fn(move |context| match contain(unit, || future.as_mut().poll(context)) {
        Ok(polled) => polled.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    })
}

/// The number of panics contained in this process so far.
#[must_use]
pub fn contained() -> u64 {
    TOTAL.load(Ordering::Relaxed)
}

/// Makes every panic outside a contained unit abort the process. [`crate::run`] calls it.
pub fn abort_unless_contained() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        if !IS_CONTAINED.get() {
            std::process::abort();
        }
    }));
}

pub(crate) fn register(registry: &mut Registry) {
    registry.register("contained_panics", "Panics that failed one unit of work", BY_UNIT.clone());
}

fn record(unit: &'static str, payload: &(dyn Any + Send)) -> Panicked {
    let literal = payload.downcast_ref::<&str>().copied();
    let message =
        literal.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    TOTAL.fetch_add(1, Ordering::Relaxed);
    BY_UNIT.get_or_create(&[("unit", unit)]).inc();
    tracing::error!(unit, panic = message, "recovered from a panic");
    Panicked { unit, message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    #[tokio::test]
    async fn a_panic_after_an_await_is_returned_and_counted() {
        let failing = async {
            tokio::task::yield_now().await;
            panic!("key {}", 7)
        };
        let outcome: Result<(), _> = contain_future("test", failing).await;
        assert_eq!(outcome, Err(Panicked { unit: "test", message: "key 7".to_owned() }));
        assert_eq!(contain_future("test", async { 1 }).await, Ok(1));
        assert!(crate::Health::default().metrics_text().contains("contained_panics_total{unit=\"test\"} 1"));
    }

    #[test]
    fn only_an_uncontained_panic_aborts_the_process() {
        const CHILD: &str = "CORTEN_TEST_PANIC_CHILD";
        if std::env::var_os(CHILD).is_some() {
            abort_unless_contained();
            assert!(contain("test", || panic!("in a request")).is_err());
            assert!(std::thread::spawn(|| panic!("in the store")).join().is_err());
            return;
        }
        let directory = tempfile::tempdir().expect("a directory for the core dump");
        let output = Command::new(std::env::current_exe().expect("the test program"))
            .args(["only_an_uncontained_panic", "--nocapture"])
            .env(CHILD, "1")
            .current_dir(&directory)
            .output()
            .expect("the test program runs");
        assert_eq!(output.status.signal(), Some(nix::libc::SIGABRT));
        assert!(String::from_utf8_lossy(&output.stderr).contains("in the store"));
    }
}
