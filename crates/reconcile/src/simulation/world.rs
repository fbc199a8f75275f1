//! The in-memory server's state: objects, revisions and their history.

use std::collections::{BTreeMap, BTreeSet};

use api::{Object, ObjectKey};
use client::Target;
use client::informer::Cached;
use jiff::Timestamp;
use serde_json::Value;

use crate::action::EventRecord;
use crate::wiring::ResourceName;

pub(super) type ObjectId = (ResourceName, ObjectKey);

/// A change of one object.
#[derive(Clone, Debug)]
pub struct Change {
    /// The resource.
    pub resource: ResourceName,
    /// The object.
    pub key: ObjectKey,
    /// As it is; `None`: gone.
    pub object: Option<Value>,
    /// The revision of the change.
    pub revision: u64,
}

/// The server's state and its whole history.
#[derive(Clone, Debug, Default)]
pub struct World {
    /// The time.
    pub now: Timestamp,
    /// Every event that loops made.
    pub events: Vec<EventRecord>,
    /// Answers questions; without it they are their own answers.
    pub clerk: Option<fn(&Target, Value) -> Value>,
    /// The API discovery document.
    pub discovery: Value,
    /// Groups and versions that are answered with a 404 that names no object.
    pub unserved: BTreeSet<(String, String)>,
    pub(super) objects: BTreeMap<ObjectId, Object>,
    log: Vec<Change>,
    /// The positions in `log` of each resource's changes.
    positions: BTreeMap<ResourceName, Vec<usize>>,
    revision: u64,
    /// Makes UIDs and generated names.
    pub(super) serial: u64,
}

fn name_of<K: Cached>() -> ResourceName {
    (K::GROUP.to_owned(), K::URL_PATH_SEGMENT.to_owned())
}

impl World {
    /// An empty world at a time.
    #[must_use]
    pub fn at(now: Timestamp) -> Self {
        // Caches take revision 0 for "never listed".
        Self { now, revision: 1, discovery: serde_json::json!({}), ..Self::default() }
    }

    /// The newest revision.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) const fn log_length(&self) -> usize {
        self.log.len()
    }

    /// Every change so far.
    #[must_use]
    pub fn history(&self) -> &[Change] {
        &self.log
    }

    pub(crate) fn after(&self, resource: &ResourceName, position: usize) -> Option<(usize, &Change)> {
        let positions = self.positions.get(resource)?;
        let next = *positions.get(positions.partition_point(|earlier| *earlier < position))?;
        Some((next, &self.log[next]))
    }

    pub(crate) fn objects(&self, (group, resource): &ResourceName) -> Vec<Value> {
        self.of_resource(group, resource).map(|object| object.clone().into_value()).collect()
    }

    /// The objects of a resource, by key.
    pub fn of_resource(&self, group: &str, resource: &str) -> impl Iterator<Item = &Object> + use<'_> {
        let name = (group.to_owned(), resource.to_owned());
        let objects = self.objects.range((name.clone(), ObjectKey::new("", ""))..);
        objects.take_while(move |((other, _), _)| *other == name).map(|(_, object)| object)
    }

    /// Whether an object that does not exist once did.
    pub(super) fn was_deleted(&self, (resource, key): &ObjectId) -> bool {
        self.positions.get(resource).into_iter().flatten().any(|position| self.log[*position].key == *key)
    }

    /// Every object, by resource and key.
    pub fn everything(&self) -> impl Iterator<Item = (&ResourceName, &ObjectKey, &Object)> {
        self.objects.iter().map(|((name, key), object)| (name, key, object))
    }

    /// The changes that made new objects, in their order.
    #[must_use]
    pub fn births(&self) -> Vec<&Change> {
        let mut alive = BTreeSet::new();
        let mut births = Vec::new();
        for change in &self.log {
            let place = (&change.resource, &change.key);
            if change.object.is_none() {
                alive.remove(&place);
            } else if alive.insert(place) {
                births.push(change);
            }
        }
        births
    }

    /// All objects of a kind.
    #[must_use]
    pub fn list<K: Cached>(&self) -> Vec<K> {
        let objects = self.objects(&name_of::<K>()).into_iter();
        objects
            .map(|object| serde_json::from_value(object).expect("the world holds objects of their kind"))
            .collect()
    }

    /// Changes an object in place, as a kubelet or user would.
    pub fn edit<K: Cached>(&mut self, key: &ObjectKey, change: impl FnOnce(&mut Object)) {
        let place = (name_of::<K>(), key.clone());
        let Some(mut object) = self.objects.get(&place).cloned() else { return };
        let spec = object.get("spec").cloned();
        change(&mut object);
        self.store(place, object, spec.as_ref());
    }

    /// Takes an object away, as a kubelet or the garbage collector would.
    pub fn take<K: Cached>(&mut self, key: &ObjectKey) {
        self.forget(&(name_of::<K>(), key.clone()));
    }

    fn forget(&mut self, id: &ObjectId) {
        if self.objects.remove(id).is_some() {
            self.revision += 1;
            self.append(id.clone(), None);
        }
    }

    pub(super) fn store(&mut self, id: ObjectId, mut object: Object, old_spec: Option<&Value>) {
        if object.get("spec") != old_spec {
            let generation = object.generation() + 1;
            object.set_at(&["metadata", "generation"], generation);
        }
        if object.is_terminating() && !is_held(&id.0, &object) {
            return self.forget(&id);
        }
        self.revision += 1;
        object.set_at(&["metadata", "resourceVersion"], self.revision.to_string());
        self.append(id.clone(), Some(object.clone().into_value()));
        self.objects.insert(id, object);
    }

    fn append(&mut self, (resource, key): ObjectId, object: Option<Value>) {
        self.positions.entry(resource.clone()).or_default().push(self.log.len());
        self.log.push(Change { resource, key, object, revision: self.revision });
    }
}

/// Whether a terminating object still waits for a finalizer or for its kubelet.
fn is_held((_, resource): &ResourceName, object: &Object) -> bool {
    let own = object.at(&["spec", "finalizers"]).and_then(Value::as_array);
    object.finalizers().next().is_some()
        || resource == "namespaces" && own.is_some_and(|own| !own.is_empty())
        || resource == "pods" && object.integer(&["metadata", "deletionGracePeriodSeconds"]) != Some(0)
}
