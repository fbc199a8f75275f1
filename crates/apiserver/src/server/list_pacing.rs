//! Keeps large list responses from delaying other requests.
//!
//! A list gives up its flow control seat before it is encoded. When thousands of nodes list their Pods
//! at once, each step of a Lease renewal or a TLS handshake would queue behind all of them.

use std::sync::LazyLock;

use futures::{Stream, StreamExt as _, stream};
use tokio::sync::Semaphore;

use crate::storage::stored::Entry;

/// Lists of fewer bytes do not queue.
const SMALL_LIST: usize = 32 << 10;

static TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

pub(super) fn is_large(entries: &[Entry]) -> bool {
    entries.iter().try_fold(SMALL_LIST, |left, entry| left.checked_sub(entry.size())).is_none()
}

/// Encodes `per_turn` pieces at a time. A large list queues for each turn.
pub(super) fn paced<I: Iterator>(pieces: I, per_turn: usize, is_large: bool) -> impl Stream<Item = I::Item> {
    let turns = stream::iter(0_usize..).then(move |index| async move {
        if is_large && index.is_multiple_of(per_turn) {
            // In a task of its own, so that a client that stops reading cannot hold the permit.
            let _ = daemon::tasks::spawn("list-turn", take_turn()).await;
        }
    });
    turns.scan(pieces, |pieces, ()| std::future::ready(pieces.next()))
}

async fn take_turn() {
    let _permit = TURNS.acquire().await;
    tokio::task::yield_now().await;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_small_list_overtakes_large_ones_and_stalled_readers_block_nothing() {
        const LISTS: usize = 2000;
        let mut stalled: Vec<_> = (0..LISTS).map(|_| Box::pin(paced(0..1, 1, true))).collect();
        for list in &mut stalled {
            assert!(futures::poll!(list.next()).is_pending());
        }
        let encoded = Arc::new(AtomicUsize::new(0));
        let list = |is_large| {
            let encoded = Arc::clone(&encoded);
            let piece = std::iter::once_with(move || encoded.fetch_add(1, Ordering::Relaxed));
            daemon::tasks::spawn("list", paced(piece, 2, is_large).collect::<Vec<_>>())
        };
        let large: Vec<_> = (0..LISTS).map(|_| list(true)).collect();
        assert!(list(false).await.unwrap()[0] < LISTS / 2);
        assert_eq!(futures::future::try_join_all(large).await.unwrap().concat().len(), LISTS);
    }
}
