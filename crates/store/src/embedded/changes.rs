//! Reads history by key, newest first, without scanning the revisions of other keys.

use super::Embedded;
use crate::{Event, StoreError};
use bytes::Bytes;
use std::ops::RangeInclusive;

impl Embedded {
    /// The keys in `start..end` that changed within `revisions`, deleted ones included, each with the
    /// newest such revision. Compacted revisions are left out. Reads this member's state.
    ///
    /// # Errors
    /// The store is closed, or a record cannot be read.
    pub async fn changed_keys(
        &self,
        start: Bytes,
        end: Bytes,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<(Bytes, u64)>, StoreError> {
        let shared = self.shared()?;
        self.host.blocking(move || shared.mvcc.changed_keys(start, &end, &revisions)).await
    }

    /// The age and the bytes beyond which revisions are compacted.
    pub fn history_limits(&self) -> (std::time::Duration, u64) {
        (self.config.history, self.config.history_max_size)
    }

    /// Whether the revisions after `revision` hold more than `bytes`, as the size limit of the history
    /// counts them.
    pub fn history_exceeds(&self, bytes: u64, revision: u64) -> bool {
        self.shared().is_ok_and(|shared| shared.mvcc.history().compaction_for(bytes, revision).is_some())
    }

    /// The change of `key` at exactly `revision`, and the revision of its preceding change, which may
    /// be a deletion. `previous` fills [`Event::previous`]. May read from disk.
    ///
    /// # Errors
    /// [`StoreError::Compacted`], or a record cannot be read.
    pub fn change_at(
        &self,
        key: &[u8],
        revision: u64,
        previous: bool,
    ) -> Result<Option<(Event, Option<u64>)>, StoreError> {
        self.shared()?.mvcc.change_at(key, revision, previous)
    }
}
