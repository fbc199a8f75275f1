//! References to API objects.

use std::fmt;

use api::metav1::ObjectMeta;
use component_rules::typed::text;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b':');

/// A built-in kind that rules read as a typed object.
pub(crate) trait Kind: api::Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + 'static {
    fn name(&self) -> &str {
        text(self.metadata().name.as_ref())
    }

    fn namespace(&self) -> &str {
        text(self.metadata().namespace.as_ref())
    }

    fn reference(&self) -> ObjectRef {
        ObjectRef::new::<Self>(self.namespace(), self.name())
    }
}

impl<K: api::Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + 'static> Kind for K {}

/// Identifies an object. It is displayed as kubectl names it: `deployment.apps/web`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRef {
    /// The group and version.
    pub api_version: String,
    /// The kind.
    pub kind: String,
    /// Empty for a cluster-scoped object.
    #[serde(default)]
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl ObjectRef {
    pub(crate) fn new<K: api::Resource>(namespace: &str, name: &str) -> Self {
        Self::of_kind(K::API_VERSION, K::KIND, namespace, name)
    }

    pub(crate) fn of_kind(api_version: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            api_version: api_version.into(),
            kind: kind.into(),
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    /// The API group; empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    pub(crate) fn is<K: api::Resource>(&self) -> bool {
        self.kind == K::KIND && self.group() == K::GROUP
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.group().is_empty() { "" } else { "." };
        write!(f, "{}{dot}{}/{}", self.kind.to_lowercase(), self.group(), self.name)
    }
}

/// A REST path. Empty parts are left out.
pub(crate) fn rest_path(api_version: &str, namespace: &str, resource: &str, name: &str) -> String {
    let root = if api_version == "v1" { "api" } else { "apis" };
    let scope = if namespace.is_empty() { "" } else { "namespaces" };
    let segments =
        [root].into_iter().chain(api_version.splitn(2, '/')).chain([scope, namespace, resource, name]);
    let segments = segments.filter(|segment| !segment.is_empty());
    segments.map(|segment| format!("/{}", utf8_percent_encode(segment, PATH_SEGMENT))).collect()
}
