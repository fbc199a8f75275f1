//! A watch in the rhythm in which a client gets it: what happens close together
//! goes together, bookmarks come in between, and it ends in time.

use std::pin::Pin;
use std::time::Duration;

use api::Status;
use daemon::Shutdown;
use futures::future::BoxFuture;
use tokio::time::{Instant, Sleep, sleep_until};

use super::{Watch, WatchBatch};
use crate::storage::watch_cache::Feed;

/// Time between bookmarks.
const BOOKMARK: Duration = Duration::from_secs(60);
/// A last bookmark precedes a watch's timeout by this much, so that the next watch resumes from there.
const LAST_BOOKMARK: Duration = Duration::from_secs(2);
/// In a storm a watcher gets changes at most this often; what comes between goes together.
const GATHER: Duration = Duration::from_millis(5);
/// What makes a storm: so much of this rhythm used up in advance. Before that every change goes at once,
/// lest watchers of several kinds hear of the later one first.
const CALM: Duration = Duration::from_millis(100);

/// How often a watcher looks for changes.
struct Rhythm {
    /// When it would look next, had it kept the rhythm all the time.
    due: Instant,
}

impl Rhythm {
    /// When it may look, now that something has changed.
    fn beat(&mut self, now: Instant) -> Instant {
        let at = self.due.checked_sub(CALM).map_or(now, |soonest| soonest.max(now));
        self.due = self.due.max(at) + GATHER;
        at
    }
}

/// A watch and its clockwork.
pub struct PacedWatch {
    watch: Watch,
    bookmarks: bool,
    ends: Option<Instant>,
    /// Rings at the end, or when a bookmark is due.
    alarm: Pin<Box<Sleep>>,
    stopping: BoxFuture<'static, ()>,
    retired: BoxFuture<'static, ()>,
    /// The kind is no longer served: the watch ends after the events that are waiting.
    is_draining: bool,
    rhythm: Rhythm,
}

/// What a client gets next.
#[derive(Debug)]
pub enum Beat {
    /// Changes, and perhaps the end of the initial state.
    Changes(WatchBatch),
    /// Nothing relevant happened up to this revision.
    Bookmark(u64),
}

impl PacedWatch {
    /// Paces a watch. Without a lifetime it ends only with the server, or with its CRD.
    #[must_use]
    pub fn new(watch: Watch, bookmarks: bool, lifetime: Option<Duration>, shutdown: Shutdown) -> Self {
        let now = Instant::now();
        let ends = lifetime.map(|lifetime| now + lifetime.min(api::time::LONGEST_WAIT));
        let alarm = Box::pin(sleep_until(next_alarm(now, ends)));
        let stopping = Box::pin(async move { shutdown.begun().await });
        let (retired, rhythm) = (watch.retired(), Rhythm { due: now });
        Self { watch, bookmarks, ends, alarm, stopping, retired, is_draining: false, rhythm }
    }

    /// The feed of a projected watch.
    pub(crate) fn feed(&self) -> Option<&Feed> {
        self.watch.feed()
    }

    /// Waits for what comes next; `None` at the end.
    ///
    /// # Errors
    /// The watcher is too far behind: it has to list again.
    pub async fn next(&mut self) -> Option<Result<Beat, Status>> {
        loop {
            if self.is_draining && !self.watch.has_pending() {
                return None;
            }
            tokio::select! {
                biased;
                () = &mut self.stopping => return None,
                () = &mut self.retired, if !self.is_draining => {
                    self.is_draining = true;
                    self.watch.wake();
                }
                () = &mut self.alarm => {
                    if self.ends.is_some_and(|ends| Instant::now() >= ends) {
                        return None;
                    }
                    self.alarm.as_mut().reset(next_alarm(Instant::now(), self.ends));
                    if self.bookmarks && self.watch.is_initialized() {
                        return Some(Ok(Beat::Bookmark(self.watch.progress())));
                    }
                }
                ready = self.watch.ready() => {
                    if let Err(status) = ready {
                        return Some(Err(status));
                    }
                    match self.look().await {
                        Ok(batch) if batch.items.is_empty() && !batch.initial_end => {}
                        batch => return Some(batch.map(Beat::Changes)),
                    }
                }
            }
        }
    }

    async fn look(&mut self) -> Result<WatchBatch, Status> {
        // A backlog has nothing to gather: its batches are full.
        if self.watch.has_pending() {
            tokio::task::coop::consume_budget().await;
            return self.watch.take().await;
        }
        let now = Instant::now();
        let beat = self.rhythm.beat(now);
        // Even a timer that is due takes a moment.
        if beat > now {
            sleep_until(beat).await;
        }
        self.watch.take().await
    }
}

/// When the next bookmark is due, or the watch ends.
fn next_alarm(now: Instant, ends: Option<Instant>) -> Instant {
    let last = ends.map(|ends| if ends > now + LAST_BOOKMARK { ends - LAST_BOOKMARK } else { ends });
    last.map_or(now + BOOKMARK, |last| last.min(now + BOOKMARK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bookmark_precedes_the_timeout() {
        let now = Instant::now();
        for (timeout, expected) in [(None, 60), (Some(300), 60), (Some(8), 6), (Some(2), 2)] {
            let ends = timeout.map(|seconds| now + Duration::from_secs(seconds));
            assert_eq!(next_alarm(now, ends) - now, Duration::from_secs(expected), "{timeout:?}");
        }
    }

    #[test]
    fn only_a_storm_is_gathered() {
        let begun = Instant::now();
        let mut rhythm = Rhythm { due: begun };
        let mut now = begun;
        let mut beats = |count: u32, every: Duration| {
            let waits = (0..count).map(|_| {
                now += every;
                let at = rhythm.beat(now);
                let wait = at - now;
                now = at;
                wait
            });
            waits.collect::<Vec<_>>()
        };
        let soon = Duration::from_micros(100);
        assert_eq!(beats(20, soon), [Duration::ZERO; 20], "a few changes go at once");
        let storm = beats(1000, soon);
        assert_eq!(storm.last(), Some(&(GATHER - soon)), "then one every so often");
        assert_eq!(beats(1, CALM), [Duration::ZERO], "and after a calm at once again");
    }
}
