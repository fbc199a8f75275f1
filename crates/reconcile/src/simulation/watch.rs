//! Watches of the in-memory server.

use std::sync::Arc;

use client::Informer;
use client::informer::Cached;
use serde_json::Value;

use super::world::{Change, World};
use crate::wiring::ResourceName;

/// A simulated watch of one resource.
pub struct FakeWatch {
    pub(super) name: ResourceName,
    pub(super) position: usize,
    pub(super) cache: Box<dyn WatchSink>,
}

/// The cache that a [`FakeWatch`] fills.
pub trait WatchSink {
    /// Takes a change of an object.
    fn take(&self, change: &Change);
    /// Takes the complete state at a revision.
    fn list(&self, objects: Vec<Value>, revision: u64);
    /// Takes that nothing else changed up to a revision.
    fn advance(&self, revision: u64);
    /// Up to which revision it is complete.
    fn revision(&self) -> u64;
}

impl<K: Cached> WatchSink for Arc<Informer<K>> {
    fn take(&self, change: &Change) {
        match &change.object {
            Some(object) => self.insert(read(object)),
            None => self.remove(&change.key),
        }
        Informer::advance(self, change.revision);
    }

    fn list(&self, objects: Vec<Value>, revision: u64) {
        self.replace(objects.iter().map(read).collect(), revision);
    }

    fn advance(&self, revision: u64) {
        Informer::advance(self, revision);
    }

    fn revision(&self) -> u64 {
        Informer::revision(self)
    }
}

fn read<K: Cached>(object: &Value) -> K {
    serde_json::from_value(object.clone()).expect("the world holds objects of their kind")
}

impl FakeWatch {
    /// Fills this cache with the world's objects of its kind.
    #[must_use]
    pub fn of<K: Cached>(cache: &Arc<Informer<K>>) -> Self {
        let name = (K::GROUP.to_owned(), K::URL_PATH_SEGMENT.to_owned());
        Self::filling(name, Arc::clone(cache))
    }

    /// Fills something else with the objects of a resource.
    #[must_use]
    pub fn filling(name: ResourceName, fed: impl WatchSink + 'static) -> Self {
        Self { name, position: 0, cache: Box::new(fed) }
    }

    pub(super) fn relist(&mut self, world: &World) {
        self.cache.list(world.objects(&self.name), world.revision());
        self.position = world.log_length();
    }
}
