//! The options of the write being served, which admission policies and webhooks see as `request.options`.

use std::cell::RefCell;

use serde_json::{Map, Value};

tokio::task_local! {
    static OPTIONS: RefCell<Map<String, Value>>;
}

/// Serves one request.
pub(crate) fn scope<F: Future>(request: F) -> impl Future<Output = F::Output> {
    OPTIONS.scope(RefCell::default(), request)
}

/// Records an option that the client gave.
pub(crate) fn set(name: &str, value: impl Into<Value>) {
    // The server's own writes have no options.
    let _ = OPTIONS.try_with(|options| options.borrow_mut().insert(name.to_owned(), value.into()));
}

/// The recorded options, as an object of a kind such as `CreateOptions`.
pub(crate) fn to_json(kind: &str, is_dry_run: bool) -> Value {
    let mut options = Value::Object(OPTIONS.try_with(|options| options.borrow().clone()).unwrap_or_default());
    options["kind"] = kind.into();
    options["apiVersion"] = "meta.k8s.io/v1".into();
    if is_dry_run {
        options["dryRun"] = vec!["All"].into();
    }
    options
}
