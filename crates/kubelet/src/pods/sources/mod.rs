//! Pod sources: the API server and static Pod manifests ([`files`]), merged into one stream.

pub mod files;
pub mod manifest;
pub mod mirror;

use tokio::sync::mpsc;

use crate::cluster::PodChange;

/// One stream out of several; it ends when all have ended.
#[must_use]
pub fn merge(sources: Vec<mpsc::Receiver<PodChange>>) -> mpsc::Receiver<PodChange> {
    let (sender, merged) = mpsc::channel(64);
    for mut source in sources {
        let sender = sender.clone();
        daemon::tasks::spawn("pod-source", async move {
            while let Some(change) = source.recv().await {
                if sender.send(change).await.is_err() {
                    return;
                }
            }
        });
    }
    merged
}

/// Holds back the changes of `source` until `gate` has returned.
pub(crate) fn after(
    gate: impl Future<Output = ()> + Send + 'static,
    mut source: mpsc::Receiver<PodChange>,
) -> mpsc::Receiver<PodChange> {
    let (sender, delayed) = mpsc::channel(64);
    daemon::tasks::spawn("pod-source", async move {
        gate.await;
        while let Some(change) = source.recv().await
            && sender.send(change).await.is_ok()
        {}
    });
    delayed
}

#[doc(hidden)]
pub use crate::released::in_pods_sources::*;
