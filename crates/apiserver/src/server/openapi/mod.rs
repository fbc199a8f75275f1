//! OpenAPI v3 documents, one for each group version, made from the schema that
//! the server itself decodes with, so that they cannot disagree.

mod paths;
pub(crate) mod v2;
pub(crate) mod wire;

use std::sync::Arc;

use resources::Descriptor;
use resources::openapi::components;
use serde_json::{Map, Value, json};

/// The document of one group version.
#[must_use]
pub(crate) fn document(kinds: &[Arc<Descriptor>], group: &str, version: &str) -> Value {
    let own: Vec<_> = kinds.iter().filter(|kind| kind.group == group && kind.version == version).collect();
    let mut paths: Map<String, Value> =
        own.first().map(|kind| paths::of_group_version(kind)).into_iter().collect();
    for kind in &own {
        paths.extend(paths::of_kind(kind));
    }
    let mut components = components(kinds, group, version);
    components["securitySchemes"] = security_schemes();
    json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": "v1.36.0"},
        "paths": paths,
        "components": components,
    })
}

/// Generated clients send a token only if the document declares how.
fn security_schemes() -> Value {
    json!({"BearerToken": {
        "type": "apiKey", "name": "authorization", "in": "header", "description": "Bearer Token authentication",
    }})
}

#[cfg(test)]
mod tests {
    use resources::Catalogue;

    use super::*;

    #[test]
    fn every_reference_resolves() {
        let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
        let version = json!({"name": "v1", "served": true, "storage": true,
            "subresources": {"status": {}, "scale": scale}, "schema": {"openAPIV3Schema": {"type": "object"}}});
        let crd = json!({"spec": {"group": "x.io", "scope": "Cluster", "versions": [version]},
            "status": {"acceptedNames": {"plural": "things", "singular": "thing", "kind": "Thing"}}});
        let custom = resources::custom::descriptors(&api::Object::from_value(crd).expect("an object"));
        let mut kinds: Vec<_> = Catalogue::built_in().iter().cloned().collect();
        kinds.extend(custom.expect("valid").into_iter().map(std::sync::Arc::new));
        let [_, document] = ["x.io", "apps"].map(|group| {
            let document = document(&kinds, group, "v1");
            for part in document.to_string().split("\"#/components/schemas/").skip(1) {
                let name = part.split('"').next().expect("closed");
                assert!(document["components"]["schemas"].get(name).is_some(), "{group}: {name}");
            }
            document
        });
        assert_eq!(document["components"]["securitySchemes"]["BearerToken"]["name"], "authorization");
        let schemas = &document["components"]["schemas"];
        assert_eq!(
            schemas["io.k8s.apimachinery.pkg.apis.meta.v1.Status"]["x-kubernetes-group-version-kind"][0]["kind"],
            "Status"
        );
        let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
        assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
        assert_eq!(
            schemas["io.k8s.api.apps.v1.Deployment"]["x-kubernetes-group-version-kind"][0]["kind"],
            "Deployment"
        );
    }
}
