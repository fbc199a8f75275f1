//! The roles and bindings with which nodes join, under upstream's names.

use anyhow::Context as _;
use api::Reason;
use api::types::core::v1::{ConfigMap, Node};
use api::types::rbac::v1::ClusterRoleBinding;
use client::{Client, DeleteOptions, ListOptions, Patch, Target, WriteOptions};
use serde_json::{Value, json};

use super::upload_certs::SECRET;
use crate::cluster::bootstrap_token::NODE_GROUP;
use crate::cluster::configuration::{CONFIG_MAP, ROTATION_CONFIG_MAP};

const GROUP: &str = "rbac.authorization.k8s.io";
const NODES: &str = "system:nodes";
/// The group of `admin.conf`, and the name of its ClusterRoleBinding.
const ADMINS: &str = "kubeadm:cluster-admins";
/// The annotation of a Node whose daemons need none of [`LEGACY_BINDINGS`].
const UPGRADED: &str = "corten.dev/separate-identities";
/// The ClusterRoleBindings that daemons of release 0.1.0 need, and a label selector for the Nodes
/// that run those daemons.
const LEGACY_BINDINGS: [(&str, &str); 2] = [
    ("corten:legacy-controller-manager", "node-role.kubernetes.io/control-plane"),
    ("kubeadm:node-proxier", ""),
];

fn subjects(groups: &[&str]) -> Value {
    groups.iter().map(|name| json!({"kind": "Group", "apiGroup": GROUP, "name": name})).collect()
}

fn bind(name: &str, role: &str, groups: &[&str]) -> Value {
    json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": name},
        "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": role}, "subjects": subjects(groups),
    })
}

/// The objects.
fn all() -> Vec<Value> {
    let approved = |what: &str| format!("system:certificates.k8s.io:certificatesigningrequests:{what}");
    let version = format!("{GROUP}/v1");
    let config = "kubeadm:nodes-kubeadm-config";
    let dns = "kubeadm:kube-dns-config";
    let keys = "kubeadm:kubeadm-certs";
    let rotation = "kubeadm:nodes-rotation";
    let lock = "kubeadm:nodes-lock";
    vec![
        bind("kubeadm:kubelet-bootstrap", "system:node-bootstrapper", &[NODE_GROUP]),
        bind("kubeadm:node-autoapprove-bootstrap", &approved("nodeclient"), &[NODE_GROUP]),
        bind("kubeadm:node-autoapprove-certificate-rotation", &approved("selfnodeclient"), &[NODES]),
        json!({
            "apiVersion": version, "kind": "ClusterRole", "metadata": {"name": "kubeadm:get-nodes"},
            "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["nodes"]}],
        }),
        bind("kubeadm:get-nodes", "kubeadm:get-nodes", &[NODE_GROUP]),
        json!({
            "apiVersion": version, "kind": "Role", "metadata": {"name": config, "namespace": "kube-system"},
            "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [CONFIG_MAP]}],
        }),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": {"name": config, "namespace": "kube-system"},
            "roleRef": {"apiGroup": GROUP, "kind": "Role", "name": config},
            "subjects": subjects(&[NODE_GROUP, NODES]),
        }),
        json!({
            "apiVersion": version, "kind": "Role", "metadata": {"name": dns, "namespace": "kube-system"},
            "rules": [{"verbs": ["list", "watch"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["kube-dns"]}],
        }),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": {"name": dns, "namespace": "kube-system"},
            "roleRef": {"apiGroup": GROUP, "kind": "Role", "name": dns},
            "subjects": [
                {"kind": "User", "apiGroup": GROUP, "name": "system:kube-dns"},
                {"kind": "Group", "apiGroup": GROUP, "name": "system:node-proxiers"},
            ],
        }),
        json!({
            "apiVersion": version, "kind": "Role", "metadata": {"name": rotation, "namespace": "kube-system"},
            "rules": [{"verbs": ["get", "list", "watch"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [ROTATION_CONFIG_MAP]}],
        }),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": {"name": rotation, "namespace": "kube-system"},
            "roleRef": {"apiGroup": GROUP, "kind": "Role", "name": rotation},
            "subjects": subjects(&[NODES]),
        }),
        json!({
            "apiVersion": version, "kind": "Role", "metadata": {"name": lock, "namespace": "kube-system"},
            "rules": [{
                "verbs": ["get"], "apiGroups": ["coordination.k8s.io"], "resources": ["leases"],
                "resourceNames": [crate::cluster::lock::NAME],
            }],
        }),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": {"name": lock, "namespace": "kube-system"},
            "roleRef": {"apiGroup": GROUP, "kind": "Role", "name": lock}, "subjects": subjects(&[NODES]),
        }),
        // What is in it is encrypted.
        json!({
            "apiVersion": version, "kind": "Role", "metadata": {"name": keys, "namespace": "kube-system"},
            "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": [SECRET]}],
        }),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": {"name": keys, "namespace": "kube-system"},
            "roleRef": {"apiGroup": GROUP, "kind": "Role", "name": keys},
            "subjects": subjects(&[NODE_GROUP]),
        }),
    ]
}

/// Makes those that are missing. The binding for `admin.conf` is made only for a new cluster, which has no
/// `kubeadm-config` yet: deleting it is upstream's way to revoke that file.
///
/// # Errors
/// The server's refusal.
pub async fn ensure(client: &Client) -> anyhow::Result<()> {
    let config = client.find::<ConfigMap>("kube-system", CONFIG_MAP).await;
    let is_new = config.context("cannot read the cluster's configuration")?.is_none();
    for object in is_new.then(|| bind(ADMINS, "cluster-admin", &[ADMINS])).into_iter().chain(all()) {
        let text = |field: &Value| field.as_str().unwrap_or_default().to_owned();
        let kind = text(&object["kind"]);
        let target = Target {
            group: GROUP.to_owned(),
            version: "v1".to_owned(),
            resource: format!("{}s", kind.to_lowercase()),
            namespace: text(&object["metadata"]["namespace"]),
            ..Target::default()
        };
        let json = object.to_string().into_bytes();
        match client.create_json(target, json.into(), &WriteOptions::default()).await {
            Ok(_) => {}
            Err(status) if status.reason == Reason::AlreadyExists => {}
            Err(status) => {
                let name = text(&object["metadata"]["name"]);
                return Err(status).with_context(|| format!("make the {kind} {name}"));
            }
        }
    }
    Ok(())
}

/// Records that a node's kube-proxy has its own certificate, and that its controller manager, if it
/// has one, uses a ServiceAccount for each controller.
///
/// # Errors
/// The Node cannot be patched.
pub async fn mark_upgraded(client: &Client, node: &str) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {UPGRADED: "true"}}}));
    client
        .patch::<Node>("", node, &patch)
        .await
        .map(drop)
        .with_context(|| format!("cannot annotate the Node {node}"))
}

/// Deletes the broad bindings of release 0.1.0 that no node needs any more. Returns a line for the
/// operator about each binding that was found.
///
/// # Errors
/// The server's refusal.
pub async fn retire_legacy_bindings(client: &Client) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for (binding, selector) in LEGACY_BINDINGS {
        let found = client.find::<ClusterRoleBinding>("", binding).await;
        if found.with_context(|| format!("cannot read the ClusterRoleBinding {binding}"))?.is_none() {
            continue;
        }
        let options = ListOptions { labels: selector.to_owned(), ..ListOptions::default() };
        let nodes = client.list::<Node>(&options).await.context("cannot list the Nodes")?.items;
        let is_old =
            |node: &Node| node.metadata.annotations.as_ref().is_none_or(|all| !all.contains_key(UPGRADED));
        let old: Vec<String> =
            nodes.into_iter().filter(is_old).filter_map(|node| node.metadata.name).collect();
        if old.is_empty() {
            let deleted = client.delete::<ClusterRoleBinding>("", binding, &DeleteOptions::default()).await;
            deleted.with_context(|| format!("cannot delete the ClusterRoleBinding {binding}"))?;
            lines.push(format!("[rbac] Deleted the ClusterRoleBinding {binding}"));
        } else {
            lines.push(format!(
                "[rbac] Keeping the ClusterRoleBinding {binding} until these nodes are upgraded: {}",
                old.join(", ")
            ));
        }
    }
    Ok(lines)
}
