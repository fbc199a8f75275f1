//! Fills the watch cache from the store and keeps it up with the store's log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use daemon::{Shutdown, tasks};
use futures::StreamExt as _;
use store::{EventKind, RangeRequest, Store, StoreError, WatchBatch, WatchRequest};

use super::load::{decode, list, refuse_foreign};
use super::{ROOT, WatchCache, prefix, split};

/// Revisions of the past that are read back at start, so that watchers of an
/// earlier life of this server can resume.
const REPLAYED: u64 = 8_192;
/// And for each Node, its Lease renewals since a quiet watch's last bookmark.
const REPLAYED_PER_NODE: u64 = 7;
/// Changes are kept for [`KEPT_SWEEPS`] of these periods: longer than a watch waits for a bookmark.
const SWEEP_PERIOD: Duration = Duration::from_secs(15);
const KEPT_SWEEPS: usize = 6;
/// Pauses before a failed watch or reload is tried again.
const WATCH_RETRY: Duration = Duration::from_millis(250);
const RELOAD_RETRY: Duration = Duration::from_secs(2);

/// Loads the cache and follows the store until shutdown.
///
/// # Errors
/// The store cannot be read, or holds an object in a format that this version does not know.
pub async fn start(store: Arc<dyn Store>, shutdown: Shutdown) -> Result<Arc<WatchCache>, StoreError> {
    let now = store.read_revision().await?;
    let nodes = RangeRequest { limit: 1, keys_only: true, ..RangeRequest::prefix(prefix("", "nodes")) };
    let replayed = REPLAYED + REPLAYED_PER_NODE * store.range(nodes).await?.count;
    let from = now.saturating_sub(replayed).max(store.compacted_revision()).max(1);
    let cache = Arc::new(WatchCache::new(store, crate::memory::buffer_budget()));
    let replay = async {
        load(&cache, from).await?;
        watch_until(&cache, now).await
    };
    if let Err(error) = replay.await {
        tracing::info!(%error, "cannot replay recent history; loading the current revision");
        reload(&cache).await?;
    }
    let follower = Arc::clone(&cache);
    tasks::spawn("watch-cache", async move {
        tokio::select! {
            biased;
            () = shutdown.begun() => {}
            () = follow(&follower) => {}
            () = expire_changes(&follower) => {}
        }
    });
    Ok(cache)
}

/// Keeps the cache current until the store closes.
pub(super) async fn follow(cache: &WatchCache) {
    while let Err(error) = watch_until(cache, u64::MAX).await {
        cache.count_step();
        match error {
            StoreError::Closed => return,
            StoreError::Compacted { .. } | StoreError::Unreadable { .. } | StoreError::Corrupt { .. } => {
                tracing::warn!(%error, revision = cache.revision(), "reloading the watch cache");
                if let Err(error) = reload(cache).await {
                    tracing::error!(%error, "cannot reload the watch cache");
                    tokio::time::sleep(RELOAD_RETRY).await;
                }
            }
            _ => {
                tracing::warn!(%error, "the watch on the store failed");
                tokio::time::sleep(WATCH_RETRY).await;
            }
        }
    }
}

/// Drops old changes, which also compresses the objects that have not changed since.
async fn expire_changes(cache: &WatchCache) {
    let mut marks = VecDeque::from([0; KEPT_SWEEPS]);
    loop {
        marks.push_back(cache.revision());
        let oldest = marks.pop_front().unwrap_or_default();
        for resource in cache.all_resources() {
            while resource.expire(oldest) {
                tokio::task::yield_now().await;
            }
        }
        cache.projections.live().iter().for_each(|projection| projection.age());
        tokio::time::sleep(SWEEP_PERIOD).await;
    }
}

/// Loads the current revision, again if compaction overtakes the list.
async fn reload(cache: &WatchCache) -> Result<(), StoreError> {
    loop {
        match load(cache, cache.store.read_revision().await?).await {
            Err(StoreError::Compacted { .. }) => {}
            result => return result,
        }
    }
}

/// Replaces the cache's content with the state at `revision`, or leaves it untouched.
pub(super) async fn load(cache: &WatchCache, revision: u64) -> Result<(), StoreError> {
    let mut listed = list(cache, revision).await?;
    // Locked until the revision has moved, so that no resource is created with the old one.
    let resources = cache.resources.write();
    for (prefix, resource) in resources.iter() {
        resource.replace(listed.remove(prefix).unwrap_or_default(), revision);
    }
    cache.size.store(resources.values().map(|resource| resource.size()).sum(), Ordering::Relaxed);
    if cache.revision.send_replace(revision) > revision {
        cache.count_rewind();
    }
    resources.values().for_each(|resource| resource.notify(revision));
    Ok(())
}

async fn watch_until(cache: &WatchCache, revision: u64) -> Result<(), StoreError> {
    let mut batches = cache.store.watch(WatchRequest::prefix(ROOT, cache.revision() + 1)).await?;
    while cache.revision() < revision {
        let ended = || StoreError::Unavailable("the watch ended".to_owned());
        apply(cache, &batches.next().await.ok_or_else(ended)??)?;
        cache.count_step();
    }
    Ok(())
}

/// Applies the whole batch, or nothing of it.
fn apply(cache: &WatchCache, batch: &WatchBatch) -> Result<(), StoreError> {
    let mut changes = Vec::with_capacity(batch.events.len());
    for event in &batch.events {
        let Some(key) = std::str::from_utf8(&event.kv.key).ok().and_then(split) else {
            refuse_foreign(&event.kv)?;
            continue;
        };
        let object = (event.kind == EventKind::Put).then(|| decode(&event.kv)).transpose()?;
        changes.push((key, event.kv.mod_revision, object));
    }
    let mut touched: Vec<(Arc<super::Resource>, u64)> = Vec::new();
    for ((prefix, rest), revision, object) in changes {
        let resource = cache.by_prefix(prefix);
        let (before, written) = (resource.size(), object.as_ref().map_or(0, |object| object.json.len()));
        match object {
            Some(object) => resource.put(rest, object),
            None => resource.delete(rest, revision),
        }
        cache.count_change(before, resource.size(), written);
        match touched.iter_mut().find(|(one, _)| Arc::ptr_eq(one, &resource)) {
            Some((_, last)) => *last = revision,
            None => touched.push((resource, revision)),
        }
    }
    // First the revision, then the wake-ups: who wakes finds the cache complete.
    cache.revision.send_if_modified(|now| {
        let newer = batch.revision > *now;
        *now = batch.revision.max(*now);
        newer
    });
    for (resource, revision) in touched {
        resource.notify(revision);
    }
    cache.trim();
    Ok(())
}
