//! Informers: indexed local caches of one kind, kept current by list and watch.

mod blocking;
mod slot;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::openapi::{Metadata, Resource};
use api::{ObjectKey, metav1};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch as latest};

pub use self::blocking::{lock_after_pass, long_pass};
use self::slot::{Encode, Identity, Slot, version_of};
use crate::decode::decode;
use crate::reflector::{Projection, Sink, Step, Watched, reflect};
use crate::verbs::{Client, target};

/// An object that is unused for a whole interval is compressed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(20);
/// Lookups that decompress this many objects bring the next sweep forward. A node failure has the
/// controllers read nearly every Pod once.
const SWEEP_AFTER_EXPANSIONS: usize = 5000;
/// While a busy runtime delays that sweep, further objects are decoded for one reader only.
const MAX_EXPANSIONS: usize = 2 * SWEEP_AFTER_EXPANSIONS;
/// Smaller caches are not worth compressing.
const COMPRESS_ABOVE: usize = 1000;

/// Kinds that can be cached.
pub trait Cached:
    Resource + Metadata<Ty = metav1::ObjectMeta> + DeserializeOwned + Send + Sync + 'static
{
}

impl<K: Resource + Metadata<Ty = metav1::ObjectMeta> + DeserializeOwned + Send + Sync + 'static> Cached
    for K
{
}

/// Which objects a cache holds.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// Empty: all namespaces.
    pub namespace: String,
    /// Query syntax; empty: all.
    pub labels: String,
    /// Query syntax; empty: all.
    pub fields: String,
}

/// A change of one object, as its subscribers see it.
#[derive(Debug)]
pub struct Change<'a, K> {
    /// The object's key.
    pub key: &'a ObjectKey,
    /// As it was; `None`: it is new here.
    pub old: Option<&'a Arc<K>>,
    /// As it is; `None`: it is gone.
    pub new: Option<&'a Arc<K>>,
}

type Subscriber<K> = Box<dyn Fn(&Change<'_, K>) + Send + Sync>;

/// The terms under which an object is found in an index.
pub type IndexTerms<K> = fn(&K) -> Vec<String>;

struct Index<K> {
    name: &'static str,
    terms: IndexTerms<K>,
    keys: HashMap<String, BTreeSet<Arc<ObjectKey>>>,
}

struct State<K> {
    objects: HashMap<Arc<ObjectKey>, Slot<K>>,
    /// The JSON that objects are compressed against; set once.
    base: Vec<u8>,
    indexes: Vec<Index<K>>,
    expansions: Arc<Expansions>,
}

/// Counts the lookups of compressed objects since the last sweep.
#[derive(Default)]
struct Expansions {
    count: AtomicUsize,
    too_many: Notify,
}

/// A shared informer. It watches the API server until it is dropped.
pub struct Informer<K> {
    state: RwLock<State<K>>,
    subscribers: Mutex<Vec<Subscriber<K>>>,
    /// New subscribers, during [`Self::batch_subscriptions`].
    batch: Mutex<Option<Vec<Subscriber<K>>>>,
    /// Transform that strips unused fields before an object is cached.
    lighten: fn(&mut K),
    encode: Option<Encode<K>>,
    /// The revision up to which the cache is complete; 0 before the first list.
    revision: latest::Sender<u64>,
}

impl<K: Cached> Informer<K> {
    /// A cache of all objects of the kind.
    #[must_use]
    pub fn start(client: &Client, scope: Scope) -> Arc<Self> {
        Self::start_indexed(client, scope, Vec::new())
    }

    /// A cache whose objects can also be found by terms.
    #[must_use]
    pub fn start_indexed(
        client: &Client,
        scope: Scope,
        indexes: Vec<(&'static str, IndexTerms<K>)>,
    ) -> Arc<Self> {
        Self::empty(indexes).follow(client, scope)
    }

    /// Fills an empty cache, from now on.
    #[must_use]
    pub fn follow(self, client: &Client, scope: Scope) -> Arc<Self> {
        let cache = Arc::new(self);
        let watched =
            Watched { target: target::<K>(&scope.namespace, ""), labels: scope.labels, fields: scope.fields };
        let weak = Arc::downgrade(&cache);
        let client = client.clone();
        if cache.encode.is_some() {
            crate::tasks::spawn_task(sweep_periodically(weak.clone()));
        }
        crate::tasks::spawn_task(async move {
            reflect(&client, &watched, Feed(weak)).await;
        });
        cache
    }

    /// Keeps of objects only what `lighten` leaves.
    #[must_use]
    pub fn lightened(self, lighten: fn(&mut K)) -> Self {
        Self { lighten, ..self }
    }

    /// Compresses the objects of a large cache that are neither changed nor read for a while. The
    /// next read decodes them again, so readers should use indexes instead of [`Self::list`].
    #[must_use]
    pub fn compressing(self) -> Self
    where
        K: Serialize + PartialEq,
    {
        let encode: Encode<K> = |object| {
            let json = serde_json::to_vec(object).ok()?;
            (serde_json::from_slice::<K>(&json).ok()? == *object).then_some(json)
        };
        Self { encode: Some(encode), ..self }
    }

    /// A cache that nobody fills but its caller, for tests and simulations.
    #[must_use]
    pub fn empty(indexes: Vec<(&'static str, IndexTerms<K>)>) -> Self {
        let indexes =
            indexes.into_iter().map(|(name, terms)| Index { name, terms, keys: HashMap::new() }).collect();
        Self {
            state: RwLock::new(State {
                objects: HashMap::new(),
                base: Vec::new(),
                indexes,
                expansions: Arc::default(),
            }),
            subscribers: Mutex::new(Vec::new()),
            batch: Mutex::new(None),
            lighten: |_| {},
            encode: None,
            revision: latest::Sender::new(0),
        }
    }

    /// An object.
    #[must_use]
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.get_key(&ObjectKey::new(namespace, name))
    }

    /// An object by key.
    #[must_use]
    pub fn get_key(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.state.read().get(key)
    }

    /// All objects, in no order.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<K>> {
        let state = self.state.read();
        state.objects.values().map(|slot| slot.get(&state.base)).collect()
    }

    /// The objects of one namespace, in no order.
    #[must_use]
    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        let state = self.state.read();
        state
            .objects
            .iter()
            .filter(|(key, _)| key.namespace == namespace)
            .map(|(_, slot)| slot.get(&state.base))
            .collect()
    }

    /// The objects with a term in an index, by key.
    #[must_use]
    pub fn indexed(&self, index: &str, term: &str) -> Vec<Arc<K>> {
        let state = self.state.read();
        let Some(index) = state.indexes.iter().find(|entry| entry.name == index) else { return Vec::new() };
        let keys = index.keys.get(term).into_iter().flatten();
        keys.filter_map(|key| state.get(key)).collect()
    }

    /// How many objects have a term in an index; `None` if there is no such index.
    #[must_use]
    pub fn count_indexed(&self, index: &str, term: &str) -> Option<usize> {
        let state = self.state.read();
        Some(state.indexes.iter().find(|entry| entry.name == index)?.keys.get(term).map_or(0, BTreeSet::len))
    }

    /// How many objects there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.read().objects.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Calls `subscriber` at each change, in order, under no lock of the
    /// objects; it must be quick. Objects that are there already are reported
    /// as new first.
    pub fn subscribe(&self, subscriber: impl Fn(&Change<'_, K>) + Send + Sync + 'static) {
        if let Some(batch) = &mut *self.batch.lock() {
            return batch.push(Box::new(subscriber));
        }
        self.add_subscribers(vec![Box::new(subscriber)]);
    }

    /// Delays the subscriptions that `subscribe` makes until it returns. Their initial events then
    /// share one pass, so a compressed object is decoded once instead of once per subscriber.
    pub fn batch_subscriptions<T>(&self, subscribe: impl FnOnce() -> T) -> T {
        self.batch.lock().get_or_insert_default();
        let result = subscribe();
        let batch = self.batch.lock().take();
        self.add_subscribers(batch.unwrap_or_default());
        result
    }

    fn add_subscribers(&self, new: Vec<Subscriber<K>>) {
        // Holding the subscribers' lock keeps changes from slipping in between.
        let mut subscribers = lock_after_pass(&self.subscribers);
        let present: Vec<Arc<ObjectKey>> = self.state.read().objects.keys().cloned().collect();
        long_pass(present.len(), || {
            for key in &present {
                let object = self.state.read().peek(key);
                new.iter()
                    .for_each(|subscriber| subscriber(&Change { key, old: None, new: object.as_ref() }));
            }
        });
        subscribers.extend(new);
    }

    /// Removes every subscriber. The cache keeps its objects and its watch.
    pub fn unsubscribe_all(&self) {
        self.subscribers.lock().clear();
    }

    /// The revision up to which the cache is complete.
    #[must_use]
    pub fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Whether the first list has arrived.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.revision() > 0
    }

    /// Waits for the first list.
    pub async fn synced(&self) {
        self.reached(1).await;
    }

    /// Waits until the cache has every change up to a revision.
    pub async fn reached(&self, revision: u64) {
        let mut follower = self.revision.subscribe();
        // An error means that the cache is gone, and this borrow says it is not.
        if follower.wait_for(|now| *now >= revision).await.is_err() {
            std::future::pending().await
        }
    }

    /// Takes the complete state at a revision.
    pub fn replace(&self, objects: Vec<K>, revision: u64) {
        self.replace_with(objects.into_iter().map(|object| self.listed(object)).collect(), revision);
    }

    fn listed(&self, mut object: K) -> Listed<K> {
        let key = ObjectKey::of(&object);
        let is_cached =
            self.state.read().objects.get(&key).is_some_and(|slot| slot.has_version(version_of(&object)));
        (self.lighten)(&mut object);
        Listed { key, changed: (!is_cached).then(|| Arc::new(object)) }
    }

    /// The item for JSON whose version is cached, which spares a relist most of its decoding.
    fn unchanged(&self, json: &[u8]) -> Option<Listed<K>> {
        if self.is_empty() {
            return None;
        }
        let Identity { metadata } = serde_json::from_slice(json).ok()?;
        let key = ObjectKey::new(metadata.namespace.unwrap_or_default(), metadata.name?);
        let version = (metadata.uid, metadata.resource_version);
        self.state.read().objects.get(&key)?.has_version(version).then_some(Listed { key, changed: None })
    }

    fn replace_with(&self, items: Vec<Listed<K>>, revision: u64) {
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
    async fn sweep(&self) {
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

    /// Takes one object, new or changed.
    pub fn insert(&self, mut object: K) {
        (self.lighten)(&mut object);
        let key = ObjectKey::of(&object);
        let object = Arc::new(object);
        self.change(&key, Some(object));
    }

    /// Removes an object.
    pub fn remove(&self, key: &ObjectKey) {
        self.change(key, None);
    }

    /// Marks the cache as complete up to a revision.
    pub fn advance(&self, revision: u64) {
        self.revision.send_if_modified(|now| {
            let newer = revision > *now;
            *now = revision.max(*now);
            newer
        });
    }

    fn change(&self, key: &ObjectKey, new: Option<Arc<K>>) {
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
            subscriber(&Change { key, old: old.as_ref(), new: new.as_ref() });
        }
    }
}

impl<K: Cached> State<K> {
    fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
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
    fn peek(&self, key: &ObjectKey) -> Option<Arc<K>> {
        Some(self.objects.get(key)?.peek(&self.base))
    }
}

impl<K> Index<K> {
    fn update(&mut self, key: &Arc<ObjectKey>, old: Option<&K>, new: Option<&K>) {
        let (old, new) = (old.map(self.terms), new.map(self.terms));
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

async fn sweep_periodically<K: Cached>(informer: Weak<Informer<K>>) {
    let expansions = informer.upgrade().map(|informer| Arc::clone(&informer.state.read().expansions));
    let Expansions { count, too_many } = &*expansions.unwrap_or_default();
    loop {
        let _ = tokio::time::timeout(SWEEP_INTERVAL, too_many.notified()).await;
        count.store(0, Ordering::Relaxed);
        let Some(informer) = informer.upgrade() else { return };
        if informer.len() > COMPRESS_ABOVE {
            informer.sweep().await;
        }
    }
}

/// An item of a list.
struct Listed<K> {
    key: ObjectKey,
    /// `None` if the cache has this version already.
    changed: Option<Arc<K>>,
}

/// Fills an informer until it is dropped.
struct Feed<K>(Weak<Informer<K>>);

impl<K: Cached> Sink for Feed<K> {
    type Item = Listed<K>;
    const PROJECTION: Projection = Projection::WithoutManagedFields;

    fn decode(&self, json: Bytes) -> Option<Listed<K>> {
        let cache = self.0.upgrade()?;
        cache.unchanged(&json).or_else(|| Some(cache.listed(read(&json)?)))
    }

    fn replace(&mut self, items: Vec<Listed<K>>, revision: u64) -> bool {
        let Some(cache) = self.0.upgrade() else { return false };
        long_pass(items.len(), || cache.replace_with(items, revision));
        // A store that was restored from a backup may be behind the cache.
        if (1..cache.revision()).contains(&revision) {
            cache.revision.send_replace(revision);
        }
        true
    }

    fn apply(&mut self, step: Step) -> bool {
        let Some(cache) = self.0.upgrade() else { return false };
        match step {
            Step::Listed { items, revision } => {
                cache.replace(items.iter().filter_map(|json| read(json)).collect(), revision);
            }
            Step::Applied { json, revision } => {
                if let Some(object) = read(&json) {
                    cache.insert(object);
                }
                cache.advance(revision);
            }
            Step::Deleted { json, revision } => {
                if let Some(object) = read::<K>(&json) {
                    cache.remove(&ObjectKey::of(&object));
                }
                cache.advance(revision);
            }
            Step::Progress { revision } => cache.advance(revision),
        }
        true
    }
}

fn read<K: Cached>(json: &[u8]) -> Option<K> {
    match decode(json) {
        Ok(object) => Some(object),
        Err(error) => {
            tracing::error!(kind = K::KIND, %error, "cannot decode a watched object");
            None
        }
    }
}

#[cfg(test)]
mod tests;
