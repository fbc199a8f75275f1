//! The guarantees of create, update, delete and list on which controllers rely.

use http::Method;
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn plane() -> (ControlPlane, Rest) {
    let flags = |_: &std::path::Path| vec!["--disable-admission-plugins=ServiceAccount".to_owned()];
    let plane = ControlPlane::start_with(flags).await.expect("starts");
    let rest = plane.rest().expect("client");
    (plane, rest)
}

async fn create(rest: &Rest, path: &str, object: &Value) -> Value {
    let answer = rest.post(path, object).await.expect("answers");
    assert_eq!(answer.code, 201, "{}", answer.json());
    answer.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_name_is_never_replaced_by_a_generated_one() {
    let (_plane, rest) = plane().await;
    let named = json!({"metadata": {"name": "db-0", "generateName": "db-", "finalizers": ["example.com/f"]}});
    create(&rest, MAPS, &named).await;
    let refused = rest.post(MAPS, &named).await.expect("answers").json();
    assert_eq!(refused["reason"], "AlreadyExists", "{refused}");
    assert_eq!(refused["details"]["name"], "db-0");

    assert_eq!(rest.delete(&format!("{MAPS}/db-0")).await.expect("answers").code, 200);
    let refused = rest.post(MAPS, &named).await.expect("answers").json();
    let message = refused["message"].as_str().expect("a message");
    assert!(message.starts_with("object is being deleted: configmaps \"db-0\" already exists"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paginated_list_at_a_resource_version_is_exact() {
    let (_plane, rest) = plane().await;
    let first = create(&rest, MAPS, &json!({"metadata": {"name": "a"}})).await;
    create(&rest, MAPS, &json!({"metadata": {"name": "b"}})).await;
    assert_eq!(rest.get(MAPS).await.expect("answers").code, 200, "the watch cache has both");
    let version = first["metadata"]["resourceVersion"].as_str().expect("a version");
    for (query, count) in [("&limit=9", 1), ("", 2), ("&limit=9&resourceVersionMatch=NotOlderThan", 2)] {
        let list = rest.get(&format!("{MAPS}?resourceVersion={version}{query}")).await.expect("answers");
        assert_eq!(list.json()["items"].as_array().map(Vec::len), Some(count), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_list_of_an_informer_is_not_paginated() {
    let (_plane, rest) = plane().await;
    for name in ["a", "b"] {
        create(&rest, MAPS, &json!({"metadata": {"name": name}})).await;
    }
    for (query, count) in [("limit=1", 1), ("limit=1&resourceVersion=0", 2)] {
        let list = rest.get(&format!("{MAPS}?{query}")).await.expect("answers").json();
        assert_eq!(list["items"].as_array().map(Vec::len), Some(count), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_update_does_not_bring_a_deleted_object_back() {
    let (_plane, rest) = plane().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let (path, lease) = (format!("{leases}/l"), json!({"metadata": {"name": "l"}}));
    let stale = create(&rest, leases, &lease).await;
    assert_eq!(rest.delete(&path).await.expect("answers").code, 200);
    assert_eq!(rest.put(&path, &stale).await.expect("answers").code, 409);
    assert_eq!(rest.put(&path, &lease).await.expect("answers").code, 201, "without a UID it is created");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_patches_all_succeed() {
    let (_plane, rest) = plane().await;
    create(&rest, MAPS, &json!({"metadata": {"name": "a"}})).await;
    let (rest, path) = (&rest, &format!("{MAPS}/a"));
    let patches = (0..40).map(|index| async move {
        let key = format!("key{index}");
        rest.merge(path, &json!({"data": {key: "v"}})).await.expect("answers").code
    });
    assert_eq!(futures::future::join_all(patches).await, [200; 40]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_reach_no_further_than_they_say() {
    let (_plane, rest) = plane().await;
    create(&rest, MAPS, &json!({"metadata": {"name": "a"}})).await;
    assert_eq!(rest.delete("/api/v1/configmaps").await.expect("answers").code, 405);
    let options = json!({"preconditions": {"uid": "other"}}).to_string();
    let refused = rest.send(Method::DELETE, MAPS, &[("content-type", "application/json")], options).await;
    assert_eq!(refused.expect("answers").code, 409);
    let orphaning = rest.delete(&format!("{MAPS}/a?orphanDependents=true")).await.expect("answers").json();
    assert_eq!(orphaning["metadata"]["finalizers"], json!(["orphan"]), "{orphaning}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_created_after_its_namespace_began_to_terminate() {
    let (_plane, rest) = plane().await;
    let revision = |object: &Value| object["metadata"]["resourceVersion"].as_str()?.parse::<u64>().ok();
    for round in 0..10 {
        create(&rest, "/api/v1/namespaces", &json!({"metadata": {"name": format!("n{round}")}})).await;
        let namespace = format!("/api/v1/namespaces/n{round}");
        let (maps, map) = (format!("{namespace}/configmaps"), json!({"metadata": {"generateName": "m"}}));
        let creates = futures::future::join_all((0..10).map(|_| rest.post(&maps, &map)));
        let (deleted, created) = tokio::join!(rest.delete(&namespace), creates);
        let terminated = revision(&deleted.expect("answers").json()).expect("a version");
        for answer in created {
            let answer = answer.expect("answers");
            let is_before = revision(&answer.json()).is_some_and(|created| created < terminated);
            assert!(is_before || answer.code == 403, "{} after {terminated}", answer.json());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_honours_its_preconditions_and_clears_the_nomination() {
    let (_plane, rest) = plane().await;
    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let stale = create(&rest, pods, &pod).await["metadata"]["resourceVersion"].clone();
    let nomination = json!({"status": {"nominatedNodeName": "n"}});
    assert_eq!(rest.merge(&format!("{pods}/p/status"), &nomination).await.expect("answers").code, 200);
    let subresource = format!("{pods}/p/binding");
    for (path, metadata, code) in [
        (subresource.as_str(), json!({"name": "other"}), 400),
        (subresource.as_str(), json!({"name": "p", "resourceVersion": stale}), 409),
        ("/api/v1/namespaces/default/bindings?dryRun=All", json!({"name": "p"}), 201),
        (subresource.as_str(), json!({"name": "p"}), 201),
    ] {
        let answer = rest.post(path, &json!({"metadata": metadata, "target": {"name": "n"}})).await;
        assert_eq!(answer.expect("answers").code, code, "{path} {metadata}");
    }
    let bound = rest.get(&format!("{pods}/p")).await.expect("answers").json();
    assert_eq!(
        (&bound["spec"]["nodeName"], &bound["status"]["nominatedNodeName"]),
        (&json!("n"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_ip_address_is_restored_while_its_service_exists() {
    let (_plane, rest) = plane().await;
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}});
    let service = create(&rest, "/api/v1/namespaces/default/services", &service).await;
    let ip = service["spec"]["clusterIP"].as_str().expect("an address");
    let path = format!("/apis/networking.k8s.io/v1/ipaddresses/{ip}");
    assert_eq!(rest.delete(&path).await.expect("answers").code, 200);
    testkit::eventually("the IPAddress is back", || async {
        rest.get(&path).await.is_ok_and(|answer| answer.json()["spec"]["parentRef"]["name"] == "s")
    })
    .await
    .expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_deletion_does_not_change_a_terminating_namespace() {
    let (_plane, rest) = plane().await;
    create(&rest, "/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await;
    for policy in ["Orphan", "Background"] {
        let path = format!("/api/v1/namespaces/n?propagationPolicy={policy}");
        let namespace = rest.delete(&path).await.expect("answers").json();
        assert_eq!(namespace["metadata"]["finalizers"], json!(["orphan"]), "{policy}");
    }
}
