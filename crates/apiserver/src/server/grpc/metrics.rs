//! The standard gRPC server metrics, for the Objects service.

use daemon::metrics::{Counters, Histograms};
use http::{HeaderMap, Response, Uri};
use http_body_util::BodyExt as _;
use tokio::time::Instant;
use tonic::Code;
use tonic::body::Body;

const LABELS: [&str; 3] = ["grpc_service", "grpc_method", "grpc_type"];
static STARTED: Counters<3> =
    Counters::new("grpc_server_started", "gRPC calls whose response has begun", LABELS);
static DURATION: Histograms<3> =
    Histograms::seconds("grpc_server_handling_seconds", "Duration of gRPC calls", LABELS);
static HANDLED: Counters<4> = Counters::new(
    "grpc_server_handled",
    "Completed gRPC calls",
    ["grpc_service", "grpc_method", "grpc_type", "grpc_code"],
);

/// Recorded when its response body is dropped.
struct Call {
    uri: Uri,
    started: Instant,
    code: Option<Code>,
}

pub(crate) fn measure(uri: Uri, started: Instant, response: Response<Body>) -> Response<Body> {
    let code = code_of(response.headers());
    // An unknown method must not become a label.
    if code == Some(Code::Unimplemented) {
        return response;
    }
    let mut call = Call { uri, started, code };
    STARTED.with(call.labels()).inc();
    if code.is_some() {
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            call.observe(frame.trailers_ref());
            frame
        }))
    })
}

fn code_of(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

impl Call {
    fn observe(&mut self, trailers: Option<&HeaderMap>) {
        self.code = trailers.and_then(code_of);
    }

    fn labels(&self) -> [&str; 3] {
        let (service, method) = self.uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();
        [service, method, if matches!(method, "List" | "Watch") { "server_stream" } else { "unary" }]
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let code = match self.code {
            Some(Code::Ok) => "OK",
            None | Some(Code::Cancelled) => "Canceled",
            Some(other) => &format!("{other:?}"),
        };
        let labels @ [service, method, call_type] = self.labels();
        HANDLED.with([service, method, call_type, code]).inc();
        DURATION.with(labels).observe(self.started.elapsed().as_secs_f64());
    }
}
