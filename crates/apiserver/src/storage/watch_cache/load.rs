//! Reads every object from the store, on several cores.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use store::{Chunk, KeyValue, StoreError};

use super::objects::{Key, Objects};
use super::{ROOT, WatchCache, split};
use crate::storage::stored::{Entry, Stored};

const MAX_PARALLEL_CHUNKS: usize = 8;

/// Every object at `revision`, by the prefix of its resource.
pub(super) async fn list(cache: &WatchCache, revision: u64) -> Result<HashMap<String, Objects>, StoreError> {
    let reads: Vec<_> = cache.store.scan(ROOT.into(), revision).await?.into_iter().map(read_chunk).collect();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut chunks = stream::iter(reads).buffered((cores + 2).min(MAX_PARALLEL_CHUNKS));
    let mut listed: HashMap<String, Objects> = HashMap::new();
    while let Some(runs) = chunks.try_next().await? {
        cache.count_step();
        for Run { prefix, objects: loaded } in runs {
            let (resource, objects) = (cache.by_prefix(&prefix), listed.entry(prefix).or_default());
            for Loaded { key, object, smallest } in loaded {
                let revision = object.revision;
                // Unchanged objects are shared, so that a reload does not double the memory in use.
                let cached = resource.entry(&key).filter(|cached| cached.revision() == revision);
                let entry = cached.or(objects.is_large().then_some(smallest)).unwrap_or(Entry::Plain(object));
                // An object without a similar one in its chunk may have one among its neighbours.
                let is_unshared = matches!(&entry, Entry::Plain(object) if Arc::strong_count(object) == 1);
                objects.insert(&key, entry);
                if is_unshared {
                    objects.pack(&key, revision);
                }
            }
        }
    }
    Ok(listed)
}

/// A chunk's objects of one resource.
struct Run {
    prefix: String,
    objects: Vec<Loaded>,
}

struct Loaded {
    key: Key,
    object: Arc<Stored>,
    /// Compressed against the object before it, if they are similar.
    smallest: Entry,
}

async fn read_chunk(chunk: Chunk<'_>) -> Result<Vec<Run>, StoreError> {
    let kvs = chunk.await?;
    let decoded = daemon::tasks::spawn("watch-cache-load", async move { decode_chunk(kvs) });
    decoded.await.map_err(|_| StoreError::Closed)?
}

/// Frees each value once it is decoded: a few chunks of large objects can be most of the store.
fn decode_chunk(kvs: Vec<KeyValue>) -> Result<Vec<Run>, StoreError> {
    let mut runs: Vec<Run> = Vec::new();
    for kv in kvs {
        let Some((prefix, rest)) = std::str::from_utf8(&kv.key).ok().and_then(split) else {
            refuse_foreign(&kv)?;
            continue;
        };
        let object = decode(&kv)?;
        let run = runs.last_mut().filter(|run| run.prefix == prefix);
        let packed = run.as_ref().and_then(|run| Entry::pack(&object, &run.objects.last()?.smallest));
        let smallest = packed.unwrap_or_else(|| Entry::Plain(Arc::clone(&object)));
        let loaded = Loaded { key: rest.into(), object, smallest };
        match run {
            Some(run) => run.objects.push(loaded),
            None => runs.push(Run { prefix: prefix.to_owned(), objects: vec![loaded] }),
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
