//! The `import` subresource of `kubeadm migrate`.

use serde_json::json;
use testkit::{ControlPlane, Rest};

const SERVICES: &str = "/api/v1/namespaces/default/services";

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_identity_and_status_and_needs_every_permission() {
    let plane = ControlPlane::start().await.unwrap();
    let admin = plane.rest().unwrap();
    let binding = json!({
        "metadata": {"name": "dev"}, "subjects": [{"kind": "User", "name": "dev"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
    });
    assert_eq!(
        admin
            .post("/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", &binding)
            .await
            .unwrap()
            .code,
        201
    );
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "web", "uid": "kept", "creationTimestamp": "2020-01-01T00:00:00Z"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80, "nodePort": 30080}]},
        "status": {"loadBalancer": {"ingress": [{"hostname": "lb.example"}]}},
    });
    let path = format!("{SERVICES}/web/import");
    let namespace_admin = Rest::new(&plane.session("dev", &[]).unwrap()).unwrap();
    assert_eq!(namespace_admin.post(&path, &service).await.unwrap().code, 403);

    assert_eq!(admin.post(&path, &service).await.unwrap().code, 201);
    let stored = admin.get(&format!("{SERVICES}/web")).await.unwrap().json();
    for field in ["/metadata/uid", "/metadata/creationTimestamp", "/status"] {
        assert_eq!(stored.pointer(field), service.pointer(field));
    }
    service["metadata"]["name"] = "other".into();
    assert_eq!(admin.post(&path, &service).await.unwrap().code, 400);
    assert_eq!(admin.post(SERVICES, &service).await.unwrap().code, 422, "the NodePort is allocated");
}
