//! The HTTPS server: routes a request to gRPC or REST by its content type.

pub mod grpc;
mod list_pacing;
pub(crate) mod listeners;
pub(crate) mod oidc_discovery;
pub(crate) mod openapi;
pub mod rest;
mod stalled_clients;
pub(crate) mod startup_listener;

use std::sync::Arc;

use api::Status;
use client::to_grpc;
use daemon::panics::contain_future;
use daemon::server::{Peer, Service};
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tower_service::Service as _;

use crate::backend::{EtcdServices, MEMBERS};
use crate::filters::audit;
use crate::filters::authn::{User, is_certified_for};
use crate::filters::authz;
use crate::filters::chain::RequestOrigin;
use crate::filters::flow_control::Reading;
use crate::filters::timeout::late;
use crate::options::ServerOptions;
use crate::request::RequestAttributes;
use crate::request::body::{HttpResponse, MAX_BODY};
use crate::request::context::RequestContext;
use crate::server::grpc::{Services, admit};
use crate::server::rest::{Rest, failure};
use crate::service::ApiService;

/// gRPC's code for it, as it travels.
const OUT_OF_RANGE: &[u8] = b"11";

/// Both fronts.
pub struct Router {
    api_service: Arc<ApiService>,
    rest: Arc<Rest>,
    services: Services,
    goaway_chance: f64,
    /// The value of `Strict-Transport-Security`.
    hsts: Option<HeaderValue>,
}

impl Router {
    /// Fronts before one gate.
    #[must_use]
    pub const fn new(api_service: Arc<ApiService>, rest: Arc<Rest>, services: Services) -> Self {
        Self { api_service, rest, services, goaway_chance: 0.0, hsts: None }
    }

    pub(crate) fn with_options(self, options: &ServerOptions) -> Self {
        let directives = options.strict_transport_security_directives.join("; ");
        let hsts = HeaderValue::from_str(&directives).ok().filter(|value| !value.is_empty());
        Self { goaway_chance: options.goaway_chance, hsts, ..self }
    }

    pub(crate) fn is_revoked(&self, peer: &Peer) -> bool {
        self.api_service.authenticator().is_revoked(peer)
    }

    async fn grpc(&self, mut request: Request<Incoming>, peer: &Peer) -> Response<HttpResponse> {
        let authenticator = self.api_service.authenticator();
        let found = authenticator.authenticate(peer, request.headers_mut()).await;
        let path = request.uri().path();
        let user = match found.and_then(|user| authenticator.admit(&user, path).map(|()| user)) {
            Ok(user) => user,
            Err(status) => {
                // What it asks is in its body, which nobody reads for a stranger.
                let path = path.to_owned();
                let ask = RequestAttributes { verb: "post".to_owned(), path, ..RequestAttributes::default() };
                audit::unauthenticated(&ask, request.headers().contains_key(header::AUTHORIZATION));
                return refused(&status);
            }
        };
        if EtcdServices::is_administration(path) {
            let answered =
                Box::pin(self.administration(&user, peer, request.map(tonic::body::Body::new))).await;
            return answered.unwrap_or_else(|status| refused(&status));
        }
        let method = request.uri().clone();
        let sender = match RequestOrigin::new(Arc::clone(&user), request.headers_mut()) {
            Ok(sender) => sender,
            Err(status) => return refused(&status),
        };
        if request.uri().path().starts_with("/corten.history.") {
            let attributes = RequestAttributes::non_resource("get", request.uri().path());
            audit::record_as(|| vec![RequestAttributes::non_resource("get", change_history::REVISION_PATH)]);
            if let Err(status) = admit(&self.api_service, &sender, &attributes, Reading::default()).await {
                return status.into_http::<tonic::body::Body>().map(boxed);
            }
        }
        request.extensions_mut().insert(sender);
        let request = request.map(tonic::body::Body::new);
        // The generated services never fail: errors are answers.
        let answered = if request.uri().path().starts_with("/corten.node.") {
            self.services.node.clone().call(request).await
        } else if request.uri().path().starts_with("/corten.history.") {
            self.services.history.clone().call(request).await
        } else if request.uri().path().starts_with("/corten.verdicts.") {
            self.services.verdicts.clone().call(request).await
        } else {
            let (uri, started) = (request.uri().clone(), tokio::time::Instant::now());
            let limit = self.api_service.filters().deadline.longest();
            let answering = tokio::time::timeout(limit, self.services.objects.clone().call(request));
            let Ok(answered) = answering.await else { return refused(&late()) };
            answered
                .map(grpc::watch_body::install)
                .map(|response| grpc::metrics::measure(uri, started, response))
        };
        if answered.as_ref().is_ok_and(|response| response.headers().contains_key("grpc-status")) {
            Box::pin(audit::begin_malformed(&user, method.path())).await;
        }
        match answered {
            Ok(response) if is_too_large(response.headers()) => refused(&Status::too_large(MAX_BODY)),
            Ok(response) => response.map(boxed),
            Err(never) => match never {},
        }
    }
}

impl Router {
    /// Membership and maintenance of the store, for those who may `post` to the method's path.
    async fn administration(
        &self,
        user: &Arc<User>,
        peer: &Peer,
        request: Request<tonic::body::Body>,
    ) -> Result<Response<HttpResponse>, Status> {
        let attributes = RequestAttributes::non_resource("post", request.uri().path());
        audit::begin(user, &attributes).await?;
        if request.headers().contains_key("impersonate-user") {
            return Err(Status::bad_request("member and backup requests do not support impersonation"));
        }
        // A joining server adds itself. Only its certificate counts: a token can claim any group.
        if attributes.path.starts_with("/etcdserverpb.Cluster/")
            && is_certified_for(peer, MEMBERS)
            && !self.is_revoked(peer)
        {
            audit::annotate("authorization.k8s.io/decision", || "allow".to_owned());
            authz::request::record_allowed(user, &attributes);
        } else {
            self.api_service.authorize(user, &attributes).await?;
        }
        let services = self
            .services
            .etcd
            .as_ref()
            .ok_or_else(|| Status::unavailable("this API server uses an external etcd"))?;
        let response = services.answer(request).await;
        if let Some(status) = grpc_error(response.headers()) {
            audit::failed(&client::of_grpc(&status));
        }
        Ok(response)
    }

    async fn route(&self, request: Request<Incoming>, peer: &Peer, is_grpc: bool) -> Response<HttpResponse> {
        if is_grpc {
            return Box::pin(self.grpc(request, peer)).await;
        }
        // Not for gRPC, whose clients do not repeat the call that finds its connection going away.
        if request.version() == http::Version::HTTP_2 && rand::random::<f64>() < self.goaway_chance {
            peer.go_away();
        }
        let mut response = Arc::clone(&self.rest).answer(request, peer).await;
        if let Some(hsts) = &self.hsts {
            response.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, hsts.clone());
        }
        response
    }
}

/// Runs a handler in its request's context. Answers 500 if it panics, or succeeds without having
/// authorized its request.
fn guarded(
    context: Arc<RequestContext>,
    handler: impl Future<Output = Response<HttpResponse>>,
    is_grpc: bool,
) -> impl Future<Output = Response<HttpResponse>> {
    let checked = Arc::clone(&context);
    let response = contain_future("request", handler).map(move |outcome| {
        let is_authorized = checked.allowed.lock().is_some();
        let is_error = |response: &Response<HttpResponse>| {
            response.status().as_u16() >= 400 || grpc_error(response.headers()).is_some()
        };
        let status = match outcome {
            Ok(response) if is_authorized || is_error(&response) => return response,
            Ok(_) => Status::internal("the route did not authorize this request"),
            Err(_) => Status::internal("the request caused a panic; see the API server's log"),
        };
        if is_grpc { refused(&status) } else { failure(&status) }
    });
    crate::filters::metrics::measure(Arc::clone(&context), context.scope(response))
}

fn grpc_error(headers: &HeaderMap) -> Option<tonic::Status> {
    tonic::Status::from_header_map(headers).filter(|status| status.code() != tonic::Code::Ok)
}

fn refused(status: &Status) -> Response<HttpResponse> {
    audit::failed(status);
    to_grpc(status).into_http::<tonic::body::Body>().map(boxed)
}

/// Whether the generated code refused a message for its size: it gives a code of
/// its own, without a Kubernetes status.
fn is_too_large(headers: &HeaderMap) -> bool {
    headers.get("grpc-status").is_some_and(|code| code.as_bytes() == OUT_OF_RANGE)
        && !headers.contains_key("grpc-status-details-bin")
}

fn boxed(body: tonic::body::Body) -> HttpResponse {
    body.map_err(Into::into).boxed_unsync()
}

impl Service for Router {
    type Body = HttpResponse;

    async fn answer(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        peer: Arc<Peer>,
    ) -> Response<HttpResponse> {
        if request.headers().contains_key(header::UPGRADE) {
            // An upgraded connection outlives its HTTP server, which holds the peer otherwise.
            request.extensions_mut().insert(Arc::clone(&peer));
        }
        let content_type = request.headers().get(header::CONTENT_TYPE).map(|value| value.as_bytes());
        let is_grpc = content_type.is_some_and(|value| value.starts_with(b"application/grpc"));
        let context = Arc::new(RequestContext::default());
        let Some(audit) = self.api_service.filters().audit.clone() else {
            return guarded(context, self.route(request, &peer, is_grpc), is_grpc).await;
        };
        let headers = request.headers().clone();
        let uri = request.uri().path_and_query().filter(|_| !is_grpc).map(ToString::to_string);
        let answering = guarded(Arc::clone(&context), self.route(request, &peer, is_grpc), is_grpc);
        Box::pin(audit.record(&context, &headers, &uri.unwrap_or_default(), peer.address, answering)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::body::full;

    #[tokio::test]
    async fn only_an_authorized_request_succeeds() {
        let handler = |authorizes: bool| async move {
            if authorizes {
                authz::request::record_allowed(&Arc::default(), &RequestAttributes::default());
            }
            Response::new(full("secret"))
        };
        assert_eq!(guarded(Arc::default(), handler(true), false).await.status(), 200);
        assert_eq!(guarded(Arc::default(), handler(false), false).await.status(), 500);
        assert!(grpc_error(guarded(Arc::default(), handler(false), true).await.headers()).is_some());
    }

    #[tokio::test]
    async fn a_panic_becomes_an_internal_error() {
        assert_eq!(guarded(Arc::default(), async { panic!("a bug") }, false).await.status(), 500);
        let status = grpc_error(guarded(Arc::default(), async { panic!("a bug") }, true).await.headers())
            .expect("an error");
        assert_eq!(client::of_grpc(&status).code, 500);
    }
}
