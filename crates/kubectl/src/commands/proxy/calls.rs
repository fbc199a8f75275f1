//! gRPC through the proxy: our own kubectl speaks it.

use api::{Reason, Status};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::{ProxyServer, host};
use crate::connection::pool::Body;

impl ProxyServer {
    /// Passes a call on; what goes wrong here is told as a server tells it.
    pub(super) async fn call(&self, request: Request<Incoming>) -> Response<Body> {
        let accepts = |filter: &super::Filter| filter.accepts_call(request.uri().path(), host(&request));
        let answer = if self.filter.as_ref().is_none_or(accepts) {
            self.pass_call(request).await
        } else {
            let why = "rejected by the request filter of kubectl proxy; see --disable-filter";
            Err(client::to_grpc(&Status::new(Reason::Forbidden, why)))
        };
        let answer = answer.unwrap_or_else(|status| status.into_http());
        answer.map(|body: tonic::body::Body| body.map_err(Into::into).boxed_unsync())
    }

    async fn pass_call(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<tonic::body::Body>, tonic::Status> {
        let path = request.uri().path().to_owned();
        let response = self.http.send(&path, request.map(super::boxed)).await;
        Ok(response.map_err(|error| tonic::Status::unavailable(error.text()))?.map(tonic::body::Body::new))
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
    use crate::connection::http_client::HttpClient;
    use http::header::CONTENT_TYPE;
    use std::future::poll_fn;
    use tonic::codegen::Service as _;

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

    fn handler(server: &str) -> ProxyServer {
        let config = json!({"clusters": [{"name": "c", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "", "context": {"cluster": "c", "user": "u"}}]});
        let config: client::kubeconfig::Kubeconfig = serde_json::from_value(config).expect("a kubeconfig");
        let session = config.session(None).expect("a session");
        ProxyServer {
            http: Arc::new(HttpClient::new(session.into(), Arc::default()).expect("a client")),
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
            super::super::serve(Arc::new(handler(&server_address)), stream).await;
        });
        let (body, trailers) = ask(Channel::from_shared(address).expect("a URL").connect_lazy()).await;
        assert_eq!(
            (body.as_ref(), trailers["grpc-status"].as_bytes()),
            (b"Bearer t".as_slice(), b"0".as_slice())
        );
    }
}
