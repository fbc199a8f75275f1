//! The watch of this node's Pods, as a sequence of [`PodChange`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::types::core::v1::Pod;
use client::checkpoint::{Checkpoint, REPLAYED_REVISION};
use client::reflector::{Step, Watched};
use client::verbs::target;
use container_runtime::pod::{self, PodId};
use tokio::sync::mpsc;

use super::cache::ObjectCache;
use crate::cluster::{PodChange, Source};

/// A disk that hangs must not keep Pods from stopping.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The Pods that are bound to a node.
pub(crate) fn pods_of(node: &str) -> Watched {
    Watched { target: target::<Pod>("", ""), labels: String::new(), fields: format!("spec.nodeName={node}") }
}

/// Hands on the changes, each after the cache knows of it.
pub(super) async fn report(
    mut steps: mpsc::UnboundedReceiver<Step>,
    sender: mpsc::Sender<PodChange>,
    cache: Arc<ObjectCache>,
    checkpoint: Option<Checkpoint>,
) {
    let mut reported = Reported::default();
    while let Some(step) = steps.recv().await {
        let revision = match &step {
            // No lookup is to wait for a server that is away.
            Step::Listed { revision: REPLAYED_REVISION, .. } => 0,
            Step::Listed { revision, .. }
            | Step::Applied { revision, .. }
            | Step::Deleted { revision, .. }
            | Step::Progress { revision } => *revision,
        };
        let changes = reported.changes(step);
        cache.update(&changes, revision);
        if matches!(changes.last(), Some(PodChange::Synced(_))) {
            daemon::tasks::spawn("prefetch-tokens", prefetch_tokens(Arc::clone(&cache), changes.clone()));
        }
        // The records of a Pod's containers keep it from running again, and are removed with the
        // Pod. The checkpoint must know of its end before that.
        if changes.iter().any(ends_pod)
            && let Some(checkpoint) = &checkpoint
            && tokio::time::timeout(COMMIT_TIMEOUT, checkpoint.commit()).await.is_err()
        {
            tracing::warn!("writing the checkpoint takes more than {COMMIT_TIMEOUT:?}");
        }
        for change in changes {
            if sender.send(change).await.is_err() {
                return;
            }
        }
    }
}

async fn prefetch_tokens(cache: Arc<ObjectCache>, changes: Vec<PodChange>) {
    for change in changes {
        if let PodChange::Set(pod) = change {
            cache.prefetch_tokens(&pod).await;
        }
    }
}

fn ends_pod(change: &PodChange) -> bool {
    match change {
        PodChange::Set(pod) => pod::is_over(pod) || pod.metadata.deletion_timestamp.is_some(),
        PodChange::Gone(_) => true,
        PodChange::Synced(_) => false,
    }
}

/// The Pods that were handed on.
#[derive(Default)]
struct Reported {
    pods: HashMap<ObjectKey, PodId>,
    has_synced: bool,
}

impl Reported {
    /// Deletions come first.
    fn changes(&mut self, step: Step) -> Vec<PodChange> {
        match step {
            Step::Listed { items, revision } => {
                let mut changes = self.replace(items.iter().filter_map(|json| decode(json)).collect());
                // A checkpoint may lack the newest Pods, which must not be taken for orphans.
                if revision != REPLAYED_REVISION && !std::mem::replace(&mut self.has_synced, true) {
                    changes.push(PodChange::Synced(Source::Api));
                }
                changes
            }
            Step::Applied { json, .. } => {
                let Some(pod) = decode(&json) else { return Vec::new() };
                let id = pod::id(&pod);
                let replaced = self.pods.insert(ObjectKey::of(&*pod), id.clone()).filter(|old| *old != id);
                replaced.map(PodChange::Gone).into_iter().chain([PodChange::Set(pod)]).collect()
            }
            Step::Deleted { json, .. } => {
                let deleted = decode(&json).and_then(|pod| self.pods.remove(&ObjectKey::of(&*pod)));
                deleted.map(PodChange::Gone).into_iter().collect()
            }
            Step::Progress { .. } => Vec::new(),
        }
    }

    fn replace(&mut self, mut pods: Vec<Arc<Pod>>) -> Vec<PodChange> {
        // Where not all fit on the node, admission prefers the older ones.
        pods.sort_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let listed = pods.iter().map(|pod| (ObjectKey::of(&**pod), pod::id(pod))).collect();
        let before = std::mem::replace(&mut self.pods, listed);
        let gone = before.into_iter().filter(|(key, id)| self.pods.get(key) != Some(id));
        gone.map(|(_, id)| PodChange::Gone(id)).chain(pods.into_iter().map(PodChange::Set)).collect()
    }
}

fn decode(json: &[u8]) -> Option<Arc<Pod>> {
    match client::decode::decode::<Pod>(json) {
        Ok(pod) => Some(Arc::new(pod)),
        Err(error) => {
            tracing::error!(%error, "cannot decode a Pod from the API server");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;

    use super::*;

    /// The UID is the name with the second of the Pod's creation.
    fn listed(name: &str, second: u8) -> Bytes {
        let (uid, created) = (format!("{name}{second}"), format!("2026-01-01T00:00:0{second}Z"));
        let metadata = json!({"namespace": "n", "name": name, "uid": uid, "creationTimestamp": created});
        json!({"metadata": metadata}).to_string().into()
    }

    #[test]
    fn lists_and_events_become_ordered_changes() {
        let mut reported = Reported::default();
        for (step, expected) in [
            (
                Step::Listed { items: vec![listed("a", 2), listed("b", 1)], revision: REPLAYED_REVISION },
                "+b1 +a2",
            ),
            (Step::Listed { items: vec![listed("a", 3), listed("b", 1)], revision: 7 }, "-a2 +b1 +a3 synced"),
            (Step::Applied { json: listed("b", 1), revision: 8 }, "+b1"),
            (Step::Applied { json: listed("b", 4), revision: 9 }, "-b1 +b4"),
            (Step::Deleted { json: listed("b", 4), revision: 10 }, "-b4"),
            (Step::Listed { items: vec![listed("b", 1)], revision: 5 }, "-a3 +b1"),
        ] {
            let describe = |change| match change {
                PodChange::Set(pod) => format!("+{}", pod::id(&pod).uid),
                PodChange::Gone(id) => format!("-{}", id.uid),
                PodChange::Synced(_) => "synced".to_owned(),
            };
            let changes: Vec<String> = reported.changes(step).into_iter().map(describe).collect();
            assert_eq!(changes.join(" "), expected);
        }
    }
}
