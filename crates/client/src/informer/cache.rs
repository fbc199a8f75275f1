//! The part of an informer that does not depend on its kind, and so is compiled once.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::ObjectKey;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch as latest};

use super::blocking::{lock_after_pass, long_pass};
use super::slot::{Base, Decode, Encode, Identity, Object, Slot, key_of, version_of};
use crate::checkpoint::REPLAYED_REVISION;
use crate::decode::without_managed_fields;
use crate::field_set::FieldSet;
use crate::reflector::{Projection, Sink, Step};
use crate::subscription::Subscription;
use crate::verbs::Client;

/// An object that is unused for a whole interval is compressed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(20);
/// Lookups that decompress this many objects bring the next sweep forward. A node failure has the
/// controllers read nearly every Pod once.
pub(super) const SWEEP_AFTER_EXPANSIONS: usize = 5000;
/// While a busy runtime delays that sweep, further objects are decoded for one reader only.
pub(super) const MAX_EXPANSIONS: usize = 2 * SWEEP_AFTER_EXPANSIONS;
/// Smaller caches are not worth compressing.
const COMPRESS_ABOVE: usize = 1000;

/// Receives an object's key, and its old and new state.
pub(super) type Subscriber =
    Box<dyn Fn(&ObjectKey, Option<&Arc<dyn Object>>, Option<&Arc<dyn Object>>) + Send + Sync>;
pub(super) type Terms = Box<dyn Fn(&dyn Object) -> Vec<String> + Send + Sync>;
/// The informer that holds a cache. The cache's tasks end when it is dropped.
pub(super) type Owner = Weak<dyn HasCache>;

pub(super) trait HasCache: Send + Sync {
    fn cache(&self) -> &Cache;
}

pub(super) struct Cache {
    kind: &'static str,
    decode: Decode,
    pub(super) state: RwLock<State>,
    subscribers: Mutex<Vec<Subscriber>>,
    /// New subscribers, between [`Self::begin_batch`] and [`Self::end_batch`].
    batch: Mutex<Option<Vec<Subscriber>>>,
    /// The fields that are decoded; `None`: all.
    pub(super) fields: Option<FieldSet>,
    /// Transform that strips unused fields before an object is cached.
    pub(super) lighten: Option<Box<dyn Fn(&mut dyn Object) + Send + Sync>>,
    pub(super) encode: Option<Encode>,
    /// The revision up to which the cache is complete; 0 before the first list.
    revision: latest::Sender<u64>,
}

pub(super) struct State {
    pub(super) objects: HashMap<Arc<ObjectKey>, Slot>,
    base: Base,
    indexes: Vec<Index>,
    expansions: Arc<Expansions>,
}

struct Index {
    name: &'static str,
    terms: Terms,
    keys: HashMap<String, BTreeSet<Arc<ObjectKey>>>,
}

/// Counts the lookups of compressed objects since the last sweep.
#[derive(Default)]
struct Expansions {
    count: AtomicUsize,
    too_many: Notify,
}

/// An item of a list.
pub(super) struct Listed {
    key: ObjectKey,
    /// `None` if the cache has this version already.
    pub(super) changed: Option<Arc<dyn Object>>,
}

/// Starts the tasks that fill and compress a cache.
pub(super) fn follow(owner: &Arc<dyn HasCache>, client: Client, subscription: Subscription) {
    if owner.cache().encode.is_some() {
        crate::tasks::spawn_task(sweep_periodically(Arc::downgrade(owner)));
    }
    let feed = Feed(Arc::downgrade(owner));
    // A quiet watch, or a list that is refused, would otherwise outlive its informer.
    let mut revision = owner.cache().revision.subscribe();
    let dropped = async move { while revision.changed().await.is_ok() {} };
    crate::tasks::spawn_task(async move {
        tokio::select! {
            () = subscription.reflect(&client, feed) => {}
            () = dropped => {}
        }
    });
}

impl Cache {
    pub(super) fn new(kind: &'static str, decode: Decode) -> Self {
        Self {
            kind,
            decode,
            state: RwLock::new(State {
                objects: HashMap::new(),
                base: Base::new(decode),
                indexes: Vec::new(),
                expansions: Arc::default(),
            }),
            subscribers: Mutex::new(Vec::new()),
            batch: Mutex::new(None),
            fields: None,
            lighten: None,
            encode: None,
            revision: latest::Sender::new(0),
        }
    }

    /// The cache must still be empty.
    pub(super) fn add_index(&mut self, name: &'static str, terms: Terms) {
        self.state.get_mut().indexes.push(Index { name, terms, keys: HashMap::new() });
    }

    pub(super) fn get(&self, key: &ObjectKey) -> Option<Arc<dyn Object>> {
        self.state.read().get(key)
    }

    pub(super) fn list(&self, namespace: Option<&str>) -> Vec<Arc<dyn Object>> {
        let state = self.state.read();
        let selected =
            state.objects.iter().filter(|(key, _)| namespace.is_none_or(|one| key.namespace == one));
        selected.map(|(_, slot)| slot.get(&state.base)).collect()
    }

    pub(super) fn indexed(&self, index: &str, term: &str) -> Vec<Arc<dyn Object>> {
        let state = self.state.read();
        let Some(index) = state.indexes.iter().find(|entry| entry.name == index) else { return Vec::new() };
        let keys = index.keys.get(term).into_iter().flatten();
        keys.filter_map(|key| state.get(key)).collect()
    }

    pub(super) fn count_indexed(&self, index: &str, term: &str) -> Option<usize> {
        let state = self.state.read();
        Some(state.indexes.iter().find(|entry| entry.name == index)?.keys.get(term).map_or(0, BTreeSet::len))
    }

    pub(super) fn len(&self) -> usize {
        self.state.read().objects.len()
    }

    pub(super) fn subscribe(&self, subscriber: Subscriber) {
        if let Some(batch) = &mut *self.batch.lock() {
            return batch.push(subscriber);
        }
        self.add_subscribers(vec![subscriber]);
    }

    pub(super) fn begin_batch(&self) {
        self.batch.lock().get_or_insert_default();
    }

    pub(super) fn end_batch(&self) {
        let batch = self.batch.lock().take();
        self.add_subscribers(batch.unwrap_or_default());
    }

    fn add_subscribers(&self, new: Vec<Subscriber>) {
        // Holding the subscribers' lock keeps changes from slipping in between.
        let mut subscribers = lock_after_pass(&self.subscribers);
        let present: Vec<Arc<ObjectKey>> = self.state.read().objects.keys().cloned().collect();
        long_pass(present.len(), || {
            for key in &present {
                let object = self.state.read().peek(key);
                new.iter().for_each(|subscriber| subscriber(key, None, object.as_ref()));
            }
        });
        subscribers.extend(new);
    }

    pub(super) fn unsubscribe_all(&self) {
        self.subscribers.lock().clear();
    }

    pub(super) fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    pub(super) async fn reached(&self, revision: u64) {
        let mut follower = self.revision.subscribe();
        // An error means that the cache is gone, and this borrow says it is not.
        if follower.wait_for(|now| *now >= revision).await.is_err() {
            std::future::pending().await
        }
    }

    pub(super) fn advance(&self, revision: u64) {
        self.revision.send_if_modified(|now| {
            let newer = revision > *now;
            *now = revision.max(*now);
            newer
        });
    }

    pub(super) fn replace(&self, objects: Vec<Box<dyn Object>>, revision: u64) {
        self.replace_with(objects.into_iter().map(|object| self.listed(object)).collect(), revision);
    }

    fn listed(&self, object: Box<dyn Object>) -> Listed {
        let key = key_of(&*object);
        let is_cached = !self.may_lack_fields()
            && self.state.read().objects.get(&key).is_some_and(|slot| slot.has_version(version_of(&*object)));
        Listed { key, changed: (!is_cached).then(|| self.lightened(object)) }
    }

    /// Objects from a checkpoint have only the fields that the release which wrote it asked for.
    fn may_lack_fields(&self) -> bool {
        self.fields.is_some() && self.revision() == REPLAYED_REVISION
    }

    fn lightened(&self, mut object: Box<dyn Object>) -> Arc<dyn Object> {
        if let Some(lighten) = &self.lighten {
            lighten(&mut *object);
        }
        object.into()
    }

    /// The item for JSON whose version is cached, which spares a relist most of its decoding.
    fn unchanged(&self, json: &[u8]) -> Option<Listed> {
        if self.len() == 0 || self.may_lack_fields() {
            return None;
        }
        let Identity { metadata } = serde_json::from_slice(json).ok()?;
        let key = ObjectKey::new(metadata.namespace.unwrap_or_default(), metadata.name?);
        let version = (metadata.uid, metadata.resource_version);
        self.state.read().objects.get(&key)?.has_version(version).then_some(Listed { key, changed: None })
    }

    fn replace_with(&self, items: Vec<Listed>, revision: u64) {
        let keep: HashSet<&ObjectKey> = items.iter().map(|item| &item.key).collect();
        let gone: Vec<_> =
            self.state.read().objects.keys().filter(|key| !keep.contains(&***key)).cloned().collect();
        for key in gone {
            self.remove(&key);
        }
        for item in items.into_iter().filter(|item| item.changed.is_some()) {
            self.change(&item.key, item.changed);
        }
        self.advance(revision);
    }

    /// Compresses the objects that were not used since the last sweep.
    pub(super) async fn sweep(&self) {
        let Some(encode) = self.encode else { return };
        let cold: Vec<Arc<ObjectKey>> = {
            let state = self.state.read();
            state
                .objects
                .iter()
                .filter(|(_, slot)| slot.has_cooled())
                .map(|(key, _)| Arc::clone(key))
                .collect()
        };
        for keys in cold.chunks(256) {
            tokio::task::yield_now().await;
            let State { objects, base, .. } = &mut *self.state.write();
            for key in keys {
                objects.get_mut(key).into_iter().for_each(|slot| slot.compress(encode, base));
            }
        }
    }

    pub(super) fn insert(&self, object: Box<dyn Object>) {
        let object = self.lightened(object);
        self.change(&key_of(&*object), Some(object));
    }

    pub(super) fn remove(&self, key: &ObjectKey) {
        self.change(key, None);
    }

    fn change(&self, key: &ObjectKey, new: Option<Arc<dyn Object>>) {
        let subscribers = lock_after_pass(&self.subscribers);
        let old = {
            let mut state = self.state.write();
            let (key, old) = match state.objects.remove_entry(key) {
                Some((shared, slot)) => (shared, Some(slot.peek(&state.base))),
                None => (Arc::new(key.clone()), None),
            };
            for index in &mut state.indexes {
                index.update(&key, old.as_deref(), new.as_deref());
            }
            if let Some(object) = &new {
                state.objects.insert(key, Slot::new(Arc::clone(object)));
            }
            old
        };
        if old.is_none() && new.is_none() {
            return;
        }
        for subscriber in subscribers.iter() {
            subscriber(key, old.as_ref(), new.as_ref());
        }
    }

    fn read(&self, json: &[u8]) -> Option<Box<dyn Object>> {
        let decoded = match self.fields.as_ref().and_then(|fields| fields.project(json).ok()) {
            Some(projected) => (self.decode)(&projected),
            None => (self.decode)(&without_managed_fields(json)),
        };
        decoded
            .inspect_err(|error| tracing::error!(kind = self.kind, %error, "cannot decode a watched object"))
            .ok()
    }
}

impl State {
    fn get(&self, key: &ObjectKey) -> Option<Arc<dyn Object>> {
        let (slot, Expansions { count, too_many }) = (self.objects.get(key)?, &*self.expansions);
        if !slot.is_decoded() {
            match count.fetch_add(1, Ordering::Relaxed) {
                SWEEP_AFTER_EXPANSIONS => too_many.notify_one(),
                MAX_EXPANSIONS.. => return Some(slot.peek(&self.base)),
                _ => {}
            }
        }
        Some(slot.get(&self.base))
    }

    /// [`Self::get`] that leaves a compressed object compressed.
    fn peek(&self, key: &ObjectKey) -> Option<Arc<dyn Object>> {
        Some(self.objects.get(key)?.peek(&self.base))
    }
}

impl Index {
    fn update(&mut self, key: &Arc<ObjectKey>, old: Option<&dyn Object>, new: Option<&dyn Object>) {
        let (old, new) = (old.map(&self.terms), new.map(&self.terms));
        if old == new {
            return;
        }
        for term in old.into_iter().flatten() {
            if let Some(keys) = self.keys.get_mut(&term) {
                keys.remove(key);
                if keys.is_empty() {
                    self.keys.remove(&term);
                }
            }
        }
        for term in new.into_iter().flatten() {
            self.keys.entry(term).or_default().insert(key.clone());
        }
    }
}

pub(super) async fn sweep_periodically(owner: Owner) {
    let expansions = owner.upgrade().map(|owner| Arc::clone(&owner.cache().state.read().expansions));
    let Expansions { count, too_many } = &*expansions.unwrap_or_default();
    loop {
        let _ = tokio::time::timeout(SWEEP_INTERVAL, too_many.notified()).await;
        count.store(0, Ordering::Relaxed);
        let Some(owner) = owner.upgrade() else { return };
        if owner.cache().len() > COMPRESS_ABOVE {
            owner.cache().sweep().await;
        }
    }
}

/// Fills a cache until its informer is dropped.
pub(super) struct Feed(pub(super) Owner);

impl Sink for Feed {
    type Item = Listed;
    const PROJECTION: Projection = Projection::WithoutManagedFields;

    fn decode(&self, json: Bytes) -> Option<Listed> {
        let owner = self.0.upgrade()?;
        let cache = owner.cache();
        cache.unchanged(&json).or_else(|| Some(cache.listed(cache.read(&json)?)))
    }

    fn replace(&mut self, items: Vec<Listed>, revision: u64) -> bool {
        let Some(owner) = self.0.upgrade() else { return false };
        let cache = owner.cache();
        long_pass(items.len(), || cache.replace_with(items, revision));
        // A store that was restored from a backup may be behind the cache.
        if (1..cache.revision()).contains(&revision) {
            cache.revision.send_replace(revision);
        }
        true
    }

    fn apply(&mut self, step: Step) -> bool {
        let Some(owner) = self.0.upgrade() else { return false };
        let cache = owner.cache();
        match step {
            Step::Listed { items, revision } => {
                cache.replace(items.iter().filter_map(|json| cache.read(json)).collect(), revision);
            }
            Step::Applied { json, revision } => {
                if let Some(object) = cache.read(&json) {
                    cache.insert(object);
                }
                cache.advance(revision);
            }
            Step::Deleted { json, revision } => {
                if let Some(object) = cache.read(&json) {
                    cache.remove(&key_of(&*object));
                }
                cache.advance(revision);
            }
            Step::Progress { revision } => cache.advance(revision),
        }
        true
    }
}
