//! People's changes, kept as live keys so that compaction, backup and restore preserve them.
//!
//! An entry's revision is that of its change. Its key holds the object's key, the time and the size, so
//! that searching and expiry read no values. Its value is the author, then the optional [`Content`].

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, Bytes};
use jiff::Timestamp;
use lru::LruCache;
use parking_lot::Mutex;
use store::{Operation, RangeRequest, Store, StoreError, Txn};

use super::author::Author;
use crate::storage::encryption::Encryption;
use crate::storage::watch_cache::ROOT;

/// Charged per entry on top of its value, which bounds the keys in the store's in-memory index.
const ENTRY_OVERHEAD: u64 = 1024;
/// Leaves room for keys below the request limit of the store and of etcd, 1.5 MiB.
const MAX_TRANSACTION: usize = 1400 << 10;
/// Entries deleted in one transaction; etcd allows 128 operations.
const DELETE_BATCH: usize = 100;
/// Time in which a user's copy budget refills.
const BUDGET_PERIOD: Duration = Duration::from_secs(600);
const BUDGETED_USERS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

/// The limits of the archive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// Zero disables the archive.
    pub(crate) age: Duration,
    /// In bytes; zero sets no limit.
    pub(crate) size: u64,
}

/// The object around a change. An absent side is empty.
#[derive(Default)]
pub(super) struct Content {
    /// JSON.
    pub(super) before: Bytes,
    /// The stored value.
    pub(super) after: Bytes,
}

/// An entry, as far as its key describes it.
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) revision: u64,
    pub(super) time: Timestamp,
    size: u64,
}

pub(super) struct Archive {
    store: Arc<dyn Store>,
    encryption: Option<Arc<Encryption>>,
    prefix: String,
    pub(super) retention: Retention,
    /// The time at which each user's copy budget is full again.
    budgets: Mutex<LruCache<String, Instant>>,
}

impl Archive {
    pub(super) fn new(
        store: Arc<dyn Store>,
        encryption: Option<Arc<Encryption>>,
        prefix: String,
        retention: Retention,
    ) -> Self {
        Self { store, encryption, prefix, retention, budgets: Mutex::new(LruCache::new(BUDGETED_USERS)) }
    }

    /// The operation that archives a change, in the transaction that stores `content.after`.
    pub(super) fn put(
        &self,
        object_key: &str,
        author: &Author<&str>,
        content: Content,
        now: Instant,
    ) -> Result<Operation, StoreError> {
        let Content { mut before, mut after } = content;
        let mut room = MAX_TRANSACTION.saturating_sub(after.len());
        for side in [&mut before, &mut after] {
            match room.checked_sub(side.len()) {
                Some(left) => room = left,
                None => side.clear(),
            }
        }
        let (mut value, size) = (author.encode(), before.len() + after.len());
        if size > 0 && self.charge(author.user, size, now) {
            let mut copy = Bytes::from([&(before.len() as u32).to_be_bytes(), &before[..], &after].concat());
            if let Some(encryption) = &self.encryption {
                copy = encryption.seal_attachment(object_key.as_bytes(), copy)?;
            }
            value.put(copy);
        }
        let (time, unique) = (author.time.as_millisecond(), rand::random::<u32>());
        let key = format!("{}%{time:x}.{:x}.{unique:x}", self.key_prefix(object_key), value.len());
        Ok(Operation::put(key, value))
    }

    /// A token bucket of a quarter of the archive per user. It keeps a bulk load from tripling the
    /// store's write volume and from evicting everyone else's changes at once.
    fn charge(&self, user: &str, bytes: usize, now: Instant) -> bool {
        if self.retention.size == 0 {
            return true;
        }
        let cost = BUDGET_PERIOD.mul_f64(4.0 * bytes as f64 / self.retention.size as f64);
        let mut budgets = self.budgets.lock();
        let full_at = budgets.get_or_insert_mut_ref(user, || now);
        let charged = now.max(*full_at) + cost;
        let is_allowed = charged <= now + BUDGET_PERIOD;
        if is_allowed {
            *full_at = charged;
        }
        is_allowed
    }

    /// Without slashes, the watch cache never takes the key for an object's. Names cannot contain `%`.
    fn key_prefix(&self, object_key: &str) -> String {
        format!("{}{}", self.prefix, object_key.strip_prefix(ROOT).unwrap_or(object_key).replace('/', "%"))
    }

    pub(super) fn object_key(&self, entry: &Entry) -> Bytes {
        let key = String::from_utf8_lossy(&entry.key[self.prefix.len()..]);
        format!("{ROOT}{}", key.rsplit_once('%').unwrap_or_default().0.replace('%', "/")).into()
    }

    /// The entries of the objects whose keys start with `prefix`.
    pub(super) async fn entries(&self, prefix: &str) -> Result<Vec<Entry>, StoreError> {
        let request = RangeRequest { keys_only: true, ..RangeRequest::prefix(self.key_prefix(prefix)) };
        let entries = self.store.range(request).await?.kvs.into_iter().filter_map(|kv| {
            let mut numbers = std::str::from_utf8(&kv.key).ok()?.rsplit_once('%')?.1.split('.');
            let time = Timestamp::from_millisecond(i64::from_str_radix(numbers.next()?, 16).ok()?).ok()?;
            let size = u64::from(u32::from_str_radix(numbers.next()?, 16).ok()?) + ENTRY_OVERHEAD;
            Some(Entry { key: kv.key, revision: kv.mod_revision, time, size })
        });
        Ok(entries.collect())
    }

    /// Reads an entry, unless it has expired meanwhile.
    pub(super) async fn read(&self, entry: &Entry) -> Result<Option<(Author, Content)>, StoreError> {
        let Some(kv) = self.store.range(RangeRequest::key(entry.key.clone())).await?.kvs.pop() else {
            return Ok(None);
        };
        let mut rest = &kv.value[..];
        let author = Author::decode(&mut rest).map_err(|error| error.at(&kv.key))?;
        Ok(Some((author, self.content(entry, kv.value.slice_ref(rest)).await.unwrap_or_default())))
    }

    /// `None` if no copy was kept, or its encryption key was retired.
    async fn content(&self, entry: &Entry, mut copy: Bytes) -> Option<Content> {
        if let Some(encryption) = &self.encryption {
            copy = encryption.open_attachment(&self.object_key(entry), copy).await.ok()?;
        }
        let length = copy.try_get_u32().ok()? as usize;
        (length <= copy.len()).then(|| Content { before: copy.split_to(length), after: copy })
    }

    /// Deletes the entries that are too old, and the oldest ones beyond the size limit.
    pub(super) async fn expire(&self, now: Timestamp) -> Result<(), StoreError> {
        let mut entries = self.entries(ROOT).await?;
        entries.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.revision));
        let oldest = now.checked_sub(self.retention.age).unwrap_or(Timestamp::MIN);
        let mut total = 0;
        entries.retain(|entry| {
            total += entry.size;
            entry.time < oldest || self.retention.size != 0 && total > self.retention.size
        });
        for batch in entries.rchunks(DELETE_BATCH) {
            let deletions = batch.iter().map(|entry| Operation::delete(entry.key.clone()));
            self.store.txn(Txn::always(deletions.collect())).await?;
        }
        Ok(())
    }
}
