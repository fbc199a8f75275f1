//! The steps that every write shares: its metadata, its managers, and when it counts as a change.

use http::Method;
use serde_json::{Value, json};
use testkit::{Answer, ControlPlane, Events, Rest};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";

pub(crate) async fn plane() -> (ControlPlane, Rest) {
    let plane = ControlPlane::start().await.expect("control plane");
    let rest = plane.rest().expect("client");
    (plane, rest)
}

async fn patch(rest: &Rest, path: &str, media: &str, body: String) -> Answer {
    let media = format!("application/{media}");
    rest.send(Method::PATCH, path, &[("content-type", media.as_str())], body).await.expect("answers")
}

/// `manager` may be followed by further parameters.
pub(crate) async fn apply(rest: &Rest, path: &str, manager: &str, body: &Value) -> Answer {
    patch(rest, &format!("{path}?fieldManager={manager}"), "apply-patch+yaml", body.to_string()).await
}

#[track_caller]
pub(crate) fn expect(answer: &Answer, code: u16) -> Value {
    assert_eq!(answer.code, code, "{}", answer.json());
    answer.json()
}

pub(crate) fn managers(object: &Value) -> Vec<&str> {
    let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    let mut names: Vec<&str> = entries.filter_map(|entry| entry["manager"].as_str()).collect();
    names.sort_unstable();
    names
}

fn config_map(metadata: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "1"}})
}

fn deployment(container: Value) -> Value {
    let labels = json!({"app": "web"});
    let template =
        json!({"metadata": {"labels": labels}, "spec": {"volumes": [], "containers": [container]}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": template}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_scoped_object_loses_its_namespace_in_every_verb() {
    let (_plane, rest) = plane().await;
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "c", "namespace": "shop"}, "provisioner": "x"});
    let path = format!("{CLASSES}/c");
    for (answer, code) in [
        (apply(&rest, &path, "a", &class).await, 201),
        (apply(&rest, &path, "a", &class).await, 200),
        (rest.merge(&path, &class).await.unwrap(), 200),
        (rest.put(&path, &class).await.unwrap(), 200),
    ] {
        assert_eq!(expect(&answer, code)["metadata"].get("namespace"), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn system_metadata_is_kept_filled_in_or_refused() {
    let (_plane, rest) = plane().await;
    let path = format!("{MAPS}/m");
    let versioned = config_map(json!({"name": "m", "resourceVersion": "5"}));
    expect(&rest.post(&format!("{MAPS}?dryRun=All"), &versioned).await.unwrap(), 201);
    expect(&rest.post(MAPS, &versioned).await.unwrap(), 500);
    expect(&apply(&rest, &path, "a", &config_map(json!({"name": "m", "uid": "u"}))).await, 409);
    expect(&apply(&rest, &path, "a", &config_map(json!({}))).await, 400);
    let created = expect(&apply(&rest, &path, "a", &versioned).await, 201);
    expect(
        &rest.post(MAPS, &config_map(json!({"name": "zero", "resourceVersion": "0"}))).await.unwrap(),
        201,
    );
    for (metadata, code) in [
        (json!({"uid": "other"}), 422),
        (json!({"deletionTimestamp": "2020-01-01T00:00:00Z"}), 422),
        (json!({"deletionGracePeriodSeconds": 0}), 422),
        (json!({"resourceVersion": "1"}), 409),
        (json!({"name": "other"}), 400),
        (json!({"namespace": "other"}), 400),
        (json!({"labels": 1}), 422),
        (
            json!({"namespace": null, "uid": null, "creationTimestamp": "2020-01-01T00:00:00Z", "generation": 9}),
            200,
        ),
    ] {
        let answer = rest.merge(&path, &json!({"metadata": metadata})).await.unwrap();
        assert_eq!(answer.code, code, "{metadata}: {}", answer.json());
    }
    assert_eq!(rest.get(&path).await.unwrap().json(), created);
    expect(&rest.put(&path, &config_map(json!({"name": "m", "uid": "other"}))).await.unwrap(), 409);
    let renamed = rest.merge(&path, &json!({"metadata": {"generateName": "m-"}})).await.unwrap();
    assert_eq!(expect(&renamed, 200)["metadata"]["generateName"], "m-");
    let reset = rest.merge(&path, &json!({"metadata": {"managedFields": []}})).await.unwrap();
    assert_eq!(expect(&reset, 200)["metadata"].get("managedFields"), None);
    expect(&rest.put(&format!("{MAPS}/absent"), &config_map(json!({"name": "m"}))).await.unwrap(), 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_fits_only_without_managed_fields_is_stored_without() {
    let (_plane, rest) = plane().await;
    let data: serde_json::Map<_, _> = (0..10_000).map(|key| (format!("{key:080}"), json!("A"))).collect();
    let stored =
        expect(&rest.post(MAPS, &json!({"metadata": {"name": "big"}, "data": data})).await.unwrap(), 201);
    assert_eq!((stored["data"].as_object(), managers(&stored)), (Some(&data), vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_that_changes_only_timestamps_is_no_write() {
    let (_plane, rest) = plane().await;
    let web = deployment(json!({"name": "c", "image": "i", "resources": {"limits": {"memory": "1024Mi"}},
        "env": [{"name": "N", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]}));
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"a": "b"}});
    for (path, body) in
        [(format!("{DEPLOYMENTS}/web"), web), ("/api/v1/namespaces/default/secrets/s".into(), secret)]
    {
        expect(&apply(&rest, &path, "gitops", &body).await, 201);
        let mut labelled =
            json!({"apiVersion": body["apiVersion"], "kind": body["kind"], "metadata": body["metadata"]});
        labelled["metadata"]["labels"] = json!({"a": "b"});
        expect(&apply(&rest, &path, "other", &labelled).await, 200);
        let backdate = json!([
            {"op": "replace", "path": "/metadata/managedFields/0/time", "value": "2020-01-01T00:00:00Z"},
            {"op": "replace", "path": "/metadata/managedFields/1/time", "value": "2021-01-01T00:00:00Z"},
        ]);
        let before = expect(&patch(&rest, &path, "json-patch+json", backdate.to_string()).await, 200);
        assert_eq!(expect(&apply(&rest, &path, "gitops", &body).await, 200), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_autoscaler_keeps_its_target_when_its_manager_changes_version() {
    let (_plane, rest) = plane().await;
    let path = |version| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers/h");
    let autoscaler = |version: &str, field: &str, target: Value| {
        json!({"apiVersion": format!("autoscaling/{version}"), "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "h", "labels": {"a": "b"}},
            "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
                "maxReplicas": 3, field: target}})
    };
    let metrics = json!([{"type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}]);
    let v1 = autoscaler("v1", "targetCPUUtilizationPercentage", json!(50));
    expect(&apply(&rest, &path("v1"), "a", &v1).await, 201);
    let v2 = apply(&rest, &path("v2"), "a", &autoscaler("v2", "metrics", metrics.clone())).await;
    assert_eq!(expect(&v2, 200)["spec"]["metrics"], metrics);
    let back = expect(&apply(&rest, &path("v1"), "a", &v1).await, 200);
    assert_eq!(back["spec"]["targetCPUUtilizationPercentage"], 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_must_fit_the_schema() {
    let (_plane, rest) = plane().await;
    let path = format!("{DEPLOYMENTS}/web");
    let twice = json!([{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]);
    for (container, message) in [
        (
            json!({"name": "c", "image": "i", "env": twice}),
            r#"[name="c"].env: duplicate entries for key [name="A"]"#,
        ),
        (json!({"name": "c", "image": 1}), r#"[name="c"].image: expected string"#),
        (json!({"name": "c", "images": "i"}), r#"[name="c"].images: field not declared in schema"#),
    ] {
        let status = expect(&apply(&rest, &path, "a", &deployment(container)).await, 500);
        assert!(status["message"].as_str().unwrap().contains(message), "{status}");
    }
    // A missing name is the key "", and validation refuses it.
    expect(&apply(&rest, &path, "a", &deployment(json!({"image": "i"}))).await, 422);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_claim_reference_of_a_volume_is_granular() {
    let (_plane, rest) = plane().await;
    let path = "/api/v1/persistentvolumes/data";
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"}, "spec": {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"},
        "claimRef": {"namespace": "default", "name": "data"}}});
    expect(&apply(&rest, path, "gitops", &volume).await, 201);
    expect(&rest.merge(path, &json!({"spec": {"claimRef": {"uid": "u"}}})).await.unwrap(), 200);
    assert_eq!(expect(&apply(&rest, path, "gitops", &volume).await, 200)["spec"]["claimRef"]["uid"], "u");
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_validation_of_a_patch_names_duplicate_and_unknown_fields() {
    let (_plane, rest) = plane().await;
    expect(&rest.post(MAPS, &config_map(json!({"name": "m"}))).await.unwrap(), 201);
    let merge = r#"{"data": {"a": "1", "a": "2"}, "other": 1}"#;
    for (media, body, message) in [
        ("merge-patch+json", merge, r#"duplicate field "data.a", unknown field "other""#),
        ("strategic-merge-patch+json", merge, r#"duplicate field "data.a", unknown field "other""#),
        (
            "json-patch+json",
            r#"[{"op": "remove", "path": "/data", "x": 1}]"#,
            r#"json patch unknown field "[0].x""#,
        ),
    ] {
        let status =
            expect(&patch(&rest, &format!("{MAPS}/m?fieldValidation=Strict"), media, body.into()).await, 422);
        assert!(status["message"].as_str().unwrap().ends_with(message), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_is_marked_as_terminating_before_it_is_removed() {
    let (_plane, rest) = plane().await;
    rest.post("/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}}))
        .await
        .unwrap();
    let mut events = Events::open(&rest, &format!("{PODS}?watch=true")).await;
    for (name, node, query) in [("unscheduled", "", ""), ("forced", "n", "?gracePeriodSeconds=0")] {
        let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}});
        expect(&rest.post(PODS, &pod).await.unwrap(), 201);
        let deleted = expect(&rest.delete(&format!("{PODS}/{name}{query}")).await.unwrap(), 200);
        events.expect("ADDED", name).await;
        for seen in [events.expect("MODIFIED", name).await, events.expect("DELETED", name).await, deleted] {
            assert!(seen["metadata"]["deletionTimestamp"].is_string(), "{seen}");
            assert_eq!(seen["metadata"]["deletionGracePeriodSeconds"], 0);
        }
        expect(&rest.get(&format!("{PODS}/{name}")).await.unwrap(), 404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_has_the_managers_of_the_replicas() {
    let (_plane, rest) = plane().await;
    let (path, scale) = (format!("{DEPLOYMENTS}/web"), format!("{DEPLOYMENTS}/web/scale"));
    let mut web = deployment(json!({"name": "c", "image": "i"}));
    web["spec"]["replicas"] = json!(2);
    expect(&apply(&rest, &path, "gitops", &web).await, 201);
    let wanted = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"}, "spec": {"replicas": 3}});
    expect(&apply(&rest, &scale, "scaler", &wanted).await, 409);
    assert_eq!(expect(&apply(&rest, &scale, "scaler&force=true", &wanted).await, 200)["spec"]["replicas"], 3);
    expect(&apply(&rest, &path, "gitops", &web).await, 409);
    expect(&rest.merge(&scale, &json!({"spec": {"replicas": 3_000_000_000_u64}})).await.unwrap(), 422);
    expect(&rest.merge(&scale, &json!({"spec": {"replicas": -1}})).await.unwrap(), 422);
    // Zero replicas have no manager.
    expect(&rest.merge(&scale, &json!({"spec": {"replicas": 0}})).await.unwrap(), 200);
    assert_eq!(managers(&expect(&apply(&rest, &path, "gitops", &web).await, 200)), ["gitops"]);
}
