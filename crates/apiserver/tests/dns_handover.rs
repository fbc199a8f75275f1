//! A DNS add-on that is applied over the built-in `kube-dns` Service takes it over.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::{ControlPlane, Rest, holds, poll};

const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
const PODS: &str = "/api/v1/namespaces/kube-system/pods";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";
const ANNOTATION: &str = "/metadata/annotations/corten.dev~1on-control-planes";
const TARGET_PORT: &str = "/spec/ports/0/targetPort";

async fn field(rest: &Rest, path: &str, pointer: &str) -> Value {
    rest.get(path).await.expect("answered").json().pointer(pointer).cloned().unwrap_or_default()
}

async fn wait_for(rest: &Rest, path: &str, pointer: &str, wanted: Value) {
    let attempt = async || holds(field(rest, path, pointer).await == wanted);
    poll(&format!("{wanted} at {pointer} of {path}"), Duration::from_secs(60), attempt)
        .await
        .expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn selected_pods_replace_the_control_planes_once_they_are_ready() {
    let plane = ControlPlane::start().await.unwrap();
    let rest = plane.rest().unwrap();
    // The port that the add-on's Pod declares is also the `targetPort` that its Service must end with.
    let cases = [("same-port", 10053), ("kube-dns", 53)];
    for (name, _) in cases {
        let service = json!({
            "metadata": {"name": name, "annotations": {"corten.dev/on-control-planes": "true"}},
            "spec": {"ports": [{"name": "dns", "protocol": "UDP", "port": 53, "targetPort": 10053}]},
        });
        assert_eq!(rest.post(SERVICES, &service).await.unwrap().code, 201);
        let slice = json!({
            "metadata": {"name": name}, "addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.1"]}],
            "ports": [{"name": "dns", "protocol": "UDP", "port": 10053}],
        });
        // The API server may have published it already.
        assert!([201, 409].contains(&rest.post(SLICES, &slice).await.unwrap().code));
    }
    let account = json!({"metadata": {"name": "default"}});
    rest.post("/api/v1/namespaces/kube-system/serviceaccounts", &account).await.unwrap();
    for (name, port) in cases {
        let pod = json!({
            "metadata": {"name": name, "labels": {"app": name}},
            "spec": {"containers": [{"name": "dns", "image": "dns", "ports": [{"containerPort": port}]}]},
        });
        assert_eq!(rest.post(PODS, &pod).await.unwrap().code, 201);
        let selector = json!({"spec": {"selector": {"app": name}}});
        assert_eq!(rest.merge(&format!("{SERVICES}/{name}"), &selector).await.unwrap().code, 200);
    }

    wait_for(&rest, &format!("{SERVICES}/kube-dns"), TARGET_PORT, json!(53)).await;
    assert_eq!(field(&rest, &format!("{SLICES}/kube-dns"), "/ports/0/port").await, 10053);

    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    for (name, _) in cases {
        assert_eq!(rest.merge(&format!("{PODS}/{name}/status"), &ready).await.unwrap().code, 200);
    }
    for (name, port) in cases {
        let service = format!("{SERVICES}/{name}");
        wait_for(&rest, &service, ANNOTATION, Value::Null).await;
        assert_eq!(field(&rest, &service, TARGET_PORT).await, port);
        assert_eq!(rest.get(&format!("{SLICES}/{name}")).await.unwrap().code, 404);
    }
}
