//! Permissions that depend on a request's body, and those of the cluster's own components.

use api::types::core::v1::Pod;
use base64::Engine as _;
use client::{Client, Patch, Target, WriteOptions};
use http::Method;
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

use super::create_all;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// A client of a user who has a ClusterRole of their name with these rules.
async fn user_with(plane: &ControlPlane, name: &str, rules: &str) -> anyhow::Result<Rest> {
    let role = format!("{{kind: ClusterRole, metadata: {{name: '{name}'}}, rules: [{rules}]}}");
    let binding = json!({"kind": "ClusterRoleBinding", "metadata": {"name": name}, "roleRef": {"name": name}, "subjects": [{"kind": "User", "name": name}]});
    create_all(&plane.rest()?, &format!("{role}\n---\n{binding}")).await;
    Rest::new(&plane.session(name, &[])?)
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_and_bindings_do_not_escalate() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let jane = user_with(
        &plane,
        "jane",
        "{verbs: [create, patch], apiGroups: [rbac.authorization.k8s.io], resources: ['*']}",
    )
    .await?;
    for (role, patch, code) in [
        ("jane", json!({"aggregationRule": {"clusterRoleSelectors": [{}]}}), 403),
        ("view", json!({"aggregationRule": null, "rules": null}), 403),
        (
            "cluster-admin",
            json!({"metadata": {"labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}}),
            403,
        ),
        // What the garbage collector does.
        ("cluster-admin", json!({"metadata": {"finalizers": ["orphan"]}}), 200),
        ("jane", json!({"metadata": {"labels": {"a": "b"}}}), 200),
    ] {
        assert_eq!(
            jane.merge(&format!("{RBAC}/clusterroles/{role}"), &patch).await?.code,
            code,
            "{role} {patch}"
        );
    }
    assert_eq!(
        jane.post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": "new"}})).await?.code,
        201
    );
    for (role, code) in [("new", 201), ("future", 404), ("view", 403)] {
        let binding = json!({"metadata": {"name": role}, "roleRef": {"kind": "ClusterRole", "name": role}});
        assert_eq!(jane.post(&format!("{RBAC}/clusterrolebindings"), &binding).await?.code, code, "{role}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_permission_gives_no_access_to_the_object() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = user_with(
        &plane,
        "jane",
        "{verbs: ['*'], apiGroups: [''], resources: [pods/proxy], resourceNames: [p, 'p:80']}",
    )
    .await?;
    let client = Client::new(&plane.session("jane", &[])?, "test")?;
    let target = Target { subresource: "proxy".into(), ..client::verbs::target::<Pod>("default", "p") };
    assert_eq!(client.get_json(target.clone()).await.expect_err("no object").code, 405);
    let patched = client.patch_json(target, &Patch::Merge(json!({})), &WriteOptions::default()).await;
    assert_eq!(patched.expect_err("no object").code, 405);
    for (name, code) in [("p:80", 404), ("p:81", 403)] {
        assert_eq!(rest.get(&format!("/api/v1/namespaces/default/pods/{name}/proxy/")).await?.code, code);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_members_group_is_not_issued_and_takes_no_backups() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::OrganizationName, "corten:store-members");
    let pem = params.serialize_request(&rcgen::KeyPair::generate()?)?.pem()?;
    let request = json!({"metadata": {"name": "member"}, "spec": {
        "request": base64::engine::general_purpose::STANDARD.encode(pem),
        "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"],
    }});
    assert_eq!(
        plane.rest()?.post("/apis/certificates.k8s.io/v1/certificatesigningrequests", &request).await?.code,
        403
    );
    let member = Rest::new(&plane.session("member", &["corten:store-members"])?)?;
    for (method, expected) in
        [("Cluster/MemberList", None), ("Maintenance/Snapshot", Some(tonic::Code::PermissionDenied))]
    {
        let answer = member
            .send(
                Method::POST,
                &format!("/etcdserverpb.{method}"),
                &[("content-type", "application/grpc")],
                vec![0; 5],
            )
            .await?;
        assert_eq!(tonic::Status::from_header_map(&answer.headers).map(|status| status.code()), expected);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claims_status_needs_the_binding_and_driver_permissions() -> anyhow::Result<()> {
    const STATUS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/c/status";
    const DRIVER: &str = "system:serviceaccount:default:driver";
    let plane = ControlPlane::start().await?;
    let admin = plane.rest()?;
    create_all(&admin, "{kind: ResourceClaim, metadata: {name: c, namespace: default}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}}").await;
    let rules = |prefix: &str| {
        format!(
            "{{verbs: [patch], apiGroups: ['*'], resources: [resourceclaims/status]}}, \
         {{verbs: ['{prefix}-node:patch'], apiGroups: ['*'], resources: [resourceclaims/driver], resourceNames: [a.io]}}"
        )
    };
    user_with(&plane, DRIVER, &rules("associated")).await?;
    user_with(&plane, "central", &rules("arbitrary")).await?;
    let results =
        ["a.io", "b.io"].map(|driver| json!({"request": "r", "driver": driver, "pool": "p", "device": "d"}));
    let allocation = json!({"allocation": {"devices": {"results": results}, "nodeSelector": {
        "nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}],
    }}});
    let devices = |driver: &str| json!({"devices": [{"driver": driver, "pool": "p", "device": "d"}]});
    for (user, node, status, missing) in [
        (DRIVER, "n1", allocation.clone(), Some("binding")),
        ("system:kube-scheduler", "none", allocation, None),
        (DRIVER, "n1", devices("b.io"), Some("driver")),
        (DRIVER, "n2", devices("a.io"), Some("driver")),
        (DRIVER, "n1", devices("a.io"), None),
        ("system:kube-scheduler", "none", json!({"devices": null}), Some("driver")),
        ("central", "none", json!({"devices": null}), None),
    ] {
        let headers = [
            ("content-type", "application/merge-patch+json"),
            ("impersonate-user", user),
            ("impersonate-extra-authentication.kubernetes.io%2fnode-name", node),
        ];
        let answer =
            admin.send(Method::PATCH, STATUS, &headers, json!({"status": status}).to_string()).await?;
        let text = answer.json().to_string();
        assert_eq!(answer.code, if missing.is_some() { 422 } else { 200 }, "{user} {status}: {text}");
        assert!(missing.is_none_or(|missing| text.contains(&format!("resourceclaims/{missing}"))), "{text}");
    }
    Ok(())
}

/// Whether the controller manager may delete Secrets, and whether a node may list all Pods.
async fn broad_access(plane: &ControlPlane) -> anyhow::Result<[bool; 2]> {
    create_all(&plane.rest()?, "").await;
    let manager = Rest::new(&plane.session("system:kube-controller-manager", &[])?)?;
    let node = Rest::new(&plane.session("system:node:worker", &["system:nodes"])?)?;
    let answers =
        [manager.delete("/api/v1/namespaces/default/secrets/s").await?, node.get("/api/v1/pods").await?];
    Ok(answers.map(|answer| answer.code != 403))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_keeps_broad_access_until_the_last_node_that_needs_it() -> anyhow::Result<()> {
    let mut plane = ControlPlane::start().await?;
    kubeadm::commands::init::ensure_roles(&plane.admin()?).await?;
    assert_eq!(broad_access(&plane).await?, [false, false]);

    let admin = plane.rest()?;
    let rules: Value =
        admin.get(&format!("{RBAC}/clusterroles/corten:legacy-controller-manager")).await?.json()["rules"]
            .take();
    admin
        .merge(&format!("{RBAC}/clusterroles/system:kube-controller-manager"), &json!({"rules": rules}))
        .await?;
    let released = "
kind: ClusterRoleBinding
metadata: {name: 'kubeadm:node-proxier'}
roleRef: {name: 'system:node-proxier'}
subjects: [{kind: Group, name: 'system:nodes'}]
---
{kind: Node, metadata: {name: plane, labels: {node-role.kubernetes.io/control-plane: ''}}}
---
{kind: Node, metadata: {name: worker}}";
    create_all(&admin, released).await;
    plane.restart().await?;
    kubeadm::commands::init::retire_legacy_bindings(&plane.admin()?).await?;
    assert_eq!(broad_access(&plane).await?, [true, true]);
    for (node, expected) in [("plane", [false, true]), ("worker", [false, false])] {
        let session = plane.session(&format!("system:node:{node}"), &["system:nodes"])?;
        kubeadm::commands::init::mark_upgraded(&Client::new(&session, "kubeadm")?, node).await?;
        kubeadm::commands::init::retire_legacy_bindings(&plane.admin()?).await?;
        assert_eq!(broad_access(&plane).await?, expected, "after {node}");
    }
    plane.restart().await?;
    assert_eq!(broad_access(&plane).await?, [false, false]);
    Ok(())
}
