//! The index as a file, so that a start need not read all of history.
//!
//! The file holds every key's newest change as of some revision, or a later one: it is written
//! while changes go on. That does no harm, because a start reads the changes after that revision
//! from the engine again. It is used only if the engine holds everything that the file mentions,
//! and if no deletion after its revision has been compacted away; otherwise, or if it is damaged,
//! all of history is read.

use super::Mvcc;
use super::index::{Index, KeyMeta};
use super::record::{Meta, Pointer};
use crate::StoreError;
use crate::codec::{Reader, Write as _};
use crate::disk::{CheckedReader, CheckedWriter, Disk, sync_dir};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: u32 = 0x3258_4e43;
/// The bytes of a key's counters.
const META: usize = 40;
/// How many keys are copied under one lock.
const CHUNK: usize = 4096;
/// How many changes a start may have to read before a new file is due, at least.
const DUE: u64 = 50_000;

/// An index file that waits for the engine to hold everything that it mentions.
#[derive(Debug)]
pub(crate) struct PendingIndex {
    temporary: PathBuf,
    path: PathBuf,
    /// Complete up to this revision.
    pub(crate) complete: u64,
    /// Mentions no later revision than this.
    pub(crate) newest: u64,
}

impl PendingIndex {
    /// Puts the file in its place, durably.
    pub(crate) fn publish(self, disk: &dyn Disk) -> Result<(), StoreError> {
        disk.rename(&self.temporary, &self.path)
            .map_err(|source| StoreError::io("replace the index", &self.path, source))?;
        self.path.parent().map_or(Ok(()), |dir| sync_dir(disk, dir))
    }
}

impl Mvcc {
    /// Whether a file that is complete up to `complete` should be replaced.
    pub(crate) fn is_index_due(&self, complete: u64) -> bool {
        let state = self.state.read();
        // Compaction makes the file useless, which matters once the keys are many.
        let is_overtaken = state.compacted > complete && state.index.live() > DUE;
        is_overtaken || state.revision.saturating_sub(complete) > DUE.max(state.index.live() / 4)
    }

    /// Writes the index beside `path`.
    pub(crate) fn write_index(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<PendingIndex, StoreError> {
        let temporary = path.with_extension("new");
        let mut file = CheckedWriter::create(disk, &temporary)?;
        let complete = self.revision();
        let mut head = Vec::new();
        head.u32(MAGIC);
        head.u64(complete);
        file.write(&head)?;
        let mut cursor = Some(Bytes::new());
        while let Some(start) = cursor.take() {
            let mut chunk = Vec::new();
            {
                let state = self.state.read();
                for (seen, (key, meta)) in state.index.range(&start, b"").enumerate() {
                    if seen == CHUNK {
                        cursor = Some(key.clone());
                        break;
                    }
                    encode(key, meta, &mut chunk);
                }
            }
            file.write(&chunk)?;
        }
        let newest = self.revision();
        let mut end = Vec::new();
        end.u32(0);
        end.u64(newest);
        file.write(&end)?;
        file.finish()?;
        Ok(PendingIndex { temporary, path: path.to_owned(), complete, newest })
    }
}

fn encode(key: &Bytes, meta: &KeyMeta, data: &mut Vec<u8>) {
    data.bytes(key);
    data.u64(meta.at.revision);
    data.u64(meta.create_revision);
    data.u64(meta.version);
    data.u64(meta.lease);
    data.u64(u64::from(meta.at.sub));
}

/// Reads the file, if it can be used for a state at `meta`; gives also up to where it is complete.
pub(super) fn read_index(disk: &Arc<dyn Disk>, path: &Path, meta: Meta) -> Option<(Index, u64)> {
    let mut reader = match CheckedReader::open(disk, path) {
        Ok(reader) => reader,
        Err(StoreError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "the index cannot be used, reading all of history");
            return None;
        }
    };
    let Parsed { keys, complete, newest } = parse(&mut reader).ok()??;
    if newest > meta.revision || meta.compacted > complete {
        return None;
    }
    Some((Index::from_sorted(keys), complete))
}

struct Parsed {
    keys: Vec<(Bytes, KeyMeta)>,
    complete: u64,
    /// The newest revision that the file mentions.
    newest: u64,
}

/// Reads the keys; nothing if the file has another form.
fn parse(file: &mut CheckedReader) -> Result<Option<Parsed>, StoreError> {
    let number = |file: &mut CheckedReader| {
        file.take(8).map(|bytes| u64::from_le_bytes(bytes.try_into().expect("eight bytes were taken")))
    };
    if file.take(4)? != MAGIC.to_le_bytes() {
        return Ok(None);
    }
    let complete = number(file)?;
    let mut keys = Vec::new();
    loop {
        let key = file.bytes()?;
        if key.is_empty() {
            return Ok(Some(Parsed { keys, complete, newest: number(file)? }));
        }
        let mut reader = Reader::new(file.take(META)?.into());
        let mut field = || reader.u64().expect("the fields' bytes were taken");
        let revision = field();
        let (create_revision, version, lease, sub) = (field(), field(), field(), field());
        let at = Pointer { revision, sub: u32::try_from(sub).unwrap_or(u32::MAX) };
        keys.push((key.into(), KeyMeta { at, create_revision, version, lease }));
    }
}
