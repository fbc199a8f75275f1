//! Who may write Corten's own keys and objects, and what a node may claim or read.

use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

const SYSTEM: &str = "/api/v1/namespaces/kube-system";
const PODS: &str = "/api/v1/namespaces/default/pods";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const HOOK: &str = "backup.corten.dev/pre-hook";
const RANGES: &str = "corten.dev/pod-ip-ranges";

/// A client of a user who has these rules in the whole cluster.
async fn user(plane: &ControlPlane, name: &str, rules: Value) -> anyhow::Result<Rest> {
    let admin = plane.rest()?;
    let role = json!({"metadata": {"name": name}, "rules": rules});
    assert_eq!(admin.post(&format!("{RBAC}/clusterroles"), &role).await?.code, 201);
    let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": name}],
        "roleRef": {"kind": "ClusterRole", "name": name}});
    assert_eq!(admin.post(&format!("{RBAC}/clusterrolebindings"), &binding).await?.code, 201);
    // A consistent read returns once the authorizer sees the binding too.
    admin.get(&format!("{RBAC}/clusterrolebindings")).await?;
    Rest::new(&plane.session(name, &[])?)
}

fn all_verbs(resources: &[&str]) -> Value {
    json!({"apiGroups": [""], "resources": resources, "verbs": ["*"]})
}

fn node(plane: &ControlPlane, name: &str) -> anyhow::Result<Rest> {
    Rest::new(&plane.session(&format!("system:node:{name}"), &["system:nodes"])?)
}

fn annotated(key: &str, value: impl Into<Value>) -> Value {
    json!({"metadata": {"annotations": {key: value.into()}}})
}

fn pod(name: &str, annotations: Value) -> Value {
    json!({"metadata": {"name": name, "annotations": annotations}, "spec": {
        "automountServiceAccountToken": false, "containers": [{"name": "c", "image": "i"}]}})
}

async fn create_account(admin: &Rest) -> anyhow::Result<()> {
    let account = json!({"metadata": {"name": "default"}});
    admin.post("/api/v1/namespaces/default/serviceaccounts", &account).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writing_kube_system_does_not_reach_cortens_objects() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let (admin, addon) =
        (plane.rest()?, user(&plane, "addon", json!([all_verbs(&["configmaps", "secrets"])])).await?);
    for (resource, metadata) in [
        ("configmaps", json!({"name": "corten-backup"})),
        ("configmaps", json!({"name": "revoked-certificates"})),
        ("configmaps", json!({"name": "kubeadm-config"})),
        ("configmaps", json!({"name": "trash-pvc-x"})),
        ("configmaps", json!({"name": "any", "labels": {"corten.dev/trash": "true"}})),
        ("configmaps", json!({"name": "other", "labels": {"corten.dev/volume-move": ""}})),
        ("configmaps", json!({"name": "addon-traefik-0123abcd"})),
        ("secrets", json!({"name": "corten-backup"})),
    ] {
        let (all, object) = (format!("{SYSTEM}/{resource}"), json!({"metadata": metadata}));
        let path = format!("{all}/{}", metadata["name"].as_str().unwrap());
        assert_eq!(addon.post(&all, &object).await?.code, 403, "{path}");
        assert_eq!(admin.post(&all, &object).await?.code, 201, "{path}");
        let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "gone", "uid": "u"}]);
        for patch in [json!({"data": {"k": "dg=="}}), json!({"metadata": {"ownerReferences": owner}})] {
            assert_eq!(addon.merge(&path, &patch).await?.code, 403, "{path} {patch}");
        }
        assert_eq!(addon.merge(&path, &annotated("example.com/seen", "1")).await?.code, 200, "{path}");
        assert_eq!(addon.delete(&path).await?.code, 403, "{path}");
        assert_eq!(addon.delete(&all).await?.code, 403, "{path}");
        assert_eq!(admin.delete(&path).await?.code, 200, "{path}");
    }
    let maps = format!("{SYSTEM}/configmaps");
    assert_eq!(addon.post(&maps, &json!({"metadata": {"generateName": "trash-pvc-"}})).await?.code, 403);
    let class = "/apis/scheduling.k8s.io/v1/priorityclasses";
    let critical = format!("{class}/system-cluster-critical");
    assert_eq!(admin.delete(&critical).await?.code, 403, "its UID is the cluster's ID");
    assert_eq!(admin.delete(class).await?.json()["items"], json!([]));
    assert_eq!(admin.get(&critical).await?.code, 200);
    assert_eq!(addon.post(&maps, &json!({"metadata": {"name": "addon-resizer-settings"}})).await?.code, 201);
    let label = json!({"metadata": {"labels": {"corten.dev/trash": "true"}}});
    assert_eq!(addon.merge(&format!("{maps}/addon-resizer-settings"), &label).await?.code, 403);
    let backup = json!({"metadata": {"name": "corten-backup"}});
    assert_eq!(addon.post("/api/v1/namespaces/default/configmaps", &backup).await?.code, 201);

    let manage = json!({"apiGroups": ["corten.dev"], "resources": ["reserved"], "verbs": ["manage"],
        "resourceNames": ["revoked-certificates"]});
    let revoker = user(&plane, "revoker", json!([all_verbs(&["configmaps"]), manage])).await?;
    assert_eq!(revoker.post(&maps, &json!({"metadata": {"name": "revoked-certificates"}})).await?.code, 201);
    assert_eq!(revoker.post(&maps, &backup).await?.code, 403);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hook_on_an_existing_pod_needs_exec() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    create_account(&plane.rest()?).await?;
    let writes = all_verbs(&["pods", "pods/status", "pods/binding", "bindings"]);
    let writer = user(&plane, "writer", json!([writes])).await?;
    let executor = user(&plane, "executor", json!([writes, all_verbs(&["pods/exec"])])).await?;
    assert_eq!(writer.post(PODS, &pod("a", json!({HOOK: "sync"}))).await?.code, 201);
    let stale = writer.get(&format!("{PODS}/a")).await?.json();
    for path in [format!("{PODS}/a"), format!("{PODS}/a/status")] {
        assert_eq!(writer.merge(&path, &annotated(HOOK, path.as_str())).await?.code, 403, "{path}");
        assert_eq!(writer.merge(&path, &annotated("other", path.as_str())).await?.code, 200, "{path}");
        assert_eq!(executor.merge(&path, &annotated(HOOK, path.as_str())).await?.code, 200, "{path}");
    }
    assert_eq!(writer.put(&format!("{PODS}/a"), &stale).await?.code, 409);
    let binding = json!({"metadata": {"name": "a", "annotations": {HOOK: "id"}}, "target": {"name": "n"}});
    for path in [format!("{PODS}/a/binding"), "/api/v1/namespaces/default/bindings".to_owned()] {
        assert_eq!(writer.post(&path, &binding).await?.code, 403, "{path}");
    }
    assert_eq!(writer.merge(&format!("{PODS}/a"), &annotated(HOOK, Value::Null)).await?.code, 200);
    let cleanup = pod("b", json!({"corten.dev/delete-local-path": "pvc-1_a_b"}));
    assert_eq!(executor.post(PODS, &cleanup).await?.code, 403);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_cannot_claim_a_pod_cidr_that_is_in_use() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let admin = plane.rest()?;
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    for (number, annotations, status) in [
        (1, json!({"corten.dev/pod-mtu": "1450"}), &ready),
        (2, json!({}), &json!({})),
        (3, json!({}), &ready),
    ] {
        let node = json!({"metadata": {"name": format!("n{number}"), "annotations": annotations},
            "spec": {"podCIDR": format!("10.244.{number}.0/24")}, "status": status});
        assert_eq!(admin.post("/api/v1/nodes", &node).await?.code, 201);
    }
    let claimant = node(&plane, "n9")?;
    let listed = |answer: testkit::Answer| answer.json()["metadata"]["annotations"][RANGES].clone();
    let new = json!({"metadata": {"name": "n9", "annotations": {RANGES: "10.244.1.0/24"}}});
    let created = claimant.post("/api/v1/nodes", &new).await?;
    assert_eq!((created.code, listed(created)), (201, Value::Null));
    let claim = annotated(RANGES, "10.244.1.128/25,10.244.2.0/24,10.244.3.0/24,10.244.4.0/24,10.0.0.0/8");
    for path in ["/api/v1/nodes/n9", "/api/v1/nodes/n9/status"] {
        assert_eq!(listed(claimant.merge(path, &claim).await?), "10.244.3.0/24,10.244.4.0/24", "{path}");
    }
    // A claim that is older than the use stays.
    admin.merge("/api/v1/nodes/n3", &annotated("corten.dev/pod-mtu", "1450")).await?;
    let older = annotated(RANGES, "10.244.3.0/24");
    assert_eq!(listed(claimant.merge("/api/v1/nodes/n9", &older).await?), "10.244.3.0/24");

    assert_eq!(
        claimant.merge("/api/v1/nodes/n9", &annotated("corten.dev/volume-task", "x")).await?.code,
        403
    );
    let drainer = user(&plane, "drainer", json!([all_verbs(&["nodes"])])).await?;
    assert_eq!(drainer.merge("/api/v1/nodes/n1", &older).await?.code, 403);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reads_no_history() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let admin = plane.rest()?;
    create_account(&admin).await?;
    let secrets = "/api/v1/namespaces/default/secrets";
    admin.post(secrets, &json!({"metadata": {"name": "s"}, "stringData": {"k": "former"}})).await?;
    let mut user = pod("a", json!({}));
    user["spec"]["nodeName"] = "n1".into();
    user["spec"]["volumes"] = json!([{"name": "s", "secret": {"secretName": "s"}}]);
    assert_eq!(admin.post(PODS, &user).await?.code, 201);
    admin.get(PODS).await?;
    let (kubelet, query) = (node(&plane, "n1")?, "resource=secrets&namespace=default&name=s&objects=true");
    assert_eq!(kubelet.get(&format!("{secrets}?fieldSelector=metadata.name%3Ds")).await?.code, 200);
    let history = format!("{}?{query}", change_history::CHANGES_PATH);
    assert_eq!((admin.get(&history).await?.code, kubelet.get(&history).await?.code), (200, 403));
    Ok(())
}
