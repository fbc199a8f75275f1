//! The watch of one object, which keeps its entry in the [`Store`] current.

use std::sync::Arc;
use std::time::Duration;

use client::reflector::{Step, Watched, follow};
use client::{Client, ListOptions};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use wire::objects::Target;

use super::references::Key;
use super::store::Store;

/// The delay after a failed list.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Watches until it is dropped.
pub(super) struct ObjectWatch {
    progress: watch::Sender<Progress>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Clone, Copy)]
struct Progress {
    /// The entry is current up to this revision; 0 before the first list.
    revision: u64,
    /// The revision at which the newest referring Pod was seen.
    wanted: u64,
    /// Lookups wait for `wanted` until then.
    deadline: Instant,
    is_immutable: bool,
}

struct Watcher {
    key: Key,
    client: Arc<Client>,
    watched: Watched,
    store: Arc<Mutex<Store>>,
    progress: watch::Sender<Progress>,
}

impl ObjectWatch {
    pub(super) fn start(key: Key, mut target: Target, client: Arc<Client>, store: Arc<Mutex<Store>>) -> Self {
        let fields = format!("metadata.name={}", std::mem::take(&mut target.name));
        let watched = Watched { target, labels: String::new(), fields };
        let progress = watch::Sender::new(Progress {
            revision: 0,
            wanted: 0,
            deadline: Instant::now(),
            is_immutable: false,
        });
        let watcher = Watcher { key, client, watched, store, progress: progress.clone() };
        let task = daemon::tasks::spawn("watch-object", async move {
            tokio::join!(watcher.watch(), watcher.catch_up());
        });
        Self { progress, _task: AbortOnDropHandle::new(task) }
    }

    /// Brings the entry up to a revision. A watch alone may deliver a change after the Pod that
    /// was created because of it.
    pub(super) fn require(&self, revision: u64, deadline: Instant) {
        self.progress.send_modify(|progress| {
            progress.wanted = progress.wanted.max(revision);
            progress.deadline = deadline;
        });
    }

    /// Resolves when the entry has the revision that is required now, or at the deadline.
    pub(super) fn caught_up(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut progress = self.progress.subscribe();
        let Progress { wanted, deadline, .. } = *progress.borrow();
        async move {
            let reached = progress.wait_for(|now| now.revision >= wanted.min(now.wanted));
            // After the deadline the entry is used as it is.
            drop(tokio::time::timeout_at(deadline, reached).await);
        }
    }
}

impl Watcher {
    async fn watch(&self) {
        loop {
            follow(&self.client, &self.watched, |step| self.take(step)).await;
            // An immutable object needs no watch, until a new Pod finds it replaced.
            self.until(|progress| !progress.is_immutable).await;
        }
    }

    /// Returns whether to go on watching.
    fn take(&self, step: Step) -> bool {
        self.progress.send_modify(|progress| match step {
            Step::Listed { items, revision } => {
                self.put(progress, items.first().map(|json| &json[..]), revision);
            }
            Step::Applied { json, revision } if revision > progress.revision => {
                self.put(progress, Some(&json[..]), revision);
            }
            Step::Deleted { revision, .. } if revision > progress.revision => {
                self.put(progress, None, revision)
            }
            Step::Progress { revision } => progress.revision = progress.revision.max(revision),
            // `catch_up` has overtaken the event.
            Step::Applied { .. } | Step::Deleted { .. } => {}
        });
        !self.progress.borrow().is_immutable
    }

    async fn catch_up(&self) {
        let options = ListOptions { fields: self.watched.fields.clone(), ..ListOptions::default() };
        loop {
            self.until(|progress| (1..progress.wanted).contains(&progress.revision)).await;
            let before = *self.progress.borrow();
            let Ok(list) = self.client.list_json(self.watched.target.clone(), &options).await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            self.progress.send_modify(|progress| {
                // The revisions of a store that was restored from a backup may be lower than both.
                if list.revision >= progress.revision || progress.revision == before.revision {
                    self.put(progress, list.items.first().map(|json| &json[..]), list.revision);
                }
                if progress.wanted == before.wanted {
                    progress.wanted = progress.wanted.min(list.revision);
                }
            });
        }
    }

    fn put(&self, progress: &mut Progress, json: Option<&[u8]>, revision: u64) {
        self.store.lock().put(&self.key, json);
        progress.revision = revision;
        progress.is_immutable = json.is_some_and(is_immutable);
    }

    async fn until(&self, condition: impl FnMut(&Progress) -> bool) {
        let mut progress = self.progress.subscribe();
        // This holds a sender, so the channel cannot close.
        drop(progress.wait_for(condition).await);
    }
}

fn is_immutable(json: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Fields {
        immutable: Option<bool>,
    }
    serde_json::from_slice::<Fields>(json).is_ok_and(|fields| fields.immutable == Some(true))
}
