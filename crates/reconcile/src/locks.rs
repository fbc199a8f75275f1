//! Locks on resources that several keys share, such as a volume.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::ObjectKey;
use parking_lot::Mutex;

use crate::wiring::Waker;

/// The held locks of a process, each with the keys that wait for it.
#[derive(Clone, Default)]
pub(crate) struct Locks(Arc<Mutex<HashMap<String, Vec<(Waker, ObjectKey)>>>>);

/// The locks of one reconciliation. Dropping it releases them and requeues the waiting keys.
pub(crate) struct LockGuard {
    locks: Locks,
    held: BTreeSet<String>,
}

impl Locks {
    pub(crate) fn guard(&self) -> LockGuard {
        LockGuard { locks: self.clone(), held: BTreeSet::new() }
    }
}

impl LockGuard {
    pub(crate) fn holds(&self, names: &BTreeSet<String>) -> bool {
        names.is_subset(&self.held)
    }

    /// Takes all of the locks or none. Nobody blocks on a lock, so there is no deadlock: `key` is
    /// requeued when the lock in its way is released.
    pub(crate) fn try_acquire(&mut self, names: &BTreeSet<String>, waker: Waker, key: &ObjectKey) -> bool {
        let mut table = self.locks.0.lock();
        let missing: Vec<String> = names.difference(&self.held).cloned().collect();
        if let Some(taken) = missing.iter().find(|name| table.contains_key(*name)) {
            table.entry(taken.clone()).or_default().push((waker, key.clone()));
            return false;
        }
        table.extend(missing.iter().map(|name| (name.clone(), Vec::new())));
        self.held.extend(missing);
        true
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        for name in &self.held {
            let waiting = self.locks.0.lock().remove(name);
            waiting.into_iter().flatten().for_each(|(waker, key)| waker.wake(key));
        }
    }
}
