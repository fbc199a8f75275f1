//! Writing: the saver adds what changed, in the order of revisions, and makes it durable now and then.

use super::block::{Builder, compressor};
use super::{Block, History, HistoryFile, file_name};
use crate::StoreError;
use crate::disk::sync_dir;
use crate::mvcc::record::Change;
use flate2::Compress;
use std::collections::VecDeque;
use std::sync::Arc;

/// A block is closed when it has so many bytes. A read takes a whole block; larger ones shrink better.
const BLOCK: usize = 32 << 10;
/// Records that compress better than this end their file early, as only whole files are removed.
const MOST_COMPRESSION: u64 = 8;

/// The only one who adds to the files.
pub(crate) struct Appender {
    history: Arc<History>,
    /// A file is followed by another when it has so many bytes.
    file_size: u64,
    file: Option<Open>,
    /// Blocks that are not written yet, the last one still open.
    blocks: VecDeque<Builder>,
    compress: Compress,
    written: u64,
}

/// The file that is written to.
struct Open {
    file: Arc<HistoryFile>,
    end: u64,
    uncompressed: u64,
    is_synced: bool,
    /// Whether its name is durable.
    is_known: bool,
}

impl Appender {
    /// Adds to `history`, which ends at `revision`.
    pub(crate) fn new(history: Arc<History>, revision: u64, file_size: u64) -> Self {
        let (blocks, compress) = (VecDeque::new(), compressor());
        Self { history, file_size, file: None, blocks, compress, written: revision }
    }

    /// Adds the changes of the next revision. Readers find them when their block is written.
    pub(crate) fn add(&mut self, changes: &[Change]) {
        if self.blocks.back().is_none_or(|block| block.size() >= BLOCK) {
            self.blocks.push_back(Builder::default());
        }
        if let Some(block) = self.blocks.back_mut() {
            block.add(changes);
        }
    }

    /// The last revision that readers find.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Writes the blocks that are full. After a failure the same call may be made again.
    pub(crate) fn write(&mut self) -> Result<(), StoreError> {
        while self.blocks.front().is_some_and(|block| block.size() >= BLOCK) {
            self.write_first()?;
        }
        Ok(())
    }

    /// Makes everything durable that was added. After a failure the same call may be made again.
    pub(crate) fn sync(&mut self) -> Result<(), StoreError> {
        while !self.blocks.is_empty() {
            self.write_first()?;
        }
        let Some(open) = &mut self.file else { return Ok(()) };
        if !open.is_synced {
            open.file.file.sync().map_err(|source| StoreError::io("sync", &open.file.path, source))?;
            open.is_synced = true;
        }
        if !open.is_known {
            sync_dir(&*self.history.disk, &self.history.dir)?;
            open.is_known = true;
        }
        if open.end.max(open.uncompressed / MOST_COMPRESSION) >= self.file_size {
            self.file = None;
        }
        Ok(())
    }

    /// Begins anew: the engine has everything up to `revision`, and the files are of no use any more.
    pub(crate) fn reset(&mut self, revision: u64) -> Result<(), StoreError> {
        self.file = None;
        self.blocks.clear();
        self.written = revision;
        self.history.forget(revision)
    }

    fn write_first(&mut self) -> Result<(), StoreError> {
        let Some(builder) = self.blocks.front() else { return Ok(()) };
        let (first, last) = builder.revisions();
        let size = builder.size();
        let bytes = builder.seal(&mut self.compress);
        let open = match &mut self.file {
            Some(open) => open,
            None => self.file.insert(create(&self.history, first)?),
        };
        let (file, position) = (open.file.clone(), open.end);
        if let Err(source) = file.file.write_all_at(&bytes, position) {
            // Give back what was taken; the next attempt starts from the same place.
            let _ = file.file.set_length(position);
            return Err(StoreError::io("write", &file.path, source));
        }
        open.end += bytes.len() as u64;
        open.uncompressed += size as u64;
        open.is_synced = false;
        self.written = last;
        self.blocks.pop_front();
        let block = Block { file, position, length: bytes.len(), size, first, last };
        self.history.state.write().blocks.push_back(block);
        Ok(())
    }
}

fn create(history: &History, first: u64) -> Result<Open, StoreError> {
    let path = history.dir.join(file_name(first));
    let file = history.disk.create(&path).map_err(|source| StoreError::io("create", &path, source))?;
    Ok(Open {
        file: Arc::new(HistoryFile { path, file }),
        end: 0,
        uncompressed: 0,
        is_synced: false,
        is_known: false,
    })
}
