//! Behaviour that follows from upstream's Go types and libraries, and on which operators and charts rely.

use http::Method;
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest, eventually};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const TOGGLES: &str = "/apis/x.io/v1/toggles";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn create(rest: &Rest, path: &str, object: Value) -> Value {
    let response = rest.post(path, &object).await.expect("a response");
    assert_eq!(response.code, 201, "{}", response.json());
    response.json()
}

fn crd(pattern: &str) -> Value {
    let spec = json!({"type": "object", "properties": {
        "automated": {"type": "object"}, "host": {"type": "string", "pattern": pattern},
    }});
    json!({"metadata": {"name": "toggles.x.io"}, "spec": {
        "group": "x.io", "scope": "Cluster", "names": {"plural": "toggles", "kind": "Toggle"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}],
    }})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_ratchets_and_an_empty_object_is_a_change() {
    let plane = ControlPlane::start().await.unwrap();
    let rest = plane.rest().unwrap();
    create(&rest, CRDS, crd(r"^[\w-.]+$")).await;
    eventually("the CRD is served", || async { rest.get(TOGGLES).await.unwrap().code == 200 }).await.unwrap();
    create(&rest, TOGGLES, json!({"apiVersion": "x.io/v1", "kind": "Toggle", "metadata": {"name": "t"}, "spec": {"host": "a.b"}})).await;
    assert_eq!(rest.merge(&format!("{CRDS}/toggles.x.io"), &crd(r"^\d+$")).await.unwrap().code, 200);
    let is_strict = || async {
        rest.merge(&format!("{TOGGLES}/t?dryRun=All"), &json!({"spec": {"host": "c"}})).await.unwrap().code
            == 422
    };
    eventually("a changed value must match", is_strict).await.unwrap();
    let updated =
        rest.merge(&format!("{TOGGLES}/t"), &json!({"spec": {"automated": {}}})).await.unwrap().json();
    assert_eq!(updated["metadata"]["generation"], 2, "{updated}");
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_kinds_decode_and_default_as_upstream() {
    let plane = ControlPlane::start().await.unwrap();
    let rest = plane.rest().unwrap();
    let metadata = json!({"name": "a"});
    let secret = create(
        &rest,
        "/api/v1/namespaces/default/secrets",
        json!({"metadata": metadata, "data": {"k": "YWJj\r\nZGVm\n"}}),
    )
    .await;
    assert_eq!(secret["data"]["k"], "YWJjZGVm");

    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    create(&rest, budgets, json!({"metadata": metadata, "spec": {"minAvailable": 1}})).await;
    let budget =
        rest.merge(&format!("{budgets}/a"), &json!({"spec": {"selector": {}}})).await.unwrap().json();
    assert_eq!(budget["metadata"]["generation"], 2);

    let spec = json!({"hostNetwork": true, "containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80}]}]});
    let template = create(
        &rest,
        "/api/v1/namespaces/default/podtemplates",
        json!({"metadata": metadata, "template": {"spec": spec}}),
    )
    .await;
    create(&rest, "/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}}))
        .await;
    let pod =
        create(&rest, "/api/v1/namespaces/default/pods", json!({"metadata": metadata, "spec": spec})).await;
    let host_port = "/spec/containers/0/ports/0/hostPort";
    assert_eq!((template["template"].pointer(host_port), pod.pointer(host_port)), (None, Some(&json!(80))));

    let binding = json!({"metadata": metadata, "target": {"kind": "Pod", "name": "x"}});
    let refused = rest.post("/api/v1/namespaces/default/pods/a/binding", &binding).await.unwrap().json();
    assert_eq!(refused["details"]["causes"][0]["field"], "target.kind");

    let spec = json!({"maxReplicas": 2, "scaleTargetRef": {"apiVersion": "v1", "kind": "ReplicationController", "name": "a"}});
    create(
        &rest,
        "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers",
        json!({"metadata": metadata, "spec": spec}),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_takes_over_the_unchanged_fields_of_client_side_apply() {
    const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let plane = ControlPlane::start().await.unwrap();
    let rest = plane.rest().unwrap();
    let map = |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m", "namespace": "default"}, "data": data});
    let mut live = map(json!({"same": "1", "edited": "by hand"}));
    live["metadata"]["annotations"][LAST_APPLIED] =
        map(json!({"same": "1", "edited": "1"})).to_string().into();
    create(&rest, &format!("{MAPS}?fieldManager=kubectl-client-side-apply"), live).await;
    for (manager, field, code) in
        [("helm", "same", 409), ("kubectl", "edited", 409), ("kubectl", "same", 200)]
    {
        let (path, body) = (format!("{MAPS}/m?fieldManager={manager}"), map(json!({field: "2"})).to_string());
        let response = rest
            .send(Method::PATCH, &path, &[("content-type", "application/apply-patch+yaml")], body)
            .await
            .unwrap();
        assert_eq!(response.code, code, "{manager} {field}: {}", response.json());
    }
    let stored = rest.get(&format!("{MAPS}/m")).await.unwrap().json();
    assert_eq!(stored["metadata"]["annotations"][LAST_APPLIED], format!("{}\n", map(json!({"same": "2"}))));
}

#[tokio::test(flavor = "multi_thread")]
async fn admission_sees_the_options_of_a_write() {
    let plane = ControlPlane::start().await.unwrap();
    let rest = plane.rest().unwrap();
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
    let validation = json!({"expression": "request.options.?fieldManager.orValue('') != 'banned'"});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    create(
        &rest,
        &format!("{group}/validatingadmissionpolicies"),
        json!({"metadata": {"name": "p"}, "spec": spec}),
    )
    .await;
    let spec = json!({"policyName": "p", "validationActions": ["Deny"]});
    create(
        &rest,
        &format!("{group}/validatingadmissionpolicybindings"),
        json!({"metadata": {"name": "p"}, "spec": spec}),
    )
    .await;
    let (path, map) = (format!("{MAPS}?dryRun=All&fieldManager=banned"), json!({"metadata": {"name": "m"}}));
    eventually("the manager is denied", || async { rest.post(&path, &map).await.unwrap().code == 422 })
        .await
        .unwrap();
    create(&rest, MAPS, map).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_of_metrics_server_are_released_from_an_earlier_version() {
    let mut plane = ControlPlane::start().await.unwrap();
    let service = json!({
        "metadata": {"name": "v1beta1.metrics.k8s.io", "labels": {"kube-aggregator.kubernetes.io/automanaged": "onstart"}},
        "spec": {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 1, "versionPriority": 1},
    });
    let (services, roles) =
        ("/apis/apiregistration.k8s.io/v1/apiservices", "/apis/rbac.authorization.k8s.io/v1/clusterroles");
    let rest = plane.rest().unwrap();
    let mut role = rest.get(&format!("{roles}/corten:metrics-reader")).await.unwrap().json();
    role["metadata"]["name"] = "system:aggregated-metrics-reader".into();
    role["metadata"]["resourceVersion"].take();
    create(&rest, roles, role).await;
    create(&rest, services, service).await;
    plane.restart().await.unwrap();
    let rest = plane.rest().unwrap();
    for path in
        [format!("{services}/v1beta1.metrics.k8s.io"), format!("{roles}/system:aggregated-metrics-reader")]
    {
        eventually(&path, || async { rest.get(&path).await.unwrap().code == 404 }).await.unwrap();
    }
    assert_eq!(rest.get("/apis/metrics.k8s.io/v1beta1/nodes").await.unwrap().code, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_in_a_protected_group_reports_its_approval() {
    let plane = ControlPlane::start().await.unwrap();
    let (rest, mut crd) = (plane.rest().unwrap(), crd("a"));
    crd["spec"]["group"] = json!("x.k8s.io");
    crd["metadata"] = json!({"name": "toggles.x.k8s.io", "annotations": {"api-approved.kubernetes.io": "https://example.test/1"}});
    create(&rest, CRDS, crd).await;
    let is_reported =
        || async { rest.get(CRDS).await.unwrap().json().to_string().contains("ApprovedAnnotation") };
    eventually("the approval is a condition", is_reported).await.unwrap();
}
