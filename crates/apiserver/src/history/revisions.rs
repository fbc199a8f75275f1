//! Reads writes and their authors from the store's uncompacted revisions.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use store::{Embedded, EventKind, KeyValue, RangeRequest, Store, StoreError};

use super::author::Author;
use crate::storage::encryption::Encryption;
use crate::storage::stored::Stored;

/// Consecutive revisions without an author, such as expiring Events, that a time lookup steps over.
const MAX_UNATTRIBUTED: usize = 32;

pub(super) struct Revisions {
    pub(super) store: Arc<dyn Store>,
    pub(super) member: Option<Arc<Embedded>>,
    pub(super) encryption: Option<Arc<Encryption>>,
    pub(super) author_key: Bytes,
}

/// One key around one revision.
pub(super) struct KeyWrite {
    pub(super) before: Option<KeyValue>,
    pub(super) after: Option<KeyValue>,
    /// The revision of the key's preceding write.
    pub(super) preceding: Option<u64>,
}

impl Revisions {
    /// Each key's newest write within `revisions`. etcd cannot list deleted keys.
    pub(super) async fn changed_keys(
        &self,
        keys: RangeRequest,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<(Bytes, u64)>, StoreError> {
        if let Some(member) = &self.member {
            return member.changed_keys(keys.start, keys.end, revisions).await;
        }
        let request = RangeRequest { keys_only: true, revision: *revisions.end(), ..keys };
        let keys = unless_compacted(self.store.range(request).await)?.kvs.into_iter();
        Ok(keys.map(|kv| (kv.key, kv.mod_revision)).filter(|(_, at)| revisions.contains(at)).collect())
    }

    /// A key as of `revision`.
    pub(super) async fn get(&self, key: &Bytes, revision: u64) -> Result<Option<KeyValue>, StoreError> {
        Ok(self.store.range(RangeRequest { revision, ..RangeRequest::key(key.clone()) }).await?.kvs.pop())
    }

    /// The write of `key` at `revision`, unless it is compacted.
    pub(super) async fn write(&self, key: &Bytes, revision: u64) -> Result<Option<KeyWrite>, StoreError> {
        if let Some(member) = &self.member {
            let change = unless_compacted(member.change_at(key, revision, true))?;
            return Ok(change.map(|(event, preceding)| {
                let after = (event.kind == EventKind::Put).then_some(event.kv);
                KeyWrite { before: event.previous, after, preceding }
            }));
        }
        let sides = tokio::try_join!(self.get(key, revision - 1), self.get(key, revision));
        unless_compacted(sides.map(|(before, after)| {
            Some(KeyWrite { preceding: before.as_ref().map(|kv| kv.mod_revision), before, after })
        }))
    }

    /// The JSON of a stored value; empty if there is none, or its encryption key was retired.
    pub(super) async fn json(&self, kv: Option<KeyValue>) -> Bytes {
        let Some(mut kv) = kv else { return Bytes::new() };
        if let Some(encryption) = &self.encryption {
            kv.value = encryption.open(&kv.key, kv.value).await.unwrap_or_default();
        }
        stored_json(&kv.value, kv.mod_revision)
    }

    /// The author of exactly this revision.
    pub(super) async fn author(&self, revision: u64) -> Result<Option<Author>, StoreError> {
        let record = match &self.member {
            Some(member) => {
                member.change_at(&self.author_key, revision, false).map(|change| Some(change?.0.kv))
            }
            None => self.get(&self.author_key, revision).await,
        };
        let record = unless_compacted(record)?.filter(|kv| kv.mod_revision == revision && kv.version > 0);
        record.map(|kv| Author::decode(&mut &kv.value[..]).map_err(|error| error.at(&kv.key))).transpose()
    }

    /// The first of `revisions` that has an author, and its time.
    async fn first_dated(
        &self,
        revisions: RangeInclusive<u64>,
    ) -> Result<Option<(u64, Timestamp)>, StoreError> {
        for revision in revisions.take(MAX_UNATTRIBUTED) {
            if let Some(author) = self.author(revision).await? {
                return Ok(Some((revision, author.time)));
            }
        }
        Ok(None)
    }

    /// The newest revision at `time`, by bisection; `None` if that is before the revision history.
    pub(super) async fn find(&self, time: Timestamp) -> Result<Option<u64>, StoreError> {
        let mut high = self.store.read_revision().await?;
        // The store's own time marks are coarse, but also cover revisions without an author.
        let millis = u64::try_from(time.as_millisecond()).unwrap_or(0);
        let mut found = self.member.as_ref().and_then(|member| member.revision_at(millis));
        let mut low = found.unwrap_or(self.store.compacted_revision()).max(1);
        while low <= high {
            let middle = low.midpoint(high);
            match self.first_dated(middle..=high).await? {
                Some((revision, written)) if written <= time => (found, low) = (Some(revision), revision + 1),
                None if found.is_none() && middle + (MAX_UNATTRIBUTED as u64) <= high => low = middle + 1,
                _ => high = middle - 1,
            }
        }
        Ok(found)
    }

    /// The revision at which to read without asking other members; 0, the newest, with an external etcd.
    pub(super) fn local_revision(&self) -> u64 {
        self.member.as_ref().map_or(0, |member| member.revision())
    }

    /// Takes growing steps over revisions that an earlier release wrote.
    pub(super) async fn oldest_time(
        &self,
        oldest: u64,
        newest: u64,
    ) -> Result<Option<Timestamp>, StoreError> {
        let mut offset = 0;
        while oldest + offset <= newest {
            if let Some((_, time)) = self.first_dated(oldest + offset..=newest).await? {
                return Ok(Some(time));
            }
            offset = offset * 2 + MAX_UNATTRIBUTED as u64;
        }
        Ok(None)
    }
}

/// The JSON in an unencrypted stored value; empty if there is none.
pub(super) fn stored_json(value: &Bytes, revision: u64) -> Bytes {
    Stored::read(b"", value, revision).map(|stored| stored.json.clone()).unwrap_or_default()
}

pub(super) fn unless_compacted<T: Default>(result: Result<T, StoreError>) -> Result<T, StoreError> {
    match result {
        Err(StoreError::Compacted { .. }) => Ok(T::default()),
        other => other,
    }
}
