//! The REST transport, for any Kubernetes API server and any HTTP proxy.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use api::json::Fields as _;
use api::{Reason, Status};
use bytes::Bytes;
use futures::future::ready;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;
use wire::node::{ExecStart, LogsRequest, PodRef, exec_input, exec_output};
use wire::objects::patch_request::Type as PatchType;

use super::discovery::Discovery;
use super::http_client::HttpClient;
use super::pool::body;
use super::transport::{
    EventType, Form, Inputs, List, Query, Responses, Transport, Write, WriteVerb, pod_url, when,
};
use super::upgrade;
use crate::error::Error;

const JSON: &str = "application/json";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
const DISCOVERY: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
/// Retries of a request that is rejected with `Retry-After`.
const MAX_RETRIES: usize = 10;

#[derive(Clone)]
pub(crate) struct Rest {
    pub(crate) http: Arc<HttpClient>,
    pub(crate) compression: bool,
}

#[tonic::async_trait]
impl Transport for Rest {
    async fn discovery(&self) -> Result<Discovery, Error> {
        let mut discovery = Discovery::default();
        for root in ["/api", "/apis"] {
            let document = self.fetch(root, DISCOVERY).await?;
            discovery.add_aggregated(&document);
            // Servers before Kubernetes 1.30 list only their group versions.
            let groups = document
                .list("groups")
                .iter()
                .flat_map(|group| group.list("versions"))
                .map(|version| version.text("groupVersion"));
            let versions: Vec<&str> =
                document.list("versions").iter().filter_map(Value::as_str).chain(groups).collect();
            let paths: Vec<_> = versions.iter().map(|version| format!("{root}/{version}")).collect();
            let lists = futures::future::join_all(paths.iter().map(|path| self.document(path))).await;
            for (version, list) in versions.iter().zip(lists) {
                match list {
                    Ok(list) => discovery.add_legacy(version, &list),
                    Err(error) => self
                        .http
                        .log
                        .warn(&format!("couldn't get resource list for {version}: {}", error.text())),
                }
            }
        }
        Ok(discovery)
    }

    async fn get(&self, query: &Query) -> Result<Value, Error> {
        self.fetch(&query.url(false), accept(query)).await
    }

    async fn list(&self, query: &Query) -> Result<List, Error> {
        let mut list = self.get(query).await?;
        let metadata = |name| list["metadata"].text(name).to_owned();
        let (resource_version, continue_token) = (metadata("resourceVersion"), metadata("continue"));
        let mut items =
            list.get_mut("items").and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default();
        for item in items.iter_mut().filter_map(Value::as_object_mut) {
            item.entry("apiVersion").or_insert_with(|| list["apiVersion"].clone());
            item.entry("kind").or_insert_with(|| list.text("kind").strip_suffix("List").into());
        }
        if list["kind"] == "Table" {
            items.push(list);
        }
        Ok(List { items, resource_version, continue_token })
    }

    async fn watch(&self, query: &Query) -> Result<Responses<(EventType, Value)>, Error> {
        let chunks = self.stream(&query.url(true), request(Method::GET, accept(query))).await?;
        let lines = FramedRead::new(
            StreamReader::new(chunks.map_err(|error| std::io::Error::other(error.text()))),
            LinesCodec::new(),
        );
        Ok(lines
            .map_err(|error| Error::connection(&error))
            .try_filter_map(|line| ready(event(&line)))
            .boxed())
    }

    async fn write(&self, write: Write) -> Result<Value, Error> {
        let content_type = match write.verb {
            WriteVerb::Patch(PatchType::Json) => "application/json-patch+json",
            WriteVerb::Patch(PatchType::Merge) => "application/merge-patch+json",
            WriteVerb::Patch(PatchType::StrategicMerge) => "application/strategic-merge-patch+json",
            WriteVerb::Patch(PatchType::Apply) => "application/apply-patch+yaml",
            _ => JSON,
        };
        let mut request = request(write.method(), JSON).map(|_| write.body.clone());
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        decode(self.send(&write.url(), request).await?).await
    }

    async fn logs(&self, request: LogsRequest) -> Result<Responses<Bytes>, Error> {
        self.pod_logs(request, false).await
    }

    async fn exec(
        &self,
        start: ExecStart,
        input: Inputs<exec_input::Input>,
    ) -> Result<Responses<exec_output::Output>, Error> {
        let (url, input) = (upgrade::exec_url(&start), upgrade::exec_input(input));
        let output = match self.upgrade(&url, upgrade::websocket_request("v5.channel.k8s.io")).await {
            Ok(connection) => streaming::client::websocket(connection, input).await,
            // An older server, or an RBAC rule that allows only `create`.
            Err(Error::Server { .. }) => {
                let connection = self.upgrade(&url, upgrade::spdy_request("v4.channel.k8s.io")).await?;
                streaming::client::spdy(TokioIo::new(connection), upgrade::exec_channels(&start), input)
            }
            Err(error) => return Err(error),
        };
        Ok(upgrade::exec_output(output))
    }

    async fn port_forward(
        &self,
        pod: PodRef,
        port: u16,
        input: Inputs<Bytes>,
    ) -> Result<Responses<Bytes>, Error> {
        let url = pod_url(&pod, "portforward", &[]);
        let (channels, input) = upgrade::port_input(port, input);
        let output = match self.upgrade(&url, upgrade::websocket_request("SPDY/3.1+portforward.k8s.io")).await
        {
            Ok(connection) => streaming::client::tunnelled_spdy(connection, channels, input).await,
            Err(Error::Server { .. }) => {
                let connection = self.upgrade(&url, upgrade::spdy_request("portforward.k8s.io")).await?;
                streaming::client::spdy(TokioIo::new(connection), channels, input)
            }
            Err(error) => return Err(error),
        };
        Ok(upgrade::port_output(output))
    }
}

impl Rest {
    /// The JSON document at a path.
    pub(crate) async fn document(&self, path: &str) -> Result<Value, Error> {
        self.fetch(path, JSON).await
    }

    /// The JSON answer to a request without a body.
    pub(crate) async fn call(&self, method: Method, path: &str) -> Result<Value, Error> {
        decode(self.send(path, request(method, JSON)).await?).await
    }

    /// With `insecure`, the API server does not verify the kubelet's certificate.
    pub(crate) async fn pod_logs(
        &self,
        logs: LogsRequest,
        insecure: bool,
    ) -> Result<Responses<Bytes>, Error> {
        let number = |number: Option<i64>| number.map(|number| number.to_string()).unwrap_or_default();
        let url = pod_url(
            &logs.pod.unwrap_or_default(),
            "log",
            &[
                ("follow", when(logs.follow, "true")),
                ("insecureSkipTLSVerifyBackend", when(insecure, "true")),
                ("limitBytes", &number(logs.limit_bytes)),
                ("previous", when(logs.previous, "true")),
                ("sinceSeconds", &number(logs.since_seconds)),
                ("sinceTime", &logs.since_time),
                ("tailLines", &number(logs.tail_lines)),
                ("timestamps", when(logs.timestamps, "true")),
            ],
        );
        self.stream(&url, request(Method::GET, "application/json, */*")).await
    }

    /// The response body, as it arrives.
    pub(crate) async fn stream(
        &self,
        path: &str,
        request: Request<Bytes>,
    ) -> Result<Responses<Bytes>, Error> {
        Ok(self
            .send(path, request)
            .await?
            .into_data_stream()
            .map_err(|error| Error::connection(&error))
            .boxed())
    }

    /// Sends a request, honouring `Retry-After`. A failure status becomes an error.
    pub(super) async fn send(
        &self,
        path: &str,
        request: Request<Bytes>,
    ) -> Result<Response<Incoming>, Error> {
        let (log, path) = (&self.http.log, format!("{}{path}", self.http.prefix));
        let mut retries = 0..MAX_RETRIES;
        // A read is repeated once if the connection fails. An upgrade may have started a command.
        let mut may_repeat =
            request.method() == Method::GET && !request.headers().contains_key(http::header::UPGRADE);
        loop {
            let log_response = log.request("REST", request.method(), &format!("{}{path}", self.http.origin));
            log.headers(request.headers());
            let response = self.http.send(&path, request.clone().map(body)).await;
            log_response(response.as_ref().ok().map(Response::status));
            if matches!(response, Err(Error::Connection(_))) && std::mem::take(&mut may_repeat) {
                continue;
            }
            let response = response?;
            log.headers(response.headers());
            let code = response.status();
            if code.is_success() || code == StatusCode::SWITCHING_PROTOCOLS {
                return Ok(response);
            }
            let delay =
                response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            match delay.filter(|_| code.is_server_error() || code == StatusCode::TOO_MANY_REQUESTS) {
                Some(seconds) if retries.next().is_some() => {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                }
                _ => return Err(failure(code, &content(response).await?).into()),
            }
        }
    }

    async fn fetch(&self, path: &str, accept: &'static str) -> Result<Value, Error> {
        let mut request = request(Method::GET, accept);
        if self.compression {
            request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        decode(self.send(path, request).await?).await
    }

    async fn upgrade(&self, path: &str, request: Request<Bytes>) -> Result<Upgraded, Error> {
        hyper::upgrade::on(self.send(path, request).await?)
            .await
            .map_err(|error| Error::message(format!("unable to upgrade connection: {error}")))
    }
}

pub(crate) fn request(method: Method, accept: &'static str) -> Request<Bytes> {
    let mut request = Request::default();
    *request.method_mut() = method;
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static(accept));
    request
}

pub(super) async fn decode(response: Response<Incoming>) -> Result<Value, Error> {
    api::nesting::decode(&content(response).await?).map_err(|error| {
        Error::message(format!("the response is not JSON ({error}); is the server a Kubernetes API server?"))
    })
}

async fn content(response: Response<Incoming>) -> Result<Bytes, Error> {
    let is_gzip = response.headers().get(CONTENT_ENCODING).is_some_and(|value| value == "gzip");
    let bytes = response.collect().await.map_err(|error| Error::connection(&error))?.to_bytes();
    if !is_gzip {
        return Ok(bytes);
    }
    let mut plain = Vec::new();
    flate2::read::MultiGzDecoder::new(&*bytes).read_to_end(&mut plain)?;
    Ok(plain.into())
}

const fn accept(query: &Query) -> &'static str {
    match query.form {
        Form::Object => JSON,
        Form::Metadata => METADATA,
        Form::Table | Form::TableWithObjects => TABLE,
    }
}

fn event(line: &str) -> Result<Option<(EventType, Value)>, Error> {
    if line.trim().is_empty() {
        return Ok(None);
    }
    let mut event = api::nesting::decode(line.as_bytes())?;
    if event["type"] == "ERROR" {
        return Err(client::reflector::failure(event["object"].to_string().as_bytes()).into());
    }
    let kind = [EventType::Added, EventType::Modified, EventType::Deleted]
        .into_iter()
        .find(|kind| event["type"] == kind.as_str());
    Ok(kind.map(|kind| (kind, event["object"].take())))
}

/// The Status in an error response, or one made from the code if a proxy sent its own page.
fn failure(code: StatusCode, content: &[u8]) -> Status {
    if let Some(status) = serde_json::from_slice(content).ok().as_ref().and_then(Status::from_json) {
        return status;
    }
    let text: String = String::from_utf8_lossy(content).trim().chars().take(2048).collect();
    match code.as_u16() {
        400 => Status::bad_request(text),
        401 => Status::unauthorized(),
        403 => Status::new(Reason::Forbidden, text),
        404 => Status::no_such_resource(),
        429 => Status::new(Reason::TooManyRequests, text),
        503 => Status::unavailable("the server is currently unable to handle the request"),
        504 => Status::new(
            Reason::Timeout,
            "the server was unable to return a response in the time allotted, but may still be processing the request",
        ),
        _ => Status::new(Reason::InternalError, format!("the server responded with {code}: {text}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_responses_become_statuses() {
        let status = Status::not_found("", "pods", "a");
        assert_eq!(failure(StatusCode::NOT_FOUND, &status.to_bytes()), status);
        assert_eq!(failure(StatusCode::GATEWAY_TIMEOUT, br#"{"code":504}"#).reason, Reason::Timeout);
        assert_eq!(failure(StatusCode::NOT_FOUND, b"404 page not found\n"), Status::no_such_resource());
        assert!(failure(StatusCode::BAD_GATEWAY, b"<html>").message.contains("502 Bad Gateway"));
    }
}
