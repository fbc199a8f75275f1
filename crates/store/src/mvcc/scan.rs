//! Reads many keys in revision order. Records lie on disk in that order, so each sled page and each
//! block of history is read about once; key order would read it again for every record in it.

use bytes::Bytes;

use super::Mvcc;
use super::read::CHUNK;
use super::record::Pointer;
use crate::{KeyValue, StoreError};

impl Mvcc {
    /// The newest change of each key in `start..end` that may have existed at revision `at`, ascending.
    pub(crate) fn heads(&self, start: Bytes, end: &[u8], at: u64) -> Result<Vec<Pointer>, StoreError> {
        let (mut heads, mut cursor) = (Vec::new(), Some(start));
        while let Some(start) = cursor {
            let state = self.state.read();
            state.check(at)?;
            let mut keys = state.index.range(&start, end);
            let newest = keys.by_ref().take(CHUNK).map(|(_, meta)| meta);
            heads.extend(
                newest.filter(|meta| meta.at.revision > at || !meta.is_deleted()).map(|meta| meta.at),
            );
            cursor = keys.next().map(|(key, _)| key.clone());
        }
        heads.sort_unstable();
        Ok(heads)
    }

    /// The keys of some [`Self::heads`] as they were at revision `at`, sorted.
    pub(crate) fn resolve(&self, heads: Vec<Pointer>, at: u64) -> Result<Vec<KeyValue>, StoreError> {
        let mut kvs = Vec::with_capacity(heads.len());
        let mut heads = std::collections::BinaryHeap::from(heads);
        while let Some(pointer) = heads.pop() {
            match self.change(pointer)? {
                None => self.state.read().was_removed(pointer, at, &self.file)?,
                Some(change) if pointer.revision > at => heads.extend(change.previous),
                Some(change) => kvs.extend((!change.is_delete()).then_some(change.kv)),
            }
        }
        kvs.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Ok(kvs)
    }
}
