//! `kubeadm restore`: replaces a control plane's store, or rebuilds a lost control plane on a new host.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::membership;
use jiff::Timestamp;

use super::archive::{self, Passphrase};
use super::manifest::{ControlPlane, Manifest};
use super::rollback::{self, Rollback};
use super::{scheduler, trailer};
use crate::cluster::bootstrap_token::Token;
use crate::cluster::configuration::Cluster;
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::Feature;
use crate::cluster::network::NetworkConfig;
use crate::commands::init;
use crate::commands::members::{Confirm, unattended};
use crate::host::installation::{self, Installation};
use crate::host::preflight::fit_network;
use crate::host::{self, Host};
use crate::host::{node, systemd};
use crate::os::files;

const UNIT: &str = "kube-apiserver.service";

/// Up to which moment a backup is restored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// A revision: what objects call their resource version.
    pub revision: Option<u64>,
    /// A time of day.
    pub time: Option<Timestamp>,
}

/// How to restore. The last four fields apply to a host without a cluster.
#[derive(Default)]
pub struct RestoreOptions {
    /// The point in the backup's history.
    pub moment: Moment,
    /// Required for an encrypted backup.
    pub passphrase: Option<Passphrase>,
    /// The address to advertise; by default the lost host's if this host has it.
    pub address: Option<IpAddr>,
    /// The Node's name; by default the lost host's.
    pub node_name: Option<String>,
    /// Archives of images that are loaded at start.
    pub images: Option<PathBuf>,
    /// Preflight checks that are only warnings.
    pub ignored: Vec<String>,
}

/// Puts an unencrypted backup in the place of this host's store. What was there is kept beside it.
///
/// # Errors
/// As [`restore_with`].
pub async fn restore(
    host: &Host,
    backup: &Path,
    moment: &Moment,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    restore_with(
        host,
        backup,
        &RestoreOptions { moment: moment.clone(), ..RestoreOptions::default() },
        now,
        say,
    )
    .await
}

/// Restores a backup. On a host without a cluster, an encrypted backup also brings back the control plane.
///
/// # Errors
/// The backup is damaged, the passphrase is wrong, the host is not fit or another control plane runs: then
/// nothing has changed. Or a daemon does not start.
pub async fn restore_with(
    host: &Host,
    backup: &Path,
    options: &RestoreOptions,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    restore_confirmed(host, backup, options, now, false, &unattended, say).await
}

/// Like [`restore_with`], and rolls the other control planes back too if `confirm` agrees. On a host that is
/// no member, the result is a separate copy unless `replaces_cluster` is set.
///
/// # Errors
/// As [`restore_with`], or `confirm` refuses.
pub async fn restore_confirmed(
    host: &Host,
    backup: &Path,
    options: &RestoreOptions,
    now: Timestamp,
    replaces_cluster: bool,
    confirm: Confirm<'_>,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    ensure!(backup.exists(), "{} does not exist", backup.display());
    say(&format!("[restore] Reading {}", backup.display()));
    let parent = host.data.parent().context("the data directory has no parent")?;
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let _lock = rollback::lock(parent)?;
    let staging = tempfile::TempDir::with_prefix_in(rollback::STAGING_PREFIX, parent)?;
    let store = staging.path().join("store");
    let (manifest, summary) =
        unpack(host, backup, options, &store).context("the backup was not restored; nothing was changed")?;
    let is_installed = host.units.join(UNIT).exists();
    ensure!(
        manifest.control_plane.is_none() || manifest.has_ca_of(host) != Some(false),
        "this host has the CA of another cluster in {}; nothing was changed. Run kubeadm reset, then restore again",
        host.pki.display()
    );
    let is_complete = is_installed && !rollback::rebuilding_file(host).exists();
    let others =
        Rollback::confirm(host, &manifest, &store, is_complete, replaces_cluster, confirm, say).await?;
    say(summary.trim_end());
    match (&manifest.control_plane, manifest.has_ca_of(host)) {
        (Some(lost), _) if !is_complete => {
            rebuild(host, (&manifest, lost), &store, options, others.is_separate, now, say).await?;
        }
        (_, same_ca) => {
            if same_ca != Some(true) {
                let differs =
                    if same_ca.is_some() { "This host's CA differs, so" } else { "Unless this host has it," };
                say(&format!(
                    "\t[WARNING CA]: the backup does not hold its cluster's PKI. {differs} nodes must join \
                     again, and kubeconfigs and ServiceAccount tokens are invalid"
                ));
            }
            others.add_encryption_keys(host, &manifest)?;
            match is_installed {
                true => restart_with(host, &manifest, &store, others.is_separate, now, say).await?,
                false => swap_store(host, &store, now, say)?,
            }
        }
    }
    others.finish(host, say).await?;
    say("[restore] Done.");
    Ok(())
}

/// Verifies the backup, and makes the data directory `store` from it. Also returns a line about its revision.
fn unpack(
    host: &Host,
    backup: &Path,
    options: &RestoreOptions,
    store: &Path,
) -> anyhow::Result<(Manifest, String)> {
    let mut decrypted = tempfile::NamedTempFile::new_in(store.with_file_name(""))?;
    let (manifest, snapshot) = if archive::is_encrypted(backup)? {
        let passphrase = options.passphrase.as_ref().context("it is encrypted; give --passphrase-file")?;
        (Some(archive::decrypt(File::open(backup)?, passphrase, &mut decrypted)?), decrypted.path())
    } else {
        ensure!(options.passphrase.is_none(), "it is not encrypted; leave out --passphrase-file");
        (trailer::read(&File::open(backup)?)?, backup)
    };
    let mut command = Command::new(host.program("kube-apiserver")?);
    command.arg("restore").arg("--backup").arg(snapshot).arg("--data-dir").arg(store);
    command.args(options.moment.revision.map(|revision| format!("--revision={revision}")));
    command.args(options.moment.time.map(|time| format!("--time={time}")));
    let output = command.stderr(Stdio::inherit()).output().context("cannot run kube-apiserver restore")?;
    ensure!(output.status.success(), "kube-apiserver restore failed");
    let manifest = manifest.map(|json| serde_json::from_slice(&json)).transpose();
    let summary = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok((manifest.context("cannot read its manifest")?.unwrap_or_default(), summary))
}

/// Once the data directory is aside, the API server or the next restore can finish the swap.
fn swap_store(host: &Host, store: &Path, now: Timestamp, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let incoming = membership::incoming_directory(&host.data);
    if incoming.exists() {
        fs::remove_dir_all(&incoming).with_context(|| format!("cannot remove {}", incoming.display()))?;
    }
    fs::rename(store, &incoming)
        .and_then(|()| files::sync_parent(&incoming))
        .with_context(|| format!("cannot move {}", store.display()))?;
    if host.data.exists() {
        let old = files::archive_path(&host.data, now)?;
        fs::rename(&host.data, &old).with_context(|| format!("cannot move {}", host.data.display()))?;
        say(&format!("[restore] The previous data is in {}", old.display()));
    }
    membership::finish_swap(&host.data).with_context(|| format!("cannot move {}", incoming.display()))
}

/// Replaces the store of an installed control plane.
async fn restart_with(
    host: &Host,
    manifest: &Manifest,
    store: &Path,
    is_separate: bool,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let _lock = installation::lock(host)?;
    let mut installation = Installation::require(host)?;
    if manifest.features().contains(&Feature::SecretsEncryption)
        && installation.features.insert(Feature::SecretsEncryption)
    {
        ensure!(
            !installation.predates_monitor(),
            "this host runs an earlier release; first: kubeadm upgrade apply"
        );
        say("[restore] Enabling secrets-encryption, which the backup's cluster had");
        installation.write_units()?;
    }
    say("[restore] Stopping the API server");
    systemd::systemctl(&["stop", UNIT])?;
    swap_store(host, store, now, say)?;
    say("[restore] Starting the API server");
    systemd::start(UNIT, systemd::START_TIMEOUT).await.context(
        "the API server does not start on the restored store; if its Secrets are encrypted, it needs the \
         EncryptionConfiguration of the backup's cluster",
    )?;
    // The backup may be of an earlier release, and may know nothing of this host.
    let client = init::admin(host)?;
    if is_separate {
        scheduler::leave_destination(host, &client, say).await?;
    }
    init::ensure_roles(&client).await?;
    node::wait_until_ready(&client, &installation.node.name, say).await?;
    init::mark(&client, &installation.node.name, false, say).await
}

/// Does what `kubeadm init` does, with the backup's keys, settings and store.
async fn rebuild(
    host: &Host,
    (manifest, lost): (&Manifest, &ControlPlane),
    store: &Path,
    options: &RestoreOptions,
    is_separate: bool,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let pins_address = options.address.is_some() || !lost.detects_address;
    let options = init_options(lost, options)?;
    let network =
        fit_network(NetworkConfig::from_config_map(&lost.config)?, &options.cluster, options.address, None)?;
    let setup = init::Setup {
        features: manifest.features(),
        pins_address,
        network,
        extra_args: ExtraArgs::from_config_map(&lost.config)?,
    };
    let installation = options.installation(host, &setup);
    installation.check(&setup.extra_args)?;
    let unfinished = rollback::rebuilding_file(host);
    if !unfinished.exists() {
        init::check(host, &options, say)?;
        files::write(&unfinished, "", 0o600)?;
    } else if host.units.join(UNIT).exists() {
        systemd::systemctl(&["stop", UNIT])?;
    }
    say(&format!("[restore] Rebuilding the control plane {} at {}", options.node_name, options.address));
    manifest.install(host)?;
    init::make_credentials(host, &options, now, say)?;
    swap_store(host, store, now, say)?;
    init::start_control_plane(&installation, say).await?;
    let client = init::admin(host)?;
    if is_separate {
        scheduler::leave_destination(host, &client, say).await?;
    }
    init::ensure_roles(&client).await?;
    init::start_node(&installation, &client, false, say).await?;
    fs::remove_file(&unfinished).with_context(|| format!("cannot remove {}", unfinished.display()))?;
    if options.address != lost.address {
        let by_hand = format!("kubeadm reconfigure --api-server {}", options.own_endpoint());
        let remedy = match options.cluster.shared_endpoint() {
            Some(endpoint) => format!("if it is lost, point {endpoint} at this host"),
            None if is_separate => {
                format!(
                    "if it is lost, restore again with --replace-cluster, or run on each worker: {by_hand}"
                )
            }
            None => format!("workers are told the new address. On one that stays NotReady: {by_hand}"),
        };
        say(&format!("\t[WARNING Address]: the control plane was at {}; {remedy}", lost.address));
    }
    Ok(())
}

fn init_options(lost: &ControlPlane, options: &RestoreOptions) -> anyhow::Result<init::Options> {
    let address = options.address.or(host::has_address(lost.address).then_some(lost.address));
    Ok(init::Options {
        address: address.map_or_else(host::own_address, Ok)?,
        port: lost.port,
        extra_names: lost.subject_alternative_names.clone(),
        cluster: Cluster::from_config_map(&lost.config)?,
        node_name: host::node_name(Some(options.node_name.as_deref().unwrap_or(&lost.node_name)))?,
        // Never stored: the restored cluster has its bootstrap tokens.
        token: Token::generate(),
        token_life: Duration::ZERO,
        hides_token: true,
        taint: false,
        images: options.images.clone(),
        ignored: options.ignored.clone(),
        joins: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn stores_replaced_in_one_second_are_all_kept() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let staged = host.data.with_file_name("staged");
        for content in ["first", "second", "third"] {
            files::write(&staged.join("db"), content, 0o600).unwrap();
            swap_store(&host, &staged, fixtures::NOW, &|_| {}).unwrap();
        }
        let stores = fs::read_dir(host.data.parent().unwrap()).unwrap();
        let mut paths: Vec<_> = stores.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        let contents: Vec<_> =
            paths.iter().filter_map(|path| fs::read_to_string(path.join("db")).ok()).collect();
        assert_eq!(contents, ["third", "first", "second"]);
    }
}
