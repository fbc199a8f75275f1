//! The kubelet's interface to the API server. Tests and standalone mode implement it without one.

pub mod api_server;
mod cache;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod ownership;
pub(crate) mod pod_watch;
pub mod standalone;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use api::Resource;
use api::metav1::OwnerReference;
use api::types::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use api::types::coordination::v1::Lease;
use api::types::core::v1::{ConfigMap, Node, ObjectReference, Pod, Secret, Service};
use bytes::Bytes;
use client::events::reference;
use client::verbs::Patch;
use container_runtime::pod::{self, PodId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::mpsc;
use wire::objects::Target;

/// A call to the API server that failed, by what the caller can do about it.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// There is no such object.
    #[error("{what} not found")]
    NotFound {
        /// Kind and name.
        what: String,
    },
    /// There is one already.
    #[error("{what} exists already")]
    AlreadyExists {
        /// Kind and name.
        what: String,
    },
    /// The object is not the one meant: another uid or revision.
    #[error("conflict: {0}")]
    Conflict(String),
    /// There is nobody to ask, and never will be.
    #[error("this node has no API server")]
    Absent,
    /// Anything else; worth another try later.
    #[error("{0}")]
    Other(String),
}

/// A change in the set of pods bound to this node.
#[derive(Clone, Debug)]
pub enum PodChange {
    /// The pod as it is now.
    Set(Arc<Pod>),
    /// The pod is gone.
    Gone(PodId),
    /// Everything that this source has has been reported once.
    Synced(Source),
}

/// Where pods come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The API server.
    Api,
    /// Manifests on this node.
    Files,
}

/// What happened, for an Event object.
#[derive(Clone, Debug)]
pub struct EventMessage {
    /// Whether it is a warning.
    pub is_warning: bool,
    /// One word.
    pub reason: Cow<'static, str>,
    /// A sentence.
    pub message: String,
    /// The container concerned, as a field path.
    pub field_path: Option<String>,
}

impl EventMessage {
    /// A warning about a whole pod or node.
    #[must_use]
    pub fn warning(reason: &str, message: String) -> Self {
        Self { is_warning: true, reason: Cow::Owned(reason.to_owned()), message, field_path: None }
    }
}

/// The result of a call.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ClusterError>>;

/// The API server, as far as a node needs it.
pub trait Cluster: Send + Sync + 'static {
    /// Pods bound to this node, from now on.
    fn watch_pods(&self) -> mpsc::Receiver<PodChange>;
    /// Calls `on_change` with each version of this Node. If it subscribes before [`Self::watch_pods`],
    /// it sees an existing Node before the first Pod is reported.
    fn watch_node(&self, _on_change: Box<dyn Fn(&Node) + Send + Sync>) {}
    /// A pod as the API server has it now.
    fn pod<'a>(&'a self, id: &'a PodId) -> Answer<'a, Pod>;
    /// Creates a pod (mirror pods).
    fn create_pod<'a>(&'a self, pod: &'a Pod) -> Answer<'a, ()>;
    /// Replaces the fields of a pod's status that `status` has.
    fn patch_pod_status<'a>(&'a self, id: &'a PodId, status: &'a Value) -> Answer<'a, ()>;
    /// Deletes a pod at once, if it still has that uid.
    fn delete_pod<'a>(&'a self, id: &'a PodId) -> Answer<'a, ()>;
    /// A config map.
    fn config_map<'a>(&'a self, namespace: &'a str, name: &'a str) -> Answer<'a, Arc<ConfigMap>>;
    /// A secret.
    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> Answer<'a, Arc<Secret>>;
    /// Services of a namespace, for environment variables.
    fn services<'a>(&'a self, namespace: &'a str) -> Answer<'a, Vec<Arc<Service>>>;
    /// A token for a service account.
    fn token<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        request: &'a TokenRequest,
    ) -> Answer<'a, TokenRequest>;
    /// A node.
    fn node<'a>(&'a self, name: &'a str) -> Answer<'a, Node>;
    /// Creates a node.
    fn create_node<'a>(&'a self, node: &'a Node) -> Answer<'a, ()>;
    /// Merges metadata or spec of a node.
    fn patch_node<'a>(&'a self, name: &'a str, patch: &'a Value) -> Answer<'a, ()>;
    /// Merges a node's status.
    fn patch_node_status<'a>(&'a self, name: &'a str, patch: &'a Value) -> Answer<'a, ()>;
    /// Creates or renews a lease (its resource version, if any, must match).
    fn put_lease<'a>(&'a self, lease: &'a Lease) -> Answer<'a, Lease>;
    /// The lease of a node.
    fn lease<'a>(&'a self, namespace: &'a str, name: &'a str) -> Answer<'a, Lease>;
    /// Any other object, as JSON: what only some pods need.
    fn read(&self, _: Target) -> Answer<'_, Bytes> {
        unavailable()
    }
    /// Objects that match a label selector, as JSON.
    fn read_all(&self, _: Target, _labels: String) -> Answer<'_, Vec<Bytes>> {
        unavailable()
    }
    /// Creates any other object, or asks a question by one.
    fn write(&self, _: Target, _: Bytes) -> Answer<'_, Bytes> {
        unavailable()
    }
    /// Changes any other object.
    fn change(&self, _: Target, _: Patch) -> Answer<'_, Bytes> {
        unavailable()
    }
    /// Removes any other object.
    fn delete(&self, _: Target) -> Answer<'_, ()> {
        unavailable()
    }
    /// Removes all objects that match a field selector.
    fn delete_all(&self, _: Target, _fields: String) -> Answer<'_, ()> {
        unavailable()
    }
    /// Tells about an object; best effort.
    fn tell(&self, about: ObjectReference, happening: EventMessage);
    /// Tells about a pod, or one of its containers.
    fn tell_pod(&self, pod: &Pod, happening: EventMessage) {
        let field_path = happening.field_path.clone();
        self.tell(ObjectReference { field_path, ..reference(pod) }, happening);
    }
    /// Tells about a node.
    fn tell_node(&self, name: &str, happening: EventMessage) {
        self.tell(node_reference(name), happening);
    }
}

/// The `involvedObject` of an Event about a Node.
fn node_reference(name: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(name.to_owned()),
        uid: Some(name.to_owned()),
        ..ObjectReference::default()
    }
}

pub(crate) fn unavailable<'a, T: Send + 'a>() -> Answer<'a, T> {
    async { Err(ClusterError::Absent) }.boxed()
}

fn decode<K: DeserializeOwned>(json: &[u8]) -> Result<K, ClusterError> {
    api::json::decode(json)
        .map_err(|error| ClusterError::Other(format!("decode the API server's response: {error}")))
}

/// Reads an object of any kind.
///
/// # Errors
/// When it does not exist, or the API server does not answer.
pub async fn get<K: Resource + DeserializeOwned>(
    cluster: &dyn Cluster,
    namespace: &str,
    name: &str,
) -> Result<K, ClusterError> {
    decode(&cluster.read(client::verbs::target::<K>(namespace, name)).await?)
}

/// A node as the owner of what goes with it.
#[must_use]
pub fn node_as_owner(name: &str, uid: String) -> OwnerReference {
    OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: name.to_owned(),
        uid,
        ..OwnerReference::default()
    }
}

/// A request for a token that is good as long as the pod lives.
#[must_use]
pub fn token_request(pod: &Pod, audiences: Vec<String>, expiration: Option<i64>) -> TokenRequest {
    let id = pod::id(pod);
    TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: Some(audiences).filter(|audiences| !audiences.is_empty()),
            expiration_seconds: expiration,
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: Some(id.name),
                uid: Some(id.uid),
            }),
        }),
        ..TokenRequest::default()
    }
}

/// Reads a secret's values as text.
///
/// # Errors
/// When it does not exist, or the API server does not answer.
pub async fn secret_texts<M: FromIterator<(String, String)>>(
    cluster: &dyn Cluster,
    namespace: &str,
    name: &str,
) -> Result<M, ClusterError> {
    let secret = cluster.secret(namespace, name).await?;
    Ok(secret.data.iter().flatten().map(|(key, value)| (key.clone(), secret_text(&value.0))).collect())
}

/// A Secret's value as text. An OCI spec is JSON, so a container's environment cannot hold other bytes
/// than UTF-8. Go's encoder in containerd writes one U+FFFD for each invalid byte, where
/// [`String::from_utf8_lossy`] writes one for a whole truncated sequence.
pub(crate) fn secret_text(value: &[u8]) -> String {
    let mut text = String::new();
    for chunk in value.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Reads the objects of a kind that match a label selector.
///
/// # Errors
/// When the API server does not answer.
pub async fn list<K: Resource + DeserializeOwned>(
    cluster: &dyn Cluster,
    namespace: &str,
    labels: &str,
) -> Result<Vec<K>, ClusterError> {
    let found = cluster.read_all(client::verbs::target::<K>(namespace, ""), labels.to_owned()).await?;
    found.iter().map(|json| decode(json)).collect()
}

/// Creates an object of any kind; gives it as it was stored, or the answer to the
/// question that it is.
///
/// # Errors
/// When the API server refuses or does not answer.
pub async fn create<K: Resource + Serialize + DeserializeOwned>(
    cluster: &dyn Cluster,
    namespace: &str,
    object: &K,
) -> Result<K, ClusterError> {
    let body = api::json::encode(object).map_err(|error| ClusterError::Other(error.to_string()))?;
    decode(&cluster.write(client::verbs::target::<K>(namespace, ""), body.into()).await?)
}

/// A source that has no pods.
#[must_use]
pub fn empty_source(source: Source) -> mpsc::Receiver<PodChange> {
    let (sender, changes) = mpsc::channel(1);
    // The channel is empty and has room for one.
    let _cannot_fail = sender.try_send(PodChange::Synced(source));
    changes
}

/// A time as the API has it: whole seconds.
#[must_use]
pub fn api_time(time: jiff::Timestamp) -> api::metav1::Time {
    api::metav1::Time(jiff::Timestamp::from_second(time.as_second()).unwrap_or(time))
}

#[doc(hidden)]
pub use crate::released::in_cluster::*;
