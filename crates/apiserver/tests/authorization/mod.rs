//! Authorization, over REST and gRPC.

mod audit_events;
mod matrix;
mod privileges;
mod routes;

use resources::Catalogue;
use serde_json::Value;
use testkit::{Rest, minimal};

/// Creates each YAML document, merged into the minimal object of its kind.
async fn create_all(admin: &Rest, yaml: &str) {
    let catalogue = Catalogue::built_in();
    for document in api::yaml::parse_all(yaml).expect("YAML") {
        let kind = catalogue.iter().find(|kind| document["kind"] == kind.kind).expect("a known kind");
        let path =
            minimal::collection_in(kind, document["metadata"]["namespace"].as_str().unwrap_or_default());
        let mut object: Value = minimal::body_of(kind);
        api::patch::merge_patch(&mut object, document);
        object["apiVersion"] = kind.api_version().into();
        let created = admin.post(&path, &object).await.expect("an answer");
        assert!(matches!(created.code, 201 | 409), "{}", created.json());
    }
    // A consistent read returns once the authorizers see these objects too.
    admin.get("/api/v1/namespaces/default").await.expect("an answer");
}
