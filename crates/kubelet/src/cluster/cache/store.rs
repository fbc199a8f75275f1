//! The last known version of each object that a Pod needs, mirrored in the checkpoint.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use client::checkpoint::Checkpoint;

use super::references::{self, Key};

/// The name of the store's list in the checkpoint.
const LIST: &str = "referenced-objects";
/// Stands for an object that does not exist.
const ABSENT: &[u8] = b"null";

/// An object's JSON; `None` if it is known not to exist.
pub(super) type Object = Option<Bytes>;

pub(super) struct Store {
    /// The references of each unfinished Pod, by UID.
    pub(super) pods: HashMap<String, BTreeSet<Key>>,
    /// The references of Pods, and of the objects that those lead to.
    referenced: HashSet<Key>,
    objects: HashMap<Key, Object>,
    checkpoint: Option<Checkpoint>,
}

impl Store {
    /// Starts with the checkpoint's objects, which stay until the first [`Self::prune`].
    pub(super) fn new(checkpoint: Option<Checkpoint>) -> Self {
        let saved = checkpoint.iter().flat_map(|checkpoint| checkpoint.entries(LIST));
        let objects = saved
            .filter_map(|(key, json)| Some((Key::parse(&key)?, (json != ABSENT).then_some(json))))
            .collect();
        Self { pods: HashMap::new(), referenced: HashSet::new(), objects, checkpoint }
    }

    pub(super) fn get(&self, key: &Key) -> Option<Object> {
        self.objects.get(key).cloned()
    }

    /// Keeps an object, if a Pod needs it.
    pub(super) fn put(&mut self, key: &Key, json: Option<&[u8]>) {
        if !self.is_needed(key) {
            return;
        }
        self.referenced.extend(json.into_iter().flat_map(|json| references::of_object(key, json)));
        // The copy releases the connection's buffer.
        self.objects.insert(key.clone(), json.map(Bytes::copy_from_slice));
        if let Some(checkpoint) = &self.checkpoint {
            checkpoint.insert(LIST, &key.to_string(), json.unwrap_or(ABSENT));
        }
    }

    /// Follows a change of `pods`: drops the objects that no Pod needs.
    pub(super) fn prune(&mut self) {
        self.referenced.clear();
        let mut pending: Vec<Key> = self.pods.values().flatten().cloned().collect();
        while let Some(key) = pending.pop() {
            if self.referenced.insert(key.clone())
                && let Some(Some(json)) = self.objects.get(&key)
            {
                pending.extend(references::of_object(&key, json));
            }
        }
        let unused: Vec<Key> = self.objects.keys().filter(|key| !self.is_needed(key)).cloned().collect();
        for key in unused {
            self.objects.remove(&key);
            if let Some(checkpoint) = &self.checkpoint {
                checkpoint.remove(LIST, &key.to_string());
            }
        }
    }

    fn is_needed(&self, key: &Key) -> bool {
        self.referenced.contains(key)
            || key.is_node_wide()
            || key.bound_pod().is_some_and(|uid| self.pods.contains_key(uid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_volume_and_its_secret_are_kept_as_long_as_their_pod() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::open(directory.path()).unwrap();
        let objects = [
            ("persistentvolumeclaims/n/data", r#"{"spec":{"volumeName":"pv"}}"#),
            (
                "persistentvolumes//pv",
                r#"{"spec":{"csi":{"driver":"d","volumeHandle":"h","nodeStageSecretRef":{"namespace":"s","name":"key"}}}}"#,
            ),
            ("secrets/s/key", "{}"),
            ("tokens/uid/3600/[]", "{}"),
            ("secrets/s/unrelated", "{}"),
        ]
        .map(|(key, json)| (Key::parse(key).unwrap(), json));
        let mut store = Store::new(Some(checkpoint.clone()));
        store.pods.insert("uid".to_owned(), [objects[0].0.clone()].into());
        store.prune();
        for (key, json) in &objects {
            store.put(key, Some(json.as_bytes()));
        }

        let mut restarted = Store::new(Some(checkpoint.clone()));
        restarted.pods = store.pods;
        restarted.prune();
        let kept = objects.each_ref().map(|(key, _)| restarted.get(key).is_some());
        assert_eq!(kept, [true, true, true, true, false]);
        restarted.pods.clear();
        restarted.prune();
        assert!(checkpoint.entries(LIST).is_empty());
    }
}
