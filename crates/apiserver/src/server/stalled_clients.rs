//! Gives each response its limits for a client that stops reading. The `daemon` crate enforces them.

use std::sync::Arc;
use std::time::Duration;

use daemon::server::{Peer, Service, StallBudget, StallPolicy};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;

use super::rest::{RequestPath, parse_path};
use crate::backend::EtcdServices;
use crate::memory;
use crate::request::body::{HttpResponse, WatchTimeout};

/// Request timeouts that logs, exec, attach, port-forward and proxies get: a person may pause them.
const SESSION_TIMEOUTS: u32 = 5;
/// The receive window of a stream from a kubelet.
const SESSION_BUFFER: usize = 2 << 20;
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A service whose responses have a [`StallPolicy`].
pub(super) struct StallLimits<S> {
    service: Arc<S>,
    budget: Arc<StallBudget>,
    timeout: Duration,
}

impl<S> StallLimits<S> {
    pub(super) fn new(service: Arc<S>, request_timeout: Duration) -> Arc<Self> {
        let budget = StallBudget::new(memory::buffer_budget());
        Arc::new(Self { service, budget, timeout: request_timeout.max(SHORTEST_TIMEOUT) })
    }

    fn policy(&self, path: &str, response: &Response<HttpResponse>) -> Option<StallPolicy> {
        // Raft and backups: only members and administrators get more than a refusal.
        if path.starts_with("/corten.raft.") || EtcdServices::is_administration(path) {
            return None;
        }
        let budget = Arc::clone(&self.budget);
        let is_relayed = response.status() == StatusCode::SWITCHING_PROTOCOLS || is_session(path);
        let timeout = match response.extensions().get::<WatchTimeout>() {
            Some(watch) => watch.0.min(self.timeout),
            None if is_relayed => self.timeout.saturating_mul(SESSION_TIMEOUTS),
            None => self.timeout,
        };
        Some(StallPolicy { budget, timeout, source_buffer: if is_relayed { SESSION_BUFFER } else { 0 } })
    }
}

impl<S: Service<Body = HttpResponse>> Service for StallLimits<S> {
    type Body = HttpResponse;

    async fn answer(self: Arc<Self>, request: Request<Incoming>, peer: Arc<Peer>) -> Response<HttpResponse> {
        let uri = request.uri().clone();
        let mut response = Arc::clone(&self.service).answer(request, peer).await;
        if let Some(policy) = self.policy(uri.path(), &response) {
            response.extensions_mut().insert(policy);
        }
        response
    }
}

/// Whether the response is relayed from a kubelet or a Pod.
fn is_session(path: &str) -> bool {
    let is_relayed = || match parse_path(path) {
        RequestPath::Object { target, .. } => matches!(target.subresource.as_str(), "log" | "proxy"),
        RequestPath::Plain => false,
    };
    path.starts_with("/corten.node.") || ((path.contains("/log") || path.contains("/proxy")) && is_relayed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::body::full;

    #[test]
    fn timeouts_depend_on_the_kind_of_response() {
        let limits = StallLimits::new(Arc::new(()), Duration::from_secs(60));
        for (path, code, watch, expected) in [
            ("/api/v1/namespaces/logs/pods", 200_u16, None, Some(60)),
            ("/api/v1/pods", 200, Some(10), Some(10)),
            ("/api/v1/pods", 200, Some(1800), Some(60)),
            ("/api/v1/pods", 101, Some(1800), Some(60)),
            ("/api/v1/namespaces/n/pods/p/log", 200, None, Some(300)),
            ("/api/v1/namespaces/n/services/s/proxy/a/b", 200, None, Some(300)),
            ("/api/v1/namespaces/n/pods/p/exec", 101, None, Some(300)),
            ("/corten.node.v1.Node/Exec", 200, None, Some(300)),
            ("/etcdserverpb.Maintenance/Snapshot", 200, None, None),
        ] {
            let mut response = Response::builder().status(code).body(full("")).unwrap();
            if let Some(seconds) = watch {
                response.extensions_mut().insert(WatchTimeout(Duration::from_secs(seconds)));
            }
            let timeout = limits.policy(path, &response).map(|policy| policy.timeout.as_secs());
            assert_eq!(timeout, expected, "{path}");
        }
    }
}
