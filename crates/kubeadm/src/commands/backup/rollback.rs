//! The other control planes' part in a restore: they are checked first, and follow the restored store.
//!
//! On a host that is no member, the restored store is a separate copy unless the operator says that it replaces
//! the cluster. Silence is no consent: an isolated trial sees the same as the recovery of a lost cluster.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::Client;
use client::membership::{Answer, MemberFile, StoreCluster};

use super::manifest::Manifest;
use super::swap;
use crate::cluster::features::ENCRYPTION_FILE;
use crate::commands::init;
use crate::commands::members::survey::{self, Survey, label};
use crate::commands::members::{Confirm, Question};
use crate::host::{Host, node, systemd};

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
        if entry.file_name().to_string_lossy().starts_with(STAGING_PREFIX) && is_staging(&entry.path()) {
            // The next restore tries again.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    Ok(lock)
}

/// Whether a directory holds nothing but what a restore unpacks.
fn is_staging(directory: &Path) -> bool {
    let is_unpacked = |name: &str| ["store", "kubernetes"].contains(&name) || name.starts_with(".tmp");
    fs::read_dir(directory).is_ok_and(|mut entries| {
        entries.all(|entry| entry.is_ok_and(|entry| is_unpacked(&entry.file_name().to_string_lossy())))
    })
}

/// A restore that the operator has confirmed.
pub(super) struct Rollback {
    found: Survey,
    /// Whether the backup's cluster, if it still runs, goes on beside this one.
    pub(super) is_separate: bool,
}

impl Rollback {
    /// Checks the members of this host's cluster, or else of the backup's, and asks. Then it marks the
    /// unpacked `store` as their successor, or as a copy. `is_installed` is false while a host is rebuilt.
    pub(super) async fn confirm(
        host: &Host,
        manifest: &Manifest,
        store: &Path,
        is_installed: bool,
        replaces_cluster: bool,
        confirm: Confirm<'_>,
        say: &dyn Fn(&str),
    ) -> anyhow::Result<Self> {
        let backed_up = survey::member_file(store)?.unwrap_or_default().cluster;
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
            ensure!(!replaces_cluster, "--replace-cluster needs an encrypted backup, which holds the CA");
            return Self::copy(store);
        };
        say("[restore] Checking the other control planes");
        let has_store = swap::has_store(&host.data)?;
        let own = if has_store { survey::own_cluster(host).await? } else { StoreCluster::default() };
        let cluster = predecessor(own, &backed_up, replaces_cluster)?;
        let mut found = Survey::take(cluster, &survey::credentials(&pki)?).await;
        if found.cluster.id == 0 {
            found.cluster.id = backed_up.id;
        }
        let is_successor = replaces_cluster || is_installed && found.includes_this_host();
        if let Some(question) = question(&found, has_store, is_successor)? {
            confirm(&question)?;
        }
        if !is_successor {
            return Self::copy(store);
        }
        let file = MemberFile { cluster: found.cluster.clone(), is_founding: true, ..MemberFile::default() };
        file.write(store).context("cannot record the other members")?;
        Ok(Self { is_separate: !found.cluster.is_related_to(&backed_up), found })
    }

    /// Lets `store` start with an unrelated cluster ID, and without any address of the backup's members.
    fn copy(store: &Path) -> anyhow::Result<Self> {
        let cluster = StoreCluster { is_copy: true, ..StoreCluster::default() };
        let file = MemberFile { cluster, ..MemberFile::default() };
        file.write(store).context("cannot mark the store as a copy")?;
        Ok(Self { found: Survey::default(), is_separate: true })
    }

    /// Adds the backup's encryption keys to this host's. The other control planes need them before they join.
    pub(super) fn add_encryption_keys(&self, host: &Host, manifest: &Manifest) -> anyhow::Result<()> {
        let path = host.pki.join(ENCRYPTION_FILE);
        let before = fs::read(&path).ok();
        manifest.add_encryption_keys(host)?;
        ensure!(
            self.found.others.is_empty() || fs::read(&path).ok() == before,
            "the backup needs encryption keys that the cluster no longer had, so they were added to {}. The store \
             is unchanged. Copy that file to {}, then restore again",
            path.display(),
            self.found.answering(|_| true).join(", ")
        );
        Ok(())
    }

    /// Waits until the control planes that answered have joined the restored store.
    pub(super) async fn finish(&self, host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        // Without units, nothing has been started.
        let Ok(own_name) = node::installed_name(host) else { return Ok(()) };
        for other in self.found.reports() {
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

/// The cluster to check: this host's `own`, or the backup's if the host has none, or only a copy to give up.
fn predecessor(
    mut own: StoreCluster,
    backed_up: &StoreCluster,
    replaces_cluster: bool,
) -> anyhow::Result<StoreCluster> {
    if replaces_cluster && own.id != 0 && !own.is_related_to(backed_up) {
        ensure!(
            own.members.len() <= 1,
            "this host's cluster is not the backup's, and has other control planes; nothing was changed. Reset \
             them first, or leave out --replace-cluster"
        );
        return Ok(backed_up.clone());
    }
    if own.members.is_empty() {
        own.members.clone_from(&backed_up.members);
    }
    own.is_copy &= !replaces_cluster;
    Ok(own)
}

/// The question to ask, if the restore replaces anything; or why there must be no restore.
fn question(found: &Survey, has_store: bool, is_successor: bool) -> anyhow::Result<Option<Question>> {
    let answering = found.answering(|_| true).join(", ");
    ensure!(
        is_successor || answering.is_empty(),
        "the cluster is running on {answering}, and this host is none of its members; nothing was changed. To roll \
         that cluster back, add --replace-cluster. For a trial, use a network that does not reach it"
    );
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
        lines.push("The backup replaces this host's store, which is kept aside.".to_owned());
    }
    if !answering.is_empty() {
        lines.push(format!(
            "The cluster is running on {answering}. These control planes will roll back to the backup too, and keep \
             their stores aside."
        ));
    }
    if is_successor {
        lines.extend(found.silence_warning());
    } else {
        lines.push(
            "This host becomes a separate copy of the cluster: other control planes do not follow it, and workers \
             are not told its address. If the cluster is lost, restore with --replace-cluster instead."
                .to_owned(),
        );
    }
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
            let asked = question(&survey(size, &answers), true, true).ok().flatten();
            assert_eq!(asked.map(|question| question.is_required), is_required, "{case}");
        }
        let asked = question(&survey(1, &[]), false, true).unwrap();
        assert_eq!(asked, None, "a new host at the lost one's address");
    }

    #[test]
    fn a_copy_is_announced_and_never_made_beside_its_running_cluster() {
        let asked = question(&survey(3, &[]), false, false).unwrap().unwrap();
        assert!(asked.text.contains("separate copy") && !asked.is_required, "{asked:?}");
        let refusal = question(&survey(3, &[(2, Some(2))]), false, false).unwrap_err().to_string();
        assert!(refusal.contains("add --replace-cluster"), "{refusal}");

        let store = tempfile::tempdir().unwrap();
        assert!(Rollback::copy(store.path()).unwrap().is_separate);
        let file = MemberFile::read(store.path()).unwrap().unwrap();
        assert!(file.cluster.is_copy && !file.is_founding && file.cluster.addresses().next().is_none());
    }

    #[test]
    fn a_copy_replaces_its_original_only_on_request() {
        let original = survey(3, &[]).cluster;
        let copy = |size: u64| StoreCluster { id: 1 << 32, is_copy: true, ..survey(size, &[]).cluster };
        assert_eq!(predecessor(copy(1), &original, false).unwrap(), copy(1));
        assert_eq!(predecessor(copy(1), &original, true).unwrap(), original);
        assert!(predecessor(copy(2), &original, true).is_err(), "its other member would stay behind");
    }

    #[test]
    fn one_restore_runs_at_a_time_and_deletes_leftovers() {
        let root = tempfile::tempdir().unwrap();
        let [leftover, kept] =
            ["restoring-x/store", "restoring-mine/backups"].map(|name| root.path().join(name));
        [&leftover, &kept].iter().for_each(|path| fs::create_dir_all(path).unwrap());
        let _first = lock(root.path()).unwrap();
        assert!(!leftover.exists() && kept.exists());
        assert!(lock(root.path()).is_err());
    }
}
