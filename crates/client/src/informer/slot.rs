//! A cached object: decoded, or compressed while nothing reads it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use api::delta::Delta;
use serde::de::DeserializeOwned;

/// Holds at least one of the two forms.
pub(super) struct Slot<K> {
    decoded: OnceLock<Arc<K>>,
    compressed: Option<Delta>,
    /// Whether it was written or read since the last sweep.
    was_used: AtomicBool,
}

/// Encodes an object as JSON that decodes to an equal one, if there is such JSON.
pub(super) type Encode<K> = fn(&K) -> Option<Vec<u8>>;

impl<K: DeserializeOwned> Slot<K> {
    pub(super) fn new(object: Arc<K>) -> Self {
        Self { decoded: object.into(), compressed: None, was_used: AtomicBool::new(true) }
    }

    /// The object, which stays decoded for the next reader.
    pub(super) fn get(&self, base: &[u8]) -> Arc<K> {
        self.was_used.store(true, Ordering::Relaxed);
        Arc::clone(self.decoded.get_or_init(|| self.expand(base)))
    }

    /// The object, for a reader that does not come back.
    pub(super) fn peek(&self, base: &[u8]) -> Arc<K> {
        self.decoded.get().cloned().unwrap_or_else(|| self.expand(base))
    }

    pub(super) fn is_decoded(&self) -> bool {
        self.decoded.get().is_some()
    }

    /// Whether it is decoded and was not used since the last call.
    pub(super) fn has_cooled(&self) -> bool {
        self.is_decoded() && !self.was_used.swap(false, Ordering::Relaxed)
    }

    /// Drops the decoded form. An informer's first compressed object becomes the base of all.
    pub(super) fn compress(&mut self, encode: Encode<K>, base: &mut Vec<u8>) {
        if self.compressed.is_none() {
            let Some(json) = self.decoded.get().and_then(|object| encode(object)) else { return };
            if base.is_empty() {
                base.clone_from(&json);
            }
            self.compressed = Some(Delta::new(&json, base));
        }
        self.decoded.take();
    }

    fn expand(&self, base: &[u8]) -> Arc<K> {
        let json = self.compressed.as_ref().expect("a slot holds one of its forms").expand(base);
        Arc::new(serde_json::from_slice(&json).expect("this JSON was decoded before it was compressed"))
    }
}
