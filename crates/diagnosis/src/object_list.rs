//! List responses, indexed in one pass. An object is decoded only when a rule reads it, so a
//! healthy Pod costs no more than skipping its JSON.

use std::any::Any;
use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};

use api::Status;
use api::metav1::{ObjectMeta, OwnerReference};
use api::types::core::v1::{ContainerStateTerminated, ContainerStateWaiting};
use bytes::Bytes;
use component_rules::typed::{at, items, lookup, text};
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::object_ref::{Kind, ObjectRef};

pub(crate) type Labels = Option<BTreeMap<String, String>>;

/// Objects sorted by namespace and name.
pub(crate) struct ObjectList {
    entries: Vec<Entry>,
    by_parent: OnceCell<HashMap<String, Vec<usize>>>,
}

/// An object's JSON, and the fields by which it is found.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Entry {
    pub(crate) metadata: EntryMetadata,
    pub(crate) spec: EntrySpec,
    pub(crate) status: EntryStatus,
    involved_object: Uid,
    #[serde(skip)]
    json: Bytes,
    #[serde(skip)]
    decoded: OnceCell<Result<Box<dyn Any + Send>, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct EntryMetadata {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) labels: Labels,
    pub(crate) owner_references: Option<Vec<OwnerReference>>,
    pub(crate) deletion_timestamp: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct EntrySpec {
    pub(crate) node_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct EntryStatus {
    pub(crate) phase: String,
    pub(crate) reason: String,
    conditions: Option<Vec<ConditionSummary>>,
    container_statuses: Option<Vec<ContainerSummary>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Uid {
    uid: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConditionSummary {
    r#type: String,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerSummary {
    restart_count: i64,
    state: StateSummary,
    last_state: StateSummary,
}

#[derive(Default, Deserialize)]
struct StateSummary {
    waiting: Option<ContainerStateWaiting>,
    terminated: Option<ContainerStateTerminated>,
}

/// An object of any kind.
#[derive(Deserialize)]
pub(crate) struct AnyObject {
    pub(crate) metadata: ObjectMeta,
}

impl ObjectList {
    pub(crate) fn parse(json: &Bytes) -> serde_json::Result<Self> {
        let (mut cursor, mut entries) = (Cursor { json, offset: 0 }, Vec::new());
        cursor.skip(b'{');
        while !cursor.skip(b'}') {
            let (key, _) = cursor.value::<String>()?;
            cursor.skip(b':');
            if key == "items" && cursor.skip(b'[') {
                while !cursor.skip(b']') {
                    let (entry, json) = cursor.value()?;
                    entries.push(Entry { json, ..entry });
                }
                cursor.skip(b',');
            } else {
                cursor.value::<IgnoredAny>()?;
            }
        }
        entries.sort_by(|a, b| a.key().cmp(&b.key()));
        Ok(Self { entries, by_parent: OnceCell::new() })
    }

    pub(crate) fn of_object(json: Bytes) -> serde_json::Result<Self> {
        let entry = serde_json::from_slice(&json)?;
        Ok(Self { entries: vec![Entry { json, ..entry }], by_parent: OnceCell::new() })
    }

    /// All objects if `namespace` is empty.
    pub(crate) fn in_namespace(&self, namespace: &str) -> &[Entry] {
        let rest = &self.entries[self.entries.partition_point(|entry| entry.key().0 < namespace)..];
        &rest[..rest.partition_point(|entry| namespace.is_empty() || entry.key().0 == namespace)]
    }

    pub(crate) fn named(&self, namespace: &str, name: &str) -> Option<&Entry> {
        self.entries.get(self.entries.binary_search_by(|entry| entry.key().cmp(&(namespace, name))).ok()?)
    }

    /// The dependents or Events of a UID, the Pods of a Node name, or the EndpointSlices of a Service name.
    pub(crate) fn children(&self, parent: &str) -> Vec<&Entry> {
        let index = self.by_parent.get_or_init(|| {
            let mut index: HashMap<String, Vec<usize>> = HashMap::new();
            for (position, entry) in self.entries.iter().enumerate() {
                let service = lookup(at!(entry.metadata.labels), "kubernetes.io/service-name");
                let keys = [
                    entry.controller().map(|owner| &owner.uid),
                    at!(entry.involved_object.uid),
                    at!(entry.spec.node_name),
                    service,
                ];
                for key in keys.into_iter().flatten().filter(|key| !key.is_empty()) {
                    index.entry(key.clone()).or_default().push(position);
                }
            }
            index
        });
        items(index.get(parent)).map(|position| &self.entries[*position]).collect()
    }
}

impl Entry {
    pub(crate) fn decode<K: Kind>(&self) -> Result<&K, Status> {
        let decoded = self.decoded.get_or_init(|| match api::json::decode::<K>(&self.json) {
            Ok(object) => Ok(Box::new(object)),
            Err(error) => Err(error.to_string()),
        });
        let object =
            decoded.as_ref().map_err(String::as_str).and_then(|any| any.downcast_ref().ok_or("wrong kind"));
        object
            .map_err(|error| Status::bad_request(format!("cannot decode {}: {error}", self.reference::<K>())))
    }

    /// All of its metadata, also in a list that has nothing else.
    pub(crate) fn object_meta(&self) -> Option<ObjectMeta> {
        serde_json::from_slice::<AnyObject>(&self.json).ok().map(|any| any.metadata)
    }

    pub(crate) fn reference<K: api::Resource>(&self) -> ObjectRef {
        ObjectRef::new::<K>(&self.metadata.namespace, &self.metadata.name)
    }

    pub(crate) fn controller(&self) -> Option<&OwnerReference> {
        controller_of(self.metadata.owner_references.as_ref())
    }

    pub(crate) fn has_condition(&self, name: &str) -> bool {
        items(self.status.conditions.as_ref())
            .any(|condition| condition.r#type == name && condition.status == "True")
    }

    /// Whether a Pod has neither terminated nor been deleted.
    pub(crate) fn is_active(&self) -> bool {
        self.metadata.deletion_timestamp.is_none() && !matches!(&*self.status.phase, "Succeeded" | "Failed")
    }

    /// Whether a Pod is ready, without a container restart since the given time.
    pub(crate) fn is_stable(&self, since: Timestamp) -> bool {
        let has_restarted = |container: &ContainerSummary| {
            container.restart_count > 0
                && at!(container.last_state.terminated.finished_at).is_some_and(|time| time.0 >= since)
        };
        self.has_condition("Ready")
            && !self.has_condition("PodResizePending")
            && !items(self.status.container_statuses.as_ref()).any(has_restarted)
    }

    /// The reasons why a Pod's containers wait, and why they last terminated.
    pub(crate) fn container_reasons(&self) -> Vec<&str> {
        let containers = items(self.status.container_statuses.as_ref());
        containers
            .flat_map(|status| {
                [text(at!(status.state.waiting.reason)), text(at!(status.last_state.terminated.reason))]
            })
            .collect()
    }

    fn key(&self) -> (&str, &str) {
        (&self.metadata.namespace, &self.metadata.name)
    }
}

pub(crate) fn controller_of(owners: Option<&Vec<OwnerReference>>) -> Option<&OwnerReference> {
    items(owners).find(|owner| owner.controller == Some(true))
}

/// Walks the outer levels of a list. Unlike `RawValue`, it yields an item's fields and its bytes
/// in the same pass.
struct Cursor<'a> {
    json: &'a Bytes,
    offset: usize,
}

impl Cursor<'_> {
    /// Consumes the punctuation if it is next.
    fn skip(&mut self, punctuation: u8) -> bool {
        self.offset = self.json.len() - self.json[self.offset..].trim_ascii_start().len();
        let is_next = self.json.get(self.offset) == Some(&punctuation);
        self.offset += usize::from(is_next);
        is_next
    }

    fn value<T: DeserializeOwned>(&mut self) -> serde_json::Result<(T, Bytes)> {
        let mut values = serde_json::Deserializer::from_slice(&self.json[self.offset..]).into_iter();
        let value = values.next().unwrap_or_else(|| Err(serde::de::Error::custom("truncated list")))?;
        let bytes = self.json.slice(self.offset..self.offset + values.byte_offset());
        self.offset += bytes.len();
        self.skip(b',');
        Ok((value, bytes))
    }
}
