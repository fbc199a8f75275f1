//! The current objects of one resource: ordered by key, indexed by `spec.nodeName`, and compressed
//! against their neighbours once they stop changing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds;
use std::sync::Arc;

use super::change::{Selected, node_of};
use crate::storage::stored::Entry;

/// Bytes of JSON up to which a resource's objects are not worth compressing.
const PACK_ABOVE: usize = 4 << 20;
/// Charged for each object on top of its JSON: its header, and its keys here and in the store's index.
const OBJECT_OVERHEAD: usize = 512;
/// How far to look, in each direction, for a neighbour that is not changing.
const NEIGHBOURHOOD: usize = 64;

/// `namespace/name`, or `name` for cluster-scoped objects.
pub(super) type Key = Arc<str>;

/// The keys of a namespace, or all keys, after the last one of the previous page.
pub(super) struct KeyRange(Bound<String>, Bound<String>);

impl KeyRange {
    pub(super) fn new(namespace: &str, after: Option<&str>) -> Self {
        let start = |key: &str| Excluded(key.to_owned());
        if namespace.is_empty() {
            return Self(after.map_or(Unbounded, start), Unbounded);
        }
        // `0` follows `/`.
        let (first, end) = (format!("{namespace}/"), format!("{namespace}0"));
        match after {
            Some(after) if after >= end.as_str() => Self(Included(end.clone()), Excluded(end)),
            _ => Self(start(after.unwrap_or_default().max(&first)), Excluded(end)),
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        RangeBounds::<str>::contains(&self.bounds(), key)
    }

    fn bounds(&self) -> (Bound<&str>, Bound<&str>) {
        (self.0.as_ref().map(String::as_str), self.1.as_ref().map(String::as_str))
    }
}

#[derive(Default)]
pub(super) struct Objects {
    by_key: BTreeMap<Key, Entry>,
    by_node: HashMap<Box<str>, BTreeSet<Key>>,
    bytes: usize,
}

impl Objects {
    pub(super) fn get(&self, key: &str) -> Option<&Entry> {
        self.by_key.get(key)
    }

    pub(super) fn entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.by_key.values()
    }

    /// Bytes of JSON, before compression.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// [`Self::bytes`] with the overhead of each object.
    pub(super) fn size(&self) -> usize {
        self.bytes + self.by_key.len() * OBJECT_OVERHEAD
    }

    /// Adds the [`Self::size`] of each namespace.
    pub(super) fn add_namespace_sizes(&self, sizes: &mut HashMap<String, usize>) {
        for (key, entry) in &self.by_key {
            let Some((namespace, _)) = key.split_once('/') else { continue };
            let size = entry.size() + OBJECT_OVERHEAD;
            if let Some(total) = sizes.get_mut(namespace) {
                *total += size;
            } else {
                sizes.insert(namespace.to_owned(), size);
            }
        }
    }

    /// Whether compression is worth its cost.
    pub(super) const fn is_large(&self) -> bool {
        self.bytes > PACK_ABOVE
    }

    pub(super) fn count(&self, range: &KeyRange) -> usize {
        match range.bounds() {
            (Unbounded, Unbounded) => self.by_key.len(),
            bounds => self.by_key.range::<str, _>(bounds).count(),
        }
    }

    /// A superset of the selected objects in `range`, in key order, from the narrowest index.
    pub(super) fn candidates<'a>(
        &'a self,
        selected: &Selected,
        range: &'a KeyRange,
    ) -> Box<dyn Iterator<Item = (&'a Key, &'a Entry)> + 'a> {
        if let Some(key) = self.only_key(selected) {
            return Box::new(self.by_key.get_key_value(&*key).filter(|_| range.contains(&key)).into_iter());
        }
        let Some(node) = selected.node() else {
            return Box::new(self.by_key.range::<str, _>(range.bounds()));
        };
        let keys = self.by_node.get(node).into_iter().flat_map(|keys| keys.range::<str, _>(range.bounds()));
        Box::new(keys.filter_map(|key| self.by_key.get_key_value(key)))
    }

    /// Returns the object that this one replaces.
    pub(super) fn insert(&mut self, key: &Key, entry: Entry) -> Option<Entry> {
        self.bytes += entry.size();
        let node = node_name(&entry);
        let (key, previous) = match self.by_key.entry(Arc::clone(key)) {
            std::collections::btree_map::Entry::Occupied(mut slot) => {
                (Arc::clone(slot.key()), Some(slot.insert(entry)))
            }
            vacant => (Arc::clone(vacant.insert_entry(entry).key()), None),
        };
        self.bytes -= previous.as_ref().map_or(0, Entry::size);
        self.reindex(key, previous.as_ref().and_then(node_name), node);
        previous
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Entry> {
        let (key, entry) = self.by_key.remove_entry(key)?;
        self.bytes -= entry.size();
        self.reindex(key, node_name(&entry), None);
        Some(entry)
    }

    /// Compresses an object if it is still at `revision`. Only older neighbours serve as its base:
    /// newer ones are yet to be replaced or compressed, and would be kept alive.
    pub(super) fn pack(&mut self, key: &str, revision: u64) {
        let current = self.by_key.get(key).filter(|entry| self.is_large() && entry.revision() == revision);
        let Some(Entry::Plain(object)) = current else { return };
        let is_older = |(_, entry): &(&Key, &Entry)| entry.revision() < revision;
        let before =
            self.by_key.range::<str, _>((Unbounded, Excluded(key))).rev().take(NEIGHBOURHOOD).find(is_older);
        let after =
            || self.by_key.range::<str, _>((Excluded(key), Unbounded)).take(NEIGHBOURHOOD).find(is_older);
        let against = |(_, neighbour): (&Key, &Entry)| Entry::pack(object, neighbour);
        let packed = before.and_then(against).or_else(|| after().and_then(against));
        if let Some((packed, entry)) = packed.zip(self.by_key.get_mut(key)) {
            *entry = packed;
        }
    }

    fn only_key(&self, selected: &Selected) -> Option<String> {
        let name = selected.name()?;
        if selected.namespace.is_empty() {
            let is_cluster_scoped = !self.by_key.first_key_value()?.0.contains('/');
            return is_cluster_scoped.then(|| name.to_owned());
        }
        Some(format!("{}/{name}", selected.namespace))
    }

    fn reindex(&mut self, key: Key, from: Option<Box<str>>, to: Option<Box<str>>) {
        if from == to {
            return;
        }
        if let Some(node) = from
            && let Some(keys) = self.by_node.get_mut(&node)
        {
            keys.remove(&key);
            if keys.is_empty() {
                self.by_node.remove(&node);
            }
        }
        if let Some(node) = to {
            self.by_node.entry(node).or_default().insert(key);
        }
    }
}

fn node_name(entry: &Entry) -> Option<Box<str>> {
    entry.with_header(|object| node_of(object).map(Box::from))
}
