//! A superseded member moves its data aside and joins the successor. An interrupted step is repeated at
//! the next start, because the member's file names the successor until the last one is done.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use client::membership::{self, Answer, MemberFile};
use jiff::Timestamp;

use super::{Membership, PROBE_TIMEOUT, view};
use crate::backend::{alarms, join};

const RETRY: Duration = Duration::from_secs(1);
/// The start of the name of data that was moved aside.
const KEPT: &str = "before-";
/// The directories of a store.
const DIRECTORIES: [&str; 5] = ["state", "state.new", "state.replaced", "raft", "history"];

impl Membership {
    /// Returns when the successor has accepted this member. `has_unique_name` is false for a default name.
    pub(in crate::backend) async fn rejoin(
        &self,
        config: &store::Config,
        has_unique_name: bool,
    ) -> anyhow::Result<()> {
        let old = self.file.lock().clone();
        let Some(successor) = old.successor.clone() else { return Ok(()) };
        let mut rival_store = None;
        if old.cluster.id != successor.id {
            let is_rival = view::is_rival(&old.cluster, &successor);
            let kept = move_aside(&self.data_dir, old, successor.epoch)
                .with_context(|| format!("cannot move the data in {} aside", self.data_dir.display()))?;
            tracing::warn!(kept = %kept.display(), "moved the data of the replaced cluster aside");
            if is_rival {
                tracing::error!("{}", alarms::describe_rival(&kept));
                rival_store = Some(kept);
            }
            *self.file.lock() = MemberFile {
                cluster: successor.clone(),
                successor: Some(successor),
                ..MemberFile::default()
            };
            self.save().await.context("cannot record the successor")?;
        }
        let mut logged = String::new();
        while let Err(error) = self.join_successor(config, has_unique_name).await {
            let error = format!("{error:#}");
            if error != logged {
                tracing::error!(%error, "cannot join the successor of this member's cluster; retrying");
                logged = error;
            }
            tokio::time::sleep(RETRY).await;
        }
        if let Some(kept) = rival_store {
            alarms::remember_rival(&self.data_dir, &kept);
        }
        if self.met_successor.has_begun() {
            bail!("the successor has been replaced too; the next start joins the latest");
        }
        self.file.lock().successor = None;
        self.is_superseded.store(false, Ordering::Release);
        self.save().await.context("cannot record the new membership")
    }

    async fn join_successor(&self, config: &store::Config, has_unique_name: bool) -> anyhow::Result<()> {
        let mut members = self.file.lock().cluster.members.clone();
        members.retain(|member| member.address != self.address);
        if let Some(twin) = members.iter().find(|member| has_unique_name && member.name == self.name) {
            bail!("the host at {} has taken the name {}; run here: kubeadm reset", twin.address, twin.name);
        }
        let mut outcome = Err(anyhow!("no other member is known"));
        for member in &members {
            outcome = match self.check_keys(&member.address).await {
                Ok(()) => join::ensure(&member.address, config, self.files.clone(), None).await,
                refused => refused,
            };
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// A member that cannot serve must not get a vote, for the successor's quorum would depend on it.
    async fn check_keys(&self, address: &str) -> anyhow::Result<()> {
        let answer = membership::exchange(address, &self.files, &self.report(), PROBE_TIMEOUT).await;
        let Answer::Report(other) = answer.with_context(|| format!("no answer from {address}"))? else {
            return Ok(());
        };
        let own = self.keys.digests();
        ensure!(
            other.key_digests.iter().all(|digest| own.contains(digest)),
            "{address} has an encryption or ServiceAccount key that this host lacks, as after a rotation; run \
             kubeadm reset here, and join again"
        );
        ensure!(
            other.key_digests.is_empty()
                || self.keys.rotated_digests().iter().all(|digest| other.key_digests.contains(digest)),
            "this host accepts a ServiceAccount key that {address} does not, as after a rotation; run kubeadm reset \
             here, and join again"
        );
        Ok(())
    }
}

/// Moves the store but for the member's file, and returns where the data is. That is beside the
/// directory if possible, and inside it if it is a mount point.
fn move_aside(data_dir: &Path, file: MemberFile, epoch: u64) -> io::Result<PathBuf> {
    let time = i64::try_from(epoch).ok().and_then(|epoch| Timestamp::from_millisecond(epoch).ok());
    let name = format!("{KEPT}{}", time.unwrap_or(Timestamp::UNIX_EPOCH).strftime("%Y%m%dT%H%M%S%.3fZ"));
    // Without its successor, the data can be put back and recovered.
    let file = MemberFile { successor: None, is_founding: false, ..file };
    let beside = data_dir.with_extension(&name);
    let elsewhere = [ErrorKind::CrossesDevices, ErrorKind::ReadOnlyFilesystem, ErrorKind::PermissionDenied];
    match move_entries(data_dir, &beside, &file) {
        Err(error) if elsewhere.contains(&error.kind()) => {
            // It is empty, or was never created.
            let _ = fs::remove_dir(&beside);
            let inside = data_dir.join(&name);
            move_entries(data_dir, &inside, &file).map(|()| inside)
        }
        moved => moved.map(|()| beside),
    }
}

fn move_entries(from: &Path, to: &Path, file: &MemberFile) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    File::open(to.join(".."))?.sync_all()?;
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        if name == MemberFile::NAME || is_foreign(&entry.path()) {
            continue;
        }
        let target = to.join(name);
        if target.exists() {
            return Err(io::Error::new(ErrorKind::AlreadyExists, format!("{} exists", target.display())));
        }
        fs::rename(entry.path(), target)?;
    }
    file.write(to)?;
    File::open(from)?.sync_all()
}

/// Backups or volumes on the store's disk must stay at their paths, and so must data that was moved aside before.
fn is_foreign(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if path.is_dir() { !DIRECTORIES.contains(&&*name) } else { name.contains("backup") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_move_resumes_and_nothing_is_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("store");
        fs::create_dir_all(data.join("raft")).unwrap();
        MemberFile::default().write(&data).unwrap();
        let kept = move_aside(&data, MemberFile::default(), 1500).unwrap();
        assert_eq!(kept, root.path().join("store.before-19700101T000001.500Z"));

        fs::write(data.join("index"), "left").unwrap();
        assert_eq!(move_aside(&data, MemberFile::default(), 1500).unwrap(), kept);
        assert!(kept.join("raft").exists() && kept.join(MemberFile::NAME).exists());
        assert_eq!(fs::read_dir(&data).unwrap().count(), 1, "the member's file stays");

        fs::write(data.join("index"), "other").unwrap();
        assert!(move_aside(&data, MemberFile::default(), 1500).is_err());
        assert_eq!(fs::read_to_string(kept.join("index")).unwrap(), "left");

        fs::create_dir(data.join("backups")).unwrap();
        move_aside(&data, MemberFile::default(), 2500).unwrap();
        assert!(data.join("backups").exists() && !data.join("index").exists());
    }
}
