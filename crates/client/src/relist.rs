//! The wait for informers to relist, which a new leader needs before it acts on their caches.

use std::time::Duration;

use tokio::sync::{broadcast, mpsc};

/// The wait ends when no list has received a page for this long. A list itself has no time limit:
/// in a large cluster it takes minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends relist requests to the reflectors of a client and its clones.
#[derive(Clone, Debug)]
pub(crate) struct Relists(broadcast::Sender<Relist>);

/// A request to one reflector, which drops it when it is done.
#[derive(Clone, Debug)]
pub(crate) struct Relist(mpsc::Sender<()>);

impl Relists {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(1))
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Relist> {
        self.0.subscribe()
    }

    /// Asks every reflector to list, and waits for them.
    pub(crate) async fn request(&self) {
        if !self.complete(STALL_TIMEOUT).await {
            tracing::warn!(
                "some informers have not relisted, and received nothing for {STALL_TIMEOUT:?}; continuing with their caches"
            );
        }
    }

    /// `false` if the lists stalled.
    async fn complete(&self, stall_timeout: Duration) -> bool {
        let (progress, mut pages) = mpsc::channel(1);
        // Without reflectors there is nothing to wait for.
        drop(self.0.send(Relist(progress)));
        loop {
            match tokio::time::timeout(stall_timeout, pages.recv()).await {
                Ok(Some(())) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }
}

impl Relist {
    /// Reports that a page of the list has arrived.
    pub(crate) fn progress(&self) {
        // A full channel holds a report already.
        let _ = self.0.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn a_list_that_receives_pages_may_outlast_the_timeout() {
        let relists = Relists::new();
        let mut requests = relists.subscribe();
        let list = async {
            let relist = requests.recv().await.unwrap();
            for _ in 0..30 {
                tokio::time::sleep(TIMEOUT / 10).await;
                relist.progress();
            }
        };
        // Polling the list first keeps a pause of the whole process from looking like a stall.
        let ((), is_complete) = tokio::join!(biased; list, relists.complete(TIMEOUT));
        assert!(is_complete);
    }

    #[tokio::test]
    async fn a_stalled_list_ends_the_wait() {
        let relists = Relists::new();
        let _requests = relists.subscribe();
        assert!(!relists.complete(TIMEOUT).await);
    }

    #[tokio::test]
    async fn a_client_without_informers_does_not_wait() {
        assert!(Relists::new().complete(TIMEOUT).await);
    }
}
