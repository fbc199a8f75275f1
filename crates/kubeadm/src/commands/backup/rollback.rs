//! The other control planes' part in a restore: they are checked first, and follow the restored store.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::Client;
use client::membership::{self, Answer, MemberFile, StoreCluster};

use super::manifest::Manifest;
use crate::cluster::features::ENCRYPTION_FILE;
use crate::commands::init;
use crate::commands::members::survey::{self, Survey, label};
use crate::commands::members::{Confirm, Question};
use crate::host::{Host, REBUILDING_FILE, node, systemd};

/// The start of the names of the directories in which backups are unpacked.
pub(super) const STAGING_PREFIX: &str = "restoring-";
const POLL: Duration = Duration::from_millis(500);
/// How long a control plane that the backup does not know may take to register its Node.
const REGISTRATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Excludes other restores until the result is dropped, and deletes what interrupted ones have unpacked.
pub(super) fn lock(parent: &Path) -> anyhow::Result<File> {
    let lock = File::open(parent).with_context(|| format!("cannot open {}", parent.display()))?;
    ensure!(lock.try_lock().is_ok(), "another restore is running on this host");
    for entry in fs::read_dir(parent)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(STAGING_PREFIX) {
            // The next restore tries again.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    Ok(lock)
}

/// The file that exists while a control plane is being rebuilt on this host.
pub(super) fn rebuilding_file(host: &Host) -> PathBuf {
    host.configuration.join(REBUILDING_FILE)
}

/// A restore that the operator has confirmed.
pub(super) struct Rollback(Survey);

impl Rollback {
    /// Checks the members of this host's cluster, or else of the backup's, and asks. Then it marks the
    /// unpacked `store` as their successor.
    pub(super) async fn confirm(
        host: &Host,
        manifest: &Manifest,
        store: &Path,
        confirm: Confirm<'_>,
        say: &dyn Fn(&str),
    ) -> anyhow::Result<Self> {
        membership::finish_swap(&host.data).context("cannot finish the previous restore")?;
        let pki = if host.pki.join("ca.key").exists() {
            host.pki.clone()
        } else if manifest.control_plane.is_some() {
            let staging = store.with_file_name("kubernetes");
            let keys = Host { pki: staging.join("pki"), configuration: staging, ..host.clone() };
            manifest.install(&keys)?;
            keys.pki
        } else if host.pki.join(format!("{}.crt", crate::pki::STORE_CLIENT)).exists() {
            host.pki.clone()
        } else {
            // Without the cluster's CA, the store is a cluster of its own.
            return Ok(Self(Survey::default()));
        };
        say("[restore] Checking the other control planes");
        let has_store = host.data.exists();
        let backed_up = survey::member_file(store)?.unwrap_or_default().cluster;
        let mut cluster = if has_store { survey::own_cluster(host).await? } else { StoreCluster::default() };
        if cluster.members.is_empty() {
            cluster.members = backed_up.members;
        }
        let mut found = Survey::take(cluster, &survey::credentials(&pki)?).await;
        if found.cluster.id == 0 {
            found.cluster.id = backed_up.id;
        }
        if let Some(question) = question(&found, has_store)? {
            confirm(&question)?;
        }
        let file = MemberFile { cluster: found.cluster.clone(), is_founding: true, ..MemberFile::default() };
        file.write(store).context("cannot record the other members")?;
        Ok(Self(found))
    }

    /// Adds the backup's encryption keys to this host's. The other control planes need them before they join.
    pub(super) fn add_encryption_keys(&self, host: &Host, manifest: &Manifest) -> anyhow::Result<()> {
        let path = host.pki.join(ENCRYPTION_FILE);
        let before = fs::read(&path).ok();
        manifest.add_encryption_keys(host)?;
        ensure!(
            self.0.others.is_empty() || fs::read(&path).ok() == before,
            "the backup needs encryption keys that the cluster no longer had, so they were added to {}. The store \
             is unchanged. Copy that file to {}, then restore again",
            path.display(),
            self.0.answering(|_| true).join(", ")
        );
        Ok(())
    }

    /// Waits until the control planes that answered have joined the restored store.
    pub(super) async fn finish(&self, host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        // Without units, nothing has been started.
        let Ok(own_name) = node::installed_name(host) else { return Ok(()) };
        for other in self.0.reports() {
            let member = label(&other.name, &other.address);
            if other.name == own_name {
                say(&format!(
                    "\t[WARNING Members]: {member} has this host's name, so it cannot join; reset it"
                ));
                continue;
            }
            say(&format!("[restore] Waiting until {member} has rolled back"));
            let client = init::admin(host)?;
            if tokio::time::timeout(systemd::START_TIMEOUT, votes(&client, &other.address)).await.is_err() {
                bail!(
                    "the backup is restored, but {member} has not joined; see there: journalctl -u kube-apiserver"
                );
            }
            let marking = async {
                node::wait_until_ready(&client, &other.name, say).await?;
                init::mark(&client, &other.name, false, say).await
            };
            if !matches!(tokio::time::timeout(REGISTRATION_TIMEOUT, marking).await, Ok(Ok(()))) {
                say(&format!(
                    "\t[WARNING Members]: {member} has joined the store, but its Node is not Ready"
                ));
            }
        }
        Ok(())
    }
}

async fn votes(client: &Client, address: &str) {
    let is_voter = |member: &client::Member| member.address == address && !member.is_learner;
    while !client.members().await.is_ok_and(|members| members.iter().any(is_voter)) {
        tokio::time::sleep(POLL).await;
    }
}

/// The question to ask, if the restore replaces anything; or why there must be no restore.
fn question(found: &Survey, has_store: bool) -> anyhow::Result<Option<Question>> {
    let answering = found.answering(|_| true).join(", ");
    let mut earlier = found.answering(|answer| *answer == Answer::EarlierRelease);
    earlier.extend((found.own == Some(Answer::EarlierRelease)).then(|| "this host".to_owned()));
    ensure!(
        answering.is_empty() || earlier.is_empty(),
        "a restore would leave two clusters, because an earlier release runs on {}; nothing was changed. Upgrade \
         all control planes first, or run kubeadm reset on {answering}",
        earlier.join(", ")
    );
    let mut lines = Vec::new();
    if has_store {
        lines.push("The backup replaces this host's store, which is kept beside it.".to_owned());
    }
    if !answering.is_empty() {
        lines.push(format!(
            "The cluster is running on {answering}. These control planes will roll back to the backup too, and keep \
             their stores aside."
        ));
    }
    lines.extend(found.silence_warning());
    Ok((!lines.is_empty()).then(|| Question { text: lines.join("\n"), is_required: !answering.is_empty() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::members::survey::fixtures::survey;

    #[test]
    fn a_script_needs_force_only_while_other_members_answer() {
        for (case, size, answers, is_required) in [
            ("the only control plane", 1, vec![(1, Some(1))], Some(false)),
            ("the only one, of release 0.2", 1, vec![(1, None)], Some(false)),
            ("the others are lost", 3, vec![(1, Some(0))], Some(false)),
            ("a running cluster", 3, vec![(1, Some(2)), (2, Some(2))], Some(true)),
            ("another cannot follow", 3, vec![(1, Some(2)), (2, Some(2)), (3, None)], None),
            ("this host cannot lead them", 3, vec![(1, None), (2, Some(2))], None),
        ] {
            let asked = question(&survey(size, &answers), true).ok().flatten();
            assert_eq!(asked.map(|question| question.is_required), is_required, "{case}");
        }
        assert_eq!(question(&survey(1, &[]), false).unwrap(), None, "a new host at the lost one's address");
    }

    #[test]
    fn one_restore_runs_at_a_time_and_deletes_leftovers() {
        let root = tempfile::tempdir().unwrap();
        let [leftover, kept] = ["restoring-x", "store.before-1"].map(|name| root.path().join(name));
        [&leftover, &kept].iter().for_each(|path| fs::create_dir(path).unwrap());
        let _first = lock(root.path()).unwrap();
        assert!(!leftover.exists() && kept.exists());
        assert!(lock(root.path()).is_err());
    }
}
