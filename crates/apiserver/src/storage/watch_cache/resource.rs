//! The objects of one resource and its recent changes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch as latest;

use super::batching::Rounds;
use super::change::{Change, Selected, Transition};
use super::indexed_watchers::{Topics, topic_of};
use crate::storage::stored::Stored;

/// Changes remembered for watchers that come late or read slowly; a watcher
/// further behind has to list again.
const REMEMBERED: usize = 16_384;
/// Bytes of JSON that those may hold together.
const REMEMBERED_BYTES: usize = 64 << 20;

/// By `namespace/name`, or `name` for cluster-scoped objects.
pub(super) type Objects = BTreeMap<Box<str>, Arc<Stored>>;

struct State {
    objects: Objects,
    /// Bytes of JSON of all of them.
    held: usize,
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    /// Every change after this revision is in `changes`.
    complete_after: u64,
    topics: Topics,
}

/// The objects of one resource.
pub struct Resource {
    state: RwLock<State>,
    /// The revision of the last change.
    last: AtomicU64,
    /// Wakes those who watch many objects.
    rounds: Arc<Rounds>,
    /// Those who watch few, to be woken.
    touched: Mutex<Vec<latest::Sender<u64>>>,
}

impl Resource {
    pub(super) fn new(complete_after: u64) -> Self {
        let state = State {
            objects: BTreeMap::new(),
            held: 0,
            changes: VecDeque::new(),
            bytes: 0,
            complete_after,
            topics: Topics::default(),
        };
        Self {
            state: RwLock::new(state),
            last: AtomicU64::new(0),
            rounds: Arc::new(Rounds::new()),
            touched: Mutex::default(),
        }
    }

    /// An object.
    #[must_use]
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Stored>> {
        let state = self.state.read();
        if namespace.is_empty() {
            state.objects.get(name).cloned()
        } else {
            state.objects.get(&*format!("{namespace}/{name}")).cloned()
        }
    }

    /// The objects selected, by key, at most `limit` of them (0: all), from
    /// behind `after`; and how many more there are, when that is cheap to know.
    #[must_use]
    pub fn list(
        &self,
        selected: &Selected,
        limit: usize,
        after: Option<&str>,
    ) -> (Vec<Arc<Stored>>, Option<usize>) {
        let state = self.state.read();
        if let (Some(name), None) = (selected.name(), after)
            && !selected.namespace.is_empty()
        {
            let key = format!("{}/{name}", selected.namespace);
            let found = state.objects.get(&*key).filter(|object| selected.includes(object));
            return (found.cloned().into_iter().collect(), Some(0));
        }
        let scope =
            if selected.namespace.is_empty() { String::new() } else { format!("{}/", selected.namespace) };
        let start = match after {
            Some(after) => Bound::Excluded(after),
            None => Bound::Included(scope.as_str()),
        };
        let everything = selected.labels.is_everything() && selected.fields.is_everything();
        let mut found = Vec::with_capacity(if limit > 0 {
            limit.min(state.objects.len())
        } else if scope.is_empty() {
            state.objects.len()
        } else {
            16
        });
        let mut rest = state
            .objects
            .range::<str, _>((start, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(&scope))
            .map(|(_, object)| object)
            .filter(|object| selected.includes(object));
        while limit == 0 || found.len() < limit {
            match rest.next() {
                Some(object) => found.push(Arc::clone(object)),
                None => return (found, Some(0)),
            }
        }
        let remaining = if everything { Some(rest.count()) } else { rest.next().is_none().then_some(0) };
        (found, remaining)
    }

    /// All objects, in the order of their keys.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Stored>> {
        self.state.read().objects.values().cloned().collect()
    }

    /// How many objects there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.read().objects.len()
    }

    /// How many objects there are, and the bytes of their JSON.
    #[must_use]
    pub fn held(&self) -> (usize, usize) {
        let state = self.state.read();
        (state.objects.len(), state.held)
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// To wait for changes: says the revision of one, at which others may follow.
    #[must_use]
    pub fn changed(&self) -> latest::Receiver<u64> {
        self.rounds.subscribe()
    }

    /// [`Self::changed`], for changes that may concern a selection.
    #[must_use]
    pub fn changed_for(&self, selected: &Selected) -> latest::Receiver<u64> {
        let Some(topic) = topic_of(selected) else { return self.changed() };
        let mut state = self.state.write();
        let newest = state.newest();
        state.topics.subscribe(topic, newest)
    }

    /// The revision of the last change.
    #[must_use]
    pub fn last_change(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// The changes after a revision that concern the selection, at most `most`
    /// looked at; and the revision of the last one looked at.
    ///
    /// # Errors
    /// The oldest revision from which the past is still complete, if `revision`
    /// is older.
    pub fn since(
        &self,
        revision: u64,
        selected: &Selected,
        most: usize,
    ) -> Result<(Vec<Transition>, u64), u64> {
        let state = self.state.read();
        if let Some(topic) = topic_of(selected)
            && let Some(revisions) = state.topics.after(&topic, revision)
        {
            return state.at(revisions, selected).map(|found| (found, state.newest().max(revision)));
        }
        if revision < state.complete_after {
            return Err(state.complete_after);
        }
        let from = state.changes.partition_point(|change| change.object.revision <= revision);
        let mut seen = revision;
        let mut found = Vec::new();
        for change in state.changes.range(from..).take(most) {
            // Changes of one revision stay together, or a resumed watch would lose some.
            seen = change.object.revision;
            found.extend(change.seen_by(selected));
        }
        if state.changes.len() - from > most {
            let cut = seen;
            for change in
                state.changes.range(from + most..).take_while(|change| change.object.revision == cut)
            {
                found.extend(change.seen_by(selected));
            }
        }
        Ok((found, seen))
    }

    pub(super) fn put(&self, rest: &str, object: Arc<Stored>) {
        let mut state = self.state.write();
        let previous = state.insert(rest, &object);
        self.remember(&mut state, Change { object, previous, deleted: false });
    }

    pub(super) fn delete(&self, rest: &str, revision: u64) {
        let mut state = self.state.write();
        if let Some(last) = state.objects.remove(rest) {
            state.held -= last.json.len();
            let object = last.at_revision(revision);
            self.remember(&mut state, Change { object, previous: Some(last), deleted: true });
        }
    }

    /// Replaces the content with a list taken at `revision`. Watches from before it expire.
    pub(super) fn replace(&self, objects: Objects, revision: u64) {
        let mut state = self.state.write();
        state.held = objects.values().map(|object| object.json.len()).sum();
        state.objects = objects;
        state.changes.clear();
        state.bytes = 0;
        state.complete_after = revision;
        self.touched.lock().extend(state.topics.expire(revision));
        self.last.store(revision, Ordering::Release);
    }

    /// Tells those who watch of the changes up to a revision.
    pub(super) fn notify(&self, revision: u64) {
        self.last.store(revision, Ordering::Release);
        for few in self.touched.lock().drain(..) {
            few.send_replace(revision);
        }
        self.rounds.tell(revision);
    }

    fn remember(&self, state: &mut State, change: Change) {
        if !state.topics.is_empty() {
            self.touched.lock().extend(state.topics.touch(&change));
        }
        state.remember(change);
    }
}

impl State {
    /// The revision of the newest change.
    fn newest(&self) -> u64 {
        self.changes.back().map_or(self.complete_after, |change| change.object.revision)
    }

    fn insert(&mut self, rest: &str, object: &Arc<Stored>) -> Option<Arc<Stored>> {
        self.held += object.json.len();
        let previous = self.objects.insert(rest.into(), Arc::clone(object));
        self.held -= previous.as_ref().map_or(0, |previous| previous.json.len());
        previous
    }

    /// The changes of these revisions that concern a selection, or the oldest revision
    /// from which the past is still complete.
    fn at(&self, revisions: impl Iterator<Item = u64>, selected: &Selected) -> Result<Vec<Transition>, u64> {
        let mut found = Vec::new();
        for revision in revisions {
            if revision <= self.complete_after {
                return Err(self.complete_after);
            }
            let from = self.changes.partition_point(|change| change.object.revision < revision);
            let of_revision = self.changes.range(from..);
            let of_revision = of_revision.take_while(|change| change.object.revision == revision);
            found.extend(of_revision.filter_map(|change| change.seen_by(selected)));
        }
        Ok(found)
    }

    fn remember(&mut self, change: Change) {
        self.bytes += change.object.json.len();
        self.changes.push_back(Arc::new(change));
        while self.changes.len() > REMEMBERED || (self.bytes > REMEMBERED_BYTES && self.changes.len() > 1) {
            let Some(oldest) = self.changes.pop_front() else { break };
            self.bytes -= oldest.object.json.len();
            self.complete_after = oldest.object.revision;
        }
    }
}

#[cfg(test)]
mod tests {
    use api::{FieldSelector, LabelSelector, Object};
    use serde_json::json;

    use super::*;
    use crate::storage::stored::encode;
    use crate::storage::watch_cache::ChangeKind;

    fn stored(name: &str, label: &str, revision: u64) -> Arc<Stored> {
        let object =
            Object::from_value(json!({"metadata": {"name": name, "namespace": "n", "labels": {"l": label}}}));
        Stored::read(b"k", &encode(&object.expect("object"), &[]), revision).expect("reads")
    }

    fn kinds(resource: &Resource, selected: &Selected, revision: u64) -> Vec<(ChangeKind, u64)> {
        let (changes, _) = resource.since(revision, selected, 100).expect("in the past");
        changes.into_iter().map(|change| (change.kind, change.object.revision)).collect()
    }

    #[test]
    fn leaving_and_entering_a_selection() {
        let resource = Resource::new(0);
        resource.put("n/a", stored("a", "x", 2));
        resource.put("n/a", stored("a", "y", 3));
        resource.put("n/a", stored("a", "x", 4));
        resource.delete("n/a", 5);
        let selected =
            Selected { labels: LabelSelector::parse("l=x").expect("valid"), ..Selected::default() };
        use ChangeKind::{Added, Deleted, Modified};
        assert_eq!(kinds(&resource, &selected, 0), [(Added, 2), (Deleted, 3), (Added, 4), (Deleted, 5)]);
        assert_eq!(kinds(&resource, &Selected::default(), 2), [(Modified, 3), (Modified, 4), (Deleted, 5)]);
        let other = Selected { namespace: "other".into(), ..Selected::default() };
        assert!(kinds(&resource, &other, 0).is_empty());
    }

    #[test]
    fn the_past_is_bounded_and_says_so() {
        let resource = Resource::new(0);
        for revision in 1..=(REMEMBERED as u64 + 10) {
            resource.put("n/a", stored("a", "x", revision));
        }
        assert_eq!(resource.since(9, &Selected::default(), 10).err(), Some(10));
        let (changes, seen) = resource.since(10, &Selected::default(), 10).expect("still there");
        assert_eq!((changes.len(), seen), (10, 20));
    }

    #[test]
    fn who_watches_one_object_hears_of_nothing_else() {
        let resource = Resource::new(0);
        resource.put("n/a", stored("a", "x", 1));
        let one = |name: &str| Selected {
            fields: FieldSelector::parse(&format!("metadata.name={name}")).expect("valid"),
            ..Selected::default()
        };
        let (a, b) = (one("a"), one("b"));
        let (mut of_a, of_b) = (resource.changed_for(&a), resource.changed_for(&b));
        of_a.mark_unchanged();
        // Far more than is remembered, and none of it is `a`.
        for revision in 2..=(REMEMBERED as u64 * 2) {
            resource.put("n/b", stored("b", "x", revision));
        }
        let last = REMEMBERED as u64 * 2;
        resource.notify(last);
        assert!(!of_a.has_changed().expect("it lives") && of_b.has_changed().expect("it lives"));
        assert_eq!(resource.since(1, &a, 10).map(|(found, seen)| (found.len(), seen)), Ok((0, last)));
        assert!(resource.since(1, &b, 10).is_err(), "it is too far behind");
        resource.put("n/a", stored("a", "y", last + 1));
        resource.notify(last + 1);
        assert!(of_a.has_changed().expect("it lives"));
        assert_eq!(kinds(&resource, &a, 1), [(ChangeKind::Modified, last + 1)]);
        // Another who begins in the remembered past gets it from there.
        assert_eq!(kinds(&resource, &b, last - 1), [(ChangeKind::Modified, last)]);
        drop(of_b);
        resource.put("n/b", stored("b", "y", last + 2));
        assert_eq!(kinds(&resource, &b, last), [(ChangeKind::Modified, last + 2)]);
    }

    #[test]
    fn pages() {
        let resource = Resource::new(0);
        for name in ["a", "b", "c"] {
            resource.put(&format!("n/{name}"), stored(name, "x", 1));
        }
        let names =
            |found: Vec<Arc<Stored>>| found.iter().map(|object| object.name().to_owned()).collect::<Vec<_>>();
        let everything = Selected::default();
        let (page, remaining) = resource.list(&everything, 2, None);
        assert_eq!((names(page), remaining), (vec!["a".to_owned(), "b".to_owned()], Some(1)));
        let (page, remaining) = resource.list(&everything, 2, Some("n/b"));
        assert_eq!((names(page), remaining), (vec!["c".to_owned()], Some(0)));
        for limit in [1_000_000_000_000, usize::MAX] {
            assert_eq!(names(resource.list(&everything, limit, None).0), ["a", "b", "c"]);
        }
        let one = Selected {
            namespace: "n".into(),
            fields: FieldSelector::parse("metadata.name=b").expect("valid"),
            ..Selected::default()
        };
        assert_eq!(names(resource.list(&one, 0, None).0), ["b"]);
    }
}
