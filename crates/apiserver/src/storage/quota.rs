//! The store quota: a limit on the bytes of all live objects, which every API server keeps in memory.
//!
//! It is checked before a write is proposed, so the Raft log and members of earlier releases know nothing
//! of it. The registry decides which writes it applies to.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, bail};
use client::membership::QuotaUsage;
use daemon::Health;
use daemon::metrics::Gauges;
use store::{Compare, Operation, RangeRequest, Store, Txn};

use super::watch_cache::WatchCache;
use crate::memory;

/// Holds the lowest default quota of this cluster: [`FORMAT`], then the bytes as a big-endian `u64`.
const FLOOR_KEY: &str = "#quota";
const FORMAT: u8 = 1;

static LIMIT: Gauges<0> = Gauges::new("store_quota_bytes", "The store quota in force; 0 for none", []);
static USED: Gauges<0> =
    Gauges::new("store_quota_used_bytes", "Bytes of objects that count against the quota", []);

pub(crate) struct StoreQuota {
    cache: Arc<WatchCache>,
    /// `--store-quota`.
    configured: Option<u64>,
    floor: u64,
    /// This server's quota, and the smallest of the other members'; 0 for none.
    own: AtomicU64,
    others: AtomicU64,
    /// Bytes of admitted writes that the cache may not show yet.
    pending: AtomicU64,
}

/// Counts an admitted write until it is dropped.
pub(crate) struct Reservation<'a> {
    pending: &'a AtomicU64,
    pub(crate) bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.pending.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

impl StoreQuota {
    /// `store` is the backend below encryption.
    pub(crate) async fn open(
        store: &dyn Store,
        cache: &Arc<WatchCache>,
        configured: Option<u64>,
        health: &Health,
    ) -> anyhow::Result<Arc<Self>> {
        let floor = floor(store, cache.size()).await?;
        let (own, others, pending) = Default::default();
        let quota = Arc::new(Self { cache: Arc::clone(cache), configured, floor, own, others, pending });
        quota.follow_memory_limit();
        tracing::info!(quota = quota.own(), used = cache.size(), "the store quota, in bytes");
        let exported = Arc::downgrade(&quota);
        health.before_scrape(move || {
            let Some(quota) = exported.upgrade() else { return };
            LIMIT.with([]).set(quota.limit().try_into().unwrap_or(i64::MAX));
            USED.with([]).set(quota.cache.size().try_into().unwrap_or(i64::MAX));
        });
        Ok(quota)
    }

    /// Recomputes the default, since a cgroup's limit can change while the server runs.
    pub(crate) fn follow_memory_limit(&self) {
        let own = self.configured.unwrap_or_else(|| memory::store_quota(memory::limit()).max(self.floor));
        self.own.store(own, Ordering::Relaxed);
    }

    pub(crate) fn own(&self) -> u64 {
        self.own.load(Ordering::Relaxed)
    }

    /// Every member holds every object, so the smallest quota applies to all.
    pub(crate) fn set_others(&self, quotas: impl Iterator<Item = u64>) {
        self.others.store(smallest(quotas), Ordering::Relaxed);
    }

    /// The quota in force; 0 for none.
    pub(crate) fn limit(&self) -> u64 {
        smallest([self.own(), self.others.load(Ordering::Relaxed)].into_iter())
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        (1..=self.cache.size()).contains(&self.limit())
    }

    /// Admits a write that adds `bytes`, unless the store has reached `percent` of its quota.
    pub(crate) fn reserve(&self, bytes: u64, percent: u64) -> Option<Reservation<'_>> {
        let before = self.pending.fetch_add(bytes, Ordering::AcqRel);
        let reservation = Reservation { pending: &self.pending, bytes };
        let (used, limit) = (self.cache.size() + before, self.limit());
        (limit == 0 || used.saturating_mul(100) < limit.saturating_mul(percent)).then_some(reservation)
    }

    /// Reads every key if the quota is exceeded.
    pub(crate) fn usage(&self) -> QuotaUsage {
        let largest = self.is_exceeded().then(|| self.cache.largest_namespace()).flatten();
        let (largest_namespace, size) = largest.unwrap_or_default();
        QuotaUsage {
            limit: self.limit(),
            used: self.cache.size(),
            largest_namespace,
            largest_namespace_used: size as u64,
        }
    }
}

fn smallest(quotas: impl Iterator<Item = u64>) -> u64 {
    quotas.filter(|quota| *quota > 0).min().unwrap_or(0)
}

/// Twice the store's size when a server with a quota first opened it, so that an upgrade leaves room to
/// grow. It is stored, because otherwise each restart of a full server would double the quota.
async fn floor(store: &dyn Store, used: u64) -> anyhow::Result<u64> {
    let found = store.range(RangeRequest::key(FLOOR_KEY)).await.context("cannot read the store quota")?;
    if let Some(kv) = found.kvs.first() {
        return match kv.value.split_first() {
            Some((&FORMAT, bytes)) if let Ok(bytes) = <[u8; 8]>::try_from(bytes) => {
                Ok(u64::from_be_bytes(bytes))
            }
            Some((&version, _)) if version > FORMAT => {
                bail!("the key {FLOOR_KEY} has format version {version}, which needs a newer release")
            }
            _ => bail!("the key {FLOOR_KEY} is damaged"),
        };
    }
    let floor = used.saturating_mul(2);
    let mut value = vec![FORMAT];
    value.extend(floor.to_be_bytes());
    let success = vec![Operation::put(FLOOR_KEY, value)];
    let txn = Txn { compare: vec![Compare::absent(FLOOR_KEY)], success, failure: Vec::new() };
    // A server whose disk is full must still start.
    if let Err(error) = store.txn(txn).await {
        tracing::warn!(%error, "cannot record the lowest default of the store quota");
    }
    Ok(floor)
}

#[cfg(test)]
mod tests {
    use daemon::{Shutdown, SystemClock};
    use store::{Config, Embedded};

    use super::*;

    async fn open() -> (tempfile::TempDir, Arc<dyn Store>) {
        let dir = tempfile::tempdir().unwrap();
        let store = Embedded::open(Config::new(dir.path()), SystemClock::shared()).await.unwrap();
        (dir, Arc::new(store))
    }

    async fn quota(store: &Arc<dyn Store>, configured: Option<u64>) -> Arc<StoreQuota> {
        let cache = crate::storage::watch_cache::start(Arc::clone(store), Shutdown::new()).await.unwrap();
        StoreQuota::open(&**store, &cache, configured, &Health::default()).await.unwrap()
    }

    #[tokio::test]
    async fn an_upgrade_leaves_room_and_a_restart_adds_none() {
        const LARGER_THAN_ANY_HOST: u64 = 1 << 50;
        let (_dir, store) = open().await;
        assert_eq!(floor(&*store, LARGER_THAN_ANY_HOST).await.unwrap(), 2 * LARGER_THAN_ANY_HOST);
        assert_eq!(floor(&*store, 2 * LARGER_THAN_ANY_HOST).await.unwrap(), 2 * LARGER_THAN_ANY_HOST);
        assert_eq!(quota(&store, None).await.limit(), 2 * LARGER_THAN_ANY_HOST);
        assert_eq!(quota(&store, Some(1000)).await.limit(), 1000, "the flag wins");

        store.txn(Txn::always(vec![Operation::put(FLOOR_KEY, vec![FORMAT + 1])])).await.unwrap();
        assert!(floor(&*store, 0).await.unwrap_err().to_string().contains("format version 2"));
    }

    #[tokio::test]
    async fn writes_in_flight_count_against_the_smallest_quota() {
        let (_dir, store) = open().await;
        let quota = quota(&store, Some(0)).await;
        let first = quota.reserve(999, 100).expect("there is no quota");
        quota.set_others([0, 2000, 1000].into_iter());
        let second = quota.reserve(1, 100).expect("one byte below the quota");
        assert!(quota.reserve(1, 100).is_none());
        assert!(quota.reserve(100, 110).is_some());
        drop((first, second));
        assert!(quota.reserve(1, 100).is_some() && !quota.is_exceeded());
    }
}
