//! Feeds: the events of one projection and selection, computed once for all their watchers.
//!
//! A feed's task reads the resource as one watcher would, drops the changes that leave the
//! projection as it was, and publishes the rest in rounds. Its log is only a shortcut: a watcher
//! that is behind the log computes equivalent events from the resource.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::tasks;
use parking_lot::RwLock;
use tokio::sync::watch as latest;
use tokio::task::JoinHandle;

use super::batching::MANY_WATCHERS;
use super::change::{Change, ChangeKind, Selected, Transition};
use super::messages::{Message, Messages};
use super::projection::Projection;
use super::resource::Resource;
use crate::storage::stored::{Entry, Stored};

/// The pause after a round, per watcher. Changes during it share the next round.
const PAUSE_PER_WATCHER: Duration = Duration::from_millis(1);
/// The size of a round and of the log, per watcher, so that a feed costs no more than its watchers.
const BYTES_PER_WATCHER: usize = 64 << 10;
const MAX_BYTES: usize = 8 << 20;
/// The same for encoded messages. A lone watcher has nobody to share them with.
const MESSAGE_BYTES_PER_WATCHER: usize = 8 << 10;
const MAX_MESSAGE_BYTES: usize = 2 << 20;
/// The changes looked at, and the bytes of JSON taken, under one hold of a lock.
const STEP: (usize, usize) = (512, 128 << 10);
/// Rounds whose preceding gap is remembered.
const REMEMBERED_GAPS: usize = 64;

/// Events, and the revision up to which they are complete; or the oldest revision that is remembered.
type Events = Result<(Vec<Transition>, u64), u64>;

/// A feed. Its task ends when the last watcher drops it.
pub(crate) struct Feed {
    source: Arc<Source>,
    task: JoinHandle<()>,
    messages: Messages,
}

struct Source {
    resource: Arc<Resource>,
    selected: Selected,
    projection: Arc<Projection>,
    longest_pause: Duration,
    log: RwLock<Log>,
    published: latest::Sender<u64>,
}

/// The events after `complete_after`, up to `revision`.
#[derive(Default)]
struct Log {
    events: VecDeque<Transition>,
    bytes: usize,
    complete_after: u64,
    revision: u64,
    /// First and last revisions of stretches without an event. A watcher is not woken during one, so
    /// the resource may have forgotten its revision by the time that it falls behind the log.
    gaps: VecDeque<(u64, u64)>,
}

impl Feed {
    pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);

    pub(super) fn start(
        resource: Arc<Resource>,
        selected: Selected,
        projection: Arc<Projection>,
        longest_pause: Duration,
    ) -> Self {
        let changed = resource.changed_for(&selected);
        let revision = resource.newest_revision();
        let (log, published) = (RwLock::new(Log::starting_at(revision)), latest::Sender::new(revision));
        let source = Arc::new(Source { resource, selected, projection, longest_pause, log, published });
        let task = tasks::spawn("watch-feed", Arc::clone(&source).run(changed, revision));
        Self { source, task, messages: Messages::default() }
    }

    pub(crate) fn projection(&self) -> &Projection {
        &self.source.projection
    }

    /// To wait for the next round.
    pub(crate) fn subscribe(&self) -> latest::Receiver<u64> {
        self.source.published.subscribe()
    }

    /// The next published events after a revision.
    pub(crate) fn since(&self, revision: u64) -> Events {
        let log = self.source.log.read();
        let revision = log.skip_gap(revision);
        if revision >= log.complete_after {
            return Ok(log.after(revision));
        }
        drop(log);
        self.source.scan(revision)
    }

    /// [`Self::since`], and after those the events that wait for the next round.
    pub(crate) fn ahead_since(&self, revision: u64) -> Events {
        let (events, seen) = self.since(revision)?;
        if events.is_empty() { self.source.scan(seen) } else { Ok((events, seen)) }
    }

    /// Some of the feed's events as one message. All callers must encode them alike.
    pub(crate) fn message<'a>(
        &self,
        events: impl ExactSizeIterator<Item = (ChangeKind, &'a Arc<Stored>)> + Clone,
        encode: impl FnOnce() -> Bytes,
    ) -> Arc<Message> {
        let others = self.source.published.receiver_count().saturating_sub(1);
        self.messages.get_or_encode(
            events,
            (others * MESSAGE_BYTES_PER_WATCHER).min(MAX_MESSAGE_BYTES),
            encode,
        )
    }

    pub(super) fn wake_watchers(&self) {
        self.source.published.send_modify(|_| {});
    }

    /// Whether more than [`Self::since`] gave up to this revision is published.
    pub(crate) fn has_more(&self, revision: u64) -> bool {
        self.source.log.read().last_event() > revision
    }

    /// The newest revision known to follow `revision` without an event, published or not.
    pub(crate) fn quiet_until(&self, revision: u64) -> u64 {
        let or_stay = |events: Events, from: u64| match events {
            Ok((events, seen)) if events.is_empty() => seen.max(from),
            _ => from,
        };
        let published = or_stay(self.since(revision), revision);
        // The task of a feed for one namespace or name is not woken by other objects' changes.
        or_stay(self.source.scan(published), published)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Source {
    async fn run(self: Arc<Self>, mut changed: latest::Receiver<u64>, mut revision: u64) {
        loop {
            changed.mark_unchanged();
            let watchers = self.published.receiver_count();
            let limit = (watchers.max(1) * BYTES_PER_WATCHER).min(MAX_BYTES);
            match self.gather(revision, limit).await {
                Ok((events, seen)) => {
                    let (is_full, is_empty) = (footprint(&events) >= limit, events.is_empty());
                    revision = seen;
                    self.log.write().append(coalesce(events), revision, limit);
                    if !is_empty {
                        self.published.send_replace(revision);
                    }
                    if is_full {
                        tokio::task::yield_now().await;
                        continue;
                    }
                    if !is_empty && let Some(pause) = pause(watchers, self.longest_pause) {
                        tokio::time::sleep(pause).await;
                    }
                }
                Err(oldest) => {
                    // The watchers are now behind the log, and learn from the resource that they have expired.
                    let is_final = oldest <= revision;
                    revision = if is_final { u64::MAX } else { oldest };
                    *self.log.write() = Log::starting_at(revision);
                    self.published.send_replace(revision);
                    if is_final {
                        return;
                    }
                    continue;
                }
            }
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// The events up to the resource's present revision, or until they take `limit` bytes.
    async fn gather(&self, mut revision: u64, limit: usize) -> Events {
        let newest = self.resource.newest_revision();
        let (mut events, mut bytes) = (Vec::new(), 0);
        loop {
            let (more, seen) = self.scan(revision)?;
            bytes += footprint(&more);
            events.extend(more);
            if seen >= newest || seen == revision || bytes >= limit {
                return Ok((events, seen));
            }
            revision = seen;
            tokio::task::yield_now().await;
        }
    }

    /// Computes the next events from the resource's changes.
    fn scan(&self, revision: u64) -> Events {
        let with_previous = |transition: Transition, change: &Change| (transition, change.previous.clone());
        let (changes, seen) = self.resource.map_since(revision, &self.selected, STEP, with_previous)?;
        let cached = |object| self.projection.get(&Entry::Plain(object));
        let events = changes.into_iter().filter_map(|(Transition { kind, object }, previous)| {
            let object = match kind {
                // This is the previous state at the change's revision, so it must not enter the cache.
                ChangeKind::Deleted => self.projection.compute(&object),
                ChangeKind::Added | ChangeKind::Modified => cached(object),
            };
            let is_unchanged = kind == ChangeKind::Modified
                && previous.is_some_and(|previous| cached(previous).has_same_content(&object));
            (!is_unchanged).then_some(Transition { kind, object })
        });
        Ok((events.collect(), seen))
    }
}

fn pause(watchers: usize, longest: Duration) -> Option<Duration> {
    let unlimited = PAUSE_PER_WATCHER * u32::try_from(watchers).unwrap_or(u32::MAX);
    (watchers >= MANY_WATCHERS).then_some(unlimited.min(longest))
}

fn footprint(events: &[Transition]) -> usize {
    events.iter().map(|event| event.object.footprint()).sum()
}

/// Drops each MODIFIED event that a later event of its object follows. The others keep their types
/// and revisions, so a watch may begin or resume between any two.
fn coalesce(mut events: Vec<Transition>) -> Vec<Transition> {
    let mut later = HashSet::new();
    events.reverse();
    events.retain(|Transition { kind, object }| {
        later.insert([object.namespace(), object.name()].join("/")) || *kind != ChangeKind::Modified
    });
    events.reverse();
    events
}

impl Log {
    fn starting_at(revision: u64) -> Self {
        Self { complete_after: revision, revision, ..Self::default() }
    }

    fn last_event(&self) -> u64 {
        self.events.back().map_or(self.complete_after, |event| event.object.revision)
    }

    /// Appends a round, and drops older events beyond `limit` bytes. The round may take twice that,
    /// because a full one ends past the limit.
    fn append(&mut self, round: Vec<Transition>, revision: u64, limit: usize) {
        self.revision = revision;
        let Some(first) = round.first() else { return };
        let gap = (self.last_event(), first.object.revision - 1);
        self.gaps.push_back(gap);
        if self.gaps.len() > REMEMBERED_GAPS {
            self.gaps.pop_front();
        }
        self.bytes += footprint(&round);
        self.trim(limit);
        self.events.extend(round);
        self.trim(2 * limit);
    }

    fn trim(&mut self, limit: usize) {
        while self.bytes > limit
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.object.footprint();
            self.complete_after = oldest.object.revision;
        }
    }

    fn skip_gap(&self, revision: u64) -> u64 {
        if revision >= self.complete_after {
            return revision;
        }
        let gap = self.gaps.iter().find(|(first, last)| (*first..=*last).contains(&revision));
        gap.map_or(revision, |(_, last)| *last)
    }

    fn after(&self, revision: u64) -> (Vec<Transition>, u64) {
        let from = self.events.partition_point(|event| event.object.revision <= revision);
        let (mut events, mut bytes, mut seen) = (Vec::new(), 0, revision);
        for event in self.events.range(from..) {
            // Events of one revision stay together, or a resumed watch would lose some.
            if bytes >= STEP.1 && event.object.revision != seen {
                return (events, seen);
            }
            bytes += event.object.json.len();
            seen = event.object.revision;
            events.push(event.clone());
        }
        (events, self.revision.max(revision))
    }
}

#[cfg(test)]
mod tests;
