//! [`Store::scan`] for a store that offers only ranges.

use bytes::Bytes;

use crate::{Chunk, RangeRequest, Store, StoreError};

/// Keys in a chunk.
pub(crate) const CHUNK_KEYS: usize = 512;
/// Keys listed at once. A request with a limit also counts all keys after it, so pages are few.
const KEY_PAGE: usize = 128 * CHUNK_KEYS;

pub(crate) async fn in_key_order<S: Store + ?Sized>(
    store: &S,
    prefix: Bytes,
    revision: u64,
) -> Result<Vec<Chunk<'_>>, StoreError> {
    // Any division is correct, and the current keys are known without reading history.
    let mut request = RangeRequest { limit: KEY_PAGE, keys_only: true, ..RangeRequest::prefix(prefix) };
    let mut bounds = vec![request.start.clone()];
    loop {
        let page = store.range(request.clone()).await?;
        bounds.extend(page.kvs.chunks_exact(CHUNK_KEYS).map(|chunk| chunk[CHUNK_KEYS - 1].key.clone()));
        match page.kvs.last() {
            Some(last) if page.more => request.start = last.key.clone(),
            _ => break,
        }
    }
    bounds.push(request.end);
    let chunk = |bounds: &[Bytes]| -> Chunk<'_> {
        let (start, end) = (bounds[0].clone(), bounds[1].clone());
        let request = RangeRequest { start, end, revision, ..RangeRequest::default() };
        Box::pin(async move { Ok(store.range(request).await?.kvs) })
    };
    Ok(bounds.windows(2).map(chunk).collect())
}
