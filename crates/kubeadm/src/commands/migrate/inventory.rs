//! The objects of a cluster, and the comparison of two copies of one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use api::Object;
use api::json::Fields as _;
use serde_json::{Map, Value};

pub(super) type Inventory = BTreeMap<Key, Item>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) group: String,
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

pub(super) struct Item {
    pub(super) version: String,
    pub(super) object: Object,
}

impl Key {
    pub(super) fn new(group: &str, resource: &str, namespace: &str, name: &str) -> Self {
        Self {
            group: group.into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    /// The key that the CRD of this object would have.
    pub(super) fn crd(&self) -> Self {
        Self::new(
            "apiextensions.k8s.io",
            "customresourcedefinitions",
            "",
            &format!("{}.{}", self.resource, self.group),
        )
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) =
            (format!("{}.{}", self.resource, self.group), format!("{}/{}", self.namespace, self.name));
        write!(f, "{} {}", kind.trim_end_matches('.'), name.trim_start_matches('/').escape_debug())
    }
}

/// The paths of the fields that differ. They never contain values, which may be secret.
pub(super) fn differences(source: &Object, copy: &Object) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    compare_maps(source.as_map(), copy.as_map(), "", &mut found);
    // The API server maintains the status of these itself.
    if matches!(source.kind(), "CustomResourceDefinition" | "APIService" | "FlowSchema") {
        found.retain(|path| !path.starts_with(".status") && !path.starts_with(".metadata.managedFields"));
    }
    found
}

fn compare_maps(
    source: &Map<String, Value>,
    copy: &Map<String, Value>,
    path: &str,
    found: &mut BTreeSet<String>,
) {
    let added = copy.keys().filter(|name| !source.contains_key(*name));
    for name in source.keys().chain(added).filter(|name| source.field(name) != copy.field(name)) {
        compare(source.field(name), copy.field(name), &format!("{path}.{}", name.escape_debug()), found);
    }
}

fn compare(source: &Value, copy: &Value, path: &str, found: &mut BTreeSet<String>) {
    match (source, copy) {
        (Value::Object(source), Value::Object(copy)) => compare_maps(source, copy, path, found),
        (Value::Array(source), Value::Array(copy)) if source.len() == copy.len() => {
            source
                .iter()
                .zip(copy)
                .for_each(|(source, copy)| compare(source, copy, &format!("{path}[]"), found));
        }
        _ => found.extend((source != copy).then(|| path.to_owned())),
    }
}
