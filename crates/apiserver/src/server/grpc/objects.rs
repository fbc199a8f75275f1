//! The object service.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use api::{Reason, Status};
use client::field_set::{FIELDS_METADATA, FieldSet};
use client::reflector::OMIT_MANAGED_FIELDS;
use daemon::Shutdown;
use futures::{Stream, StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response};
use wire::objects as pb;
use wire::objects::objects_server::Objects;

use super::aggregated::{AggregatedApis, With};
use super::list_pages::{pages, table_page};
use super::rest_query::audited;
use super::watch_body::{self, WatchBody, WatchMessages};
use super::{admit, refused, sender_of};
use crate::filters::chain::{RequestGuard, RequestOrigin};
use crate::filters::flow_control::Reading;
use crate::registry::{
    DeleteOptions, Deleted, FieldValidation, IncludeObject, ListQuery, Matching, MediaType, MetaVersion,
    PacedWatch, PatchKind, Shape, UpdateOptions, View, WatchQuery, Written, decode_options,
};
use crate::request::body::WatchTimeout;
use crate::request::{Caller, RequestAttributes, Target};
use crate::server::rest;
use crate::service::{ApiService, Body, Shown, field_selector, label_selector};
use crate::storage::watch_cache::Projection;

type Reply<T> = Result<Response<T>, tonic::Status>;
type Streamed<T> = Pin<Box<dyn Stream<Item = Result<T, tonic::Status>> + Send>>;

/// The object service before a gate.
pub struct ObjectsHandler {
    api_service: Arc<ApiService>,
    others: AggregatedApis,
    shutdown: Shutdown,
    documents: rest::Documents,
}

impl ObjectsHandler {
    /// Adds the `Warning` header that REST sends for a deprecated API.
    fn warn_if_deprecated<T>(&self, target: &Target, mut response: Response<T>) -> Response<T> {
        let kind = self.api_service.registry().kinds().find(&target.group, &target.version, &target.resource);
        if let Some(text) = kind.as_ref().and_then(|kind| kind.strategy.deprecation())
            && let Ok(value) = format!("299 - {text:?}").parse()
        {
            response.metadata_mut().append("warning", value);
        }
        response
    }

    pub(super) fn new(api_service: Arc<ApiService>, others: AggregatedApis, shutdown: Shutdown) -> Self {
        Self { api_service, others, shutdown, documents: rest::Documents::default() }
    }

    /// A list of the past may come from the history, which must not mix with the watch cache.
    fn projection(&self, view: &View, query: &ListQuery, fields: FieldSet) -> Arc<Projection> {
        if !(query.resource_version.is_empty() && query.continue_token.is_empty()) {
            return Arc::new(Projection::uncached(fields));
        }
        let (group, resource) = &view.kind().storage;
        self.api_service.registry().cache().projection(group, resource, &fields)
    }

    /// Admits a call about one object.
    async fn enter(
        &self,
        sender: &RequestOrigin,
        verb: &str,
        target: &Target,
    ) -> Result<RequestGuard, tonic::Status> {
        let attributes = target.asks(self.others.executed_verb(verb, target));
        let entered = admit(&self.api_service, sender, &attributes, Reading::default()).await?;
        // A permission for pods/log or nodes/proxy is none to read or change the object itself.
        if target.group.is_empty() && crate::filters::timeout::is_long_running(&attributes) {
            return Err(refused(Status::method_not_supported("", &target.subresource, verb)));
        }
        Ok(entered)
    }

    /// Admits a call about a collection. An invalid selector narrows nothing, and is refused later.
    async fn enter_collection(
        &self,
        sender: &RequestOrigin,
        verb: &str,
        target: &Target,
        (labels, fields): (&str, &str),
        reading: Reading,
    ) -> Result<RequestGuard, tonic::Status> {
        if self.others.executed_verb(verb, target) != verb {
            return self.enter(sender, verb, target).await;
        }
        let (labels, fields) =
            (label_selector(labels).unwrap_or_default(), field_selector(fields).unwrap_or_default());
        admit(&self.api_service, sender, &target.selects(verb, &labels, &fields), reading).await
    }

    /// Admits a call as a GET of the REST path with the same answer.
    async fn enter_path<T>(&self, request: &Request<T>, path: &str) -> Result<RequestGuard, tonic::Status> {
        admit(
            &self.api_service,
            &sender_of(request)?,
            &RequestAttributes::non_resource("get", path),
            Reading::default(),
        )
        .await
    }
}

/// The target of a call, which must be one that a REST path can express.
fn target(target: Option<pb::Target>) -> Result<Target, tonic::Status> {
    let target = target.ok_or_else(|| tonic::Status::invalid_argument("the request has no target"))?;
    let pb::Target { group, version, resource, subresource, namespace, name } = target;
    if resource.is_empty() || name.is_empty() && !subresource.is_empty() {
        return Err(refused(Status::no_such_resource()));
    }
    if [&namespace, &resource, &name]
        .iter()
        .any(|part| part.contains('/') || matches!(part.as_str(), "." | ".."))
    {
        return Err(refused(Status::not_found(&group, &resource, &name)));
    }
    Ok(Target { group, version, resource, subresource, namespace, name })
}

fn document_path(request: &pb::OpenApiRequest) -> String {
    match request.group.as_str() {
        "" => format!("/openapi/v3/api/{}", request.version),
        group => format!("/openapi/v3/apis/{group}/{}", request.version),
    }
}

fn writer(guard: &RequestGuard, field_manager: &str, field_validation: i32) -> Caller {
    crate::request::options::set("fieldManager", field_manager);
    crate::request::options::set("fieldValidation", format!("{:?}", validation(field_validation)));
    Caller { user: Arc::clone(&guard.user), field_manager: field_manager.to_owned() }
}

fn validation(value: i32) -> FieldValidation {
    match pb::FieldValidation::try_from(value) {
        Ok(pb::FieldValidation::Ignore) => FieldValidation::Ignore,
        Ok(pb::FieldValidation::Strict) => FieldValidation::Strict,
        _ => FieldValidation::Warn,
    }
}

fn matching(text: &str) -> Result<Matching, tonic::Status> {
    match text {
        "" => Ok(Matching::Unset),
        "NotOlderThan" => Ok(Matching::NotOlderThan),
        "Exact" => Ok(Matching::Exact),
        other => {
            Err(tonic::Status::invalid_argument(format!("resource_version_match {other:?} is not known")))
        }
    }
}

fn field_set(paths: &AsciiMetadataValue) -> Result<FieldSet, tonic::Status> {
    FieldSet::parse(&String::from_utf8_lossy(paths.as_encoded_bytes()))
        .map_err(|error| refused(Status::bad_request(format!("invalid {FIELDS_METADATA} metadata: {error}"))))
}

fn shape(form: i32) -> Shape {
    match pb::Form::try_from(form) {
        Ok(pb::Form::Table) => Shape::Table(IncludeObject::Metadata, MetaVersion::V1),
        Ok(pb::Form::Metadata) => Shape::Metadata(MetaVersion::V1),
        Ok(pb::Form::Object) | Err(_) => Shape::Object,
    }
}

fn object(written: Written) -> Response<pb::Object> {
    Response::new(pb::Object { json: written.json, revision: written.revision, warnings: written.warnings })
}

fn made(value: &Value) -> Response<pb::Object> {
    Response::new(pb::Object { json: value.to_string().into(), ..Default::default() })
}

#[tonic::async_trait]
impl Objects for ObjectsHandler {
    type ListStream = Streamed<pb::ListPage>;
    type WatchStream = Streamed<pb::WatchBatch>;

    async fn get(&self, request: Request<pb::GetRequest>) -> Reply<pb::Object> {
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target)?;
        let entered = self.enter(&sender, "get", &target).await?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let with = With::form(request.form, false).and("resourceVersion", &request.resource_version);
            return Box::pin(other.object(Method::GET, with)).await.map(Response::new).map_err(refused);
        }
        let (kind, shown) =
            self.api_service.get(&entered.user, &target, &request.resource_version).await.map_err(refused)?;
        let mut view = View::new(kind, shape(request.form));
        let stored = match shown {
            Shown::Made(json) => {
                return Ok(Response::new(pb::Object { json: view.subresource(json), ..Default::default() }));
            }
            Shown::Stored(stored) => stored,
        };
        let json = view.object(self.api_service.registry(), &stored).map_err(refused)?;
        let object = pb::Object { json, revision: stored.revision, warnings: Vec::new() };
        Ok(self.warn_if_deprecated(&target, Response::new(object)))
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> Reply<Self::ListStream> {
        let omits = request.metadata().contains_key(OMIT_MANAGED_FIELDS);
        let paths = request.metadata().get(FIELDS_METADATA).cloned();
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target)?;
        let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
        let reading = Reading { limit, ..Reading::default() };
        let selectors = (request.label_selector.as_str(), request.field_selector.as_str());
        let entered = self.enter_collection(&sender, "list", &target, selectors, reading).await?;
        let fields = paths.as_ref().map(field_set).transpose()?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let count = if request.limit > 0 { request.limit.to_string() } else { String::new() };
            let with = With::form(request.form, true)
                .and("labelSelector", &request.label_selector)
                .and("fieldSelector", &request.field_selector)
                .and("metricLabelSelector", &request.metric_selector)
                .and("limit", &count)
                .and("continue", &request.continue_token)
                .and("resourceVersion", &request.resource_version)
                .and("resourceVersionMatch", &request.resource_version_match);
            let page = Box::pin(other.list(with)).await.map_err(refused)?;
            return Ok(Response::new(stream::iter([Ok(page)]).boxed()));
        }
        let query = ListQuery {
            labels: label_selector(&request.label_selector).map_err(refused)?,
            fields: field_selector(&request.field_selector).map_err(refused)?,
            limit,
            continue_token: request.continue_token,
            resource_version: request.resource_version,
            matching: matching(&request.resource_version_match)?,
        };
        let (kind, listed) =
            self.api_service.list_entries(&entered.user, &target, &query).await.map_err(refused)?;
        let view = View::new(kind, shape(request.form)).omitting_managed_fields(omits);
        let pages = if request.form == i32::from(pb::Form::Table) {
            let page = table_page(self.api_service.registry(), &view, &listed).await.map_err(refused)?;
            stream::iter([Ok(page)]).boxed()
        } else {
            let projection =
                fields.filter(|_| view.is_plain()).map(|fields| self.projection(&view, &query, fields));
            pages(Arc::clone(&self.api_service), view, listed, projection)
                .map(|page| page.map_err(refused))
                .boxed()
        };
        Ok(self.warn_if_deprecated(&target, Response::new(pages)))
    }

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Reply<Self::WatchStream> {
        let accepts_gzip = watch_body::accepts_gzip(request.metadata());
        let omits = request.metadata().contains_key(OMIT_MANAGED_FIELDS);
        let paths = request.metadata().get(FIELDS_METADATA).cloned();
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target.clone())?;
        let sends_initial =
            request.send_initial_events || matches!(request.resource_version.as_str(), "" | "0");
        let reading = Reading { sends_initial, ..Reading::default() };
        let selectors = (request.label_selector.as_str(), request.field_selector.as_str());
        let entered = self.enter_collection(&sender, "watch", &target, selectors, reading).await?;
        let fields = paths.as_ref().map(field_set).transpose()?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let seconds = request.timeout_seconds;
            let seconds = if seconds > 0 { seconds.to_string() } else { String::new() };
            let with = With::form(request.form, false)
                .and("labelSelector", &request.label_selector)
                .and("fieldSelector", &request.field_selector)
                .and("resourceVersion", &request.resource_version)
                .and("resourceVersionMatch", &request.resource_version_match)
                .flag("allowWatchBookmarks", request.allow_bookmarks)
                .flag("sendInitialEvents", request.send_initial_events)
                .and("timeoutSeconds", &seconds);
            let batches = Box::pin(other.watch(with)).await.map_err(refused)?;
            return Ok(Response::new(batches.map(Ok).boxed()));
        }
        let query = WatchQuery {
            labels: label_selector(&request.label_selector).map_err(refused)?,
            fields: field_selector(&request.field_selector).map_err(refused)?,
            resource_version: request.resource_version.clone(),
            matching: matching(&request.resource_version_match)?,
            send_initial_events: request.send_initial_events.then_some(true),
        };
        let (kind, mut watch) =
            self.api_service.watch(&entered.user, &target, &query).await.map_err(refused)?;
        let view = View::new(kind, shape(request.form));
        let is_projected =
            fields.filter(|_| view.is_plain()).is_some_and(|fields| watch.project(&entered.user, &fields));
        let lifetime =
            (request.timeout_seconds > 0).then(|| Duration::from_secs(request.timeout_seconds.into()));
        let body = WatchBody::new(WatchMessages {
            watch: PacedWatch::new(watch, request.allow_bookmarks, lifetime, self.shutdown.clone()),
            view: view.omitting_managed_fields(omits && !is_projected),
            api_service: Arc::clone(&self.api_service),
            accepts_gzip: accepts_gzip && is_projected,
        });
        let mut response = Response::new(body.clone().batches());
        response.extensions_mut().insert(body);
        if let Some(lifetime) = lifetime {
            response.extensions_mut().insert(WatchTimeout(lifetime));
        }
        Ok(response)
    }

    async fn create(&self, request: Request<pb::CreateRequest>) -> Reply<pb::Object> {
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target)?;
        let entered = self.enter(&sender, "create", &target).await?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let with = With::body("application/json", request.json).writing(
                request.dry_run,
                &request.field_manager,
                validation(request.field_validation),
            );
            return Box::pin(other.object(Method::POST, with)).await.map(Response::new).map_err(refused);
        }
        let caller = writer(&entered, &request.field_manager, request.field_validation);
        let body = Body {
            media: MediaType::Json,
            bytes: &request.json,
            validation: validation(request.field_validation),
        };
        self.api_service
            .create(&caller, &target, body, request.dry_run)
            .await
            .map(|written| self.warn_if_deprecated(&target, object(written)))
            .map_err(refused)
    }

    async fn update(&self, request: Request<pb::UpdateRequest>) -> Reply<pb::Object> {
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target)?;
        let entered = self.enter(&sender, "update", &target).await?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let with = With::body("application/json", request.json).writing(
                request.dry_run,
                &request.field_manager,
                validation(request.field_validation),
            );
            return Box::pin(other.object(Method::PUT, with)).await.map(Response::new).map_err(refused);
        }
        let caller = writer(&entered, &request.field_manager, request.field_validation);
        let body = Body {
            media: MediaType::Json,
            bytes: &request.json,
            validation: validation(request.field_validation),
        };
        self.api_service
            .update(&caller, &target, body, request.dry_run)
            .await
            .map(|written| self.warn_if_deprecated(&target, object(written)))
            .map_err(refused)
    }

    async fn patch(&self, request: Request<pb::PatchRequest>) -> Reply<pb::Object> {
        use pb::patch_request::Type;
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let patch_type = request.r#type();
        let target = target(request.target)?;
        let entered = self.enter(&sender, "patch", &target).await?;
        let kind = match patch_type {
            Type::Json => PatchKind::Json,
            Type::Merge => PatchKind::Merge,
            Type::StrategicMerge => PatchKind::Strategic,
            Type::Apply if request.field_manager.is_empty() => {
                return Err(refused(Status::new(
                    Reason::Invalid,
                    "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
                )));
            }
            Type::Apply => PatchKind::Apply { force: request.force },
            Type::Unspecified => {
                return Err(refused(Status::new(Reason::UnsupportedMediaType, "the patch type is required")));
            }
        };
        if let Some(other) = self.others.find(&entered.user, &target) {
            let media = match kind {
                PatchKind::Json => "application/json-patch+json",
                PatchKind::Merge => "application/merge-patch+json",
                PatchKind::Strategic => "application/strategic-merge-patch+json",
                PatchKind::Apply { .. } => "application/apply-patch+yaml",
            };
            let with = With::body(media, request.patch)
                .writing(request.dry_run, &request.field_manager, validation(request.field_validation))
                .flag("force", request.force);
            return Box::pin(other.object(Method::PATCH, with)).await.map(Response::new).map_err(refused);
        }
        let caller = writer(&entered, &request.field_manager, request.field_validation);
        let options = UpdateOptions {
            dry_run: request.dry_run,
            field_validation: validation(request.field_validation),
            ..UpdateOptions::default()
        };
        self.api_service
            .patch(&caller, &target, kind, &request.patch, &options)
            .await
            .map(|written| self.warn_if_deprecated(&target, object(written)))
            .map_err(refused)
    }

    async fn delete(&self, request: Request<pb::DeleteRequest>) -> Reply<pb::Object> {
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target)?;
        let entered = self.enter(&sender, "delete", &target).await?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let with = With::body("application/json", request.options);
            return Box::pin(other.object(Method::DELETE, with)).await.map(Response::new).map_err(refused);
        }
        let caller = Caller { user: Arc::clone(&entered.user), field_manager: String::new() };
        let options: DeleteOptions =
            decode_options(None, MediaType::Json, &request.options).map_err(refused)?;
        match self.api_service.delete(&caller, &target, &options).await.map_err(refused)? {
            Deleted::Gone(status) => Ok(made(&status.to_json())),
            Deleted::Later(written) => Ok(object(written)),
        }
    }

    async fn delete_collection(&self, request: Request<pb::DeleteCollectionRequest>) -> Reply<pb::Object> {
        let sender = sender_of(&request)?;
        let request = audited(request.into_inner());
        let target = target(request.target)?;
        let selectors = (request.label_selector.as_str(), request.field_selector.as_str());
        let entered = self
            .enter_collection(&sender, "deletecollection", &target, selectors, Reading::default())
            .await?;
        if let Some(other) = self.others.find(&entered.user, &target) {
            let with = With::body("application/json", request.options)
                .and("labelSelector", &request.label_selector)
                .and("fieldSelector", &request.field_selector);
            return Box::pin(other.object(Method::DELETE, with)).await.map(Response::new).map_err(refused);
        }
        let caller = Caller { user: Arc::clone(&entered.user), field_manager: String::new() };
        let options: DeleteOptions =
            decode_options(None, MediaType::Json, &request.options).map_err(refused)?;
        let query = ListQuery {
            labels: label_selector(&request.label_selector).map_err(refused)?,
            fields: field_selector(&request.field_selector).map_err(refused)?,
            ..ListQuery::default()
        };
        let (_, items) =
            self.api_service.delete_collection(&caller, &target, &query, &options).await.map_err(refused)?;
        let names: Vec<Value> = items
            .iter()
            .filter_map(|item| api::nesting::decode(item).ok())
            .map(|item| json!({"metadata": {"name": item["metadata"]["name"], "namespace": item["metadata"]["namespace"]}}))
            .collect();
        Ok(made(&json!({"kind": "List", "apiVersion": "v1", "metadata": {}, "items": names})))
    }

    async fn discover(&self, request: Request<pb::DiscoverRequest>) -> Reply<pb::Object> {
        let _entered = self.enter_path(&request, "/apis").await?;
        self.api_service.registry().sync_kinds().await.map_err(refused)?;
        let kinds = self.api_service.registry().kinds().all();
        let mut all = rest::aggregated_groups(&kinds, true);
        let others = rest::aggregated_groups(&kinds, false);
        if let (Some(items), Value::Array(more)) = (all["items"].as_array_mut(), &others["items"]) {
            items.extend(more.iter().cloned());
        }
        self.others.add_to(&mut all);
        Ok(made(&all))
    }

    async fn open_api(&self, request: Request<pb::OpenApiRequest>) -> Reply<pb::Object> {
        let entered = self.enter_path(&request, &document_path(request.get_ref())).await?;
        let request = request.into_inner();
        let target =
            Target { group: request.group.clone(), version: request.version.clone(), ..Target::default() };
        if let Some(other) = self.others.find(&entered.user, &target) {
            return other.document().await.map(Response::new).map_err(refused);
        }
        if !self.api_service.registry().kinds().has_version(&request.group, &request.version) {
            return Err(refused(Status::no_such_resource()));
        }
        let kinds = self.api_service.registry().kinds().all();
        let path = format!("{}/{}", request.group, request.version);
        let (_, json) = self.documents.document(&kinds, &path, &request.group, &request.version);
        Ok(Response::new(pb::Object { json, ..Default::default() }))
    }

    async fn version(&self, request: Request<pb::VersionRequest>) -> Reply<pb::Object> {
        let _entered = self.enter_path(&request, "/version").await?;
        Ok(made(&rest::version()))
    }
}
