//! The preconditions for starting or resuming a rotation: room on the disks, and an announcement that hosts follow.

use anyhow::{Context as _, ensure};
use api::types::core::v1::Node;
use client::{Client, ListOptions};
use nix::sys::statvfs::statvfs;

use super::protocol::{Credential, Progress, Step};
use super::state::State;
use crate::commands::credentials::read;
use crate::host::Host;
use crate::pki::bundle;

/// Twice the space below which the store refuses writes, which a rotation needs in every phase.
const MIN_FREE: u64 = 128 << 20;

/// Fails if a member of the store reports a full disk, or this host's is nearly full.
pub(super) async fn check_disks(host: &Host, client: &Client) -> anyhow::Result<()> {
    let report = client.store_report().await.context("cannot read the state of the store")?;
    let is_full = |id: &u64| report.hosts.get(id).is_some_and(|host| host.is_disk_full);
    let full: Vec<&str> = report
        .cluster
        .members
        .iter()
        .filter(|member| is_full(&member.id))
        .map(|member| &*member.name)
        .collect();
    ensure!(full.is_empty(), "the store's disk is full on {}; free space there first", full.join(", "));
    check_own_disks(host)
}

/// Fails if this control plane may be unable to write its keys, or to serve after its restart.
pub(super) fn check_own_disks(host: &Host) -> anyhow::Result<()> {
    let free = |directory: &std::path::Path| {
        let disk = statvfs(directory).with_context(|| format!("cannot measure {}", directory.display()))?;
        anyhow::Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
    };
    for (directory, needed) in [(&host.data, MIN_FREE), (&host.pki, 1 << 20)] {
        // With an external etcd there is no store here.
        if directory.exists() {
            let free = free(directory)?;
            ensure!(
                free >= needed,
                "the disk of {} is full, with {} of the {} MiB that a rotation needs; free space there first",
                directory.display(),
                free >> 20,
                needed >> 20
            );
        }
    }
    Ok(())
}

/// Whether a host has left the rotation behind, so that only a restored backup still announces it.
pub(super) async fn has_ended(host: &Host, client: &Client, step: &Step) -> anyhow::Result<bool> {
    let nodes = client.list::<Node>(&ListOptions::default()).await.context("cannot list the Nodes")?.items;
    let elsewhere = nodes.iter().filter_map(|node| Progress::of(node, &step.id)).any(|one| one.has_ended);
    Ok(elsewhere || State::read(host)?.past.contains(&step.id))
}

/// Whether the rotation has ended, and this host accepts no old credential. One of the Secrets key never
/// counts: the restored Secrets may be encrypted with the old key.
pub(super) fn is_finished(host: &Host, step: &Step) -> anyhow::Result<bool> {
    let file = match step.credential {
        Credential::Ca => "ca.crt",
        Credential::ServiceAccountKey => "sa.pub",
        Credential::SecretsKey => return Ok(false),
    };
    Ok(State::read(host)?.past.contains(&step.id) && bundle::blocks(&read(&host.pki.join(file))?).len() == 1)
}
