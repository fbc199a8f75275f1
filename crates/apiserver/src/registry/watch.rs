//! Watch: the initial state and later changes, from the watch cache.

use std::sync::Arc;
use std::time::Duration;

use api::{FieldSelector, LabelSelector, Status};
use client::field_set::FieldSet;
use futures::future::BoxFuture;
use resources::Descriptor;
use tokio::sync::watch as latest;

use super::Registry;
use super::read::{Matching, parse_version, selection};
use crate::conversion::Converter;
use crate::kinds::Kinds;
use crate::request::Address;
use crate::request::user::User;
use crate::storage::stored::Stored;
use crate::storage::watch_cache::{ChangeKind, Cursor, Feed, FieldListLease, Resource, Selected};

/// Changes looked at in one go, so that a watcher that is far behind does not
/// hold the lock for long.
const BATCH: usize = 512;
/// A batch ends with the object that reaches this many bytes of JSON.
const BATCH_BYTES: usize = 128 << 10;
/// The longest pause of a feed that must not fall behind the start of a Pod.
const SHORT_PAUSE: Duration = Duration::from_millis(100);

/// The options of a watch request.
#[derive(Clone, Debug, Default)]
pub struct WatchQuery {
    /// Which objects.
    pub labels: LabelSelector,
    /// Which objects.
    pub fields: FieldSelector,
    /// Empty: from the newest state, which is sent first; `0`: likewise, from
    /// any state; else: changes after that revision.
    pub resource_version: String,
    /// How that is meant.
    pub matching: Matching,
    /// Send the state first, whatever the resource version, and a bookmark after it.
    pub send_initial_events: Option<bool>,
}

impl Registry {
    /// Begins a watch.
    ///
    /// # Errors
    /// A query that makes no sense, or a past that is gone.
    pub async fn watch(&self, address: &Address, query: &WatchQuery) -> Result<Watch, Status> {
        self.check_fields(address, &query.fields)?;
        let selected = selection(address, &query.labels, &query.fields);
        let version = parse_version(&query.resource_version)?;
        match (query.send_initial_events, query.matching) {
            (Some(_), Matching::NotOlderThan) | (None, Matching::Unset) => {}
            (Some(_), _) => {
                return Err(invalid_list(
                    "sendInitialEvents: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
                ));
            }
            (None, _) => {
                return Err(invalid_list(
                    "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                ));
            }
        }
        let initial = query.send_initial_events.unwrap_or(!matches!(version, Some(1..)));
        let rewinds = self.cache.rewinds();
        let resource = self.resource_of(address);
        let changed = resource.changed_for(&selected);
        let (at, objects) = if initial {
            let revision = self.freshness(version).await?;
            let page = resource.page(&selected, 0, None, revision);
            (page.revision, page.entries)
        } else {
            let from = match version {
                None | Some(0) => self.freshness(version).await?,
                Some(from) => {
                    self.freshness(version).await?;
                    from
                }
            };
            (from, Vec::new())
        };
        Ok(Watch {
            converter: Arc::clone(&self.converter),
            kind: Arc::clone(&address.kind),
            kinds: Arc::clone(&self.kinds),
            resource,
            cache: Arc::clone(&self.cache),
            selected,
            at,
            changed,
            rewinds,
            feed: None,
            lease: None,
            own_pods: None,
            reads_ahead: false,
            has_more: true,
            initial: initial.then(|| self.cache.cursor(objects)),
            bookmark_after_initial: query.send_initial_events == Some(true),
        })
    }
}

fn invalid_list(why: &str) -> Status {
    Status::new(api::Reason::Invalid, format!("ListOptions.meta.k8s.io \"\" is invalid: {why}"))
}

/// The node whose kubelet, kube-proxy or kube-dns the user is.
fn node_of(user: &User) -> Option<&str> {
    user.node().or_else(|| user.name.strip_prefix("system:kube-proxy:")).filter(|node| !node.is_empty())
}

fn longest_pause(group: &str, resource: &str, reads_ahead: bool) -> Duration {
    match (group, resource) {
        // A new Pod may get a deleted Pod's IP, and must not pass the NetworkPolicies that allowed that one.
        ("", "pods") => SHORT_PAUSE,
        ("", "services") if !reads_ahead => SHORT_PAUSE,
        _ => Feed::LONGEST_PAUSE,
    }
}

/// A watch that is under way.
pub struct Watch {
    converter: Arc<Converter>,
    kind: Arc<Descriptor>,
    kinds: Arc<Kinds>,
    resource: Arc<Resource>,
    cache: Arc<crate::storage::watch_cache::WatchCache>,
    selected: Selected,
    /// Everything up to this revision was delivered.
    at: u64,
    changed: latest::Receiver<u64>,
    /// The cache's rewinds when the watch began.
    rewinds: u64,
    /// The source of a projected watch's events.
    feed: Option<Arc<Feed>>,
    /// Counts the feed's fields against the user's limit.
    lease: Option<FieldListLease>,
    /// For a node's watch of Services: changes of the node's Pods. A container gets variables only for
    /// the Services that its kubelet knows when it starts, so a Pod must not overtake a paused feed.
    own_pods: Option<latest::Receiver<u64>>,
    /// The watch does not wait for its feed's next round until it has caught up with the resource.
    reads_ahead: bool,
    /// There are changes to look at already.
    has_more: bool,
    /// The initial events that are yet to be sent.
    initial: Option<Cursor>,
    bookmark_after_initial: bool,
}

/// One thing for the watcher to see.
#[derive(Clone, Debug)]
pub struct WatchItem {
    /// The event type.
    pub kind: ChangeKind,
    /// The object.
    pub object: Arc<Stored>,
}

/// Watch events that are delivered together.
#[derive(Debug)]
pub struct WatchBatch {
    /// In order.
    pub items: Vec<WatchItem>,
    /// All changes up to here were delivered.
    pub revision: u64,
    /// The initial state ends with this batch, and a bookmark must say so.
    pub initial_end: bool,
}

impl Watch {
    /// Narrows the objects to some fields, and skips changes of other fields. The kind must be
    /// served as it is stored. Returns `false`, and does nothing, if the user has too many field lists.
    pub(crate) fn project(&mut self, user: &User, fields: &FieldSet) -> bool {
        let Some(lease) = self.cache.lease_field_list(&user.name, fields) else { return false };
        let (group, resource) = &self.kind.storage;
        if let ("", "services", Some(node)) = (group.as_str(), resource.as_str(), node_of(user)) {
            let pods = self.cache.resource("", "pods");
            self.own_pods = Some(pods.changed_for(&Selected::on_node("", node)));
            self.reads_ahead = true;
        }
        let longest_pause = longest_pause(group, resource, self.reads_ahead);
        let feed =
            self.cache.feed((group.as_str(), resource.as_str()), &self.selected, fields, longest_pause);
        self.changed = feed.subscribe();
        self.feed = Some(feed);
        self.lease.replace(lease);
        true
    }

    pub(super) fn feed(&self) -> Option<&Feed> {
        self.feed.as_deref()
    }

    /// Waits until there may be something to see.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn ready(&mut self) -> Result<(), Status> {
        if self.has_pending() {
            return Ok(());
        }
        let changed = match &mut self.own_pods {
            None => self.changed.changed().await,
            Some(own_pods) => tokio::select! {
                biased;
                changed = own_pods.changed() => {
                    self.reads_ahead = true;
                    changed
                }
                changed = self.changed.changed() => changed,
            },
        };
        changed.map_err(|_| Status::unavailable("the server is stopping"))
    }

    /// The next changes that concern the watcher; there may be none yet.
    ///
    /// # Errors
    /// The watcher is too far behind: it has to list again.
    pub async fn take(&mut self) -> Result<WatchBatch, Status> {
        let mut batch = self.changes()?;
        if self.kind.conversion.is_some() {
            let objects = batch.items.iter().map(|item| Arc::clone(&item.object)).collect();
            // Boxed, so that other watches do not keep room for a webhook call.
            let converted = Box::pin(self.converter.shared(&self.kind, objects)).await?;
            for (item, object) in batch.items.iter_mut().zip(converted) {
                item.object = object;
            }
        }
        Ok(batch)
    }

    /// The next changes, of objects as the store has them.
    fn changes(&mut self) -> Result<WatchBatch, Status> {
        if let Some(entries) = &mut self.initial {
            let (mut items, mut size) = (Vec::new(), 0);
            while size < BATCH_BYTES
                && let Some(entry) = entries.take_next()?
            {
                size += entry.size();
                let object =
                    self.feed.as_ref().map_or_else(|| entry.object(), |feed| feed.projection().get(&entry));
                items.push(WatchItem { kind: ChangeKind::Added, object });
            }
            let is_last = self.initial.take_if(|entries| entries.remaining() == 0).is_some();
            return Ok(WatchBatch {
                items,
                revision: self.at,
                initial_end: is_last && self.bookmark_after_initial,
            });
        }
        self.changed.mark_unchanged();
        if self.cache.rewinds() != self.rewinds {
            return Err(Status::expired("the store went back to an earlier revision; list again"));
        }
        let found = match &self.feed {
            Some(feed) if self.reads_ahead => feed.ahead_since(self.at),
            Some(feed) => feed.since(self.at),
            None => self.resource.since_within(self.at, &self.selected, BATCH, BATCH_BYTES),
        };
        let (changes, seen) = found
            .map_err(|oldest| Status::expired(format!("too old resource version: {} ({oldest})", self.at)))?;
        self.has_more = seen > self.at
            && match &self.feed {
                Some(_) if self.reads_ahead => self.resource.newest_revision() > seen,
                Some(feed) => feed.has_more(seen),
                None => self.resource.last_change() > seen,
            };
        self.reads_ahead &= self.has_more;
        self.at = seen;
        let items = changes
            .into_iter()
            .map(|change| WatchItem { kind: change.kind, object: change.object })
            .collect();
        Ok(WatchBatch { items, revision: self.at, initial_end: false })
    }

    /// Completes when the watched kind's CRD is deleted or its spec changes.
    pub(super) fn retired(&self) -> BoxFuture<'static, ()> {
        if self.kind.strategy.document().is_none() {
            return Box::pin(std::future::pending());
        }
        let (kinds, kind) = (Arc::clone(&self.kinds), Arc::clone(&self.kind));
        Box::pin(async move { kinds.retired(&kind).await })
    }

    /// Makes the next [`Self::ready`] return at once.
    pub(super) const fn wake(&mut self) {
        self.has_more = true;
    }

    /// Whether events are known to be waiting.
    pub(super) const fn has_pending(&self) -> bool {
        self.initial.is_some() || self.has_more
    }

    /// Whether all initial events were taken. Until then a bookmark would claim too much.
    pub(super) const fn is_initialized(&self) -> bool {
        self.initial.is_none()
    }

    /// The revision up to which nothing is missing, for a bookmark.
    pub fn progress(&mut self) -> u64 {
        let complete = self.cache.revision();
        // Only if nothing of ours lies between: else `next` will report it first.
        if let Some(feed) = &self.feed {
            self.at = feed.quiet_until(self.at);
            if self.resource.newest_revision() <= self.at {
                self.at = self.at.max(complete);
            }
        } else if let Ok((changes, seen)) = self.resource.since_within(self.at, &self.selected, BATCH, 1)
            && changes.is_empty()
        {
            self.at = seen.max(self.at);
            if self.resource.last_change() <= self.at {
                self.at = self.at.max(complete);
            }
        }
        self.at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feeds_that_a_starting_pod_could_overtake_pause_briefly() {
        let millis = |resource, reads_ahead| longest_pause("", resource, reads_ahead).as_millis();
        assert_eq!([millis("pods", false), millis("services", false)], [100, 100]);
        assert_eq!([millis("nodes", false), millis("services", true)], [1000, 1000]);
    }
}
