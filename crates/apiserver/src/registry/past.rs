//! Lists at a revision that the watch cache no longer has.

use std::collections::BTreeMap;

use api::Status;
use bytes::Bytes;
use store::{KeyValue, RangeRequest, StoreError};

use super::read::{Continue, Listed};
use super::{Registry, corrupt};
use crate::history::Rewind;
use crate::request::Address;
use crate::storage::stored::{Entry, Stored, store_failed};
use crate::storage::watch_cache::{self, Selected};

/// Keys read from the store at once.
const BATCH: usize = 512;
/// Bytes of one page's objects that it does not share with the watch cache.
const MAX_COPIED: usize = 16 << 20;

impl Registry {
    /// A page from the store's history.
    pub(super) async fn stored_page(
        &self,
        address: &Address,
        selected: &Selected,
        limit: usize,
        revision: u64,
        after: &str,
    ) -> Result<Listed<Entry>, Status> {
        let failed = |error: StoreError| match error {
            StoreError::Compacted { .. } if !after.is_empty() => self.expired_token(after),
            other => store_failed(&other),
        };
        let collection = Address { name: String::new(), ..address.clone() };
        let rewind = match &self.history {
            Some(history) if revision < self.store.compacted_revision() => {
                history.rewind(&collection, revision).await.map_err(failed)?
            }
            _ => None,
        };
        let prefix = collection.key();
        let base = rewind.as_ref().map_or(revision, |rewind| rewind.base);
        let mut request = RangeRequest {
            keys_only: true,
            limit: BATCH,
            revision: base,
            ..RangeRequest::prefix(prefix.clone())
        };
        if !after.is_empty() {
            request.start = format!("{prefix}{after}\0").into();
        }
        let mut listed =
            Listed { objects: Vec::new(), revision, continue_token: String::new(), remaining: None };
        let (mut copied, mut last) = (0, String::new());
        loop {
            let page = self.store.range(request.clone()).await.map_err(failed)?;
            // A changed key has no revision here: its value comes from the rewind.
            let mut keys: BTreeMap<Bytes, Option<u64>> = page
                .kvs
                .into_iter()
                .map(|kv| (Bytes::copy_from_slice(&kv.key), Some(kv.mod_revision)))
                .collect();
            if let Some(rewind) = &rewind {
                let changed = rewind.keys(&request.start, keys.keys().next_back().filter(|_| page.more));
                keys.extend(changed.into_iter().map(|key| (key, None)));
            }
            let mut cached = self.cached_from(address, &request.start);
            for (index, (key, written)) in keys.into_iter().enumerate() {
                if limit > 0 && (listed.objects.len() >= limit || copied > MAX_COPIED) {
                    let is_counted = !selected.is_filtered() && rewind.is_none();
                    listed.remaining = is_counted.then(|| (page.count as usize).saturating_sub(index));
                    listed.continue_token =
                        Continue::encode(revision, &last[prefix.len()..], self.clock.now());
                    return Ok(listed);
                }
                if copied > MAX_COPIED {
                    return Err(Status::expired(
                        "too much has changed since that resource version; set a limit",
                    ));
                }
                last = String::from_utf8_lossy(&key).into_owned();
                let shared = cached.remove(&last).filter(|entry| Some(entry.revision()) == written);
                let (entry, size) = match shared {
                    Some(entry) => (entry, 0),
                    None => {
                        let rewind = rewind.as_ref().filter(|_| written.is_none());
                        let Some(kv) = self.value_at(key, base, rewind).await.map_err(failed)? else {
                            continue;
                        };
                        let object = Stored::read(&kv.key, &kv.value, kv.mod_revision)
                            .map_err(|error| corrupt(&error))?;
                        (Entry::Plain(object), kv.value.len())
                    }
                };
                if !selected.is_filtered() || selected.includes(&entry.object()) {
                    listed.objects.push(entry);
                    copied += size;
                }
            }
            if !page.more {
                return Ok(listed);
            }
            request.start = format!("{last}\0").into();
        }
    }

    /// The watch cache's objects by key, for a batch that begins at the key `start`.
    fn cached_from(&self, address: &Address, start: &[u8]) -> BTreeMap<String, Entry> {
        let (group, resource) = &address.kind.storage;
        let start = String::from_utf8_lossy(start);
        let after =
            start.strip_suffix('\0').and_then(|key| key.strip_prefix(&watch_cache::prefix(group, resource)));
        let all = Selected { namespace: address.namespace.clone(), ..Selected::default() };
        // Twice as many, since objects may have been created since.
        let entries = self.resource_of(address).page(&all, 2 * BATCH, after, u64::MAX).entries;
        let key = |object: &Stored| watch_cache::key(group, resource, object.namespace(), object.name());
        entries.into_iter().map(|entry| (entry.with_header(key), entry)).collect()
    }

    async fn value_at(
        &self,
        key: Bytes,
        revision: u64,
        rewind: Option<&Rewind>,
    ) -> Result<Option<KeyValue>, StoreError> {
        match (&self.history, rewind) {
            (Some(history), Some(rewind)) => history.rewound(rewind, &key).await,
            _ => Ok(self.store.range(RangeRequest { revision, ..RangeRequest::key(key) }).await?.kvs.pop()),
        }
    }
}
