//! The watch cache: every object that the server has, and the recent past, in
//! memory. All reads and watches are served from it.
//!
//! One task follows the store's log and is the only writer. It puts a change
//! into its resource first and moves the cache's revision after, so that
//! whoever sees a revision also sees every change up to it.

mod batching;
mod change;
mod cursor;
mod feed;
mod follow;
mod indexed_watchers;
mod load;
mod messages;
mod objects;
mod projection;
mod resource;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use client::field_set::FieldSet;
use parking_lot::RwLock;
use store::{Store, StoreError};
use tokio::sync::watch as latest;

use self::cursor::Cursors;
use self::projection::{Budget, FieldLists, Shared};
use crate::storage::stored::Entry;

pub use change::{ChangeKind, Selected, Transition};
pub(crate) use cursor::Cursor;
pub(crate) use feed::Feed;
pub use follow::start;
pub(crate) use projection::{FieldListLease, Projection};
pub use resource::Resource;

/// All keys of API objects begin with this.
pub const ROOT: &str = "/registry/";

/// The budget is enforced whenever this many bytes were written or replaced.
const TRIM_EVERY: usize = 4 << 20;

/// The cache. Shared by all requests.
pub struct WatchCache {
    store: Arc<dyn Store>,
    resources: RwLock<HashMap<String, Arc<Resource>>>,
    revision: latest::Sender<u64>,
    /// Counts the batches, pages and retries of the task that follows the store.
    steps: AtomicU64,
    /// The sum of [`Resource::size`].
    size: AtomicUsize,
    /// Bytes that the recent changes of all resources may hold.
    budget: usize,
    untrimmed: AtomicUsize,
    cursors: Cursors,
    /// By the resource's prefix.
    projections: Shared<(String, FieldSet), Projection>,
    projection_budget: Arc<Budget>,
    /// By the resource's prefix, the selection, the fields and the longest pause.
    feeds: Shared<(String, String, FieldSet, Duration), Feed>,
    field_lists: FieldLists,
    rewinds: AtomicU64,
}

impl WatchCache {
    fn new(store: Arc<dyn Store>, budget: usize) -> Self {
        Self {
            store,
            resources: RwLock::default(),
            revision: latest::Sender::new(0),
            steps: AtomicU64::new(0),
            size: AtomicUsize::new(0),
            budget,
            untrimmed: AtomicUsize::new(0),
            cursors: Cursors::new(budget),
            projections: Shared::new(),
            projection_budget: Arc::new(Budget::new(budget / 2)),
            feeds: Shared::new(),
            field_lists: FieldLists::new(),
            rewinds: AtomicU64::new(0),
        }
    }

    /// The bytes of all objects, as the store quota counts them.
    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed) as u64
    }

    /// The namespace whose objects have the most bytes, and those bytes. Reads every key.
    pub(crate) fn largest_namespace(&self) -> Option<(String, usize)> {
        let mut sizes = HashMap::new();
        self.all_resources().iter().for_each(|resource| resource.add_namespace_sizes(&mut sizes));
        sizes.into_iter().max_by_key(|(_, size)| *size)
    }

    /// Holds the objects of a list while they are sent.
    pub(crate) fn cursor(&self, entries: Vec<Entry>) -> Cursor {
        self.cursors.open(entries)
    }

    /// The projection of a stored resource that all readers of these fields share.
    pub(crate) fn projection(&self, group: &str, resource: &str, fields: &FieldSet) -> Arc<Projection> {
        let create = || Projection::new(fields.clone(), Arc::clone(&self.projection_budget));
        self.projections.get_or_create((prefix(group, resource), fields.clone()), create)
    }

    /// The feed that all watchers of these objects and fields share.
    pub(crate) fn feed(
        &self,
        (group, resource): (&str, &str),
        selected: &Selected,
        fields: &FieldSet,
        longest_pause: Duration,
    ) -> Arc<Feed> {
        let objects = self.resource(group, resource);
        let selection = format!("{:?}", (&selected.namespace, &selected.labels, &selected.fields));
        let key = (prefix(group, resource), selection, fields.clone(), longest_pause);
        self.feeds.get_or_create(key, || {
            // Under the lock of the feeds: a rewind that drops this projection then drops the feed too.
            let projection = self.projection(group, resource, fields);
            Feed::start(objects, selected.clone(), projection, longest_pause)
        })
    }

    /// Admits a watch to the feeds of a field list, unless its user has too many others.
    pub(crate) fn lease_field_list(&self, user: &str, fields: &FieldSet) -> Option<FieldListLease> {
        self.field_lists.lease(user, fields)
    }

    /// How often the cache was reloaded at a lower revision. A watch must end when this changes, because
    /// the revisions that it has passed will be used again.
    pub(crate) fn rewinds(&self) -> u64 {
        self.rewinds.load(Ordering::Acquire)
    }

    /// Later readers get new projections and feeds, because these identify objects by revision.
    fn count_rewind(&self) {
        drop(self.projections.take_all());
        let feeds = self.feeds.take_all();
        self.rewinds.fetch_add(1, Ordering::AcqRel);
        for feed in feeds {
            feed.wake_watchers();
        }
    }

    /// Accounts for a change that took its resource's size from `before` to `after`.
    fn count_change(&self, before: usize, after: usize, written: usize) {
        self.size.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        let replaced = (before + written).saturating_sub(after);
        self.cursors.count_replaced(replaced);
        self.untrimmed.fetch_add(written + replaced, Ordering::Relaxed);
    }

    /// Keeps outdated objects within the budget. The resource with the most recent changes loses them first.
    fn trim(&self) {
        if self.untrimmed.load(Ordering::Relaxed) < TRIM_EVERY {
            return;
        }
        self.untrimmed.store(0, Ordering::Relaxed);
        self.cursors.enforce();
        let resources = self.all_resources();
        while resources.iter().map(|resource| resource.remembered_bytes()).sum::<usize>() > self.budget {
            let largest = resources.iter().max_by_key(|resource| resource.remembered_bytes());
            if !largest.is_some_and(|resource| resource.forget(TRIM_EVERY / 4)) {
                return;
            }
        }
    }

    fn all_resources(&self) -> Vec<Arc<Resource>> {
        self.resources.read().values().cloned().collect()
    }

    /// A counter that stands still only while the cache is idle or stuck.
    pub(crate) fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// Ends all watches with 410 Gone, so that their clients list again. For a server that is about to stop.
    pub(crate) fn expire_watches(&self) {
        self.resources.read().values().for_each(|resource| resource.expire_watches());
    }

    fn count_step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// The objects of a stored resource, by its group and plural name.
    #[must_use]
    pub fn resource(&self, group: &str, resource: &str) -> Arc<Resource> {
        self.by_prefix(&prefix(group, resource))
    }

    /// The same, if anything was ever asked or stored of that resource: what a client
    /// makes up takes no memory.
    #[must_use]
    pub fn resource_if_known(&self, group: &str, resource: &str) -> Option<Arc<Resource>> {
        self.resources.read().get(&prefix(group, resource)).cloned()
    }

    fn by_prefix(&self, prefix: &str) -> Arc<Resource> {
        if let Some(found) = self.resources.read().get(prefix) {
            return Arc::clone(found);
        }
        let mut resources = self.resources.write();
        Arc::clone(
            resources.entry(prefix.to_owned()).or_insert_with(|| Arc::new(Resource::new(self.revision()))),
        )
    }

    /// The revision up to which the cache is complete.
    #[must_use]
    pub fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Waits until the cache has every change up to a revision.
    pub async fn reached(&self, revision: u64) {
        if self.revision() >= revision {
            return;
        }
        let mut follower = self.revision.subscribe();
        // The sender lives in `self`, so waiting cannot fail.
        drop(follower.wait_for(|now| *now >= revision).await);
    }

    /// Waits until the cache shows every change acknowledged before the call,
    /// and returns its revision.
    ///
    /// # Errors
    /// The store cannot confirm its revision.
    pub async fn refreshed(&self) -> Result<u64, StoreError> {
        let revision = self.store.read_revision().await?;
        self.reached(revision).await;
        Ok(revision)
    }

    /// The revision that created a key, which only the store knows; `None` if the key does not exist.
    pub(crate) async fn create_revision(&self, key: String) -> Result<Option<u64>, StoreError> {
        let request = store::RangeRequest { keys_only: true, ..store::RangeRequest::key(key) };
        Ok(self.store.range(request).await?.kvs.pop().map(|kv| kv.create_revision))
    }
}

/// The prefix of a resource's keys.
#[must_use]
pub fn prefix(group: &str, resource: &str) -> String {
    let group = if group.is_empty() { "core" } else { group };
    [ROOT, group, "/", resource, "/"].concat()
}

/// The key of an object in the store.
#[must_use]
pub fn key(group: &str, resource: &str, namespace: &str, name: &str) -> String {
    let prefix = prefix(group, resource);
    let separator = if namespace.is_empty() { "" } else { "/" };
    [prefix.as_str(), namespace, separator, name].concat()
}

/// Group and plural name of the resource that a key belongs to.
#[must_use]
pub fn resource_of(key: &str) -> Option<(&str, &str)> {
    let (prefix, _) = split(key)?;
    let (group, resource) = prefix.strip_prefix(ROOT)?.trim_end_matches('/').split_once('/')?;
    Some((if group == "core" { "" } else { group }, resource))
}

/// Splits a key into its resource's prefix and the rest.
fn split(key: &str) -> Option<(&str, &str)> {
    let after_root = key.strip_prefix(ROOT)?;
    let group_end = after_root.find('/')?;
    let resource_end = after_root[group_end + 1..].find('/')?;
    let at = ROOT.len() + group_end + 1 + resource_end + 1;
    Some(key.split_at(at))
}
