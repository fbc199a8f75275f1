//! The public ConfigMap `kube-public/cluster-info`, in which other tools find the cluster's CA and address.

use std::net::SocketAddr;

use anyhow::Context as _;
use api::types::core::v1::ConfigMap;
use api::types::rbac::v1::{Role, RoleBinding};
use base64::Engine as _;
use client::{Client, Patch};
use serde_json::{Value, json};

use super::addons::accept_existing;
use super::configuration::{CONFIG_MAP, Cluster};

const NAMESPACE: &str = "kube-public";
const NAME: &str = "cluster-info";
const KEY: &str = "kubeconfig";
/// Upstream's name of the Role and the RoleBinding.
const ROLE: &str = "kubeadm:bootstrap-signer-clusterinfo";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Creates the ConfigMap, and lets anonymous clients read it. `authority` is PEM.
pub(crate) async fn publish(client: &Client, endpoint: &str, authority: &str) -> anyhow::Result<()> {
    let cluster =
        json!({"server": format!("https://{endpoint}"), "certificate-authority-data": encode(authority)});
    let config =
        json!({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]});
    let map: ConfigMap = api::json::from_value(&json!({
        "metadata": {"name": NAME, "namespace": NAMESPACE}, "data": {KEY: api::yaml::format(&config)?},
    }))?;
    let role: Role = api::json::from_value(&json!({
        "metadata": {"name": ROLE, "namespace": NAMESPACE},
        "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME]}],
    }))?;
    let binding: RoleBinding = api::json::from_value(&json!({
        "metadata": {"name": ROLE, "namespace": NAMESPACE},
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": ROLE},
        "subjects": [{"apiGroup": RBAC, "kind": "User", "name": "system:anonymous"}],
    }))?;
    accept_existing(true, client.create(&map)).await?;
    accept_existing(true, client.create(&role)).await?;
    accept_existing(true, client.create(&binding)).await
}

/// Follows a rotation of the CA, and the loss of the API server that the ConfigMap names. A cluster without
/// the ConfigMap does not get one. `servers` are the URLs of the ready API servers.
pub(crate) async fn refresh(client: &Client, servers: &[String], authority: &str) -> anyhow::Result<()> {
    let map = client.find::<ConfigMap>(NAMESPACE, NAME).await?;
    let Some(text) = map.and_then(|map| map.data?.remove(KEY)) else { return Ok(()) };
    let cluster = Cluster::from_config_map(&client.get("kube-system", CONFIG_MAP).await?)?;
    let servers: &[String] = if cluster.shared_endpoint().is_some() { &[] } else { servers };
    let before = api::yaml::parse(&text).context("cluster-info has no valid kubeconfig")?;
    let after = refreshed(before.clone(), servers, authority);
    if after != before {
        let patch = Patch::Merge(json!({"data": {KEY: api::yaml::format(&after)?}}));
        client.patch::<ConfigMap>(NAMESPACE, NAME, &patch).await.context("cannot update cluster-info")?;
    }
    Ok(())
}

fn refreshed(mut config: Value, servers: &[String], authority: &str) -> Value {
    if let Some(cluster) = config.pointer_mut("/clusters/0/cluster").and_then(Value::as_object_mut) {
        cluster.insert("certificate-authority-data".to_owned(), encode(authority).into());
        let server = cluster.get("server").and_then(Value::as_str).unwrap_or_default();
        // A DNS name is the operator's choice.
        let is_gone = server.trim_start_matches("https://").parse::<SocketAddr>().is_ok()
            && !servers.iter().any(|ready| ready == server);
        if let Some(ready) = servers.first().filter(|_| is_gone) {
            cluster.insert("server".to_owned(), ready.clone().into());
        }
    }
    config
}

fn encode(authority: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ca_and_a_lost_server_are_replaced() {
        let servers = ["https://10.0.0.2:6443".to_owned(), "https://10.0.0.3:6443".to_owned()];
        for (before, after) in [
            ("https://10.0.0.1:6443", "https://10.0.0.2:6443"),
            ("https://10.0.0.3:6443", "https://10.0.0.3:6443"),
            ("https://k8s.example:6443", "https://k8s.example:6443"),
        ] {
            let config = refreshed(json!({"clusters": [{"cluster": {"server": before}}]}), &servers, "a");
            assert_eq!(
                config["clusters"][0]["cluster"],
                json!({"server": after, "certificate-authority-data": "YQ=="})
            );
        }
    }
}
