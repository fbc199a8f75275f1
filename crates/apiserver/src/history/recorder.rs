//! Adds the history record to the transaction of a write, and maintains the history.

use std::sync::Arc;
use std::time::Duration;

use api::Status;
use bytes::Bytes;
use change_history::{Erasure, RevisionAt};
use daemon::{Clock, Shutdown, tasks};
use jiff::Timestamp;
use store::{Embedded, KeyValue, Operation, RangeRequest, Store, StoreError, Txn};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::archive::{Archive, Content};
use super::author::{Author, WriteKind};
use super::erasure::Erasures;
use super::keys::{is_ephemeral, prefix_of};
use super::marks::Mark;
use super::revisions::{Revisions, unless_compacted};
use super::slots::Slots;
use super::spill::{Rewind, Spill};
use super::tier::{Retention, Tier};
use crate::request::{Address, Caller, client};
use crate::storage::encryption::Encryption;
use crate::storage::stored::{Stored, store_failed};
use crate::storage::watch_cache::ROOT;

const CONCURRENT_SEARCHES: usize = 4;
const MIN_EXPIRY_PERIOD: Duration = Duration::from_millis(200);
const MAX_EXPIRY_PERIOD: Duration = Duration::from_secs(15);
/// The spill must notice a flood before the store compacts it.
const SPILL_PERIOD: Duration = Duration::from_millis(200);
const SPILL_RETRY: Duration = Duration::from_secs(2);

/// A write of one object.
pub(crate) struct Write<'a> {
    pub(crate) kind: WriteKind,
    pub(crate) caller: &'a Caller,
    pub(crate) address: &'a Address,
    pub(crate) before: Option<&'a Stored>,
    /// The value that is stored.
    pub(crate) after: Option<&'a Bytes>,
}

/// The change history of one API server.
pub(crate) struct History {
    pub(super) revisions: Revisions,
    pub(super) archive: Archive,
    pub(super) spill: Spill,
    pub(super) erasures: Erasures,
    pub(crate) slots: Slots,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) searches: Semaphore,
}

impl History {
    /// `store` is the backend below encryption; `member` is the same store, if it is embedded.
    pub(crate) fn new(
        store: Arc<dyn Store>,
        member: Option<Arc<Embedded>>,
        encryption: Option<Arc<Encryption>>,
        retention: Retention,
        clock: Arc<dyn Clock>,
    ) -> Self {
        // Outside the watch cache's range if possible; in etcd, only the configured prefix is writable.
        let root = if member.is_some() { "#" } else { "/registry/#" };
        // etcd does not compact by size.
        let (age, size) = member.as_ref().map(|member| member.history_limits()).unwrap_or_default();
        Self {
            archive: Archive::new(
                Tier::new(Arc::clone(&store), root, "change", retention),
                encryption.clone(),
            ),
            spill: Spill::new(Arc::clone(&store), root, Retention { age, size }),
            erasures: Erasures::new(Arc::clone(&store), root),
            slots: Slots::default(),
            revisions: Revisions { store, member, encryption, author_key: format!("{root}by").into() },
            clock,
            searches: Semaphore::new(CONCURRENT_SEARCHES),
        }
    }

    /// Appends the record of `write` to the transaction's success branch.
    pub(crate) fn record(&self, write: &Write<'_>, txn: &mut Txn) -> Result<(), StoreError> {
        let Caller { user, field_manager } = write.caller;
        let client = client::of(user);
        let product = || client.user_agent.as_ref()?.to_str().ok()?.split(['/', ' ']).next();
        let author = Author {
            kind: write.kind,
            time: self.clock.now(),
            user: user.name.as_str(),
            impersonator: client.impersonator.as_ref().map_or("", |user| &user.name),
            client: match field_manager.as_str() {
                // The gRPC library's default agent identifies no program.
                "" => product().filter(|product| *product != "tonic").unwrap_or_default(),
                manager => manager,
            },
        };
        txn.success.push(Operation::put(self.revisions.author_key.clone(), author.encode()));
        let kind = &write.address.kind;
        if !author.is_person()
            || !self.archive.tier.is_enabled()
            || is_ephemeral(&kind.storage.0, &kind.storage.1)
        {
            return Ok(());
        }
        let mut content = Content::default();
        if !(kind.group.is_empty() && kind.resource == "secrets") {
            content.before = write.before.map(|stored| stored.json.clone()).unwrap_or_default();
            content.after = write.after.cloned().unwrap_or_default();
        }
        txn.success.push(self.archive.put(&write.address.key(), &author, content, self.clock.monotonic())?);
        Ok(())
    }

    /// Resolves `time`, or the present, to a revision.
    pub(crate) async fn revision_at(&self, time: Option<Timestamp>) -> Result<RevisionAt, Status> {
        let (revisions, now) = (&self.revisions, self.clock.now());
        let failed = |error| store_failed(&error);
        let newest = revisions.store.read_revision().await.map_err(failed)?;
        let oldest_revision = revisions.store.compacted_revision().max(1);
        let oldest = revisions.oldest_time(oldest_revision, newest).await.map_err(failed)?;
        let mut revision = Some(newest);
        if let Some(time) = time.filter(|time| *time < now) {
            revision = revisions.find(time).await.map_err(failed)?;
            if revision.is_none() && time >= self.spill.tier.retention.horizon(now) {
                revision = self.spill.find(revisions, time).await.map_err(failed)?;
            }
        }
        let revision = revision.ok_or_else(|| {
            Status::expired(format!(
                "that time is older than the revision history (--history of the API server), which reaches back to {:.0}",
                oldest.unwrap_or(now)
            ))
        })?;
        let oldest_time = oldest.map(|time| format!("{time:.3}"));
        Ok(RevisionAt { revision, oldest_revision, oldest_time, now: format!("{now:.3}") })
    }

    /// The way to list a collection at a compacted `revision`, if there is one.
    pub(crate) async fn rewind(
        &self,
        address: &Address,
        revision: u64,
    ) -> Result<Option<Rewind>, StoreError> {
        self.spill.rewind(&self.revisions, address, revision).await
    }

    /// One of [`Rewind::keys`] at the compacted revision, decrypted.
    pub(crate) async fn rewound(&self, rewind: &Rewind, key: &Bytes) -> Result<Option<KeyValue>, StoreError> {
        let Some(entry) = rewind.changes.get(key) else { return Ok(None) };
        let expired = StoreError::Compacted { requested: entry.revision, compacted: rewind.base };
        let (write, _) = self.spill.read(entry).await?.ok_or(expired)?;
        let Some(mut kv) = write.before else { return Ok(None) };
        if let Some(encryption) = &self.revisions.encryption {
            kv.value = encryption.open(key, kv.value.clone()).await?;
        }
        Ok(Some(kv))
    }

    /// Erases all changes to an object, and every state but its current one. The mark comes first, so that
    /// the expiry completes an erasure that is interrupted.
    pub(crate) async fn erase(&self, address: &Address) -> Result<Erasure, StoreError> {
        let key = address.key();
        let keys = RangeRequest { keys_only: true, ..RangeRequest::key(key.clone()) };
        let current = self.revisions.store.range(keys.clone()).await?;
        let live = current.kvs.first().map(|kv| kv.mod_revision);
        let revision = live.unwrap_or(current.revision);
        let tiers = [&self.archive.tier, &self.spill.tier];
        let mut found = live.is_some() || !self.revisions.changed_keys(keys, 1..=revision).await?.is_empty();
        for tier in tiers {
            found |= !tier.entries(&prefix_of(address), 0).await?.is_empty();
        }
        if !found {
            return Ok(Erasure { revision, exists: false, found });
        }
        self.erasures.add(&key, Mark { revision, time: self.clock.now() }).await?;
        for tier in tiers {
            let mut entries = tier.entries(&prefix_of(address), 0).await?;
            entries.retain(|entry| entry.revision <= revision);
            tier.delete(entries).await?;
        }
        Ok(Erasure { revision, exists: live.is_some(), found })
    }

    /// Enforces the history's limits until shutdown.
    pub(crate) fn start_expiry(self: Arc<Self>, shutdown: Shutdown) {
        tasks::spawn("history-expiry", async move {
            tokio::select! {
                () = shutdown.begun() => {}
                () = self.maintain() => {}
            }
        });
    }

    async fn maintain(&self) {
        let period = match self.archive.tier.retention.age {
            Duration::ZERO => MAX_EXPIRY_PERIOD,
            age => (age / 100).clamp(MIN_EXPIRY_PERIOD, MAX_EXPIRY_PERIOD),
        };
        let mut next_expiry = Instant::now();
        loop {
            let mut pause = if self.spill.tier.is_enabled() { SPILL_PERIOD } else { period };
            let status = self.revisions.member.as_ref().map(|member| member.status());
            if status.is_none_or(|status| status.leader == status.member) {
                match unless_compacted(self.spill.run(&self.revisions, self.clock.now()).await) {
                    Ok(true) => next_expiry = Instant::now(),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot copy revisions before their compaction");
                        pause = SPILL_RETRY;
                    }
                }
                if Instant::now() >= next_expiry {
                    next_expiry = Instant::now() + period;
                    if let Err(error) = self.expire().await {
                        tracing::warn!(%error, "cannot delete expired history entries");
                    }
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn expire(&self) -> Result<(), StoreError> {
        let erased = self.erasures.list(ROOT, 0).await?;
        self.archive.tier.expire(self.clock.now(), &erased).await?;
        self.spill.tier.expire(self.clock.now(), &erased).await
    }
}
