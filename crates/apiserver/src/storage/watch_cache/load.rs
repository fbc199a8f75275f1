//! Reads every object from the store, on several cores.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use store::{KeyValue, RangeRequest, StoreError};

use super::objects::{Key, Objects};
use super::{ROOT, WatchCache, split};
use crate::storage::stored::{Entry, Stored};

/// Objects read and decoded together.
const CHUNK: usize = 512;
/// Keys read at once. A request with a limit also counts all keys after it, so these are few.
const KEY_PAGE: usize = 128 * CHUNK;
const MAX_PARALLEL_CHUNKS: usize = 8;

/// Every object at `revision`, by the prefix of its resource.
pub(super) async fn list(cache: &WatchCache, revision: u64) -> Result<HashMap<String, Objects>, StoreError> {
    let bounds = chunk_bounds(cache).await?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let read = |index: usize| {
        let (start, end) = (bounds[index - 1].clone(), bounds[index].clone());
        read_chunk(cache, RangeRequest { start, end, revision, ..RangeRequest::default() })
    };
    let mut chunks = stream::iter(1..bounds.len()).map(read).buffered((cores + 1).min(MAX_PARALLEL_CHUNKS));
    let mut listed: HashMap<String, Objects> = HashMap::new();
    while let Some(runs) = chunks.try_next().await? {
        cache.count_step();
        for Run { prefix, objects: loaded } in runs {
            let (resource, objects) = (cache.by_prefix(&prefix), listed.entry(prefix).or_default());
            for (key, entry) in loaded {
                // Unchanged objects are shared, so that a reload does not double the memory in use.
                let cached = resource.entry(&key).filter(|cached| cached.revision() == entry.revision());
                objects.insert(&key, cached.unwrap_or(entry));
            }
        }
    }
    Ok(listed)
}

/// Keys that divide the store into chunks of about [`CHUNK`] objects.
async fn chunk_bounds(cache: &WatchCache) -> Result<Vec<Bytes>, StoreError> {
    // Any division is correct, and the current keys are known without reading history.
    let mut request = RangeRequest { limit: KEY_PAGE, keys_only: true, ..RangeRequest::prefix(ROOT) };
    let mut bounds = vec![request.start.clone()];
    loop {
        let page = cache.store.range(request.clone()).await?;
        cache.count_step();
        bounds.extend(page.kvs.chunks_exact(CHUNK).map(|chunk| chunk[CHUNK - 1].key.clone()));
        match page.kvs.last() {
            Some(last) if page.more => request.start = last.key.clone(),
            _ => break,
        }
    }
    bounds.push(request.end);
    Ok(bounds)
}

/// Consecutive objects of one resource.
struct Run {
    prefix: String,
    objects: Vec<(Key, Entry)>,
}

async fn read_chunk(cache: &WatchCache, request: RangeRequest) -> Result<Vec<Run>, StoreError> {
    let chunk = cache.store.range(request).await?;
    let decoded = daemon::tasks::spawn("watch-cache-load", async move { decode_chunk(&chunk.kvs) });
    decoded.await.map_err(|_| StoreError::Closed)?
}

fn decode_chunk(kvs: &[KeyValue]) -> Result<Vec<Run>, StoreError> {
    // Only a resource that fills a whole chunk is worth compressing.
    let [first, last] = [kvs.first(), kvs.last()].map(|kv| Some(split(str::from_utf8(&kv?.key).ok()?)?.0));
    let is_large = first == last && kvs.len() >= CHUNK / 2;
    let mut runs: Vec<Run> = Vec::new();
    for kv in kvs {
        let Some((prefix, rest)) = std::str::from_utf8(&kv.key).ok().and_then(split) else {
            refuse_foreign(kv)?;
            continue;
        };
        let object = decode(kv)?;
        match runs.last_mut().filter(|run| run.prefix == prefix) {
            Some(run) => {
                let previous = run.objects.last().filter(|_| is_large);
                let packed = previous.and_then(|(_, previous)| Entry::pack(&object, previous));
                run.objects.push((rest.into(), packed.unwrap_or(Entry::Plain(object))));
            }
            None => runs
                .push(Run { prefix: prefix.to_owned(), objects: vec![(rest.into(), Entry::Plain(object))] }),
        }
    }
    Ok(runs)
}

pub(super) fn decode(kv: &KeyValue) -> Result<Arc<Stored>, StoreError> {
    refuse_foreign(kv)?;
    Stored::read(&kv.key, &kv.value, kv.mod_revision).map_err(|error| {
        match crate::storage::stored::unknown_format(&kv.value) {
            Some(version) => {
                unreadable(kv, &format!("it has format version {version}, which needs a newer release"))
            }
            None => unreadable(kv, error.what),
        }
    })
}

/// Fails for a value in one of upstream's storage encodings.
pub(super) fn refuse_foreign(kv: &KeyValue) -> Result<(), StoreError> {
    if kv.value.starts_with(b"k8s:enc:") {
        return Err(unreadable(kv, "it is encrypted, and --encryption-provider-config has no key for it"));
    }
    if kv.value.starts_with(b"k8s\0") || kv.value.starts_with(b"{") {
        let why = "it was written by another Kubernetes API server; choose an unused --etcd-prefix";
        return Err(unreadable(kv, why));
    }
    Ok(())
}

fn unreadable(kv: &KeyValue, why: &str) -> StoreError {
    StoreError::Unreadable { key: kv.key.escape_ascii().to_string(), why: why.to_owned() }
}
