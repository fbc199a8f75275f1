//! A CRD trimmed to its versions, without the schemas.

use api::metav1::ObjectMeta;
use api::{ClusterResourceScope, Metadata, Resource};
use serde::Deserialize;
use serde_json::Value;

/// A definition.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Crd {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// What it defines.
    pub spec: Spec,
    /// What was found of it.
    #[serde(default)]
    pub status: Status,
}

/// What is defined.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Spec {
    /// The versions.
    pub versions: Vec<Version>,
}

/// One version.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Version {
    /// Its name.
    pub name: String,
    /// Whether objects are stored in it.
    pub storage: bool,
}

/// What was found.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Status {
    /// Conditions, as they are written.
    #[serde(default)]
    pub conditions: Vec<Value>,
}

impl Resource for Crd {
    const API_VERSION: &'static str = "apiextensions.k8s.io/v1";
    const GROUP: &'static str = "apiextensions.k8s.io";
    const KIND: &'static str = "CustomResourceDefinition";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "customresourcedefinitions";
    type Scope = ClusterResourceScope;
}

impl Metadata for Crd {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
