//! `kubeadm monitor`: keeps a host's certificates and units valid when its address or its clock changes.
//!
//! At boot it runs before the daemons. Its first pass does only what needs no other host. On a control
//! plane it also finishes an upgrade, by deleting obsolete RBAC bindings once the last node is upgraded.
//! It also starts scheduled backups, and saves and restores the host's volumes.

use std::time::Duration;

use daemon::Clock;

use crate::commands::{address, backup, certs, init};
use crate::host::installation::{self, Installation};
use crate::host::systemd;
use crate::host::{self, Host};

const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_AFTER_FAILURE: Duration = Duration::from_secs(30);
const RBAC_INTERVAL: Duration = Duration::from_mins(2);
/// A check replaces a certificate only when the regular renewal has missed it and it expires this soon.
const URGENT: Duration = Duration::from_hours(48);

/// Checks the host until the process ends.
pub async fn run(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) {
    if host.pki.join("ca.key").exists() {
        if let Err(error) = backup::recover_at_boot(host, clock.now()) {
            say(&format!("error: {error:#}"));
        }
        tokio::join!(
            keep_checking(host, clock, say),
            retire_legacy_bindings(host, say),
            backup::serve(host, clock, say)
        );
    } else {
        daemon::systemd::notify_ready();
        tokio::join!(keep_checking(host, clock, say), backup::serve(host, clock, say));
    }
}

async fn retire_legacy_bindings(host: &Host, say: &dyn Fn(&str)) {
    let mut reported = Vec::new();
    loop {
        tokio::time::sleep(RBAC_INTERVAL).await;
        let Ok(client) = init::admin(host) else { return };
        match init::retire_legacy_bindings(&client).await {
            Ok(lines) if lines.is_empty() => return,
            Ok(lines) => {
                lines.iter().filter(|line| !reported.contains(*line)).for_each(|line| say(line));
                reported = lines;
            }
            Err(error) => say(&format!("error: {error:#}")),
        }
    }
}

async fn keep_checking(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) {
    tokio::join!(check_repeatedly(host, clock, say), super::credentials::maintain(host, clock, say));
}

async fn check_repeatedly(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) {
    let mut last_failure = None;
    loop {
        let failure = check(host, clock, say).await.err().map(|error| format!("error: {error:#}"));
        daemon::systemd::notify_ready();
        if failure != last_failure {
            say(failure.as_deref().unwrap_or("the address and the certificates are valid again"));
        }
        tokio::time::sleep(if failure.is_some() { INTERVAL_AFTER_FAILURE } else { INTERVAL }).await;
        last_failure = failure;
    }
}

async fn check(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let Some(_lock) = installation::try_lock(host) else { return Ok(()) };
    let mut installation = Installation::require(host)?;
    let followed = follow_address(&mut installation, clock, say).await;
    // A worker whose clock is wrong would request certificates without end.
    let can_sign = host.pki.join("ca.key").exists();
    if can_sign && certs::held(host)?.iter().any(|held| held.is_due(clock.now(), URGENT)) {
        certs::renew(host, "all", Some(URGENT), clock.now(), say).await?;
    }
    followed
}

async fn follow_address(
    installation: &mut Installation,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let current = installation.node.address;
    if !installation.detects_address {
        anyhow::ensure!(
            host::has_address(current),
            "this host does not have its configured address {current}; to change it: kubeadm reconfigure --node-ip=ADDRESS"
        );
        return Ok(());
    }
    // A new default route, such as a VPN's, does not move an API server that still has its address.
    let lost =
        installation.control_plane.as_ref().map(|plane| plane.address).filter(|old| !host::has_address(*old));
    if let Some(old) = lost.filter(|_| !current.is_unspecified()) {
        say(&format!("the control plane's address changed from {old} to {current}"));
        address::move_control_plane(installation, current, clock.now()).await?;
        installation.write_units()?;
        for daemon in
            ["kube-apiserver", "kube-dns"].into_iter().filter(|name| installation.network.runs(name))
        {
            systemd::systemctl(&["try-restart", "--no-block", daemon])?;
        }
        say(
            "copy admin.conf again; on workers that know no other control plane: kubeadm reconfigure --api-server=HOST:PORT",
        );
    }
    if address::certify_kubelet(installation, clock.now()).await? {
        say(&format!("the kubelet's serving certificate now names {current}"));
    }
    Ok(())
}
