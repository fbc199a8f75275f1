//! `kubeadm reconfigure`: changes a host's address, the API server that it uses, the API server's subject
//! alternative names, or the cluster's features. Pods keep running. A change with which a daemon does not come
//! up is rolled back.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use api::types::core::v1::ConfigMap;
use client::{Client, Patch, Session, cluster_id};
use daemon::Clock;
use serde_json::json;

use crate::cluster::configuration::CONFIG_MAP;
use crate::cluster::daemons::Daemon;
use crate::cluster::extra_args::{self, ExtraArgs};
use crate::cluster::features::{self, Feature, Features};
use crate::cluster::network::{self, Backend, NetworkConfig};
use crate::cluster::{addons, cert_sans};
use crate::commands::change::{Change, Systemd};
use crate::commands::{address, init};
use crate::host::installation::{self, Installation};
use crate::host::{self, Host, NODE_KUBECONFIGS};
use crate::host::{preflight, proxy_identity};
use crate::pki::{bundle, kubeconfigs};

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
    /// The transport of Pod traffic between nodes.
    pub backend: Option<Backend>,
    /// The address of the second family, on a dual-stack node.
    pub secondary_address: Option<IpAddr>,
    /// Daemon flags to set or remove.
    pub extra_args: ExtraArgs,
}

impl Changes {
    fn changes_control_plane_features(&self) -> bool {
        self.enable.iter().chain(&self.disable).any(|feature| !feature.is_network())
    }

    /// The message after a rollback. The new API server stays, because it has answered and the old one may not.
    const fn rolled_back(&self) -> &'static str {
        if self.api_server.is_some() {
            "the change was rolled back, except for --api-server"
        } else {
            "the change was rolled back"
        }
    }

    fn apply_to(&self, features: &mut Features) {
        features.extend(self.enable.iter().filter(|feature| !feature.is_network()));
        features.retain(|feature| !self.disable.contains(feature));
    }

    fn apply_to_network(&self, network: &mut NetworkConfig) -> anyhow::Result<()> {
        network.backend = self.backend.unwrap_or(network.backend);
        network.disabled.extend(self.disable.iter().filter(|feature| feature.is_network()));
        network.disabled.retain(|feature| !self.enable.contains(feature));
        if let Some(new) = self.secondary_address {
            let old = network
                .secondary_node_ip
                .replace(new)
                .context("--secondary-node-ip is only for dual-stack clusters")?;
            ensure!(
                old.is_ipv4() == new.is_ipv4() && host::has_address(new),
                "{new} is not an address of this host in the IP family of {old}"
            );
        }
        ensure!(
            network.secondary_node_ip.is_none() || !matches!(self.address, Some(NodeAddress::Detected)),
            "a dual-stack node needs a fixed --node-ip"
        );
        preflight::check_backend(network)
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
                self.extra_names.is_empty() && !self.changes_control_plane_features(),
                "these features and --apiserver-cert-extra-sans are for control planes; this host is a worker"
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
/// A change does not apply to this host, or a daemon does not become ready with it.
pub async fn reconfigure(
    host: &Host,
    changes: &Changes,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    ensure!(nix::unistd::Uid::effective().is_root(), "kubeadm reconfigure must run as root");
    changes.check(&Installation::require(host)?)?;
    let mut change = Change::open(host, Systemd { phase: "reconfigure", clock, say })?;
    let _lock = installation::lock(host)?;
    let mut installation = change.base()?;
    let before = installation.daemons();
    changes.apply_to_network(&mut installation.network)?;
    installation.extra_args = installation.extra_args.changed_by(&changes.extra_args)?;
    installation.check(&changes.extra_args)?;
    check_token_keys(host, &before, &installation.daemons())?;
    if let Some(wanted) = changes.address {
        use_address(&mut installation, wanted, say)?;
    }
    if let Some(endpoint) = &changes.api_server {
        say(&format!("[reconfigure] Using the API server at {endpoint}"));
        use_api_server(host, endpoint).await?;
    }
    changes.apply_to(&mut installation.features);
    if installation.control_plane.is_none() {
        proxy_identity::share_with_dns(host)?;
    }
    let restarts_all = changes.address.is_some() || changes.api_server.is_some();
    change.reconfigure(&installation, restarts_all, changes.rolled_back()).await?;
    if !changes.extra_names.is_empty() {
        say(&format!(
            "[reconfigure] Adding {} to the API server's certificate",
            changes.extra_names.join(", ")
        ));
        address::change_server_names(host, &[], &changes.extra_names, clock.now()).await?;
    }
    address::certify_kubelet(&installation, clock.now()).await?;
    publish(&installation, changes, say).await?;
    change.finish()
}

/// Refuses a change after which the API server would reject the ServiceAccount tokens that it signs. No
/// rollback would follow, because the server still becomes ready.
fn check_token_keys(host: &Host, before: &[Daemon], after: &[Daemon]) -> anyhow::Result<()> {
    let private = host.pki.join("sa.key");
    let rejects_own_tokens = |daemon: &Daemon| {
        let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        let own = [read(&host.pki.join("sa.pub")), read(&private)];
        let has_own_key = |text: String| {
            own.iter().any(|pem| bundle::blocks(pem).first().is_some_and(|key| text.contains(*key)))
        };
        let files = daemon.flags.iter().filter(|(flag, _)| flag == "service-account-key-file");
        daemon.flag("service-account-signing-key-file").map(Path::new) == Some(private.as_path())
            && !files.map(|(_, path)| read(Path::new(path))).any(has_own_key)
    };
    ensure!(
        before.iter().any(rejects_own_tokens) || !after.iter().any(rejects_own_tokens),
        "this service-account-key-file replaces {}, so every token would be refused. To accept another key too, \
         give the flag once for each file. To replace the key: kubeadm certs rotate service-account-key",
        host.pki.join("sa.pub").display()
    );
    Ok(())
}

/// Records the changes that concern the whole cluster.
async fn publish(installation: &Installation, changes: &Changes, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let host = &installation.host;
    let changes_network = changes.backend.is_some()
        || changes.enable.iter().chain(&changes.disable).any(|feature| feature.is_network());
    if changes_network {
        if installation.control_plane.is_some() {
            publish_network(&init::admin(host)?, installation, changes).await?;
        }
        say(
            "[reconfigure] Make the same network change on every host; if it concerns the pod network, then recreate the Pods",
        );
    }
    if installation.control_plane.is_some() && changes.extra_args != ExtraArgs::default() {
        let patch =
            json!({"data": {extra_args::CONFIG_MAP_KEY: installation.extra_args.to_config_map_value()?}});
        init::admin(host)?
            .patch::<ConfigMap>("kube-system", CONFIG_MAP, &Patch::Merge(patch))
            .await
            .context("cannot record the daemon flags")?;
        say(
            "[reconfigure] Hosts that join later get the cluster's daemon flags; on existing hosts, run the same command",
        );
    }
    if !changes.extra_names.is_empty() {
        let client = init::admin(host)?;
        let mut map: ConfigMap = client.get("kube-system", CONFIG_MAP).await?;
        cert_sans::add(&mut map, &changes.extra_names)?;
        client.update(&map).await.context("cannot record the SANs")?;
        say(
            "[reconfigure] Control planes that join later get these SANs; on existing ones, run the same command",
        );
    }
    if changes.changes_control_plane_features() {
        publish_features(&init::admin(host)?, &installation.node.name, changes).await?;
        say("[reconfigure] If the cluster has other control planes, run the same command on each");
    }
    Ok(())
}

fn use_address(
    installation: &mut Installation,
    wanted: NodeAddress,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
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
    address::set_control_plane_address(installation, address)?;
    installation.node.address = address;
    installation.detects_address = matches!(wanted, NodeAddress::Detected);
    Ok(())
}

/// Switches a worker to an API server, after that has proved to be one of its cluster.
async fn use_api_server(host: &Host, endpoint: &str) -> anyhow::Result<()> {
    let current = Session::from_file(&host.kubeconfig("kubelet.conf"))?;
    let record = cluster_id::beside(current.servers_file.as_ref().unwrap_or(&host.api_servers()));
    let session = Session { server: format!("https://{endpoint}"), servers_file: None, ..current };
    let version = Client::new(&session, "kubeadm")?.with_cluster_file(&record).server_version().await;
    version.with_context(|| format!("no API server of this cluster answers at {endpoint}"))?;
    NODE_KUBECONFIGS
        .iter()
        .try_for_each(|file| kubeconfigs::replace_server(&host.kubeconfig(file), None, endpoint))
}

/// Records the network settings for hosts that join later, and creates or deletes the DNS Service.
async fn publish_network(
    client: &Client,
    installation: &Installation,
    changes: &Changes,
) -> anyhow::Result<()> {
    let Installation { network, node, .. } = installation;
    if changes.enable.contains(&Feature::Dns) {
        let servers = addons::DnsServers::OnControlPlanes { first: node.address };
        addons::publish_dns_on_port(client, node.dns, servers, network.dns_target_port()).await?;
    }
    if changes.disable.contains(&Feature::Dns) {
        addons::withdraw_dns(client).await?;
    }
    let patch = Patch::Merge(json!({"data": {network::CONFIG_MAP_KEY: network.to_config_map_value()?}}));
    client
        .patch::<ConfigMap>("kube-system", CONFIG_MAP, &patch)
        .await
        .map(drop)
        .context("cannot record the network settings")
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::extra_args::ExtraArg;
    use crate::fixtures;

    #[test]
    fn a_rollback_names_the_api_server_that_it_keeps() {
        let changes = Changes { api_server: Some("10.0.0.2:6443".to_owned()), ..Changes::default() };
        assert!(changes.rolled_back().contains("--api-server"));
        assert!(!Changes::default().rolled_back().contains("--api-server"));
    }

    #[test]
    fn the_signing_key_stays_among_the_accepted_ones() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let mut installation = fixtures::control_plane(&host);
        let before = installation.daemons();
        let other = rcgen::KeyPair::generate().unwrap().public_key_pem();
        std::fs::write(host.pki.join("sa2.pub"), other).unwrap();
        for (files, is_valid) in [("sa2.pub", false), ("sa.pub sa2.pub", true), ("sa.key", true)] {
            let flag = |file: &str| -> ExtraArg {
                format!("service-account-key-file={}", host.pki.join(file).display()).parse().unwrap()
            };
            let flags: Vec<ExtraArg> = files.split(' ').map(flag).collect();
            installation.extra_args = ExtraArgs::default().with("kube-apiserver", &flags);
            let after = installation.daemons();
            assert_eq!(check_token_keys(&host, &before, &after).is_ok(), is_valid, "{files}");
            assert!(check_token_keys(&host, &after, &after).is_ok(), "{files}");
        }
    }
}
