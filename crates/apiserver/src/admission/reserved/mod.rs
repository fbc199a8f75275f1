//! Keeps Corten's own keys and objects to the writers that [`table`] names. Nothing turns it off.
//!
//! It judges the request as its user sent it, before any webhook: a key that a mutating webhook adds is the
//! work of the administrator who installed that.

mod pod_ip_ranges;
mod table;
mod trash_entries;

use std::sync::Arc;

use api::{Object, Status};
use futures::future::BoxFuture;
use serde_json::Value;

use self::table::{EXEC, KEYS, OBJECTS, Reserved, Writer};
use super::{Operation, Plugin, Request};
use crate::filters::authz::Authorizer;
use crate::request::RequestAttributes;
use crate::storage::watch_cache::WatchCache;

const NAMESPACE: &str = "kube-system";
const FINALIZERS: [&str; 2] = ["metadata", "finalizers"];
/// The fields that decide a reserved object's meaning and its life, besides its finalizers and Corten's labels.
const CONTENT: [&[&str]; 6] = [
    &["data"],
    &["binaryData"],
    &["stringData"],
    &["immutable"],
    &["type"],
    &["metadata", "ownerReferences"],
];

pub(super) struct ReservedNames {
    cache: Arc<WatchCache>,
    authorizer: Arc<Authorizer>,
}

impl ReservedNames {
    pub(super) const fn new(cache: Arc<WatchCache>, authorizer: Arc<Authorizer>) -> Self {
        Self { cache, authorizer }
    }

    async fn check_keys(&self, request: &Request<'_>) -> Result<(), Status> {
        // The labels and annotations of a Binding are copied to its Pod.
        let is_binding = request.kind.resource == "bindings" || request.subresource == "binding";
        let resource = if is_binding { "pods" } else { request.kind.resource.as_str() };
        let is_new_object = request.operation == Operation::Create && !is_binding;
        for (_, key, writer) in KEYS.iter().filter(|(carrier, ..)| *carrier == resource) {
            let is_set = ["annotations", "labels"].into_iter().any(|map| {
                let new = field(request.object.as_ref(), &["metadata", map, key]);
                new.is_some() && new != field(request.old.as_ref(), &["metadata", map, key])
            });
            if is_set && !(is_new_object && *writer == EXEC) {
                self.require(request, (resource, key), *writer).await?;
            }
        }
        Ok(())
    }

    async fn check_object(&self, request: &Request<'_>) -> Result<(), Status> {
        let (old, new) = (request.old.as_ref(), request.object.as_ref());
        for reserved in OBJECTS.iter().filter(|reserved| reserved.resource == request.kind.resource) {
            if !old.into_iter().chain(new).any(|object| reserved.covers(object)) {
                continue;
            }
            let writer = match (old, new) {
                (_, None) => reserved.deleter,
                (Some(old), Some(new)) if !changes_content(old, new) => continue,
                _ => reserved.writer,
            };
            self.require(request, (reserved.resource, reserved.name), writer).await?;
        }
        Ok(())
    }

    async fn require(
        &self,
        request: &Request<'_>,
        (resource, name): (&str, &str),
        writer: Writer,
    ) -> Result<(), Status> {
        let user = &request.caller.user;
        let core = |verb: &str, resource: &str| RequestAttributes {
            verb: verb.to_owned(),
            version: "v1".to_owned(),
            resource: resource.to_owned(),
            ..RequestAttributes::default()
        };
        let (attributes, needed) = match writer {
            Writer::Editor => return Ok(()),
            Writer::AdministratorOrNode if user.node().is_some() => return Ok(()),
            Writer::Subresource(verb, subresource) => {
                let named = request.object.as_ref().map(Object::name).filter(|_| request.name.is_empty());
                let attributes = RequestAttributes {
                    subresource: subresource.to_owned(),
                    namespace: request.namespace.to_owned(),
                    name: named.unwrap_or(request.name).to_owned(),
                    ..core(verb, resource)
                };
                (attributes, format!("{verb} {resource}/{subresource}"))
            }
            Writer::ClusterWide(verb, resource) => {
                (core(verb, resource), format!("{verb} {resource} in the whole cluster"))
            }
            Writer::Administrator | Writer::AdministratorOrNode => (
                RequestAttributes {
                    group: "corten.dev".to_owned(),
                    name: name.to_owned(),
                    ..core("manage", "reserved")
                },
                "manage reserved.corten.dev in the whole cluster, as cluster-admin may".to_owned(),
            ),
        };
        if self.authorizer.decide(user, &attributes).await.is_allowed() {
            return Ok(());
        }
        Err(request
            .forbidden(&format!("{name} is reserved: User {:?} needs the permission to {needed}", user.name)))
    }
}

impl Plugin for ReservedNames {
    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            if request.operation == Operation::Delete && is_permanent(request.kind, request.name) {
                return Err(request.forbidden("this is a system priority class and cannot be deleted"));
            }
            if !request.kind.group.is_empty() || request.operation == Operation::Connect || is_stale(request)
            {
                return Ok(());
            }
            self.check_keys(request).await?;
            if request.namespace == NAMESPACE {
                self.check_object(request).await?;
                trash_entries::protect(request)?;
            }
            pod_ip_ranges::restrict(request, &self.cache)
        })
    }

    /// A generated name is known only now.
    fn validate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let is_new = request.operation == Operation::Create && request.kind.group.is_empty();
            if is_new && request.namespace == NAMESPACE { self.check_object(request).await } else { Ok(()) }
        })
    }

    fn is_last_word(&self) -> bool {
        true
    }
}

/// Whether the object is a system PriorityClass. The UID of one is the cluster's ID.
pub(crate) fn is_permanent(kind: &resources::Descriptor, name: &str) -> bool {
    (kind.group.as_str(), kind.resource.as_str()) == ("scheduling.k8s.io", "priorityclasses")
        && ["system-cluster-critical", "system-node-critical"].contains(&name)
}

impl Reserved {
    fn covers(&self, object: &Object) -> bool {
        self.has_name(object.name())
            || self.label.is_some_and(|label| object.at(&["metadata", "labels", label]).is_some())
    }
}

/// An update of an older version of the object is about to fail with a Conflict, which its client expects.
fn is_stale(request: &Request<'_>) -> bool {
    let version = |object: &Object| object.text(&["metadata", "resourceVersion"]).parse::<u64>().unwrap_or(0);
    let versions = request.object.as_ref().map(version).zip(request.old.as_ref().map(version));
    versions.is_some_and(|(new, old)| new != 0 && new < old)
}

/// An empty list or map is as good as none.
fn field<'a>(object: Option<&'a Object>, path: &[&str]) -> Option<&'a Value> {
    object?.at(path).filter(|value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => !entries.is_empty(),
        _ => true,
    })
}

/// Other tools may label and annotate a reserved object, and the garbage collector may finish its deletion.
fn changes_content(old: &Object, new: &Object) -> bool {
    let differs = |path: &[&str]| field(Some(old), path) != field(Some(new), path);
    let labels = old.labels().into_iter().chain(new.labels()).flat_map(|labels| labels.keys());
    let mut own_labels = labels.filter(|key| key.starts_with("corten.dev/"));
    CONTENT.into_iter().any(differs)
        || own_labels.any(|key| differs(&["metadata", "labels", key]))
        || (differs(&FINALIZERS) && old.at(&["metadata", "deletionTimestamp"]).is_none())
}
