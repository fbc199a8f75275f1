//! The request context: everything that the stages of one request share.
//!
//! The router creates it. Released signatures have no parameter for it, so the request's task carries it
//! from there (docs/decisions/0057). A spawned task has none, and neither have the server's own writes.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::RequestAttributes;
use super::sample::Sample;
use super::user::{RequestClient, User};

tokio::task_local! {
    static CURRENT: Arc<RequestContext>;
}

/// The state of one request.
#[derive(Default)]
pub(crate) struct RequestContext {
    /// The user after impersonation, and the client that acts as that user.
    pub(super) client: Mutex<Option<(Arc<User>, RequestClient)>>,
    /// The options of a write, as the client gave them.
    pub(super) options: Mutex<Map<String, Value>>,
    /// Warnings that do not travel with the result of a write.
    pub(super) warnings: Mutex<Vec<String>>,
    /// When the request times out, if it does.
    pub(crate) deadline: OnceLock<tokio::time::Instant>,
    /// What the request was authorized to do, and as whom.
    pub(crate) allowed: Mutex<Option<(Arc<User>, RequestAttributes)>>,
    /// The audit record, if there is an audit log. Its type is private to the audit filter.
    pub(crate) audit: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// The measurements for the request metrics.
    pub(crate) sample: Mutex<Sample>,
}

impl RequestContext {
    /// Runs `request` in this context.
    pub(crate) fn scope<F: Future>(self: Arc<Self>, request: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, request)
    }

    /// Calls `action` with the context of the request being served, if there is one.
    pub(crate) fn with<T>(action: impl FnOnce(&Self) -> T) -> Option<T> {
        CURRENT.try_with(|context| action(context)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{blocking, options};

    fn field_manager() -> Value {
        options::to_json("CreateOptions", false)["fieldManager"].clone()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_work_keeps_the_context_and_a_spawned_task_has_none() {
        let request = async {
            options::set("fieldManager", "helm");
            assert_eq!(blocking::run(Box::pin(async { field_manager() })).await, "helm");
            let spawned = daemon::tasks::spawn("other", async { field_manager() });
            assert!(spawned.await.expect("no panic").is_null());
        };
        Arc::new(RequestContext::default()).scope(request).await;
        assert!(field_manager().is_null());
    }
}
