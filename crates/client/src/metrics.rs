//! A hook for request metrics, which keeps this crate free of a metrics library.

use std::sync::OnceLock;
use std::time::Duration;

use api::Status;
use tokio::time::Instant;

/// Gets the server, the equivalent HTTP method and status code, and the latency.
type Observer = fn(&str, &str, u16, Duration);

static OBSERVER: OnceLock<Observer> = OnceLock::new();

/// Reports the requests of all clients in this process to `observer`. Only the first call counts.
pub fn observe_requests(observer: Observer) {
    OBSERVER.get_or_init(|| observer);
}

pub(crate) async fn observed<T>(
    host: &str,
    method: &str,
    call: impl Future<Output = tonic::Result<tonic::Response<T>>>,
) -> Result<T, Status> {
    let started = Instant::now();
    let result =
        call.await.map(tonic::Response::into_inner).map_err(|status| crate::status::of_grpc(&status));
    if let Some(observer) = OBSERVER.get() {
        let success = if method == "POST" { 201 } else { 200 };
        observer(
            host,
            method,
            result.as_ref().map_or_else(|status| status.code, |_| success),
            started.elapsed(),
        );
    }
    result
}
