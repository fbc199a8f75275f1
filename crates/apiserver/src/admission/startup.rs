//! The writes without which the API server does not start bypass webhooks and admission policies.
//!
//! A webhook's Pods may need this very server in order to run, and only a running server can delete a
//! webhook or a policy that refuses everything.

tokio::task_local! {
    static IS_STARTING: ();
}

/// Runs `writes` with the built-in plugins only. Tasks that it spawns are admitted as usual.
pub(crate) fn with_built_in_plugins_only<F: Future>(writes: F) -> impl Future<Output = F::Output> {
    IS_STARTING.scope((), writes)
}

pub(super) fn is_starting() -> bool {
    IS_STARTING.try_with(|_| ()).is_ok()
}
