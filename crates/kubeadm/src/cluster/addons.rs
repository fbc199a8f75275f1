//! Built-in add-ons: the kube-dns Service, the default StorageClass and load balancer labels.

use std::net::IpAddr;

use anyhow::Context as _;
use api::types::core::v1::{Node, Service};
use api::types::discovery::v1::EndpointSlice;
use api::types::storage::v1::StorageClass;
use api::{Reason, Status};
use client::{Client, DeleteOptions, ListOptions, Patch};
use serde_json::json;

/// The name of the default StorageClass, as in k3s.
pub const STORAGE_CLASS: &str = "local-path";
const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const NAME: &str = "kube-dns";
/// Tells the API servers to keep the endpoints of a service: all control planes that live.
const ON_CONTROL_PLANES: &str = "corten.dev/on-control-planes";

/// Who answers for cluster DNS.
#[derive(Clone, Copy, Debug)]
pub enum DnsServers {
    /// One server.
    One(IpAddr),
    /// Each control plane. The API servers keep the list, which begins with this one.
    OnControlPlanes {
        /// The control plane that is there already.
        first: IpAddr,
    },
}

/// Makes the service at `address`, and its endpoints, unless they are there.
///
/// # Errors
/// The server's refusal.
pub async fn publish_dns(client: &Client, address: IpAddr, servers: DnsServers) -> anyhow::Result<()> {
    publish_dns_on_port(client, address, servers, 53).await
}

/// [`publish_dns`] for servers that listen on another port.
pub(crate) async fn publish_dns_on_port(
    client: &Client,
    address: IpAddr,
    servers: DnsServers,
    port: u16,
) -> anyhow::Result<()> {
    let (endpoint, annotations) = match servers {
        DnsServers::One(endpoint) => (endpoint, json!({})),
        DnsServers::OnControlPlanes { first } => (first, json!({ON_CONTROL_PLANES: "true"})),
    };
    let service: Service = api::json::from_value(&json!({
        "metadata": {
            "name": NAME, "namespace": "kube-system", "annotations": annotations,
            "labels": {"k8s-app": "kube-dns", "kubernetes.io/name": "CoreDNS"},
        },
        "spec": {
            "clusterIP": address.to_string(),
            "ports": [
                {"name": "dns", "protocol": "UDP", "port": 53, "targetPort": port},
                {"name": "dns-tcp", "protocol": "TCP", "port": 53, "targetPort": port},
            ],
        },
    }))?;
    let slice: EndpointSlice = api::json::from_value(&json!({
        "metadata": {"name": NAME, "namespace": "kube-system", "labels": {"kubernetes.io/service-name": NAME}},
        "addressType": if endpoint.is_ipv4() { "IPv4" } else { "IPv6" },
        "endpoints": [{"addresses": [endpoint.to_string()], "conditions": {"ready": true}}],
        "ports": [
            {"name": "dns", "protocol": "UDP", "port": port},
            {"name": "dns-tcp", "protocol": "TCP", "port": port},
        ],
    }))?;
    accept_existing(client.find::<Service>("kube-system", NAME).await?.is_none(), client.create(&service))
        .await?;
    accept_existing(client.find::<EndpointSlice>("kube-system", NAME).await?.is_none(), client.create(&slice))
        .await
}

/// Deletes the Service of the built-in DNS, unless an add-on has taken it over.
pub(crate) async fn withdraw_dns(client: &Client) -> anyhow::Result<()> {
    let Some(service) = client.find::<Service>("kube-system", NAME).await? else { return Ok(()) };
    // With a selector, the API server completes the handover, and needs the annotation for that.
    if service.spec.is_none_or(|spec| spec.selector.is_none()) {
        client.delete::<Service>("kube-system", NAME, &DeleteOptions::default()).await?;
    }
    match client.delete::<EndpointSlice>("kube-system", NAME, &DeleteOptions::default()).await {
        Err(status) if status.reason != Reason::NotFound => Err(status.into()),
        _ => Ok(()),
    }
}

/// Creates the StorageClass of local volumes unless it exists. It is the default unless another one is.
///
/// # Errors
/// The server's refusal.
pub async fn install_default_storage_class(client: &Client) -> anyhow::Result<()> {
    let existing =
        client.list::<StorageClass>(&ListOptions::default()).await.context("cannot list StorageClasses")?;
    let mut annotations = existing.items.iter().filter_map(|class| class.metadata.annotations.as_ref());
    let has_default = annotations.any(|all| all.get(IS_DEFAULT_CLASS).is_some_and(|value| value == "true"));
    let class: StorageClass = api::json::from_value(&json!({
        "metadata": {"name": STORAGE_CLASS, "annotations": {IS_DEFAULT_CLASS: (!has_default).to_string()}},
        "provisioner": component_rules::local_path::PROVISIONER,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
    }))?;
    accept_existing(true, client.create(&class)).await
}

/// Deletes the StorageClass of local volumes. Its PersistentVolumes stay.
pub(crate) async fn remove_default_storage_class(client: &Client) -> anyhow::Result<()> {
    let class = client.find::<StorageClass>("", STORAGE_CLASS).await?;
    if class.is_some_and(|class| class.provisioner == component_rules::local_path::PROVISIONER) {
        client.delete::<StorageClass>("", STORAGE_CLASS, &DeleteOptions::default()).await?;
    }
    Ok(())
}

/// Sets or removes the label that keeps load balancers, the built-in one too, away from a Node.
pub(crate) async fn exclude_from_load_balancers(
    client: &Client,
    node: &str,
    is_excluded: bool,
) -> anyhow::Result<()> {
    let labels =
        json!({"node.kubernetes.io/exclude-from-external-load-balancers": is_excluded.then_some("")});
    let patch = Patch::Strategic(json!({"metadata": {"labels": labels}}));
    client
        .patch::<Node>("", node, &patch)
        .await
        .map(drop)
        .with_context(|| format!("cannot label the Node {node}"))
}

pub(super) async fn accept_existing<K>(
    absent: bool,
    create: impl Future<Output = Result<K, Status>>,
) -> anyhow::Result<()> {
    if !absent {
        return Ok(());
    }
    match create.await {
        Ok(_) => Ok(()),
        Err(status) if status.reason == Reason::AlreadyExists => Ok(()),
        Err(status) => Err(status).context("cannot create a built-in add-on"),
    }
}
