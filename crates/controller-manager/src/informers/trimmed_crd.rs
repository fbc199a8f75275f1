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
    #[serde(default, deserialize_with = "null_as_empty")]
    pub conditions: Vec<Value>,
}

/// A new CRD has `conditions: null`.
fn null_as_empty<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<Value>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_new_crd_is_decoded() {
        let json = r#"{"metadata": {}, "spec": {"versions": []}, "status": {"conditions": null}}"#;
        assert!(serde_json::from_str::<super::Crd>(json).unwrap().status.conditions.is_empty());
    }
}
