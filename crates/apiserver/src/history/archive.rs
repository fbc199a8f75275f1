//! People's changes, which outlive the store's revisions.
//!
//! An entry is written with its change. Its value is the author, then the optional [`Content`].

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, Bytes};
use lru::LruCache;
use parking_lot::Mutex;
use store::{Operation, StoreError};

use super::author::Author;
use super::tier::{Entry, MAX_TRANSACTION, Tier};
use crate::storage::encryption::Encryption;

/// Time in which a user's copy budget refills.
const BUDGET_PERIOD: Duration = Duration::from_secs(600);
const BUDGETED_USERS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

/// The object around a change. An absent side is empty.
#[derive(Default)]
pub(super) struct Content {
    /// JSON.
    pub(super) before: Bytes,
    /// The stored value.
    pub(super) after: Bytes,
}

pub(super) struct Archive {
    pub(super) tier: Tier,
    encryption: Option<Arc<Encryption>>,
    /// The time at which each user's copy budget is full again.
    budgets: Mutex<LruCache<String, Instant>>,
}

impl Archive {
    pub(super) fn new(tier: Tier, encryption: Option<Arc<Encryption>>) -> Self {
        Self { tier, encryption, budgets: Mutex::new(LruCache::new(BUDGETED_USERS)) }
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
        Ok(self.tier.put(object_key, author.time, None, value))
    }

    /// A token bucket of a quarter of the archive per user. It keeps a bulk load from tripling the
    /// store's write volume.
    fn charge(&self, user: &str, bytes: usize, now: Instant) -> bool {
        if self.tier.retention.size == 0 {
            return true;
        }
        let cost = BUDGET_PERIOD.mul_f64(4.0 * bytes as f64 / self.tier.retention.size as f64);
        let mut budgets = self.budgets.lock();
        let full_at = budgets.get_or_insert_mut_ref(user, || now);
        let charged = now.max(*full_at) + cost;
        let is_allowed = charged <= now + BUDGET_PERIOD;
        if is_allowed {
            *full_at = charged;
        }
        is_allowed
    }

    /// Reads an entry, unless it has expired meanwhile.
    pub(super) async fn read(&self, entry: &Entry) -> Result<Option<(Author, Content)>, StoreError> {
        let Some(value) = self.tier.value(entry).await? else { return Ok(None) };
        let mut rest = &value[..];
        let author = Author::decode(&mut rest).map_err(|error| error.at(&entry.key))?;
        Ok(Some((author, self.content(entry, value.slice_ref(rest)).await.unwrap_or_default())))
    }

    /// `None` if no copy was kept, or its encryption key was retired.
    async fn content(&self, entry: &Entry, mut copy: Bytes) -> Option<Content> {
        if let Some(encryption) = &self.encryption {
            copy = encryption.open_attachment(&entry.object_key, copy).await.ok()?;
        }
        let length = copy.try_get_u32().ok()? as usize;
        (length <= copy.len()).then(|| Content { before: copy.split_to(length), after: copy })
    }
}
