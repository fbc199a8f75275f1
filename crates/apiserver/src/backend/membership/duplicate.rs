//! Recognises a data directory that is the copy of a running member's, as on a cloned VM.
//!
//! The copy is marked for good. Otherwise it would take the original's place at that host's next reboot.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use client::cluster_id::DUPLICATE_FILE;
use client::membership::{self, Answer, Report};
use daemon::tasks;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use store::{Embedded, MemberId};

use super::{Membership, PROBE_PERIOD, PROBE_TIMEOUT, listed};

/// How long the original of a lone member may take to boot beside its clone.
const BOOT_TIME: Duration = Duration::from_mins(3);

/// Fails if an earlier start has found the directory to be a copy.
pub(super) fn refuse_if_marked(data_dir: &Path) -> anyhow::Result<()> {
    let marker = data_dir.join(DUPLICATE_FILE);
    match std::fs::read_to_string(&marker) {
        Ok(original) => Err(refusal(&marker, original.trim())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", marker.display())),
    }
}

fn refusal(marker: &Path, original: &str) -> anyhow::Error {
    anyhow!(
        "this store member was found running at {original}, so one of the two hosts is a clone. To use this host \
         beside that one, run kubeadm reset here, and join it under another name. To use it instead of that one, \
         switch that one off for good, and delete {}",
        marker.display()
    )
}

fn is_local(address: &str) -> bool {
    let bound = address.parse::<SocketAddr>().map(|address| UdpSocket::bind((address.ip(), 0)));
    !matches!(bound, Ok(Err(error)) if error.kind() == ErrorKind::AddrNotAvailable)
}

impl Membership {
    /// Fails if this member answers where its own records or another member place it, and that is not here.
    pub(in crate::backend) async fn check_unique(self: &Arc<Self>, store: &Embedded) -> anyhow::Result<()> {
        let status = store.status();
        let recorded = self.file.lock().cluster.clone();
        // A lone member puts its new address into the store at once; only the file keeps the old one.
        let members = if recorded.id == status.cluster { recorded.members } else { listed(&store.members()) };
        let (mut entries, others): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|one| one.id == status.member);
        let mut asking: FuturesUnordered<_> =
            others.iter().map(|other| self.ask_for(status.cluster, other.id, &other.address)).collect();
        while let Some(answer) = asking.next().await {
            if let Some(other) = answer {
                entries.extend(other.cluster.members.into_iter().filter(|one| one.id == status.member));
                break;
            }
        }
        entries.dedup_by(|a, b| a.address == b.address);
        for entry in entries.iter().filter(|entry| entry.address != self.address || !is_local(&entry.address))
        {
            if self.ask_for(status.cluster, status.member, &entry.address).await.is_some() {
                return Err(self.mark(&entry.address));
            }
            if others.is_empty() && entry.address != self.address {
                let (this, address) = (Arc::clone(self), entry.address.clone());
                tasks::spawn(
                    "store-original",
                    this.wait_for_original(status.cluster, status.member, address),
                );
            }
        }
        Ok(())
    }

    /// A VM is stopped to be cloned, and both then boot together. A lone member has nobody else to ask.
    async fn wait_for_original(self: Arc<Self>, cluster: u64, member: MemberId, address: String) {
        let waiting = async {
            while !self.stop_if_running_at(cluster, member, &address).await {
                tokio::time::sleep(PROBE_PERIOD).await;
            }
        };
        tokio::select! {
            () = self.shutdown.begun() => {}
            _ = tokio::time::timeout(BOOT_TIME, waiting) => {}
        }
    }

    /// Marks this member and stops the server, if another server runs it at `address`.
    async fn stop_if_running_at(&self, cluster: u64, member: MemberId, address: &str) -> bool {
        // This server itself may answer at an address that it had before.
        let twin = self.ask_for(cluster, member, address).await.filter(|twin| twin.address != self.address);
        if twin.is_some() {
            tracing::error!(error = %self.mark(address), "stopping");
            self.shutdown.begin();
        }
        twin.is_some()
    }

    /// Checks how another member of this cluster lists this one.
    pub(super) async fn check_own_entry(&self, own: &Report, other: &Report) {
        match other.cluster.members.iter().find(|member| member.id == own.member) {
            Some(entry) if entry.address != self.address => {
                self.stop_if_running_at(own.cluster.id, own.member, &entry.address).await;
            }
            None if other.member != 0
                && other.leader == other.member
                && !self.has_logged_removal.swap(true, Ordering::Relaxed) =>
            {
                tracing::error!(
                    "the store's leader does not list this member: it was removed, or this disk is older than \
                     the host's last join. Run kubeadm reset here, and join again"
                );
            }
            _ => {}
        }
    }

    /// The report of the server at `address`, if that runs this member.
    async fn ask_for(&self, cluster: u64, member: MemberId, address: &str) -> Option<Box<Report>> {
        match membership::exchange(address, &self.files, &Report::default(), PROBE_TIMEOUT).await {
            Ok(Answer::Report(other)) if (other.cluster.id, other.member) == (cluster, member) => Some(other),
            _ => None,
        }
    }

    fn mark(&self, original: &str) -> anyhow::Error {
        let marker = self.data_dir.join(DUPLICATE_FILE);
        if let Err(error) = atomic_file::replace(&marker, format!("{original}\n").as_bytes(), 0o600) {
            tracing::warn!(%error, file = %marker.display(), "cannot mark the store as a copy");
        }
        refusal(&marker, original)
    }
}
