//! Locks by name, which serialize work on a shared volume, blob or snapshot.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

/// One lock per key. Clones share the locks.
#[derive(Clone, Debug, Default)]
pub struct KeyedLocks(Arc<parking_lot::Mutex<HashMap<String, Arc<Mutex<()>>>>>);

impl KeyedLocks {
    /// Waits for the lock of a key.
    pub async fn take(&self, key: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(key.to_owned()).or_default())
        };
        lock.lock_owned().await
    }
}
