//! [`crate::Store::scan`] of the embedded store.

use bytes::Bytes;

use super::Embedded;
use crate::mvcc::Pointer;
use crate::scan::CHUNK_KEYS;
use crate::{Chunk, RangeRequest, StoreError};

impl Embedded {
    pub(super) async fn scan_in_revision_order(
        &self,
        prefix: Bytes,
        revision: u64,
    ) -> Result<Vec<Chunk<'_>>, StoreError> {
        if revision == 0 {
            return Err(StoreError::Invalid("a scan needs a revision"));
        }
        let shared = self.shared()?;
        if revision > shared.mvcc.revision() {
            // This member may only be behind.
            self.confirm().await?;
        }
        let RangeRequest { start, end, .. } = RangeRequest::prefix(prefix);
        let heads = self.host.blocking(move || shared.mvcc.heads(start, &end, revision)).await?;
        let chunk = |heads: &[Pointer]| -> Chunk<'_> {
            let heads = heads.to_vec();
            Box::pin(async move {
                let shared = self.shared()?;
                self.host.blocking(move || shared.mvcc.resolve(heads, revision)).await
            })
        };
        Ok(heads.chunks(CHUNK_KEYS).map(chunk).collect())
    }
}
