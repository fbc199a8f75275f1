//! `kubeadm join --control-plane`: adds a control plane and store member, for high availability.

use anyhow::Context as _;
use api::types::core::v1::ConfigMap;
use client::Client;
use daemon::Clock;

use super::credentials;
use super::{CertificateKey, Options, Setup, admin, check_attempt, mark_control_plane, open, upload_certs};
use crate::cluster::cert_sans;
use crate::cluster::configuration::CONFIG_MAP;
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::{self, Feature};
use crate::cluster::network::NetworkConfig;
use crate::commands::members::replace::{Joining, replace_dead_members};
use crate::host::Host;
use crate::host::preflight::fit_network;

/// The command's name in the journal.
pub(crate) const COMMAND: &str = "join --control-plane";

/// Makes it.
///
/// # Errors
/// What could not be made, and what to do about it.
pub async fn join(
    host: &Host,
    options: &Options,
    stranger: &Client,
    key: &CertificateKey,
    (clock, say): (&dyn Clock, &dyn Fn(&str)),
) -> anyhow::Result<()> {
    join_with(host, options, (true, None, &ExtraArgs::default()), stranger, key, (clock, say)).await
}

/// Like [`join`]; see [`Setup::pins_address`].
pub(crate) async fn join_with(
    host: &Host,
    options: &Options,
    (pins_address, secondary_ip, own_args): (bool, Option<std::net::IpAddr>, &ExtraArgs),
    stranger: &Client,
    key: &CertificateKey,
    (clock, say): (&dyn Clock, &dyn Fn(&str)),
) -> anyhow::Result<()> {
    let map = stranger
        .get::<ConfigMap>("kube-system", CONFIG_MAP)
        .await
        .context("cannot read the cluster's features")?;
    let mut fixed = options.fixed(COMMAND, host);
    fixed.push(("cluster ID", map.metadata.uid.clone().unwrap_or_default()));
    let mut change = open(host, "join", clock, say)?;
    let is_resumed = change.journal().resumes(&fixed)?;
    check_attempt(host, options, is_resumed, say)?;
    let network =
        fit_network(NetworkConfig::from_config_map(&map)?, &options.cluster, options.address, secondary_ip)?;
    let extra_args = ExtraArgs::from_config_map(&map)?.changed_by(own_args)?;
    let mut installation = options.installation(
        host,
        &Setup { features: features::of_config_map(&map), pins_address, network, extra_args },
    );
    installation.check(&installation.extra_args)?;
    // The check would take this host's own member, if that is down, for one to replace.
    if !is_resumed {
        check_members(host, options, stranger, key, say).await?;
    }
    change.begin_install(&fixed)?;
    say("[download-certs] Downloading the shared control plane certificates and keys");
    let encrypts = upload_certs::download(host, stranger, key).await?;
    let extra_names = [options.extra_names.clone(), cert_sans::read(&map)?].concat();
    credentials::make(host, &Options { extra_names, ..options.clone() }, clock.now(), say)?;
    // The shared file decides: a key generated here could not decrypt what the others wrote.
    installation.features.remove(&Feature::SecretsEncryption);
    installation.features.extend(encrypts.then_some(Feature::SecretsEncryption));
    change.install(&installation, async || Ok(())).await?;
    mark_control_plane(&installation, &admin(host)?, options.taint, say).await?;
    change.finish_install()
}

/// Takes the CA from a temporary directory, so that a refused host keeps no key.
async fn check_members(
    host: &Host,
    options: &Options,
    stranger: &Client,
    key: &CertificateKey,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let Some(endpoint) = options.joins.as_deref() else { return Ok(()) };
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    let keys = Host { pki: directory.path().to_owned(), ..host.clone() };
    upload_certs::download(&keys, stranger, key).await?;
    let joining =
        Joining { endpoint, node_name: &options.node_name, pki: &keys.pki, ignored: &options.ignored };
    replace_dead_members(&joining, stranger, say).await
}

/// What to say at the end.
#[must_use]
pub fn next_steps(options: &Options) -> String {
    format!(
        "\nThis node has joined the cluster and a new control plane instance was created:\n\
         * Its API server is at https://{}.\n\
         * A new member was added to the store; it votes once it has caught up: kubeadm members list",
        options.own_endpoint()
    )
}
