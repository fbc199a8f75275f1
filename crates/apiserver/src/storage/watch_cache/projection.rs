//! Projections of objects onto the fields that clients ask for, computed once for all of them.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use client::field_set::FieldSet;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::storage::stored::{Entry, Stored};

/// A projected object that nobody asks for is forgotten after two of these periods.
const GENERATION: Duration = Duration::from_secs(50);
/// Several times what the daemons of a node need together.
const FIELD_LISTS_PER_USER: usize = 32;

/// The bytes that all projections together may cache. Beyond it they compute each object anew.
#[derive(Default)]
pub(super) struct Budget {
    limit: usize,
    used: AtomicUsize,
}

impl Budget {
    pub(super) const fn new(limit: usize) -> Self {
        Self { limit, used: AtomicUsize::new(0) }
    }

    fn reserve(&self, bytes: usize) -> bool {
        let fits = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.limit;
        if !fits {
            self.release(bytes);
        }
        fits
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// One set of fields of one resource. It lives as long as a list or watch uses it.
pub(crate) struct Projection {
    fields: FieldSet,
    budget: Arc<Budget>,
    recent: Mutex<Generations>,
}

/// An object's revision, and its namespace and name.
type Version = (u64, String);

struct Generations {
    current: HashMap<Version, Arc<Stored>>,
    previous: HashMap<Version, Arc<Stored>>,
    since: Instant,
}

impl Projection {
    pub(super) fn new(fields: FieldSet, budget: Arc<Budget>) -> Self {
        let recent = Generations { current: HashMap::new(), previous: HashMap::new(), since: Instant::now() };
        Self { fields, budget, recent: Mutex::new(recent) }
    }

    /// A projection that caches nothing, for objects that may not come from the watch cache.
    pub(crate) fn uncached(fields: FieldSet) -> Self {
        Self::new(fields, Arc::default())
    }

    /// The projection of an object as it was written at its revision.
    pub(crate) fn get(&self, entry: &Entry) -> Arc<Stored> {
        let version =
            (entry.revision(), entry.with_header(|object| [object.namespace(), object.name()].join("/")));
        let mut recent = self.recent.lock();
        if let Some(found) = recent.current.get(&version) {
            return Arc::clone(found);
        }
        if let Some(found) = recent.previous.remove(&version) {
            recent.current.insert(version, Arc::clone(&found));
            return found;
        }
        drop(recent);
        let projected = self.compute(&entry.object());
        if self.budget.reserve(projected.footprint()) {
            let raced = self.recent.lock().current.insert(version, Arc::clone(&projected));
            self.budget.release(raced.map_or(0, |object| object.footprint()));
        }
        projected
    }

    /// The projection of any object. JSON that cannot be read is left whole, as other readers get it.
    pub(super) fn compute(&self, object: &Arc<Stored>) -> Arc<Stored> {
        match self.fields.project(&object.json) {
            Ok(json) => object.with_json(json),
            Err(_) => Arc::clone(object),
        }
    }

    /// Forgets the objects that were not asked for lately.
    pub(super) fn age(&self) {
        let mut recent = self.recent.lock();
        if recent.since.elapsed() >= GENERATION {
            recent.since = Instant::now();
            let current = std::mem::take(&mut recent.current);
            let forgotten = std::mem::replace(&mut recent.previous, current);
            drop(recent);
            self.budget.release(forgotten.values().map(|object| object.footprint()).sum());
        }
    }
}

impl Drop for Projection {
    fn drop(&mut self) {
        let recent = self.recent.get_mut();
        let all = recent.current.values().chain(recent.previous.values());
        self.budget.release(all.map(|object| object.footprint()).sum());
    }
}

/// The distinct field lists of each user's watches. Each costs a projection of every change.
pub(super) struct FieldLists(Shared<String, Shared<FieldSet, ()>>);

/// Counts a field list against its user's limit until it is dropped.
pub(crate) struct FieldListLease {
    _user: Arc<Shared<FieldSet, ()>>,
    _list: Arc<()>,
}

impl FieldLists {
    pub(super) fn new() -> Self {
        Self(Shared::new())
    }

    /// `None` if the list would be one too many.
    pub(super) fn lease(&self, user: &str, fields: &FieldSet) -> Option<FieldListLease> {
        let lists = self.0.get_or_create(user.to_owned(), Shared::new);
        // One hold of the lock, so that no concurrent request finds a list that is about to be refused.
        let mut held = lists.0.lock();
        let list = match held.get(fields).and_then(Weak::upgrade) {
            Some(list) => list,
            None => {
                held.retain(|_, list| list.strong_count() > 0);
                let list = (held.len() < FIELD_LISTS_PER_USER).then(|| Arc::new(()))?;
                held.insert(fields.clone(), Arc::downgrade(&list));
                list
            }
        };
        drop(held);
        Some(FieldListLease { _user: lists, _list: list })
    }
}

/// Values that are shared by key for as long as anyone uses them.
pub(super) struct Shared<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K: Eq + Hash, V> Shared<K, V> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(super) fn get_or_create(&self, key: K, create: impl FnOnce() -> V) -> Arc<V> {
        let mut all = self.0.lock();
        if let Some(found) = all.get(&key).and_then(Weak::upgrade) {
            return found;
        }
        // Sweeping only when the table is full, and then leaving room, takes constant time on average.
        if all.len() == all.capacity() {
            all.retain(|_, value| value.strong_count() > 0);
            let live = all.len();
            all.reserve(live);
        }
        let created = Arc::new(create());
        all.insert(key, Arc::downgrade(&created));
        created
    }

    /// Shares the present values no further, and returns those that are in use.
    pub(super) fn take_all(&self) -> Vec<Arc<V>> {
        let all = std::mem::take(&mut *self.0.lock());
        all.values().filter_map(Weak::upgrade).collect()
    }

    /// The values that are in use.
    pub(super) fn live(&self) -> Vec<Arc<V>> {
        let mut all = self.0.lock();
        all.retain(|_, value| value.strong_count() > 0);
        all.values().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_a_limited_number_of_distinct_field_lists() {
        let lists = FieldLists::new();
        let lease =
            |user: &str, number: usize| lists.lease(user, &FieldSet::parse(&format!("f{number}")).unwrap());
        let mut held: Vec<_> = (0..FIELD_LISTS_PER_USER).map(|number| lease("a", number).unwrap()).collect();
        assert!(lease("a", 100).is_none());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| assert!((0..5000).all(|_| lease("a", 100).is_none()), "concurrent requests"));
            }
        });
        assert!(lease("a", 0).is_some() && lease("b", 100).is_some());
        held.pop();
        assert!(lease("a", 100).is_some());
    }
}
