//! The gRPC transport, for Corten's API server.

use std::sync::Arc;
use std::task::{Context, Poll};

use api::nesting::decode;
use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tonic::codegen::Service;
use wire::history::{RevisionAtRequest, history_client::HistoryClient};
use wire::node::node_client::NodeClient;
use wire::node::port_forward_data::Message;
use wire::node::{
    ExecInput, ExecStart, LogsRequest, PodRef, PortForwardData, PortForwardStart, exec_input, exec_output,
};
use wire::objects::objects_client::ObjectsClient;
use wire::objects::{self as pb, watch_event};

use super::discovery::Discovery;
use super::http_client::HttpClient;
use super::transport::{EventType, Form, Inputs, List, Query, Responses, Transport, Write, WriteVerb};
use crate::error::Error;

#[derive(Clone)]
pub(crate) struct Grpc(pub(crate) Arc<HttpClient>);

#[tonic::async_trait]
impl Transport for Grpc {
    async fn discovery(&self) -> Result<Discovery, Error> {
        let response =
            self.logged(Method::GET, "/api", self.objects().discover(pb::DiscoverRequest {})).await?;
        Ok(Discovery::parse(&decode(&response.json)?))
    }

    async fn get(&self, query: &Query) -> Result<Value, Error> {
        let request = pb::GetRequest {
            target: Some(query.target.clone()),
            resource_version: query.resource_version.clone(),
            form: form(query),
        };
        self.object(&self.logged(Method::GET, &query.url(false), self.objects().get(request)).await?)
    }

    async fn list(&self, query: &Query) -> Result<List, Error> {
        let request = pb::ListRequest {
            target: Some(query.target.clone()),
            label_selector: query.labels.clone(),
            field_selector: query.fields.clone(),
            limit: query.limit,
            continue_token: query.continue_token.clone(),
            resource_version: query.resource_version.clone(),
            resource_version_match: query.resource_version_match.into(),
            form: form(query),
            ..Default::default()
        };
        let mut request = tonic::Request::new(request);
        if query.form == Form::Table {
            // Most of a row's bytes, and never printed.
            let yes = tonic::metadata::MetadataValue::from_static("true");
            request.metadata_mut().insert(client::reflector::OMIT_MANAGED_FIELDS, yes);
        }
        let mut pages = self.logged(Method::GET, &query.url(false), self.objects().list(request)).await?;
        let mut list = List::default();
        while let Some(page) = pages.message().await? {
            for item in &page.items {
                list.items.push(decode(item)?);
            }
            if page.revision > 0 {
                list.resource_version = page.revision.to_string();
            }
            if !page.continue_token.is_empty() {
                list.continue_token = page.continue_token;
            }
        }
        Ok(list)
    }

    async fn watch(&self, query: &Query) -> Result<Responses<(EventType, Value)>, Error> {
        let request = pb::WatchRequest {
            target: Some(query.target.clone()),
            label_selector: query.labels.clone(),
            field_selector: query.fields.clone(),
            resource_version: query.resource_version.clone(),
            form: form(query),
            ..Default::default()
        };
        let batches = self.logged(Method::GET, &query.url(true), self.objects().watch(request)).await?;
        Ok(batches
            .map_ok(|batch| {
                stream::iter(batch.events.into_iter().filter_map(|next| event(&next).transpose()))
            })
            .try_flatten()
            .boxed())
    }

    async fn write(&self, write: Write) -> Result<Value, Error> {
        let (method, url) = (write.method(), write.url());
        let Write { verb, target, body: json, options } = write;
        let (target, dry_run, field_manager, field_validation) =
            (Some(target), options.dry_run, options.field_manager, options.validation.into());
        let mut objects = self.objects();
        let call = async {
            match verb {
                WriteVerb::Create => {
                    objects
                        .create(pb::CreateRequest { target, json, dry_run, field_manager, field_validation })
                        .await
                }
                WriteVerb::Update => {
                    objects
                        .update(pb::UpdateRequest { target, json, dry_run, field_manager, field_validation })
                        .await
                }
                WriteVerb::Patch(kind) => {
                    objects
                        .patch(pb::PatchRequest {
                            target,
                            r#type: kind.into(),
                            patch: json,
                            dry_run,
                            field_manager,
                            field_validation,
                            force: options.force,
                        })
                        .await
                }
                WriteVerb::Delete => objects.delete(pb::DeleteRequest { target, options: json }).await,
            }
        };
        self.object(&self.logged(method, &url, call).await?)
    }

    async fn logs(&self, request: LogsRequest) -> Result<Responses<Bytes>, Error> {
        let chunks = NodeClient::new(self.clone()).logs(request).await?.into_inner();
        Ok(chunks.map_ok(|chunk| chunk.data).err_into().boxed())
    }

    async fn exec(
        &self,
        start: ExecStart,
        input: Inputs<exec_input::Input>,
    ) -> Result<Responses<exec_output::Output>, Error> {
        let is_attach = start.command.is_empty();
        let input = Requests(
            stream::iter([exec_input::Input::Start(start)])
                .chain(input)
                .map(|input| ExecInput { input: Some(input) })
                .boxed(),
        );
        let mut node = NodeClient::new(self.clone());
        let response = if is_attach { node.attach(input).await? } else { node.exec(input).await? };
        Ok(response.into_inner().try_filter_map(|message| ready(Ok(message.output))).err_into().boxed())
    }

    async fn port_forward(
        &self,
        pod: PodRef,
        port: u16,
        input: Inputs<Bytes>,
    ) -> Result<Responses<Bytes>, Error> {
        let start = Message::Start(PortForwardStart { pod: Some(pod), port: port.into() });
        // The request stream stays open for as long as the responses are read.
        let (reading, done) = tokio::sync::oneshot::channel::<()>();
        let input =
            stream::iter([start]).chain(input.map(Message::Data)).chain(stream::iter([Message::Close(true)]));
        let input = Requests(
            input
                .chain(stream::pending())
                .take_until(done)
                .map(|message| PortForwardData { message: Some(message) })
                .boxed(),
        );
        let responses = NodeClient::new(self.clone()).port_forward(input).await?.into_inner();
        let responses = responses.try_filter_map(move |response| {
            let _held = &reading;
            ready(Ok(match response.message {
                Some(Message::Data(bytes)) if !bytes.is_empty() => Some(bytes),
                Some(Message::Close(_)) => Some(Bytes::new()),
                _ => None,
            }))
        });
        Ok(responses.err_into().boxed())
    }
}

impl Grpc {
    /// The newest revision at a Unix time in milliseconds. The REST API has no equivalent.
    pub(crate) async fn revision_at(&self, time: u64) -> Result<u64, Error> {
        match HistoryClient::new(self.clone()).revision_at(RevisionAtRequest { time }).await {
            Ok(response) => Ok(response.into_inner().revision),
            Err(status) if status.details().is_empty() => Err(Error::message(
                "--at with a time needs a gRPC connection to a Corten API server; give a resource version instead",
            )),
            Err(status) => Err(status.into()),
        }
    }

    fn objects(&self) -> ObjectsClient<Self> {
        ObjectsClient::new(self.clone()).max_decoding_message_size(usize::MAX)
    }

    fn object(&self, response: &pb::Object) -> Result<Value, Error> {
        response.warnings.iter().for_each(|warning| self.0.log.warn(warning));
        Ok(decode(&response.json)?)
    }

    /// Makes a call, and logs it as the equivalent REST request.
    async fn logged<T>(
        &self,
        method: Method,
        url: &str,
        call: impl Future<Output = tonic::Result<tonic::Response<T>>>,
    ) -> Result<T, Error> {
        let log_response = self.0.log.request("gRPC", &method, &format!("{}{url}", self.0.origin));
        let result = call.await.map(tonic::Response::into_inner).map_err(Error::from);
        log_response(match &result {
            Ok(_) if method == Method::POST => Some(StatusCode::CREATED),
            Ok(_) => Some(StatusCode::OK),
            Err(Error::Server { status, .. }) => StatusCode::from_u16(status.code).ok(),
            Err(_) => None,
        });
        result
    }
}

impl Service<Request<tonic::body::Body>> for Grpc {
    type Response = Response<hyper::body::Incoming>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self::Response, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let (http, path) = (Arc::clone(&self.0), format!("{}{}", self.0.prefix, request.uri().path()));
        let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        Box::pin(async move {
            http.send(&path, request).await.inspect(|response| http.log.headers(response.headers()))
        })
    }
}

/// A request stream. With a bare trait object, rustc cannot prove that tonic's futures are `Send`.
struct Requests<T>(Inputs<T>);

impl<T> futures::Stream for Requests<T> {
    type Item = T;

    fn poll_next(mut self: std::pin::Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_next_unpin(cx)
    }
}

fn form(query: &Query) -> i32 {
    i32::from(match query.form {
        Form::Object => pb::Form::Object,
        Form::Metadata => pb::Form::Metadata,
        Form::Table | Form::TableWithObjects => pb::Form::Table,
    })
}

fn event(event: &pb::WatchEvent) -> Result<Option<(EventType, Value)>, Error> {
    let kind = match event.r#type() {
        watch_event::Type::Added => EventType::Added,
        watch_event::Type::Modified => EventType::Modified,
        watch_event::Type::Deleted => EventType::Deleted,
        watch_event::Type::Error => return Err(client::reflector::failure(&event.json).into()),
        watch_event::Type::Bookmark | watch_event::Type::Unspecified => return Ok(None),
    };
    Ok(Some((kind, decode(&event.json)?)))
}
