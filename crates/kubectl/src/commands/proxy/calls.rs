//! gRPC through the proxy: our own kubectl speaks it.

use std::future::poll_fn;

use api::{Reason, Status};
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tonic::client::GrpcService as _;

use super::{Gate, host};
use crate::raw::Body;

/// Whether a request is a gRPC call.
pub(super) fn is_call<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

impl Gate {
    /// Passes a call on; what goes wrong here is told as a server tells it.
    pub(super) async fn call(&self, request: Request<Incoming>) -> Response<Body> {
        let accepts = |filter: &super::Filter| filter.accepts_call(request.uri().path(), host(&request));
        let answer = if self.filter.as_ref().is_none_or(accepts) {
            self.pass_call(request).await
        } else {
            let why = "kubectl proxy does not let this pass; see its flag --disable-filter";
            Err(client::to_grpc(&Status::new(Reason::Forbidden, why)))
        };
        let answer = answer.unwrap_or_else(|status| status.into_http());
        answer.map(|body: tonic::body::Body| body.map_err(Into::into).boxed_unsync())
    }

    async fn pass_call(
        &self,
        mut request: Request<Incoming>,
    ) -> Result<Response<tonic::body::Body>, tonic::Status> {
        self.rest
            .sign(request.headers_mut())
            .map_err(|error| tonic::Status::unauthenticated(error.to_string()))?;
        let mut channel = self.channel.clone();
        let failed = |error: tonic::transport::Error| tonic::Status::from_error(error.into());
        poll_fn(|context| channel.poll_ready(context)).await.map_err(failed)?;
        channel.call(request.map(tonic::body::Body::new)).await.map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use http::HeaderMap;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use serde_json::json;
    use tokio::net::TcpListener;
    use tonic::transport::Channel;

    use super::*;
    use crate::raw::Rest;

    /// Sends back who asks, with a trailer behind it.
    async fn echo(request: Request<Incoming>) -> Result<Response<Body>, std::convert::Infallible> {
        let user = request.headers()["authorization"].as_bytes().to_vec();
        let trailers = HeaderMap::from_iter([("grpc-status".parse().expect("a name"), 0.into())]);
        let frames = [Frame::data(Bytes::from(user)), Frame::trailers(trailers)].map(Ok);
        Ok(Response::new(StreamBody::new(futures::stream::iter(frames)).boxed_unsync()))
    }

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = format!("http://{}", listener.local_addr().expect("an address"));
        (listener, address)
    }

    fn gate(server: &str) -> Gate {
        let config = json!({"clusters": [{"name": "c", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "", "context": {"cluster": "c", "user": "u"}}]});
        let config: client::kubeconfig::Kubeconfig = serde_json::from_value(config).expect("a kubeconfig");
        let session = config.session(None).expect("a session");
        Gate {
            rest: Rest::new(&session, std::time::Duration::ZERO).expect("a client"),
            channel: session.channel().expect("a channel"),
            filter: None,
            api_prefix: "/".to_owned(),
            files: None,
            append_server_path: false,
        }
    }

    async fn ask(mut channel: Channel) -> (Bytes, HeaderMap) {
        let request =
            Request::post("/corten.objects.v1.Objects/Get").header(CONTENT_TYPE, "application/grpc");
        poll_fn(|context| channel.poll_ready(context)).await.expect("connected");
        let request = request.body(tonic::body::Body::empty()).expect("a request");
        let answer =
            channel.call(request).await.expect("an answer").into_body().collect().await.expect("a body");
        let trailers = answer.trailers().cloned().expect("trailers");
        (answer.to_bytes(), trailers)
    }

    #[tokio::test]
    async fn calls_are_passed_on_as_the_proxys_user() {
        let (server, server_address) = listen().await;
        client::spawn_task(async move {
            let (stream, _) = server.accept().await.expect("the proxy");
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            builder.serve_connection(TokioIo::new(stream), service_fn(echo)).await.ok();
        });
        let (proxy, address) = listen().await;
        client::spawn_task(async move {
            let (stream, _) = proxy.accept().await.expect("a client");
            super::super::serve(Arc::new(gate(&server_address)), stream).await;
        });
        let (body, trailers) = ask(gate(&address).channel).await;
        assert_eq!(
            (body.as_ref(), trailers["grpc-status"].as_bytes()),
            (b"Bearer t".as_slice(), b"0".as_slice())
        );
    }
}
