//! The resources of an aggregated API, from either form of its server's discovery.

use api::json::Fields;
use serde_json::{Value, json};

use super::Remote;

/// Asks `/apis` for aggregated discovery. A server that lacks it answers with something else.
pub(super) const ACCEPT: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,\
                                 application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";

/// From an `APIGroupDiscoveryList`; `None` if the document is something else.
pub(super) fn from_aggregated(remote: &Remote, document: &Value) -> Option<Vec<Value>> {
    if document.text("kind") != "APIGroupDiscoveryList" {
        return None;
    }
    let groups = document.list("items").iter().filter(|one| one["metadata"].text("name") == remote.group);
    let version =
        groups.flat_map(|group| group.list("versions")).find(|one| one["version"] == *remote.version);
    let mut resources = version.map_or(&[][..], |version| version.list("resources")).to_vec();
    for resource in &mut resources {
        let subresources = resource.get_mut("subresources").and_then(Value::as_array_mut);
        subresources.into_iter().flatten().for_each(default_response_kind);
        default_response_kind(resource);
    }
    Some(resources)
}

/// Older versions of client-go panic without it.
fn default_response_kind(resource: &mut Value) {
    if let Some(fields) = resource.as_object_mut().filter(|fields| !fields.has("responseKind")) {
        fields.insert("responseKind".to_owned(), json!({"group": "", "version": "", "kind": ""}));
    }
}

/// From an `APIResourceList`.
pub(super) fn from_resource_list(remote: &Remote, list: &Value) -> Vec<Value> {
    let scope = |one: &Value| if one["namespaced"] == true { "Namespaced" } else { "Cluster" };
    let kind = |one: &Value| {
        let or = |field: &str, default: &str| match one[field].as_str().unwrap_or_default() {
            "" => default.to_owned(),
            given => given.to_owned(),
        };
        json!({"group": or("group", &remote.group), "version": or("version", &remote.version), "kind": one["kind"]})
    };
    let all = list.list("resources");
    let mut resources: Vec<Value> = Vec::new();
    for one in all {
        let name = one["name"].as_str().unwrap_or_default();
        let Some((parent, part)) = name.split_once('/') else {
            let mut resource = json!({
                "resource": name, "responseKind": kind(one), "scope": scope(one),
                "singularResource": one["singularName"], "verbs": one["verbs"],
            });
            for field in ["shortNames", "categories"] {
                if one[field].is_array() {
                    resource[field] = one[field].clone();
                }
            }
            resources.push(resource);
            continue;
        };
        if let Some(parent) = resources.iter_mut().find(|resource| resource["resource"] == parent) {
            let part = json!({"subresource": part, "responseKind": kind(one), "verbs": one["verbs"]});
            match parent["subresources"].as_array_mut() {
                Some(parts) => parts.push(part),
                None => parent["subresources"] = json!([part]),
            }
        }
    }
    resources
}

#[cfg(test)]
mod tests {
    use api::Object;

    use super::*;

    #[test]
    fn resources_are_told_in_the_newer_form() {
        let service = Object::from_value(json!({
            "metadata": {"name": "v1.x.io"},
            "spec": {"group": "x.io", "version": "v1", "service": {"namespace": "n", "name": "s"}},
            "status": {"conditions": [{"type": "Available", "status": "True"}]},
        }))
        .expect("an object");
        let remote = Remote::read(&service).expect("another server's");
        let list = json!({"resources": [
            {"name": "as", "singularName": "a", "namespaced": true, "kind": "A", "verbs": ["get"], "shortNames": ["x"]},
            {"name": "as/status", "namespaced": true, "kind": "A", "verbs": ["update"]},
        ]});
        assert_eq!(
            from_resource_list(&remote, &list),
            [json!({
                "resource": "as", "singularResource": "a", "scope": "Namespaced", "verbs": ["get"], "shortNames": ["x"],
                "responseKind": {"group": "x.io", "version": "v1", "kind": "A"},
                "subresources": [{
                    "subresource": "status", "verbs": ["update"],
                    "responseKind": {"group": "x.io", "version": "v1", "kind": "A"},
                }],
            })]
        );
        assert_eq!(from_aggregated(&remote, &list), None);
        let group = |name: &str, version: &str| json!({"metadata": {"name": name}, "versions": [{"version": version, "resources": [{"resource": format!("{name}/{version}")}]}]});
        let items = json!([group("y.io", "v1"), group("x.io", "v2"), group("x.io", "v1"), 1]);
        let found = from_aggregated(&remote, &json!({"kind": "APIGroupDiscoveryList", "items": items}));
        let kind = json!({"group": "", "version": "", "kind": ""});
        assert_eq!(found, Some(vec![json!({"resource": "x.io/v1", "responseKind": kind})]));
        let own = json!({"metadata": {"name": "v1.apps"}, "spec": {"group": "apps", "version": "v1"}});
        assert!(Remote::read(&Object::from_value(own).expect("an object")).is_none());
    }
}
