//! The objects that a list, or a watch's initial events, has yet to send.
//!
//! They are shared with the cache at first. As the cache replaces them, a slow reader keeps the old
//! versions alive, so [`Cursors`] expires the readers that may hold the most.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use api::Status;
use parking_lot::Mutex;

use crate::storage::stored::Entry;

/// Smaller lists never expire.
const SMALL_LIST: usize = 256 << 10;
/// New cursors are checked against the budget whenever they have added this many bytes.
const CHECK_EVERY: usize = 4 << 20;

/// Objects in the order in which they are sent.
pub(crate) struct Cursor {
    held: Arc<Held>,
    remaining: usize,
}

struct Held {
    /// `None` once it has expired.
    entries: Mutex<Option<std::vec::IntoIter<Entry>>>,
    /// Bytes that were never shared: the vector, and objects that were converted or read from history.
    owned: usize,
    /// Bytes of the other objects.
    shared: usize,
    /// [`Cursors::replaced`] when it was opened.
    replaced_before: usize,
}

impl Cursor {
    pub(crate) const fn remaining(&self) -> usize {
        self.remaining
    }

    pub(crate) fn take_next(&mut self) -> Result<Option<Entry>, Status> {
        let entry = self.held.entries.lock().as_mut().ok_or_else(expired)?.next();
        self.remaining = self.remaining.saturating_sub(1);
        Ok(entry)
    }

    /// One of the remaining objects.
    pub(crate) fn peek(&self, index: usize) -> Result<Option<Entry>, Status> {
        Ok(self.held.entries.lock().as_ref().ok_or_else(expired)?.as_slice().get(index).cloned())
    }
}

fn expired() -> Status {
    Status::expired("the objects were not read in time; list them again")
}

/// The open cursors of a watch cache.
pub(super) struct Cursors {
    budget: usize,
    /// Bytes of all objects that the cache has replaced or deleted.
    replaced: AtomicUsize,
    unchecked: AtomicUsize,
    /// Oldest first.
    open: Mutex<Vec<Weak<Held>>>,
}

impl Cursors {
    pub(super) fn new(budget: usize) -> Self {
        let (replaced, unchecked, open) = Default::default();
        Self { budget, replaced, unchecked, open }
    }

    pub(super) fn open(&self, entries: Vec<Entry>) -> Cursor {
        let (mut owned, mut shared) = (entries.capacity() * size_of::<Entry>(), 0);
        for entry in &entries {
            match entry {
                Entry::Plain(object) if Arc::strong_count(object) == 1 => owned += entry.size(),
                _ => shared += entry.size(),
            }
        }
        let (remaining, replaced_before) = (entries.len(), self.replaced.load(Ordering::Relaxed));
        let held =
            Arc::new(Held { entries: Mutex::new(Some(entries.into_iter())), owned, shared, replaced_before });
        if owned + shared > SMALL_LIST {
            self.open.lock().push(Arc::downgrade(&held));
            // The minimum also bounds the references to closed cursors.
            if self.unchecked.fetch_add(owned.max(4096), Ordering::Relaxed) + owned >= CHECK_EVERY {
                self.enforce();
            }
        }
        Cursor { held, remaining }
    }

    pub(super) fn count_replaced(&self, bytes: usize) {
        self.replaced.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Expires the largest cursor until the others fit in the budget, so one list may be of any size.
    pub(super) fn enforce(&self) {
        self.unchecked.store(0, Ordering::Relaxed);
        let mut open = self.open.lock();
        open.retain(|held| held.upgrade().is_some_and(|held| held.entries.lock().is_some()));
        let mut cursors: Vec<Arc<Held>> = open.iter().filter_map(Weak::upgrade).collect();
        drop(open);
        let now = self.replaced.load(Ordering::Relaxed);
        let replaced_since = |held: &Held| now.saturating_sub(held.replaced_before);
        let outdated = |held: &Held| held.shared.min(replaced_since(held));
        cursors.sort_by_key(|held| held.owned + outdated(held));
        // Cursors share their outdated objects, so together they hold no more than was replaced.
        let (mut owned, mut sum, mut replaced) = (0, 0, 0);
        for held in &cursors {
            if owned + usize::min(sum, replaced) > self.budget {
                *held.entries.lock() = None;
            }
            owned += held.owned;
            sum += outdated(held);
            replaced = usize::max(replaced, replaced_since(held));
        }
    }
}

#[cfg(test)]
mod tests {
    use api::Object;
    use serde_json::json;

    use super::*;
    use crate::storage::stored::{Stored, encode};

    const MIB: usize = 1 << 20;

    fn objects(mebibytes: usize) -> Vec<Entry> {
        let object = Object::from_value(json!({"metadata": {"name": "a"}, "data": "x".repeat(MIB)})).unwrap();
        let value = encode(&object, &[]);
        (0..mebibytes).map(|_| Entry::Plain(Stored::read(b"k", &value, 1).unwrap())).collect()
    }

    fn count_expired(cursors: &[Cursor]) -> usize {
        cursors.iter().filter(|cursor| cursor.peek(0).is_err()).count()
    }

    #[test]
    fn readers_of_current_objects_never_expire() {
        let (cursors, cached) = (Cursors::new(2 * MIB), objects(8));
        let open: Vec<Cursor> = (0..100).map(|_| cursors.open(cached.clone())).collect();
        cursors.count_replaced(MIB);
        cursors.enforce();
        assert_eq!(count_expired(&open), 0);
    }

    #[test]
    fn readers_of_replaced_objects_expire_from_the_largest_down() {
        let (cursors, small) = (Cursors::new(4 * MIB), objects(1));
        let mut bystander = cursors.open(small.clone());
        let mut open = Vec::new();
        for _ in 0..4 {
            let cached = objects(2);
            open.push(cursors.open(cached.clone()));
            cursors.count_replaced(3 * MIB);
        }
        cursors.enforce();
        assert_eq!(count_expired(&open), 2);
        assert_eq!(open[3].take_next().unwrap_err().code, 410);
        assert!(bystander.take_next().unwrap().is_some());
    }

    #[test]
    fn objects_from_history_count_at_once() {
        let cursors = Cursors::new(4 * MIB);
        let first = [cursors.open(objects(5))];
        assert_eq!(count_expired(&first), 0, "one list may exceed the budget");
        let more = [cursors.open(objects(5)), cursors.open(objects(5))];
        assert_eq!(count_expired(&first) + count_expired(&more), 2);
    }
}
