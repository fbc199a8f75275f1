//! Fills an inventory from a simulated server.

use api::ObjectKey;
use reconcile::simulation::{Change, FakeWatch, WatchSink};
use serde_json::Value;

use super::{Arc, HashMap, Kind, MetadataInformer, Mutex, Step};

/// The part of an inventory that follows one kind in a simulation.
struct OfKind {
    inventory: Arc<MetadataInformer>,
    kind: Arc<Kind>,
    /// What is there, for its last words.
    known: Mutex<HashMap<ObjectKey, String>>,
}

impl WatchSink for OfKind {
    fn take(&self, change: &Change) {
        let revision = change.revision;
        let mut known = self.known.lock();
        let step = match &change.object {
            Some(object) => {
                let json = object.to_string();
                known.insert(change.key.clone(), json.clone());
                Step::Applied { json: json.into(), revision }
            }
            None => match known.remove(&change.key) {
                Some(json) => Step::Deleted { json: json.into(), revision },
                None => Step::Progress { revision },
            },
        };
        self.inventory.take(&self.kind, step);
    }

    fn list(&self, objects: Vec<Value>, revision: u64) {
        let mut known = self.known.lock();
        known.clear();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        for object in &objects {
            let metadata = &object["metadata"];
            let key = ObjectKey::new(text(&metadata["namespace"]), text(&metadata["name"]));
            known.insert(key, object.to_string());
        }
        let items = objects.iter().map(|object| object.to_string().into()).collect();
        self.inventory.take(&self.kind, Step::Listed { items, revision });
    }

    fn advance(&self, revision: u64) {
        self.inventory.take(&self.kind, Step::Progress { revision });
    }

    fn revision(&self) -> u64 {
        self.inventory.revision(&self.kind).unwrap_or_default()
    }
}

impl MetadataInformer {
    /// What fills the inventory in a simulation whose server has these kinds.
    pub(crate) fn feeds(self: &Arc<Self>, kinds: &[Arc<Kind>]) -> Vec<FakeWatch> {
        self.state.write().listed = kinds.iter().map(|kind| (Arc::clone(kind), false)).collect();
        self.set_kinds(kinds.to_vec());
        let feed = |kind: &Arc<Kind>| {
            let of_kind =
                OfKind { inventory: Arc::clone(self), kind: Arc::clone(kind), known: Mutex::default() };
            FakeWatch::filling((kind.group.clone(), kind.resource.clone()), of_kind)
        };
        kinds.iter().map(feed).collect()
    }
}
