//! Erases, expires and re-encrypts the history's copies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use change_history::{Erasure, SecretRetention};
use daemon::{Shutdown, tasks};
use store::{RangeRequest, StoreError};
use tokio::time::Instant;

use super::erasure::namespace_key;
use super::keys::{namespace_of, prefix_of};
use super::marks::Mark;
use super::recorder::History;
use super::revisions::unless_compacted;
use super::tier::Tier;
use crate::request::Address;
use crate::storage::watch_cache::{self, ROOT, WatchCache};

const MIN_EXPIRY_PERIOD: Duration = Duration::from_millis(200);
const MAX_EXPIRY_PERIOD: Duration = Duration::from_secs(15);
/// The spill must notice a flood before the store compacts it.
const SPILL_PERIOD: Duration = Duration::from_millis(200);
/// Between the spill's checks while the watch cache sees no write, which may be because it is reloading.
const IDLE_SPILL_PERIOD: Duration = Duration::from_secs(2);
const SPILL_RETRY: Duration = Duration::from_secs(2);
/// The longest delay of readiness. A key rotation goes on once the server is ready.
const MAX_PREPARATION: Duration = Duration::from_secs(10);
/// A KMS changes its key without a reload.
const REENCRYPTION_PERIOD: Duration = Duration::from_secs(3600);
const REENCRYPTION_RETRY: Duration = Duration::from_secs(5);

impl History {
    /// Erases all changes to an object, and every state but its current one. The mark comes first, so that
    /// the expiry completes an erasure that is interrupted.
    pub(crate) async fn erase(&self, address: &Address) -> Result<Erasure, StoreError> {
        let key = address.key();
        let keys = RangeRequest { keys_only: true, ..RangeRequest::key(key.clone()) };
        let current = self.revisions.store.range(keys.clone()).await?;
        let live = current.kvs.first().map(|kv| kv.mod_revision);
        let revision = live.unwrap_or(current.revision);
        let mut found = live.is_some() || !self.revisions.changed_keys(keys, 1..=revision).await?.is_empty();
        for tier in self.tiers() {
            found |= !tier.entries(&prefix_of(address), 0).await?.is_empty();
        }
        if !found {
            return Ok(Erasure { revision, exists: false, found });
        }
        self.erasures.add(&key, Mark { revision, time: self.clock.now() }).await?;
        for tier in self.tiers() {
            let mut entries = tier.entries(&prefix_of(address), 0).await?;
            entries.retain(|entry| entry.revision <= revision);
            tier.delete(entries).await?;
        }
        // A Pod's logs may be newer than its last write.
        let logs = &self.terminations.tier;
        logs.delete(logs.entries(&prefix_of(address), 0).await?).await?;
        Ok(Erasure { revision, exists: live.is_some(), found })
    }

    /// Erases the past of a Namespace, of every object that is or was in it, and its evidence.
    pub(crate) async fn erase_namespace(&self, namespace: &str) -> Result<Erasure, StoreError> {
        let key = watch_cache::key("", "namespaces", "", namespace);
        let keys = RangeRequest { keys_only: true, ..RangeRequest::key(key) };
        let current = self.revisions.store.range(keys.clone()).await?;
        let (revision, exists) = (current.revision, !current.kvs.is_empty());
        let mut found = exists || !self.revisions.changed_keys(keys, 1..=revision).await?.is_empty();
        let mut copies = Vec::new();
        for tier in self.tiers() {
            let mut entries = tier.entries(ROOT, 0).await?;
            entries
                .retain(|entry| entry.revision <= revision && namespace_of(&entry.object_key) == namespace);
            found |= !entries.is_empty();
            copies.push((tier, entries));
        }
        if found {
            self.erasures.add(&namespace_key(namespace), Mark { revision, time: self.clock.now() }).await?;
        }
        for (tier, entries) in copies {
            tier.delete(entries).await?;
        }
        Ok(Erasure { revision, exists, found })
    }

    /// Brings the copies to the current encryption key, then enforces the history's limits until shutdown.
    pub(crate) async fn start_maintenance(self: Arc<Self>, cache: Arc<WatchCache>, shutdown: Shutdown) {
        if self.secret_retention() == SecretRetention::NotEncrypted {
            tracing::warn!("--history-secrets has no effect, because Secrets are not encrypted at rest");
        }
        let is_prepared = matches!(tokio::time::timeout(MAX_PREPARATION, self.prepare()).await, Ok(true));
        tasks::spawn("history-expiry", async move {
            tokio::select! {
                () = shutdown.begun() => {}
                () = self.maintain(&cache) => {}
                () = self.follow_keys(is_prepared) => {}
            }
        });
    }

    /// Returns whether it succeeded.
    async fn prepare(&self) -> bool {
        let prepared = async {
            for archive in self.change_archives() {
                archive.tier.begin(self.clock.now()).await?;
            }
            let mut copies = 0;
            for archive in self.archives() {
                copies += archive.reencrypt().await?;
            }
            if copies > 0 {
                tracing::warn!(copies, "no configured encryption key opens these copies in the history");
            }
            Ok::<(), StoreError>(())
        };
        prepared.await.inspect_err(|error| tracing::warn!(%error, "cannot prepare the history")).is_ok()
    }

    /// Every server does this, since each may have written with the former key until its own reload.
    async fn follow_keys(&self, mut is_prepared: bool) {
        loop {
            match &self.revisions.encryption {
                _ if !is_prepared => tokio::time::sleep(REENCRYPTION_RETRY).await,
                Some(encryption) => {
                    let _period_or_reload =
                        tokio::time::timeout(REENCRYPTION_PERIOD, encryption.reloaded()).await;
                }
                None => std::future::pending::<()>().await,
            }
            is_prepared = self.prepare().await;
        }
    }

    async fn maintain(&self, cache: &WatchCache) {
        let period = match self.people.tier.retention.age {
            Duration::ZERO => MAX_EXPIRY_PERIOD,
            age => (age / 100).clamp(MIN_EXPIRY_PERIOD, MAX_EXPIRY_PERIOD),
        };
        let mut next_expiry = Instant::now();
        loop {
            let seen = cache.revision();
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
            wait_for_write(cache.reached(seen + 1), pause, period.min(IDLE_SPILL_PERIOD)).await;
        }
    }

    async fn expire(&self) -> Result<(), StoreError> {
        let erased = self.erasures.list(ROOT, 0).await?;
        for tier in self.tiers() {
            tier.expire(self.clock.now(), &erased).await?;
        }
        // The objects of a CRD stay reachable when the CRD's own past is erased.
        self.deleted_kinds.tier.expire(self.clock.now(), &BTreeMap::new()).await
    }

    /// Every tier that holds copies.
    fn tiers(&self) -> Vec<&Tier> {
        self.archives().into_iter().map(|archive| &archive.tier).chain([&self.spill.tier]).collect()
    }
}

/// Waits for `written`, but at most for `timeout`. Whatever happens, it takes at least `pause`.
async fn wait_for_write(written: impl Future<Output = ()>, pause: Duration, timeout: Duration) {
    let earliest = Instant::now() + pause;
    let _written_or_timeout = tokio::time::timeout(timeout, written).await;
    tokio::time::sleep_until(earliest).await;
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_write_or_the_timeout_ends_the_wait_but_not_the_pause() {
        let (none, long) = (Duration::ZERO, Duration::from_secs(3600));
        wait_for_write(ready(()), none, long).await;
        wait_for_write(pending(), none, none).await;
        assert_eq!(wait_for_write(pending(), none, long).now_or_never(), None);
        assert_eq!(wait_for_write(ready(()), long, none).now_or_never(), None);
    }
}
