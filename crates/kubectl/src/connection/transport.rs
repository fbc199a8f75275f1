//! The operations that kubectl needs from an API server, independent of the protocol.

use bytes::Bytes;
use client::Target;
use futures::stream::BoxStream;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use wire::node::{ExecStart, LogsRequest, PodRef, exec_input, exec_output};
use wire::objects::FieldValidation;
use wire::objects::patch_request::Type as PatchType;

use super::discovery::Discovery;
use crate::error::Error;

const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b':');

pub(crate) type Responses<T> = BoxStream<'static, Result<T, Error>>;
pub(crate) type Inputs<T> = BoxStream<'static, T>;

#[tonic::async_trait]
pub(crate) trait Transport: Send + Sync {
    async fn discovery(&self) -> Result<Discovery, Error>;
    async fn get(&self, query: &Query) -> Result<Value, Error>;
    /// One chunk of a list.
    async fn list(&self, query: &Query) -> Result<List, Error>;
    async fn watch(&self, query: &Query) -> Result<Responses<(EventType, Value)>, Error>;
    async fn write(&self, write: Write) -> Result<Value, Error>;
    async fn logs(&self, request: LogsRequest) -> Result<Responses<Bytes>, Error>;
    /// Runs a command in a container, or attaches to it if `start` has no command.
    async fn exec(
        &self,
        start: ExecStart,
        input: Inputs<exec_input::Input>,
    ) -> Result<Responses<exec_output::Output>, Error>;
    /// Carries one TCP connection. An empty response means that the Pod closed its direction.
    async fn port_forward(
        &self,
        pod: PodRef,
        port: u16,
        input: Inputs<Bytes>,
    ) -> Result<Responses<Bytes>, Error>;
}

/// A get, list or watch request.
#[derive(Clone, Default)]
pub(crate) struct Query {
    pub(crate) target: Target,
    pub(crate) labels: String,
    pub(crate) fields: String,
    pub(crate) form: Form,
    pub(crate) limit: u64,
    pub(crate) continue_token: String,
    pub(crate) resource_version: String,
    pub(crate) resource_version_match: &'static str,
}

/// The representation of returned objects.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Form {
    #[default]
    Object,
    Metadata,
    Table,
    /// A Table whose rows hold whole objects. Only REST offers it.
    TableWithObjects,
}

#[derive(Default)]
pub(crate) struct List {
    /// The objects, or a Table for each chunk.
    pub(crate) items: Vec<Value>,
    pub(crate) resource_version: String,
    pub(crate) continue_token: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventType {
    Added,
    Modified,
    Deleted,
}

impl EventType {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

pub(crate) struct Write {
    pub(crate) verb: WriteVerb,
    pub(crate) target: Target,
    pub(crate) body: Bytes,
    pub(crate) options: WriteOptions,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteVerb {
    Create,
    Update,
    Patch(PatchType),
    Delete,
}

#[derive(Clone, Default)]
pub(crate) struct WriteOptions {
    pub(crate) dry_run: bool,
    pub(crate) validation: FieldValidation,
    /// Server-side apply: take over conflicting fields.
    pub(crate) force: bool,
    /// Empty for the command's own.
    pub(crate) field_manager: String,
}

impl Query {
    pub(crate) fn new(target: Target) -> Self {
        Self { target, ..Self::default() }
    }

    /// The same query on the collection, with the object's name as a field selector.
    pub(crate) fn into_collection(mut self) -> Self {
        if !self.target.name.is_empty() {
            self.fields = format!("metadata.name={}", std::mem::take(&mut self.target.name));
        }
        self
    }

    pub(super) fn url(&self, watch: bool) -> String {
        let limit = self.limit.to_string();
        url(
            &self.target,
            &[
                ("continue", &self.continue_token),
                ("fieldSelector", &self.fields),
                ("includeObject", when(self.form == Form::TableWithObjects, "Object")),
                ("labelSelector", &self.labels),
                ("limit", when(self.limit > 0, &limit)),
                ("resourceVersion", &self.resource_version),
                ("resourceVersionMatch", self.resource_version_match),
                ("watch", when(watch, "true")),
            ],
        )
    }
}

impl Write {
    pub(super) const fn method(&self) -> Method {
        match self.verb {
            WriteVerb::Create => Method::POST,
            WriteVerb::Update => Method::PUT,
            WriteVerb::Patch(_) => Method::PATCH,
            WriteVerb::Delete => Method::DELETE,
        }
    }

    pub(super) fn url(&self) -> String {
        let validation = match self.options.validation {
            FieldValidation::Unset => "",
            FieldValidation::Ignore => "Ignore",
            FieldValidation::Warn => "Warn",
            FieldValidation::Strict => "Strict",
        };
        url(
            &self.target,
            &[
                ("dryRun", when(self.options.dry_run, "All")),
                ("fieldManager", when(self.verb != WriteVerb::Delete, &self.options.field_manager)),
                ("fieldValidation", validation),
                ("force", when(self.options.force, "true")),
            ],
        )
    }
}

/// The value of a query parameter that is sent only under a condition.
pub(super) const fn when(condition: bool, value: &str) -> &str {
    if condition { value } else { "" }
}

/// The URL of a Pod's subresource.
pub(super) fn pod_url(pod: &PodRef, subresource: &str, parameters: &[(&str, &str)]) -> String {
    let target = Target {
        group: String::new(),
        version: "v1".into(),
        resource: "pods".into(),
        subresource: subresource.into(),
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
    };
    url(&target, &[&[("container", &*pod.container)], parameters].concat())
}

/// The REST path and query. Empty parameters are omitted, except arguments of a command.
fn url(target: &Target, parameters: &[(&str, &str)]) -> String {
    let Target { group, version, resource, subresource, namespace, name } = target;
    let root = if group.is_empty() { "api" } else { "apis" };
    let segments = [
        root,
        group,
        version,
        when(!namespace.is_empty(), "namespaces"),
        namespace,
        resource,
        name,
        subresource,
    ];
    let segments = segments.into_iter().filter(|segment| !segment.is_empty());
    let path: String =
        segments.map(|segment| format!("/{}", utf8_percent_encode(segment, PATH_SEGMENT))).collect();
    let parameters = parameters.iter().filter(|(name, value)| !value.is_empty() || *name == "command");
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    if query.is_empty() { path } else { format!("{path}?{query}") }
}

/// Rejects names that would address another resource. Over REST, deleting an object with an empty
/// name deletes the whole collection.
pub(crate) fn validate_target(target: &Target, needs_name: bool) -> Result<(), Error> {
    if needs_name && target.name.is_empty() {
        return Err(Error::message("resource name may not be empty"));
    }
    for (field, value) in [
        ("resource name", &target.name),
        ("namespace", &target.namespace),
        ("subresource", &target.subresource),
    ] {
        let reasons = api::names::path_segment(value, false);
        if !reasons.is_empty() {
            return Err(Error::message(format!("invalid {field} {value:?}: [{}]", reasons.join(" "))));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(group: &str, namespace: &str, name: &str) -> Target {
        Target {
            group: group.into(),
            version: "v1".into(),
            resource: "things".into(),
            subresource: String::new(),
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    #[test]
    fn urls_are_escaped() {
        assert_eq!(Query::new(target("", "ns", "a?b")).url(false), "/api/v1/namespaces/ns/things/a%3Fb");
        let list = Query { limit: 500, labels: "a=b".into(), ..Query::new(target("apps", "", "")) };
        assert_eq!(list.url(false), "/apis/apps/v1/things?labelSelector=a%3Db&limit=500");
    }

    #[test]
    fn a_name_cannot_address_another_resource() {
        for name in ["", "..", "a/b"] {
            assert!(validate_target(&target("", "ns", name), true).is_err(), "{name}");
        }
        assert!(validate_target(&target("", "", "system:node"), true).is_ok());
    }
}
