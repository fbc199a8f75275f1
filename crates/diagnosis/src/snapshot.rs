//! The API responses that rules read. Reading one that is absent fails and records a request; the
//! result of such a run is discarded.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};

use api::metav1::{APIResource, APIResourceList, ObjectMeta, Time};
use api::types::core::v1::{ConfigMap, Event, Pod};
use api::{Reason, Status};
use bytes::Bytes;
use component_rules::typed::{at, text};
use jiff::Timestamp;
use serde::de::DeserializeOwned;

use crate::object_list::{Entry, ObjectList};
use crate::object_ref::{Kind, ObjectRef, rest_path};

/// The result of reading from the snapshot.
pub(crate) type Read<T> = Result<T, Status>;

/// Seconds for which a restart or a Warning Event counts as current.
pub(crate) const RECENT: i64 = 600;
/// Seconds within which controllers normally react.
pub(crate) const GRACE: i64 = 30;
/// The number of Pods up to which a scan is small.
pub(crate) const SMALL_SCAN: usize = 500;
const NOT_FETCHED: &str = "not fetched yet";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Request {
    List(String),
    MetadataList(String),
    Object(String),
    Document(String),
    /// A path that is served by a kubelet or scheduler, which may be down.
    Proxied(String),
    /// The body of a SubjectAccessReview.
    AccessReview(String),
    Connect(ObjectRef, u16),
}

pub(crate) enum Response {
    Objects(ObjectList),
    Body(Bytes),
    Listening(Option<bool>),
}

/// The subject of a diagnosis.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Object,
    Namespace,
    Cluster,
}

pub(crate) struct Snapshot {
    pub(crate) now: Timestamp,
    pub(crate) scope: Scope,
    pub(crate) kubectl_flags: Vec<String>,
    /// The user's own, in PEM.
    pub(crate) client_certificate: Option<Vec<u8>>,
    pub(crate) responses: HashMap<Request, Read<Response>>,
    pub(crate) misses: RefCell<Vec<Request>>,
    /// Descriptions of the reads that failed.
    pub(crate) gaps: RefCell<BTreeSet<String>>,
}

impl Snapshot {
    pub(crate) fn new(scope: Scope, now: Timestamp, kubectl_flags: Vec<String>) -> Self {
        Self {
            now,
            scope,
            kubectl_flags,
            client_certificate: None,
            responses: HashMap::new(),
            misses: RefCell::default(),
            gaps: RefCell::default(),
        }
    }

    /// Whether the user named an object, which justifies costlier checks and reporting of states
    /// that may be intended.
    pub(crate) fn is_focused(&self) -> bool {
        self.scope == Scope::Object
    }

    /// Whether the scope is small enough to ask kubelets about Pods that look healthy.
    pub(crate) fn is_small(&self, namespace: &str) -> bool {
        self.is_focused()
            || self.index::<Pod>(namespace).is_ok_and(|pods| pods.in_namespace("").len() <= SMALL_SCAN)
    }

    /// Records a check that was left out, unless the current run lacks evidence and will be discarded.
    pub(crate) fn skip(&self, subject: &str, why: &str) {
        if self.misses.borrow().is_empty() {
            self.gaps.borrow_mut().insert(format!("did not examine {subject}: {why}"));
        }
    }

    /// Records a check whose request for `resource` failed. An object that went away meanwhile is no gap.
    pub(crate) fn failed(&self, subject: &str, status: &Status, resource: &str) {
        if status.message != NOT_FETCHED && !matches!(status.reason, Reason::NotFound | Reason::BadRequest) {
            let why = describe_failure(status, "get", resource);
            self.gaps.borrow_mut().insert(format!("did not examine {subject}: {why}"));
        }
    }

    /// Makes a read that is no gap if the user may not make it.
    pub(crate) fn if_permitted<T>(&self, read: impl FnOnce() -> Read<T>) -> Read<T> {
        let known = self.gaps.take();
        let result = read();
        let added = self.gaps.replace(known);
        if !result.as_ref().is_err_and(|status| status.reason == Reason::Forbidden) {
            self.gaps.borrow_mut().extend(added);
        }
        result
    }

    /// The settings of a cluster whose hosts kubeadm manages.
    pub(crate) fn kubeadm_config(&self) -> Option<&ConfigMap> {
        self.get::<ConfigMap>("kube-system", "kubeadm-config").ok().flatten()
    }

    /// Seconds since a time; `i64::MAX` if it is unset.
    pub(crate) fn age(&self, time: Option<&Time>) -> i64 {
        time.map_or(i64::MAX, |time| self.now.as_second() - time.0.as_second())
    }

    pub(crate) fn is_past_grace(&self, metadata: &ObjectMeta) -> bool {
        self.age(metadata.creation_timestamp.as_ref()) > GRACE
    }

    pub(crate) fn is_stable(&self, pod: &Entry) -> bool {
        pod.is_stable(api::time::add_seconds(self.now, -RECENT))
    }

    pub(crate) fn index<K: Kind>(&self, namespace: &str) -> Read<&ObjectList> {
        self.objects(Request::List(self.list_path::<K>(namespace)), "list", K::URL_PATH_SEGMENT)
    }

    pub(crate) fn entries<K: Kind>(&self, namespace: &str) -> Read<&[Entry]> {
        Ok(self.index::<K>(namespace)?.in_namespace(namespace))
    }

    pub(crate) fn list<K: Kind>(&self, namespace: &str) -> Read<Vec<&K>> {
        self.entries::<K>(namespace)?.iter().map(Entry::decode).collect()
    }

    pub(crate) fn get<K: Kind>(&self, namespace: &str, name: &str) -> Read<Option<&K>> {
        self.entry::<K>(namespace, name)?.map(Entry::decode).transpose()
    }

    pub(crate) fn entry<K: Kind>(&self, namespace: &str, name: &str) -> Read<Option<&Entry>> {
        if name.is_empty() {
            return Ok(None);
        }
        if let Some(Ok(Response::Objects(list))) =
            self.responses.get(&Request::List(self.list_path::<K>(namespace)))
        {
            return Ok(list.named(namespace, name));
        }
        let path = rest_path(K::API_VERSION, namespace, K::URL_PATH_SEGMENT, name);
        let list = optional(self.objects(Request::Object(path), "get", K::URL_PATH_SEGMENT))?;
        Ok(list.and_then(|list| list.named(namespace, name)))
    }

    /// Lists only metadata.
    pub(crate) fn names<K: api::Resource>(&self, namespace: &str) -> Read<Vec<&str>> {
        self.names_of(K::API_VERSION, K::URL_PATH_SEGMENT, namespace)
    }

    pub(crate) fn names_of(&self, api_version: &str, resource: &str, namespace: &str) -> Read<Vec<&str>> {
        let entries = self.metadata_of(api_version, resource, namespace)?;
        Ok(entries.iter().map(|entry| &*entry.metadata.name).collect())
    }

    pub(crate) fn metadata_of(&self, api_version: &str, resource: &str, namespace: &str) -> Read<&[Entry]> {
        let request = Request::MetadataList(rest_path(api_version, namespace, resource, ""));
        Ok(self.objects(request, "list", resource)?.in_namespace(namespace))
    }

    pub(crate) fn dependents<K: Kind>(&self, owner: &ObjectMeta) -> Read<Vec<&Entry>> {
        Ok(self.index::<K>(text(at!(owner.namespace)))?.children(text(at!(owner.uid))))
    }

    /// The active Pods of a Node.
    pub(crate) fn pods_on(&self, node: &str) -> Read<Vec<&Entry>> {
        let list = match self.scope {
            Scope::Cluster => self.index::<Pod>("")?,
            _ => self.objects(
                Request::List(format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")),
                "list",
                "pods in all namespaces",
            )?,
        };
        Ok(list.children(node).into_iter().filter(|pod| pod.is_active()).collect())
    }

    /// The Events of an object that have a field value, newest first.
    pub(crate) fn events(&self, object: &ObjectMeta, field: &str, value: &str) -> Vec<&Event> {
        let Ok(list) = self.event_index(text(at!(object.namespace)), field, value) else { return Vec::new() };
        let mut events: Vec<&Event> =
            list.children(text(at!(object.uid))).into_iter().flat_map(Entry::decode).collect();
        events.sort_by_key(|event| last_seen(event));
        events.reverse();
        events
    }

    /// The Events that have a field value, including those of objects that are gone.
    pub(crate) fn event_index(&self, namespace: &str, field: &str, value: &str) -> Read<&ObjectList> {
        let path = format!("{}?fieldSelector={field}%3D{value}", self.list_path::<Event>(namespace));
        self.objects(Request::List(path), "list", "events")
    }

    /// Warning Events with one of the reasons, or with any if none is given; newest first.
    pub(crate) fn warnings(&self, object: &ObjectMeta, reasons: &[&str]) -> Vec<&Event> {
        let mut events = self.events(object, "type", "Warning");
        events.retain(|event| reasons.is_empty() || reasons.contains(&text(at!(event.reason))));
        events
    }

    /// The message of the newest such Event.
    pub(crate) fn warning(&self, object: &ObjectMeta, reasons: &[&str]) -> Option<&str> {
        self.warnings(object, reasons).into_iter().next().map(|event| text(at!(event.message)).trim())
    }

    /// The resources of a group version, from discovery.
    pub(crate) fn resources(&self, api_version: &str) -> Read<Vec<APIResource>> {
        let mut list: APIResourceList =
            self.document(Request::Document(rest_path(api_version, "", "", "")))?;
        list.resources.retain(|resource| !resource.name.contains('/'));
        Ok(list.resources)
    }

    pub(crate) fn resource_of(&self, object: &ObjectRef) -> Read<String> {
        let resource =
            self.resources(&object.api_version)?.into_iter().find(|resource| resource.kind == object.kind);
        resource.map(|resource| resource.name).ok_or_else(Status::no_such_resource)
    }

    pub(crate) fn document<T: DeserializeOwned>(&self, request: Request) -> Read<T> {
        serde_json::from_slice(self.body(request)?).map_err(Status::internal)
    }

    pub(crate) fn body(&self, request: Request) -> Read<&[u8]> {
        match self.response(request)? {
            Response::Body(body) => Ok(body),
            _ => Err(Status::internal("expected a document")),
        }
    }

    /// Whether a TCP port accepts connections on the Pod's loopback address; `None` if untested.
    pub(crate) fn is_listening(&self, pod: &Pod, port: i32) -> Option<bool> {
        match self.response(Request::Connect(pod.reference(), port.try_into().ok()?)) {
            Ok(Response::Listening(answer)) => *answer,
            _ => None,
        }
    }

    fn list_path<K: api::Resource>(&self, namespace: &str) -> String {
        rest_path(
            K::API_VERSION,
            if self.scope == Scope::Cluster { "" } else { namespace },
            K::URL_PATH_SEGMENT,
            "",
        )
    }

    fn objects(&self, request: Request, verb: &str, resource: &str) -> Read<&ObjectList> {
        let is_fetched = self.responses.contains_key(&request);
        match self.response(request) {
            Ok(Response::Objects(list)) => Ok(list),
            Ok(_) => Err(Status::internal("expected objects")),
            Err(status) if !is_fetched || status.reason == Reason::NotFound => Err(status),
            Err(status) => {
                let message = describe_failure(&status, verb, resource);
                self.gaps.borrow_mut().insert(message.clone());
                Err(Status { message, ..status })
            }
        }
    }

    fn response(&self, request: Request) -> Read<&Response> {
        let Some(response) = self.responses.get(&request) else {
            self.misses.borrow_mut().push(request);
            return Err(Status::unavailable(NOT_FETCHED));
        };
        response.as_ref().map_err(Status::clone)
    }
}

/// Turns NotFound into `None`.
pub(crate) fn optional<T>(read: Read<T>) -> Read<Option<T>> {
    match read {
        Err(status) if status.reason == Reason::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub(crate) fn describe_failure(status: &Status, verb: &str, resource: &str) -> String {
    match status.reason {
        Reason::Forbidden => format!("not allowed to {verb} {resource}"),
        _ => format!("cannot {verb} {resource}: {}", status.message),
    }
}

pub(crate) fn last_seen(event: &Event) -> Option<Time> {
    let precise = at!(event.series.last_observed_time).or(at!(event.event_time)).map(|time| Time(time.0));
    precise.max(event.last_timestamp.clone())
}
