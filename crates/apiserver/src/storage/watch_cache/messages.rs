//! The latest messages of a feed, encoded and compressed once for all watchers that send them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::change::ChangeKind;
use crate::storage::stored::Stored;

/// Watchers at different revisions send different messages during one round.
const REMEMBERED: usize = 16;
/// Compression pays only for a message of this size that has been sent this often.
const COMPRESS_FROM_BYTES: usize = 1 << 10;
const COMPRESS_FROM_USES: usize = 16;

/// A batch of events as it is sent.
pub(crate) struct Message {
    /// Objects are compared by address, which a `Weak` keeps from being reused.
    events: Vec<(ChangeKind, Weak<Stored>)>,
    plain: Bytes,
    uses: AtomicUsize,
    compressed: OnceLock<Option<Bytes>>,
}

impl Message {
    pub(crate) fn plain(&self) -> Bytes {
        self.plain.clone()
    }

    /// The bytes for a watcher that accepts compression.
    pub(crate) fn smallest(&self, compress: fn(&[u8]) -> Option<Bytes>) -> Bytes {
        let uses = self.uses.fetch_add(1, Ordering::Relaxed) + 1;
        if uses < COMPRESS_FROM_USES || self.plain.len() < COMPRESS_FROM_BYTES {
            return self.plain();
        }
        let compressed = self
            .compressed
            .get_or_init(|| compress(&self.plain).filter(|bytes| bytes.len() < self.plain.len()));
        compressed.as_ref().unwrap_or(&self.plain).clone()
    }

    fn has<'a>(&self, events: impl ExactSizeIterator<Item = (ChangeKind, &'a Arc<Stored>)>) -> bool {
        self.events.len() == events.len()
            && self.events.iter().zip(events).all(|((own_kind, own_object), (kind, object))| {
                *own_kind == kind && std::ptr::eq(own_object.as_ptr(), Arc::as_ptr(object))
            })
    }

    /// The bytes that it may keep in memory, once it is compressed too.
    fn footprint(&self) -> usize {
        2 * self.plain.len() + self.events.len() * size_of::<Stored>()
    }
}

/// The most recently used messages, first to last.
#[derive(Default)]
pub(super) struct Messages(Mutex<VecDeque<Arc<Message>>>);

impl Messages {
    /// The message with exactly these events. A new one evicts those beyond `limit` bytes.
    pub(super) fn get_or_encode<'a>(
        &self,
        events: impl ExactSizeIterator<Item = (ChangeKind, &'a Arc<Stored>)> + Clone,
        limit: usize,
        encode: impl FnOnce() -> Bytes,
    ) -> Arc<Message> {
        let mut recent = self.0.lock();
        let position = recent.iter().position(|message| message.has(events.clone()));
        if let Some(found) = position.and_then(|position| recent.remove(position)) {
            recent.push_front(Arc::clone(&found));
            return found;
        }
        drop(recent);
        let message = Arc::new(Message {
            events: events.map(|(kind, object)| (kind, Arc::downgrade(object))).collect(),
            plain: encode(),
            uses: AtomicUsize::new(0),
            compressed: OnceLock::new(),
        });
        let mut recent = self.0.lock();
        recent.push_front(Arc::clone(&message));
        recent.truncate(REMEMBERED);
        let mut bytes = 0;
        recent.retain(|kept| {
            bytes += kept.footprint();
            bytes <= limit
        });
        message
    }
}

#[cfg(test)]
mod tests {
    use api::Object;
    use serde_json::json;

    use super::*;
    use crate::storage::stored::encode;
    use ChangeKind::{Added, Deleted};

    fn object() -> Arc<Stored> {
        let object = Object::from_value(json!({"metadata": {"name": "a"}})).unwrap();
        Stored::read(b"k", &encode(&object, &[]), 1).unwrap()
    }

    #[test]
    fn only_the_same_events_share_a_message_and_only_within_the_limit() {
        let (messages, first, second) = (Messages::default(), object(), object());
        let send = |events: &[(ChangeKind, &Arc<Stored>)], limit: usize, text: &'static str| {
            messages.get_or_encode(events.iter().copied(), limit, || Bytes::from(text)).plain()
        };
        assert_eq!(send(&[(Added, &first)], 1 << 20, "a"), "a");
        assert_eq!(send(&[(Deleted, &first)], 1 << 20, "b"), "b");
        assert_eq!(send(&[(Added, &second)], 1 << 20, "c"), "c");
        assert_eq!(send(&[(Added, &first), (Added, &second)], 1 << 20, "d"), "d");
        assert_eq!(send(&[(Added, &first)], 1 << 20, "e"), "a");
        assert_eq!(send(&[(Deleted, &second)], 0, "f"), "f");
        assert!(messages.0.lock().is_empty());
    }

    #[test]
    fn a_message_is_compressed_once_many_have_sent_it() {
        let (object, plain) = (object(), Bytes::from(vec![7; COMPRESS_FROM_BYTES]));
        let message =
            Messages::default().get_or_encode(std::iter::once((Added, &object)), 0, || plain.clone());
        for _ in 1..COMPRESS_FROM_USES {
            assert_eq!(message.smallest(|_| Some(Bytes::from("early"))), plain);
        }
        assert_eq!(message.smallest(|_| Some(Bytes::from("small"))), "small");
        assert_eq!(message.smallest(|_| Some(Bytes::from("again"))), "small");
        assert_eq!(message.plain(), plain);
    }
}
