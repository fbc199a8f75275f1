//! Who is granted the data of a deleted claim.

use component_rules::volume_trash::{FINALIZER, LABEL, RESTORE_FROM, RESTORE_GRANT, refusal};
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

fn claim(name: &str, annotations: Value) -> Value {
    json!({"metadata": {"name": name, "annotations": annotations}, "spec": {
        "volumeName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_is_granted_only_the_data_of_its_own_namespace() {
    let plane = ControlPlane::start().await.unwrap();
    let (admin, tenant) = (plane.rest().unwrap(), Rest::new(&plane.session("dev", &[]).unwrap()).unwrap());
    let binding = json!({
        "metadata": {"name": "dev"}, "subjects": [{"kind": "User", "name": "dev"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    let recent = admin.post(bindings, &binding).await.unwrap().json()["metadata"]["resourceVersion"].clone();
    // The second claim was bound before this Namespace object existed.
    for (name, revision) in [("own", recent), ("earlier", json!("1"))] {
        let volume = json!({"metadata": {"name": name}, "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"},
            "claimRef": {"namespace": "default", "name": name, "uid": "former", "resourceVersion": revision}}});
        assert_eq!(admin.post("/api/v1/persistentvolumes", &volume).await.unwrap().code, 201);
    }
    let dry_run = format!("{CLAIMS}?dryRun=All");
    for (user, name, uid, is_granted) in [
        (&tenant, "own", "former", true),
        (&tenant, "own", "another", false),
        (&tenant, "absent", "former", false),
        (&tenant, "earlier", "former", false),
        (&admin, "earlier", "former", true),
    ] {
        let answer = user.post(&dry_run, &claim(name, json!({RESTORE_FROM: uid}))).await.unwrap().json();
        assert_eq!(answer["metadata"]["annotations"][RESTORE_GRANT].is_string(), is_granted, "{answer}");
        assert_eq!(answer["message"].as_str().and_then(refusal).is_none(), is_granted, "{answer}");
    }
    let stored = tenant.post(CLAIMS, &claim("earlier", json!({RESTORE_GRANT: "x"}))).await.unwrap();
    assert_eq!(stored.code, 201);
    assert!(stored.json()["metadata"]["annotations"][RESTORE_GRANT].is_null(), "only the server grants");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserved_name_gets_no_empty_claim() {
    let plane = ControlPlane::start().await.unwrap();
    let (admin, maps) = (plane.rest().unwrap(), "/api/v1/namespaces/kube-system/configmaps");
    let reservation = json!({"metadata": {"name": "corten-undo-default"}, "data": {"data": "{}"}});
    assert_eq!(admin.post(maps, &reservation).await.unwrap().code, 201);
    let refused = admin.post(CLAIMS, &claim("data", json!({}))).await.unwrap().json();
    assert!(refused["message"].as_str().unwrap().contains("kubectl undo pvc/data -n default"), "{refused}");
    assert_eq!(admin.post(CLAIMS, &claim("other", json!({}))).await.unwrap().code, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_config_maps_erases_no_trash() {
    let plane = ControlPlane::start().await.unwrap();
    let (admin, maps) = (plane.rest().unwrap(), "/api/v1/namespaces/kube-system/configmaps");
    let metadata = json!({"name": "trash-pvc-1", "labels": {LABEL: "true"}, "finalizers": [FINALIZER]});
    assert_eq!(admin.post(maps, &json!({"metadata": metadata})).await.unwrap().code, 201);
    let entry = format!("{maps}/trash-pvc-1");
    for path in [entry.clone(), format!("{maps}?labelSelector={LABEL}")] {
        assert_eq!(admin.delete(&path).await.unwrap().code, 403, "{path}");
    }
    assert!(admin.get(&entry).await.unwrap().json()["metadata"]["deletionTimestamp"].is_null());
}
