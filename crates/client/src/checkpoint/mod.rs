//! A checkpoint of API objects on disk, from which a daemon starts while the API server is away.
//!
//! It holds named lists of JSON values. The reflectors of a client that
//! [has one](crate::Client::with_checkpoint) keep a list each, and a daemon may add lists of its own.
//! All are in one file, so they are always of the same moment.

mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::file::CheckpointError;
use self::file::Lists;

/// The revision of a list that comes from a checkpoint. It is below that of any real list.
pub const REPLAYED_REVISION: u64 = 1;

/// How long a reflector waits for the API server before it replays its list.
const REPLAY_DELAY: Duration = Duration::from_secs(10);
/// Changes within this time share a write.
const DEBOUNCE: Duration = Duration::from_secs(2);
/// The pause after a write grows with the file, which limits the wear of flash storage.
const BYTES_PER_SECOND: u64 = 64 << 10;
/// The longest pause after a write, and the delay after a failed one.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// A handle to a checkpoint. Changes reach the disk in the background.
#[derive(Clone)]
pub struct Checkpoint(Arc<Shared>);

struct Shared {
    directory: PathBuf,
    opened: Instant,
    state: Mutex<State>,
    /// Counts the changes.
    generation: watch::Sender<u64>,
    /// The generation on disk; locked during a write.
    written: Mutex<u64>,
}

struct State {
    lists: Lists,
    /// Lists from the file that were neither replayed nor replaced.
    replayable: BTreeSet<String>,
    has_reached_server: bool,
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Checkpoint").field(&self.0.directory).finish()
    }
}

impl Checkpoint {
    /// Opens the checkpoint in a directory if it is enabled, and deletes it otherwise.
    ///
    /// # Errors
    /// As [`Self::open`], or the file cannot be deleted.
    pub fn open_or_remove(directory: &Path, is_enabled: bool) -> Result<Option<Self>, CheckpointError> {
        if is_enabled { Self::open(directory).map(Some) } else { file::remove(directory).map(|()| None) }
    }

    /// Opens the checkpoint in a directory. A corrupt file is logged, and counts as empty.
    ///
    /// # Errors
    /// A newer release wrote the file.
    pub fn open(directory: &Path) -> Result<Self, CheckpointError> {
        let lists = file::read(directory)?;
        let (generation, changes) = watch::channel(0);
        let shared = Arc::new(Shared {
            directory: directory.to_owned(),
            opened: Instant::now(),
            state: Mutex::new(State {
                replayable: lists.keys().cloned().collect(),
                lists,
                has_reached_server: false,
            }),
            generation,
            written: Mutex::new(0),
        });
        crate::tasks::spawn_task(write_changes(Arc::downgrade(&shared), changes));
        Ok(Self(shared))
    }

    /// The keys and values of a list.
    #[must_use]
    pub fn entries(&self, list: &str) -> Vec<(String, Bytes)> {
        let state = self.0.state.lock();
        let entries = state.lists.get(list).into_iter().flatten();
        entries.map(|(key, json)| (key.clone(), Bytes::copy_from_slice(json.get().as_bytes()))).collect()
    }

    /// Sets an entry of a list. Invalid JSON is ignored.
    pub fn insert(&self, list: &str, key: &str, json: &[u8]) {
        let Ok(new) = serde_json::from_slice::<Box<RawValue>>(json) else { return };
        self.change(|state| {
            let entries = state.lists.entry(list.to_owned()).or_default();
            entries.insert(key.to_owned(), new).is_none_or(|old| !is_equivalent(old.get().as_bytes(), json))
        });
    }

    /// Removes an entry of a list.
    pub fn remove(&self, list: &str, key: &str) {
        self.change(|state| state.lists.get_mut(list).and_then(|entries| entries.remove(key)).is_some());
    }

    /// Writes pending changes now. A failure is logged, and leaves the previous file.
    pub async fn save(&self) {
        write(Arc::clone(&self.0), OnFailure::Keep).await;
    }

    /// Writes pending changes that a later start must not miss. A failure is logged, and deletes
    /// the previous file.
    pub async fn commit(&self) {
        write(Arc::clone(&self.0), OnFailure::Remove).await;
    }

    /// Replaces a list with objects from the API server.
    pub(crate) fn replace(&self, list: &str, objects: &[Bytes]) {
        let entry = |json: &Bytes| Some((key_of(json)?, serde_json::from_slice(json).ok()?));
        let new: BTreeMap<String, Box<RawValue>> = objects.iter().filter_map(entry).collect();
        self.change(|state| {
            state.has_reached_server = true;
            state.replayable.remove(list);
            state.lists.insert(list.to_owned(), new);
            true
        });
    }

    pub(crate) fn apply(&self, list: &str, object: &[u8]) {
        if let Some(key) = key_of(object) {
            self.insert(list, &key, object);
        }
    }

    pub(crate) fn delete(&self, list: &str, object: &[u8]) {
        if let Some(key) = key_of(object) {
            self.remove(list, &key);
        }
    }

    /// Resolves, at most once, with a list from the file that the API server has not replaced in time.
    pub(crate) async fn replay(&self, list: &str) -> Vec<Bytes> {
        // Reflectors that start one after another during an outage share one delay.
        let has_reached_server = self.0.state.lock().has_reached_server;
        let since = if has_reached_server { Instant::now() } else { self.0.opened };
        tokio::time::sleep_until(since + REPLAY_DELAY).await;
        let is_replayable = self.0.state.lock().replayable.remove(list);
        if !is_replayable {
            return std::future::pending().await;
        }
        self.entries(list).into_iter().map(|(_, json)| json).collect()
    }

    /// `change` returns whether the file must be written.
    fn change(&self, change: impl FnOnce(&mut State) -> bool) {
        let mut state = self.0.state.lock();
        if change(&mut state) {
            self.0.generation.send_modify(|generation| *generation += 1);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnFailure {
    Keep,
    Remove,
}

impl Shared {
    /// Returns the number of bytes written.
    fn write(&self, on_failure: OnFailure) -> io::Result<u64> {
        let mut written = self.written.lock();
        let (generation, content) = {
            let state = self.state.lock();
            let generation = *self.generation.borrow();
            if generation == *written {
                return Ok(0);
            }
            (generation, file::encode(&state.lists)?)
        };
        let outcome = file::write(&self.directory, &content);
        if outcome.is_ok() {
            *written = generation;
        } else if on_failure == OnFailure::Remove {
            file::remove(&self.directory).map_err(io::Error::other)?;
        }
        outcome.map(|()| content.len() as u64)
    }
}

/// Returns the number of bytes written, or `None` after a failure.
async fn write(shared: Arc<Shared>, on_failure: OnFailure) -> Option<u64> {
    let directory = shared.directory.clone();
    let outcome = tokio::task::spawn_blocking(move || shared.write(on_failure)).await;
    match outcome.map_err(io::Error::other).flatten() {
        Ok(bytes) => Some(bytes),
        Err(error) => {
            tracing::error!(directory = %directory.display(), %error, "cannot write the checkpoint");
            None
        }
    }
}

/// Ends when the last handle is dropped.
async fn write_changes(shared: Weak<Shared>, mut changes: watch::Receiver<u64>) {
    while changes.changed().await.is_ok() {
        tokio::time::sleep(DEBOUNCE).await;
        let Some(shared) = shared.upgrade() else { return };
        let pause = match write(shared, OnFailure::Keep).await {
            Some(bytes) => Duration::from_secs(bytes / BYTES_PER_SECOND).min(LONGEST_PAUSE),
            None => {
                changes.mark_changed();
                LONGEST_PAUSE
            }
        };
        tokio::time::sleep(pause).await;
    }
}

fn key_of(object: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Named {
        metadata: Name,
    }
    #[derive(Deserialize)]
    struct Name {
        #[serde(default)]
        namespace: String,
        name: String,
    }
    let Named { metadata } = serde_json::from_slice(object).ok()?;
    Some(format!("{}/{}", metadata.namespace, metadata.name))
}

/// Whether two versions of an object differ at most by a heartbeat, which is not worth a write.
fn is_equivalent(old: &[u8], new: &[u8]) -> bool {
    let essence = |json: &[u8]| {
        let mut object: Value = serde_json::from_slice(json).ok()?;
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("resourceVersion");
            metadata.remove("managedFields");
        }
        let conditions = object.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
        for condition in conditions.into_iter().flatten().filter_map(Value::as_object_mut) {
            condition.remove("lastHeartbeatTime");
        }
        Some(object)
    };
    old == new || essence(old).is_some_and(|old| Some(old) == essence(new))
}
