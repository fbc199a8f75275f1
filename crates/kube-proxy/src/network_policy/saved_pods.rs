//! The watched Pods in the checkpoint, as one list. A list for each watch would outlive its watch, and
//! could later be replayed with IPs that other Pods have by then.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::Pod;
use client::checkpoint::Checkpoint;

const LIST: &str = "network-policy-pods";
/// The list of every Pod, which some builds after 0.2.0 wrote instead. 0.2.0 has no checkpoint.
const FORMER_LIST: &str = "/v1//pods?labels=&fields=status.phase!=Succeeded,status.phase!=Failed";

pub(super) struct SavedPods {
    checkpoint: Checkpoint,
    pods: BTreeMap<ObjectKey, Arc<Pod>>,
}

impl SavedPods {
    /// Takes over the list of an older build. Each start empties that, so its Pods are the newer ones.
    pub(super) fn read(checkpoint: &Checkpoint) -> Self {
        let mut saved = Self { checkpoint: checkpoint.clone(), pods: decode(checkpoint, LIST) };
        let former = decode(checkpoint, FORMER_LIST);
        if !former.is_empty() {
            saved.replace(former);
        }
        for (key, _) in checkpoint.entries(FORMER_LIST) {
            checkpoint.remove(FORMER_LIST, &key);
        }
        saved
    }

    pub(super) fn list(&self) -> Vec<Arc<Pod>> {
        self.pods.values().cloned().collect()
    }

    /// Replaces the list. Only the Pods that changed are encoded.
    pub(super) fn replace(&mut self, pods: BTreeMap<ObjectKey, Arc<Pod>>) {
        for key in self.pods.keys().filter(|key| !pods.contains_key(*key)) {
            self.checkpoint.remove(LIST, &key.to_string());
        }
        for (key, pod) in &pods {
            if !self.pods.get(key).is_some_and(|saved| Arc::ptr_eq(saved, pod))
                && let Ok(json) = api::json::encode::<Pod>(pod)
            {
                self.checkpoint.insert(LIST, &key.to_string(), &json);
            }
        }
        self.pods = pods;
    }
}

fn decode(checkpoint: &Checkpoint, list: &str) -> BTreeMap<ObjectKey, Arc<Pod>> {
    let entries = checkpoint.entries(list);
    let pods = entries.iter().filter_map(|(_, json)| api::json::decode::<Pod>(json).ok());
    pods.map(|pod| (ObjectKey::of(&pod), Arc::new(pod))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_pods_of_an_older_build_are_taken_over_once() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::open(directory.path()).unwrap();
        checkpoint.insert(LIST, "n/stale", br#"{"metadata":{"namespace":"n","name":"stale"}}"#);
        checkpoint.insert(FORMER_LIST, "n/db", br#"{"metadata":{"namespace":"n","name":"db"}}"#);
        for _ in 0..2 {
            let keys = Vec::from_iter(SavedPods::read(&checkpoint).pods.into_keys());
            assert_eq!(keys, [ObjectKey::new("n", "db")]);
            assert!(checkpoint.entries(FORMER_LIST).is_empty());
        }
    }
}
