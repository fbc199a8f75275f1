//! One request each: get, list, create, update, patch, delete, typed and
//! untyped. Nothing is retried here; a caller knows whether it may.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::openapi::{Metadata, Resource};
use api::{Object, Reason, Status, metav1};
use futures::TryFutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::codegen::InterceptedService;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};
use tonic::service::Interceptor;
use tonic::transport::Channel;
use wire::node::node_client::NodeClient;
use wire::objects::objects_client::ObjectsClient;
use wire::objects::{self as pb, Target};
use wire::verdicts::verdicts_client::VerdictsClient;

use crate::checkpoint::Checkpoint;
use crate::cluster_id;
use crate::material::Material;
use crate::metrics::observed;
use crate::relist::Relists;
use crate::session::{Impersonation, Session};
pub use crate::status::{of_grpc, to_grpc};

/// The largest message that is taken from the server: a page, an object, or an
/// OpenAPI document.
const MAX_MESSAGE: usize = 64 << 20;

/// A client of one API server as one user. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    pub(crate) host: Arc<str>,
    objects: ObjectsClient<InterceptedService<Channel, Credentials>>,
    node: NodeClient<InterceptedService<Channel, Credentials>>,
    service: InterceptedService<Channel, Credentials>,
    manager: std::sync::Arc<str>,
    channel: Channel,
    credentials: Credentials,
    pub(crate) relists: Relists,
    session: Arc<Session>,
    timeout: Option<Duration>,
    pub(crate) checkpoint: Option<Checkpoint>,
}

/// Puts the bearer token and the node's cluster ID on each request.
#[derive(Clone)]
pub struct Credentials {
    token: Option<Material>,
    /// The headers that impersonate a user.
    impersonation: Arc<[(AsciiMetadataKey, AsciiMetadataValue)]>,
    cluster_file: Option<Arc<Path>>,
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        if let Some(token) = &self.token {
            let bytes = token.read().map_err(|error| tonic::Status::unauthenticated(error.to_string()))?;
            let text = String::from_utf8_lossy(&bytes);
            let mut value: AsciiMetadataValue = format!("Bearer {}", text.trim()).parse().map_err(|_| {
                tonic::Status::unauthenticated("the bearer token contains invalid characters")
            })?;
            value.set_sensitive(true);
            request.metadata_mut().insert("authorization", value);
        }
        if let Some(file) = &self.cluster_file {
            let unreadable = |error: String| tonic::Status::unavailable(format!("the cluster ID: {error}"));
            if let Some(id) = cluster_id::read(file).map_err(|error| unreadable(error.to_string()))? {
                let id = AsciiMetadataValue::try_from(id.as_bytes())
                    .map_err(|error| unreadable(error.to_string()))?;
                request.metadata_mut().insert(cluster_id::HEADER, id);
            }
        }
        for (name, value) in &*self.impersonation {
            request.metadata_mut().append(name.clone(), value.clone());
        }
        Ok(request)
    }
}

/// Which objects a list returns.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Empty: all namespaces.
    pub namespace: String,
    /// Query syntax; empty: all.
    pub labels: String,
    /// Query syntax; empty: all.
    pub fields: String,
    /// Of a metric, its own labels, in query syntax; empty: all.
    pub metric_labels: String,
    /// At most this many; 0: all.
    pub limit: u64,
    /// Where an earlier, limited list stopped.
    pub continue_token: String,
}

/// A list and the revision at which it was taken.
#[derive(Clone, Debug)]
pub struct List<K> {
    /// The objects.
    pub items: Vec<K>,
    /// The revision.
    pub revision: u64,
    /// Set where a limit cut the list.
    pub continue_token: String,
}

/// How a write is done.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Do everything but store.
    pub dry_run: bool,
    /// Refuse unknown fields instead of dropping them.
    pub strict: bool,
    /// Server-side apply: take fields over from their manager.
    pub force: bool,
}

/// How a deletion is done.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeleteOptions {
    /// Seconds; `None`: the kind's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<i64>,
    /// What must hold of the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preconditions: Option<metav1::Preconditions>,
    /// `Foreground`, `Background` or `Orphan`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub propagation_policy: Option<String>,
    /// `["All"]` for a dry run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dry_run: Vec<String>,
}

impl DeleteOptions {
    /// Only if the object still has this uid.
    #[must_use]
    pub fn of_uid(uid: impl Into<String>) -> Self {
        let preconditions = metav1::Preconditions { uid: Some(uid.into()), resource_version: None };
        Self { preconditions: Some(preconditions), ..Self::default() }
    }
}

/// A patch in one of the formats.
#[derive(Clone, Debug)]
pub enum Patch {
    /// RFC 6902.
    Json(serde_json::Value),
    /// RFC 7396.
    Merge(serde_json::Value),
    /// Kubernetes' own.
    Strategic(serde_json::Value),
    /// Server-side apply.
    Apply(serde_json::Value),
}

/// The address of a typed resource.
#[must_use]
pub fn target<K: Resource>(namespace: &str, name: &str) -> Target {
    Target {
        group: K::GROUP.to_owned(),
        version: K::VERSION.to_owned(),
        resource: K::URL_PATH_SEGMENT.to_owned(),
        subresource: String::new(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

fn failed(status: tonic::Status) -> Status {
    of_grpc(&status)
}

fn decode<K: DeserializeOwned>(json: &[u8]) -> Result<K, Status> {
    api::json::decode(json).map_err(|error| Status::internal(format!("decode the response: {error}")))
}

fn encode<K: Serialize>(object: &K) -> Result<bytes::Bytes, Status> {
    api::json::encode(object).map(Into::into).map_err(Status::internal)
}

impl Client {
    /// A client for a session; `manager` names the program in managed fields.
    ///
    /// # Errors
    /// A server address that is no URI.
    pub fn new(session: &Session, manager: &str) -> Result<Self, Status> {
        let channel = session
            .channel()
            .map_err(|error| Status::bad_request(format!("server address {:?}: {error}", session.server)))?;
        let mut impersonation = Vec::new();
        for (name, value) in session.impersonation.headers() {
            let no_header =
                || Status::bad_request(format!("cannot impersonate with the header {name}: {value:?}"));
            let key = AsciiMetadataKey::from_bytes(name.as_bytes()).map_err(|_| no_header())?;
            impersonation.push((key, value.parse().map_err(|_| no_header())?));
        }
        let credentials = Credentials {
            token: session.token.clone(),
            impersonation: impersonation.into(),
            cluster_file: session.cluster_file().map(Arc::from),
        };
        Ok(Self::over(Arc::new(session.clone()), channel, credentials, manager))
    }

    /// A client over a channel that is there already.
    fn over(session: Arc<Session>, channel: Channel, credentials: Credentials, manager: &str) -> Self {
        let objects = ObjectsClient::with_interceptor(channel.clone(), credentials.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let node = NodeClient::with_interceptor(channel.clone(), credentials.clone())
            .max_decoding_message_size(MAX_MESSAGE);
        let service = InterceptedService::new(channel.clone(), credentials.clone());
        Self {
            host: session.server.trim_start_matches("https://").into(),
            objects,
            node,
            service,
            manager: manager.into(),
            channel,
            credentials,
            relists: Relists::new(),
            session,
            timeout: None,
            checkpoint: None,
        }
    }

    /// A new client that sends the [cluster ID](crate::cluster_id) in `file`, for a session without a list
    /// of API servers.
    #[must_use]
    pub fn with_cluster_file(self, file: &Path) -> Self {
        let credentials = Credentials { cluster_file: Some(file.into()), ..self.credentials };
        let new = Self::over(self.session, self.channel, credentials, &self.manager);
        Self { timeout: self.timeout, checkpoint: self.checkpoint, ..new }
    }

    /// Limits the time of each verb. Watches and the lists of reflectors have no limit.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// A client of the same session and timeout on a connection of its own. A server limits the
    /// streams of a connection, and further requests wait until one ends.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn with_new_connection(&self) -> Result<Self, Status> {
        let Self { session, channel, .. } = Self::new(&self.session, &self.manager)?;
        Ok(Self {
            timeout: self.timeout,
            ..Self::over(session, channel, self.credentials.clone(), &self.manager)
        })
    }

    /// Not an `async fn`, whose future would hold the request twice.
    fn limited<T>(
        &self,
        request: impl Future<Output = Result<T, Status>>,
    ) -> impl Future<Output = Result<T, Status>> {
        let timeout = self.timeout.unwrap_or(Duration::MAX);
        tokio::time::timeout(timeout, request).unwrap_or_else(move |_| {
            Err(Status::new(Reason::Timeout, format!("the API server did not respond within {timeout:?}")))
        })
    }

    /// A client on the same connection that impersonates `user`.
    ///
    /// # Errors
    /// The name is not a valid header value.
    pub fn impersonating(&self, user: &str) -> Result<Self, Status> {
        let value = user.parse().map_err(|_| Status::bad_request(format!("cannot impersonate {user:?}")))?;
        let impersonation = [(AsciiMetadataKey::from_static("impersonate-user"), value)].into();
        let credentials = Credentials { impersonation, ..self.credentials.clone() };
        Ok(Self {
            relists: self.relists.clone(),
            session: Arc::new(Session {
                impersonation: Impersonation { user: user.to_owned(), ..Impersonation::default() },
                ..Session::clone(&self.session)
            }),
            timeout: self.timeout,
            ..Self::over(Arc::clone(&self.session), self.channel.clone(), credentials, &self.manager)
        })
    }

    /// The server's version, such as `v1.36.0`.
    ///
    /// # Errors
    /// The server's status.
    pub async fn server_version(&self) -> Result<String, Status> {
        let response = self.objects().version(wire::objects::VersionRequest {}).await.map_err(failed)?;
        let response: serde_json::Value = decode(&response.into_inner().json)?;
        Ok(response["gitVersion"].as_str().unwrap_or_default().to_owned())
    }

    /// The object service itself, for streams and answers in other forms.
    #[must_use]
    pub fn objects(&self) -> ObjectsClient<InterceptedService<Channel, Credentials>> {
        self.objects.clone()
    }

    /// The node service as the API server passes it on: logs, exec, attach, port-forward.
    #[must_use]
    pub fn node(&self) -> NodeClient<InterceptedService<Channel, Credentials>> {
        self.node.clone()
    }

    /// The service to which schedulers say what they think of pods.
    #[must_use]
    pub fn verdicts(&self) -> VerdictsClient<InterceptedService<Channel, Credentials>> {
        VerdictsClient::new(self.service.clone())
    }

    /// The connection with its credentials, for other services.
    pub(crate) fn service(&self) -> InterceptedService<Channel, Credentials> {
        self.service.clone()
    }

    /// The name in managed fields.
    #[must_use]
    pub fn manager(&self) -> &str {
        &self.manager
    }

    // Typed requests: thin generic shells over the untyped ones below.

    /// Reads an object.
    ///
    /// # Errors
    /// The server's status.
    pub async fn get<K: Resource + DeserializeOwned>(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<K, Status> {
        decode(&self.get_json(target::<K>(namespace, name)).await?.json)
    }

    /// Reads an object that may not be there.
    ///
    /// # Errors
    /// The server's status, other than not found.
    pub async fn find<K: Resource + DeserializeOwned>(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<K>, Status> {
        match self.get(namespace, name).await {
            Ok(object) => Ok(Some(object)),
            Err(status) if status.reason == Reason::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    }

    /// Reads objects.
    ///
    /// # Errors
    /// The server's status.
    pub async fn list<K: Resource + DeserializeOwned>(
        &self,
        options: &ListOptions,
    ) -> Result<List<K>, Status> {
        let list = self.list_json(target::<K>(&options.namespace, ""), options).await?;
        let items = list.items.iter().map(|json| decode(json)).collect::<Result<_, _>>()?;
        Ok(List { items, revision: list.revision, continue_token: list.continue_token })
    }

    /// Creates an object.
    ///
    /// # Errors
    /// The server's status.
    pub async fn create<K>(&self, object: &K) -> Result<K, Status>
    where
        K: Resource + Metadata<Ty = metav1::ObjectMeta> + Serialize + DeserializeOwned,
    {
        let target = target::<K>(object.metadata().namespace.as_deref().unwrap_or_default(), "");
        let created = self.create_json(target, encode(object)?, &WriteOptions::default()).await?;
        decode(&created.json)
    }

    /// Replaces an object; its resource version must be the newest, if given.
    ///
    /// # Errors
    /// The server's status.
    pub async fn update<K>(&self, object: &K) -> Result<K, Status>
    where
        K: Resource + Metadata<Ty = metav1::ObjectMeta> + Serialize + DeserializeOwned,
    {
        self.update_part("", object).await
    }

    /// Replaces an object's status.
    ///
    /// # Errors
    /// The server's status.
    pub async fn update_status<K>(&self, object: &K) -> Result<K, Status>
    where
        K: Resource + Metadata<Ty = metav1::ObjectMeta> + Serialize + DeserializeOwned,
    {
        self.update_part("status", object).await
    }

    async fn update_part<K>(&self, subresource: &str, object: &K) -> Result<K, Status>
    where
        K: Resource + Metadata<Ty = metav1::ObjectMeta> + Serialize + DeserializeOwned,
    {
        let metadata = object.metadata();
        let mut target = target::<K>(
            metadata.namespace.as_deref().unwrap_or_default(),
            metadata.name.as_deref().unwrap_or_default(),
        );
        subresource.clone_into(&mut target.subresource);
        let updated = self.update_json(target, encode(object)?, &WriteOptions::default()).await?;
        decode(&updated.json)
    }

    /// Changes an object.
    ///
    /// # Errors
    /// The server's status.
    pub async fn patch<K: Resource + DeserializeOwned>(
        &self,
        namespace: &str,
        name: &str,
        patch: &Patch,
    ) -> Result<K, Status> {
        decode(&self.patch_json(target::<K>(namespace, name), patch, &WriteOptions::default()).await?.json)
    }

    /// Changes an object's status.
    ///
    /// # Errors
    /// The server's status.
    pub async fn patch_status<K: Resource + DeserializeOwned>(
        &self,
        namespace: &str,
        name: &str,
        patch: &Patch,
    ) -> Result<K, Status> {
        let target = Target { subresource: "status".into(), ..target::<K>(namespace, name) };
        decode(&self.patch_json(target, patch, &WriteOptions::default()).await?.json)
    }

    /// Deletes an object, or asks for its deletion.
    ///
    /// # Errors
    /// The server's status.
    pub async fn delete<K: Resource>(
        &self,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<(), Status> {
        self.delete_json(target::<K>(namespace, name), options).await.map(drop)
    }

    // Untyped requests.

    /// Reads an object's JSON.
    ///
    /// # Errors
    /// The server's status.
    pub async fn get_json(&self, target: Target) -> Result<pb::Object, Status> {
        let request = pb::GetRequest { target: Some(target), ..Default::default() };
        self.limited(observed(&self.host, "GET", self.objects().get(request))).await
    }

    /// Reads the JSON of objects.
    ///
    /// # Errors
    /// The server's status.
    pub async fn list_json(
        &self,
        target: Target,
        options: &ListOptions,
    ) -> Result<List<bytes::Bytes>, Status> {
        let request = pb::ListRequest {
            target: Some(target),
            label_selector: options.labels.clone(),
            field_selector: options.fields.clone(),
            metric_selector: options.metric_labels.clone(),
            limit: options.limit,
            continue_token: options.continue_token.clone(),
            ..Default::default()
        };
        let mut pages = self.limited(observed(&self.host, "GET", self.objects().list(request))).await?;
        let mut list = List { items: Vec::new(), revision: 0, continue_token: String::new() };
        while let Some(page) = self.limited(pages.message().map_err(failed)).await? {
            list.items.extend(page.items);
            list.revision = list.revision.max(page.revision);
            if !page.continue_token.is_empty() {
                list.continue_token = page.continue_token;
            }
        }
        Ok(list)
    }

    /// Creates from JSON; the target may name a subresource.
    ///
    /// # Errors
    /// The server's status.
    pub async fn create_json(
        &self,
        target: Target,
        json: bytes::Bytes,
        options: &WriteOptions,
    ) -> Result<pb::Object, Status> {
        let request = pb::CreateRequest {
            target: Some(target),
            json,
            dry_run: options.dry_run,
            field_manager: self.manager.to_string(),
            field_validation: validation(options),
        };
        self.limited(observed(&self.host, "POST", self.objects().create(request))).await
    }

    /// Replaces with JSON.
    ///
    /// # Errors
    /// The server's status.
    pub async fn update_json(
        &self,
        target: Target,
        json: bytes::Bytes,
        options: &WriteOptions,
    ) -> Result<pb::Object, Status> {
        let request = pb::UpdateRequest {
            target: Some(target),
            json,
            dry_run: options.dry_run,
            field_manager: self.manager.to_string(),
            field_validation: validation(options),
        };
        self.limited(observed(&self.host, "PUT", self.objects().update(request))).await
    }

    /// Changes an object by a patch.
    ///
    /// # Errors
    /// The server's status.
    pub async fn patch_json(
        &self,
        target: Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<pb::Object, Status> {
        use pb::patch_request::Type;
        let (kind, body) = match patch {
            Patch::Json(body) => (Type::Json, body),
            Patch::Merge(body) => (Type::Merge, body),
            Patch::Strategic(body) => (Type::StrategicMerge, body),
            Patch::Apply(body) => (Type::Apply, body),
        };
        let request = pb::PatchRequest {
            target: Some(target),
            r#type: kind.into(),
            patch: encode(body)?,
            dry_run: options.dry_run,
            field_manager: self.manager.to_string(),
            field_validation: validation(options),
            force: options.force,
        };
        self.limited(observed(&self.host, "PATCH", self.objects().patch(request))).await
    }

    /// Deletes an object; the answer is the object as it is now, or a status.
    ///
    /// # Errors
    /// The server's status.
    pub async fn delete_json(&self, target: Target, options: &DeleteOptions) -> Result<pb::Object, Status> {
        let request = pb::DeleteRequest { target: Some(target), options: encode(options)? };
        self.limited(observed(&self.host, "DELETE", self.objects().delete(request))).await
    }

    /// Deletes the objects that match.
    ///
    /// # Errors
    /// The server's status.
    pub async fn delete_collection_json(
        &self,
        target: Target,
        labels: &str,
        fields: &str,
        options: &DeleteOptions,
    ) -> Result<pb::Object, Status> {
        let request = pb::DeleteCollectionRequest {
            target: Some(target),
            label_selector: labels.to_owned(),
            field_selector: fields.to_owned(),
            options: encode(options)?,
        };
        self.limited(observed(&self.host, "DELETE", self.objects().delete_collection(request))).await
    }

    /// The groups, versions and resources that the server has.
    ///
    /// # Errors
    /// The server's status.
    pub async fn discover(&self) -> Result<Object, Status> {
        let response = self.objects().discover(pb::DiscoverRequest {}).await.map_err(failed)?.into_inner();
        Object::from_slice(&response.json).map_err(Status::internal)
    }
}

fn validation(options: &WriteOptions) -> i32 {
    if options.strict { pb::FieldValidation::Strict.into() } else { pb::FieldValidation::Unset.into() }
}
