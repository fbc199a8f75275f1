//! Server-side apply to a custom resource whose managers use different versions.

use serde_json::{Value, json};
use testkit::{Answer, Rest};

use super::conversion::DEFINITIONS;
use super::server::Server;
use crate::write_pipeline::{apply, expect, managers, plane};

const NAME: &str = "things.x.io";

/// Both versions have the same fields, except that v2 calls `old` `new`.
fn definition(conversion: &Value, serves_v1: bool) -> Value {
    let text = json!({"type": "string"});
    let version = |name: &str, renamed: &str, served: bool| {
        let listener =
            json!({"type": "object", "required": ["name"], "properties": {"name": text, "host": text}});
        let spec = json!({"type": "object", "properties": {
            "a": text, "b": text, renamed: text, "bare": {"type": "object"},
            "listeners": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": listener},
            "sets": {"type": "object",
                "additionalProperties": {"type": "array", "x-kubernetes-list-type": "set", "items": text}},
            "atoms": {"type": "object",
                "additionalProperties": {"type": "object", "x-kubernetes-map-type": "atomic", "additionalProperties": text}},
            "template": {"type": "object", "x-kubernetes-embedded-resource": true,
                "x-kubernetes-preserve-unknown-fields": true},
        }});
        let status = json!({"type": "object", "properties": {"a": text}});
        json!({"name": name, "served": served, "storage": name == "v2", "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}}})
    };
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": NAME},
        "spec": {"group": "x.io", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
            "versions": [version("v1", "old", serves_v1), version("v2", "new", true)], "conversion": conversion}})
}

fn webhook(server: &Server, path: &str) -> Value {
    json!({"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": server.client_config(path)}})
}

/// Like a webhook of controller-runtime, it refuses an object without its type.
fn convert(_path: &str, request: &Value) -> Value {
    let mut objects = request["objects"].clone();
    for object in objects.as_array_mut().expect("objects") {
        if object["kind"] != "Thing" {
            return json!({"result": {"status": "Failure", "message": "no kind"}});
        }
        let (from, to) =
            if request["desiredAPIVersion"] == "x.io/v2" { ("old", "new") } else { ("new", "old") };
        if let Some(value) = object.get_mut("spec").and_then(|spec| spec.as_object_mut()?.remove(from)) {
            object["spec"][to] = value;
        }
        object["apiVersion"] = request["desiredAPIVersion"].clone();
    }
    json!({"result": {"status": "Success"}, "convertedObjects": objects})
}

async fn define(rest: &Rest, conversion: &Value, serves_v1: bool) {
    let answer =
        apply(rest, &format!("{DEFINITIONS}/{NAME}"), "setup", &definition(conversion, serves_v1)).await;
    assert!(answer.code < 300, "{}", answer.json());
    testkit::eventually("the versions are served", || async {
        // Discovery waits for the definitions that were written before it.
        rest.get("/apis").await.is_ok()
            && rest.get("/apis/x.io/v2/things").await.is_ok_and(|answer| answer.code == 200)
    })
    .await
    .expect("in time");
}

fn thing(version: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("x.io/{version}"), "kind": "Thing", "metadata": {"name": "t", "labels": {"a": "b"}}, "spec": spec})
}

async fn apply_spec(rest: &Rest, version: &str, manager: &str, spec: Value) -> Answer {
    apply(rest, &format!("/apis/x.io/{version}/things/t"), manager, &thing(version, spec)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_changes_version_keeps_what_it_applies_and_loses_the_rest() {
    let ((_plane, rest), server) = (plane().await, Server::start(convert).await);
    define(&rest, &webhook(&server, "/convert"), true).await;
    let first = json!({"old": "1", "a": "1", "listeners": [{"name": "http", "host": "h"}]});
    expect(&apply_spec(&rest, "v1", "gitops", first).await, 201);
    let second = json!({"new": "1", "listeners": [{"name": "http"}]});
    let stored = expect(&apply_spec(&rest, "v2", "gitops", second.clone()).await, 200);
    assert_eq!((&stored["spec"], &stored["metadata"]["labels"]), (&second, &json!({"a": "b"})));

    let conflict = expect(&apply_spec(&rest, "v1", "other", json!({"old": "2"})).await, 409);
    assert_eq!(conflict["details"]["causes"][0]["field"], ".spec.new");
    expect(&apply_spec(&rest, "v1", "other", json!({"old": null})).await, 409);
    expect(&apply_spec(&rest, "v1", "other", json!({"old": "1"})).await, 200);
    let shared = expect(&apply_spec(&rest, "v2", "gitops", json!({"b": "1"})).await, 200);
    assert_eq!(shared["spec"], json!({"new": "1", "b": "1"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn managers_outlast_an_unserved_version_and_a_broken_webhook() {
    let ((_plane, rest), server) = (plane().await, Server::start(convert).await);
    define(&rest, &webhook(&server, "/convert"), true).await;
    expect(&apply_spec(&rest, "v1", "operator", json!({"old": "1"})).await, 201);
    expect(&apply_spec(&rest, "v2", "gitops", json!({"a": "1", "new": "1"})).await, 200);

    define(&rest, &webhook(&server, "/broken"), true).await;
    expect(&apply_spec(&rest, "v2", "gitops", json!({"a": "1"})).await, 500);
    let patched = rest.merge("/apis/x.io/v2/things/t?fieldManager=edit", &json!({"spec": {"b": "1"}})).await;
    assert_eq!(managers(&expect(&patched.unwrap(), 200)), ["edit", "gitops", "operator"]);

    define(&rest, &webhook(&server, "/convert"), false).await;
    expect(&rest.get("/apis/x.io/v1/things/t").await.unwrap(), 404);
    let stored = expect(&apply_spec(&rest, "v2", "gitops", json!({"a": "1"})).await, 200);
    assert_eq!(stored["spec"], json!({"a": "1", "b": "1", "new": "1"}));
    assert_eq!(managers(&stored), ["edit", "gitops", "operator"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_count_in_maps_and_embedded_resources() {
    let (_plane, rest) = plane().await;
    define(&rest, &json!({"strategy": "None"}), true).await;
    let spec = |name: &str| {
        let metadata = json!({"name": "p", "finalizers": [format!("x.io/{name}")]});
        json!({"sets": {"x": [name]}, "template": {"apiVersion": "v1", "kind": "Pod", "metadata": metadata}})
    };
    expect(&apply_spec(&rest, "v2", "a", spec("a")).await, 201);
    let both = expect(&apply_spec(&rest, "v2", "b", spec("b")).await, 200);
    assert_eq!(both["spec"]["sets"]["x"], json!(["a", "b"]));
    assert_eq!(both["spec"]["template"]["metadata"]["finalizers"], json!(["x.io/a", "x.io/b"]));
    expect(&apply_spec(&rest, "v2", "c", json!({"atoms": {"x": {"c": "1"}}})).await, 200);
    expect(&apply_spec(&rest, "v2", "d", json!({"atoms": {"x": {"d": "1"}}})).await, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_is_validated_before_it_is_pruned() {
    let (_plane, rest) = plane().await;
    define(&rest, &json!({"strategy": "None"}), true).await;
    expect(&apply_spec(&rest, "v2", "a", json!({"a": null})).await, 422);
    expect(&apply_spec(&rest, "v2", "a", json!({"unknown": "1"})).await, 500);
    let stored = expect(&apply_spec(&rest, "v2", "a", json!({"bare": {"labels": {"a": "b"}}})).await, 201);
    assert_eq!(stored["spec"], json!({"bare": {}}));
    // A null over the applier's own fields only prunes them.
    assert_eq!(expect(&apply_spec(&rest, "v2", "a", Value::Null).await, 200)["spec"], json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_type_and_the_scope_of_a_custom_resource_are_checked() {
    let (_plane, rest) = plane().await;
    define(&rest, &json!({"strategy": "None"}), true).await;
    let mut body = thing("v1", json!({}));
    expect(&rest.post("/apis/x.io/v2/things", &body).await.unwrap(), 400);
    body["kind"] = json!("Other");
    let status = expect(&rest.post("/apis/x.io/v1/things", &body).await.unwrap(), 422);
    assert_eq!(
        status["message"],
        r#"Other.x.io "t" is invalid: kind: Invalid value: "Other": must be Thing"#
    );
    expect(&rest.delete("/apis/x.io/v2/namespaces/default/things").await.unwrap(), 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_to_the_status_owns_no_metadata() {
    let (_plane, rest) = plane().await;
    define(&rest, &json!({"strategy": "None"}), true).await;
    let (path, mut whole) = ("/apis/x.io/v2/things/t", thing("v2", json!({"a": "1"})));
    expect(&apply(&rest, path, "user", &whole).await, 201);
    whole["status"] = json!({"a": "1"});
    expect(&apply(&rest, &format!("{path}/status"), "operator", &whole).await, 200);
    whole["metadata"] = json!({"name": "t"});
    let stored = expect(&apply(&rest, path, "user", &whole).await, 200);
    assert_eq!((stored["metadata"].get("labels"), &stored["status"]), (None, &whole["status"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_answers_with_what_the_storage_version_would_keep() {
    let (_plane, rest) = plane().await;
    // Without a webhook, `old` has no place in v2.
    define(&rest, &json!({"strategy": "None"}), true).await;
    let spec = |a: &str| json!({"a": a, "old": "x"});
    let tried = expect(&apply_spec(&rest, "v1", "m&dryRun=All", spec("1")).await, 201);
    assert_eq!((&tried["spec"], tried["metadata"].get("resourceVersion")), (&json!({"a": "1"}), None));
    let created = expect(&apply_spec(&rest, "v1", "m", spec("1")).await, 201);
    let tried = expect(&apply_spec(&rest, "v1", "m&dryRun=All", spec("2")).await, 200);
    assert_eq!(tried["spec"], json!({"a": "2"}));
    assert_eq!(tried["metadata"]["resourceVersion"], created["metadata"]["resourceVersion"]);
    assert_eq!(expect(&rest.get("/apis/x.io/v1/things/t").await.unwrap(), 200), created);
}
