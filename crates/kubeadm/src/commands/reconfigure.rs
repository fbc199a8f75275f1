//! `kubeadm reconfigure`: changes a host's address, the API server that it uses, the API server's subject
//! alternative names, or the cluster's features. Pods keep running.

use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use api::types::core::v1::ConfigMap;
use client::{Client, Patch, Session};
use daemon::Clock;
use serde_json::json;

use crate::cluster::addons;
use crate::cluster::configuration::CONFIG_MAP;
use crate::cluster::features::{self, Feature, Features};
use crate::commands::init;
use crate::host::installation::{self, Installation};
use crate::host::{self, Host, NODE_KUBECONFIGS};
use crate::host::{address, systemd};
use crate::pki::kubeconfigs;

/// The address of a host.
#[derive(Clone, Copy, Debug)]
pub enum NodeAddress {
    /// That of the default route, whenever it changes.
    Detected,
    /// This one.
    Pinned(IpAddr),
}

/// The changes; whatever is left out stays as it is.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The host's address.
    pub address: Option<NodeAddress>,
    /// `HOST:PORT` of the API server that a worker uses.
    pub api_server: Option<String>,
    /// Further subject alternative names of the API server.
    pub extra_names: Vec<String>,
    /// Features to switch on.
    pub enable: Vec<Feature>,
    /// Features to switch off.
    pub disable: Vec<Feature>,
}

impl Changes {
    fn changes_features(&self) -> bool {
        !self.enable.is_empty() || !self.disable.is_empty()
    }

    fn apply_to(&self, features: &mut Features) {
        features.extend(&self.enable);
        features.retain(|feature| !self.disable.contains(feature));
    }

    fn check(&self, installation: &Installation) -> anyhow::Result<()> {
        ensure!(
            !installation.predates_monitor(),
            "this host runs an earlier release; first: kubeadm upgrade apply"
        );
        if installation.control_plane.is_some() {
            ensure!(self.api_server.is_none(), "--api-server is for workers: a control plane uses its own");
        } else {
            ensure!(
                self.extra_names.is_empty() && !self.changes_features(),
                "--enable, --disable and --apiserver-cert-extra-sans are for control planes; this host is a worker"
            );
        }
        ensure!(
            !self.enable.iter().chain(&self.disable).any(|feature| *feature == Feature::SecretsEncryption),
            "secrets-encryption cannot be switched in one step, as stored Secrets must stay readable on \
            every control plane; see \"Encryption at rest\" in docs/security.md"
        );
        ensure!(
            !self.enable.iter().any(|feature| self.disable.contains(feature)),
            "--enable and --disable name the same feature"
        );
        Ok(())
    }
}

/// Applies the changes and restarts the daemons that they concern.
///
/// # Errors
/// A change does not apply to this host, or a daemon does not become ready.
pub async fn reconfigure(
    host: &Host,
    changes: &Changes,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    ensure!(nix::unistd::Uid::effective().is_root(), "kubeadm reconfigure must run as root");
    changes.check(&Installation::require(host)?)?;
    let _lock = installation::lock(host)?;
    let mut installation = Installation::require(host)?;
    let before = installation.daemons();
    if let Some(wanted) = changes.address {
        let address = match wanted {
            NodeAddress::Detected => {
                host::default_route_address().context("this host has no IPv4 default route")?
            }
            NodeAddress::Pinned(address) => address,
        };
        ensure!(
            host::has_address(address) && !address.is_loopback(),
            "{address} is not an external address of this host"
        );
        say(&format!("[reconfigure] Using the address {address}"));
        address::move_control_plane(&mut installation, address, clock.now()).await?;
        installation.node.address = address;
        installation.detects_address = matches!(wanted, NodeAddress::Detected);
    }
    if let Some(endpoint) = &changes.api_server {
        say(&format!("[reconfigure] Using the API server at {endpoint}"));
        use_api_server(host, endpoint).await?;
    }
    if !changes.extra_names.is_empty() {
        say(&format!(
            "[reconfigure] Adding {} to the API server's certificate",
            changes.extra_names.join(", ")
        ));
        address::change_server_names(host, &[], &changes.extra_names, clock.now()).await?;
    }
    changes.apply_to(&mut installation.features);
    installation.write_units()?;
    let kubeconfigs_changed = changes.address.is_some() || changes.api_server.is_some();
    for daemon in
        installation.daemons().iter().filter(|daemon| kubeconfigs_changed || !before.contains(daemon))
    {
        say(&format!("[reconfigure] Restarting {}", daemon.name));
        systemd::restart(&daemon.unit(), systemd::START_TIMEOUT).await?;
    }
    address::certify_kubelet(&installation, clock.now()).await?;
    if changes.changes_features() {
        publish_features(&init::admin(host)?, &installation.node.name, changes).await?;
        say("[reconfigure] If the cluster has other control planes, run the same command on each");
    }
    Ok(())
}

/// Switches a worker to an API server, after that has proved to be one of its cluster.
async fn use_api_server(host: &Host, endpoint: &str) -> anyhow::Result<()> {
    let current = Session::from_file(&host.kubeconfig("kubelet.conf"))?;
    let session = Session { server: format!("https://{endpoint}"), servers_file: None, ..current };
    let version = Client::new(&session, "kubeadm")?.server_version().await;
    version.with_context(|| format!("no API server of this cluster answers at {endpoint}"))?;
    NODE_KUBECONFIGS
        .iter()
        .try_for_each(|file| kubeconfigs::replace_server(&host.kubeconfig(file), None, endpoint))
}

async fn publish_features(client: &Client, node: &str, changes: &Changes) -> anyhow::Result<()> {
    if changes.enable.contains(&Feature::LocalStorage) {
        addons::install_default_storage_class(client).await?;
    }
    if changes.disable.contains(&Feature::LocalStorage) {
        addons::remove_default_storage_class(client).await?;
    }
    if changes.enable.contains(&Feature::ServiceLoadBalancer) {
        addons::exclude_from_load_balancers(client, node, false).await?;
    }
    let mut enabled = features::of_config_map(&client.get("kube-system", CONFIG_MAP).await?);
    changes.apply_to(&mut enabled);
    let patch = Patch::Strategic(json!({"data": {features::CONFIG_MAP_KEY: features::list(&enabled)}}));
    client
        .patch::<ConfigMap>("kube-system", CONFIG_MAP, &patch)
        .await
        .map(drop)
        .context("cannot record the features")
}
