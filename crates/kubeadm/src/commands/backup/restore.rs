//! `kubeadm restore`: replaces a control plane's store, or rebuilds a lost control plane on a new host.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use jiff::Timestamp;

use super::archive::{self, Passphrase};
use super::manifest::{ControlPlane, Manifest};
use super::plan::Plan;
use super::rollback::{self, Rollback};
use super::run::REQUEST_TIMEOUT;
use super::scheduler::CurrentSchedule;
use super::source::Source;
use super::swap::{self, Staged, UNIT};
use super::volumes::{Forgotten, RestorePoint};
use super::{scheduler, trailer};
use crate::cluster::bootstrap_token::Token;
use crate::cluster::configuration::Cluster;
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::Feature;
use crate::cluster::network::NetworkConfig;
use crate::commands::credentials::rotation;
use crate::commands::init;
use crate::commands::members::{Confirm, unattended};
use crate::host::installation::{self, Installation};
use crate::host::journal::{self, Journal};
use crate::host::preflight::fit_network;
use crate::host::{self, Host};
use crate::host::{node, systemd};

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
    restore_confirmed(host, &Source::of_file(backup), options, now, false, &unattended, say).await
}

/// Like [`restore_with`], and rolls the other control planes back too if `confirm` agrees. On a host that is
/// no member, the result is a separate copy unless `replaces_cluster` is set.
///
/// # Errors
/// As [`restore_with`], or `confirm` refuses.
pub async fn restore_confirmed(
    host: &Host,
    source: &Source,
    options: &RestoreOptions,
    now: Timestamp,
    replaces_cluster: bool,
    confirm: Confirm<'_>,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let backup = source.path();
    ensure!(backup.exists(), "{} does not exist", backup.display());
    say(&format!("[restore] Reading {}", backup.display()));
    let parent = host.data.parent().context("the data directory has no parent")?;
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let _lock = rollback::lock(parent)?;
    let staging = tempfile::TempDir::with_prefix_in(rollback::STAGING_PREFIX, parent)?;
    let store = staging.path().join("store");
    let (manifest, mut plan) =
        unpack(host, source, options, &store).context("the backup was not restored; nothing was changed")?;
    let is_installed = host.units.join(UNIT).exists();
    ensure!(
        manifest.control_plane.is_none() || manifest.has_ca_of(host) != Some(false),
        "this host has the CA of another cluster in {}; nothing was changed. Run kubeadm reset, then restore again",
        host.pki.display()
    );
    let is_complete = is_installed && !Journal::read(host)?.is_rebuilding();
    check_keys(host, &manifest, &plan, is_complete)
        .context("the backup cannot be restored; nothing was changed")?;
    {
        // `kubeadm monitor` may be at it too.
        let _lock = is_installed.then(|| installation::lock(host)).transpose()?;
        swap::finish(&host.data, now)?;
    }
    plan.show_objects(host, is_complete, say).await;
    let schedule = if is_complete { CurrentSchedule::read(host, plan.point.store).await } else { None };
    say(match schedule {
        Some(_) => "[plan] The backup schedule stays as it is now",
        None => "[plan] The backup schedule becomes the one that the backup has",
    });
    plan.show_snapshots(host, source.origin(), options.passphrase.as_ref(), say).await;
    let others =
        Rollback::confirm(host, &manifest, &store, is_complete, replaces_cluster, confirm, say).await?;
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
            Forgotten::note(host, plan.forgotten)?;
            match is_installed {
                true => restart_with(host, &manifest, &store, others.is_separate, now, say).await?,
                false => swap_store(host, swap::stage(&host.data, &store)?, now, say)?,
            }
        }
    }
    if host.units.join(UNIT).exists() {
        reconcile(host, &plan.point, schedule, now, say)
            .await
            .context("the store is restored; to finish, restore again")?;
    }
    others.finish(host, say).await?;
    say("[restore] Done.");
    Ok(())
}

/// Fails if the API server would not start. A host that `is_complete` keeps its own PKI.
fn check_keys(host: &Host, manifest: &Manifest, plan: &Plan, is_complete: bool) -> anyhow::Result<()> {
    if !is_complete {
        manifest.check_control_plane()?;
    }
    // Otherwise only the store is unpacked, and the keys may follow.
    let starts = is_complete || manifest.control_plane.is_some();
    if starts { manifest.check_encryption_keys_on(host, &plan.objects) } else { Ok(()) }
}

/// Verifies the backup, and makes the data directory `store` from it.
fn unpack(
    host: &Host,
    source: &Source,
    options: &RestoreOptions,
    store: &Path,
) -> anyhow::Result<(Manifest, Plan)> {
    let backup = source.path();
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
    let until =
        summary.split_once("restored revision ").and_then(|(_, rest)| rest.split(',').next()?.parse().ok());
    let until = until.with_context(|| format!("kube-apiserver restore names no revision: {summary}"))?;
    let plan = Plan::read(snapshot, source.name(), until)?;
    Ok((manifest.context("cannot read its manifest")?.unwrap_or_default(), plan))
}

fn swap_store(host: &Host, staged: Staged, now: Timestamp, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    if let Some(old) = swap::commit(&host.data, staged, now)? {
        say(&format!("[restore] The previous data is in {}", old.display()));
    }
    Ok(())
}

/// Brings the restored objects in line with the hosts, which have not gone back in time.
async fn reconcile(
    host: &Host,
    point: &RestorePoint,
    schedule: Option<CurrentSchedule>,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let client = init::admin(host)?.with_timeout(REQUEST_TIMEOUT);
    if let Some(schedule) = schedule
        && let Err(error) = schedule.put_back(&client).await
    {
        say(&format!("\t[WARNING Schedule]: it is the one that the backup has: {error:#}"));
    }
    // A restored webhook whose Pods wait for their volumes may refuse these writes, however often they are tried.
    if let Err(error) = point.record(&client).await {
        say(&format!(
            "\t[WARNING Volumes]: {error:#}. Without --snapshot, missing volumes may come from another run than \
             the backup's"
        ));
    }
    if let Err(error) = Forgotten::settle(host, &client, now, say).await {
        say(&format!(
            "\t[WARNING Volumes]: {error:#}. Newer volumes stay on their disks; see kubeadm restore --list-volumes"
        ));
    }
    rotation::withdraw_finished(host, &client, say).await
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
    let staged = swap::stage(&host.data, store)?;
    say("[restore] Stopping the API server");
    // The backup may be another cluster's, which the API server would refuse to serve.
    swap::while_stopped(host, || {
        node::forget_cluster(host).and_then(|()| swap_store(host, staged, now, say))
    })?;
    // Meanwhile the kubelet may have asked another control plane.
    node::forget_cluster(host)?;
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
    let mut change = init::open(host, "restore", &daemon::SystemClock, say)?;
    if !change.journal().is_rebuilding() {
        init::check(host, &options, say)?;
        change.begin_install(&[(journal::COMMAND, journal::RESTORE.to_owned())])?;
    } else if host.units.join(UNIT).exists() {
        systemd::systemctl(&["stop", UNIT])?;
    }
    say(&format!("[restore] Rebuilding the control plane {} at {}", options.node_name, options.address));
    manifest.install(host)?;
    init::make_credentials(host, &options, now, say)?;
    {
        let _lock = installation::lock(host)?;
        swap_store(host, swap::stage(&host.data, store)?, now, say)?;
    }
    let client = init::admin(host)?;
    let seed = async || {
        if is_separate {
            scheduler::leave_destination(host, &client, say).await?;
        }
        init::ensure_roles(&client).await
    };
    change.install(&installation, seed).await?;
    init::mark_control_plane(&installation, &client, false, say).await?;
    change.finish_install()?;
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
