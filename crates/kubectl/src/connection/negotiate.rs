//! Chooses between gRPC and REST.

use std::sync::Arc;

use http::{Method, Request, Version};
use http_body_util::BodyExt as _;

use super::grpc::Grpc;
use super::pool::body;
use super::request_log;
use super::rest::{Rest, decode, request};
use super::transport::Transport;
use crate::error::Error;

/// gRPC if the server is Corten and everything in between carries it, otherwise REST.
pub(crate) async fn transport(rest: &Rest) -> Result<Arc<dyn Transport>, Error> {
    let uses_grpc = match std::env::var("KUBECTL_TRANSPORT").unwrap_or_default().as_str() {
        "grpc" => true,
        "rest" => false,
        // Users who log headers want to see the REST exchange.
        "" | "auto" => rest.http.log.verbosity < request_log::HEADERS && supports_grpc(rest).await?,
        other => {
            return Err(Error::message(format!(
                "invalid KUBECTL_TRANSPORT {other:?}: must be auto, grpc or rest"
            )));
        }
    };
    Ok(if uses_grpc { Arc::new(Grpc(Arc::clone(&rest.http))) } else { Arc::new(rest.clone()) })
}

async fn supports_grpc(rest: &Rest) -> Result<bool, Error> {
    if !rest.http.prefix.is_empty() || rest.http.origin.starts_with("http:") {
        return Ok(false);
    }
    // Other servers see only this ordinary request, and no gRPC call in their audit logs.
    let response = match rest.send("/version", request(Method::GET, "application/json")).await {
        Ok(response) if response.version() == Version::HTTP_2 => response,
        Err(error) if !matches!(error, Error::Server { .. }) || error.is(api::Reason::Unauthorized) => {
            return Err(error);
        }
        _ => return Ok(false),
    };
    let version = decode(response).await.unwrap_or_default();
    let is_corten = version["gitVersion"].as_str().is_some_and(|version| version.contains("+corten"));
    Ok(is_corten && probe(rest).await.is_some())
}

/// Makes an empty call. A proxy that forwards over HTTP/1.1 rejects it or loses its trailers.
async fn probe(rest: &Rest) -> Option<()> {
    let call = Request::post("/").header("content-type", "application/grpc").header("te", "trailers");
    let response =
        rest.http.send("/corten.objects.v1.Objects/Version", call.body(body(vec![0; 5])).ok()?).await.ok()?;
    (response.into_body().collect().await.ok()?.trailers()?.get("grpc-status")? == "0").then_some(())
}
