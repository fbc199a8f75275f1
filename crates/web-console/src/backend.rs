//! The server's interface to the cluster.

use api::Status;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A streamed HTTP body.
pub type Body = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// Access to a cluster with the user's credentials. Only authenticated requests reach it.
pub trait Backend {
    /// A request that is computed on the client's side, such as a diagnosis.
    type Operation: DeserializeOwned;

    /// Proxies a request, or a connection upgrade, to a path and query of the API server.
    fn forward(
        &self,
        path: &str,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, Status>>;

    /// Runs an operation.
    fn call(&self, operation: Self::Operation) -> impl Future<Output = Result<Value, Status>>;
}
