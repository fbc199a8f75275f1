//! The records of the newest revisions, in files that are only appended to.
//!
//! A tree writes each record several times: with its page, whenever that is rewritten or split. Most
//! records do not live longer than the window in which the past is kept, since something newer replaces
//! them. So they begin here, written once and compressed together ([`block`]), and only what compaction
//! has left of a file moves to the engine ([`Settling`]); the file is removed then.
//!
//! The engine says up to which revision it has everything, and up to which the state goes. What lies
//! between must be in the files, without a gap; what lies after was never made durable and is cut.

mod append;
mod block;
mod settle;

use super::record::Pointer;
use crate::StoreError;
use crate::disk::{Disk, DiskFile};
pub(crate) use append::Appender;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
pub(crate) use settle::Settling;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How many blocks are kept as they were read last: neighbours are often read together.
const KEPT: usize = 32;
/// Bytes that they may hold beside the newest, since a block is as large as its largest record.
const KEPT_BYTES: usize = 4 << 20;

/// The files, as readers see them.
#[derive(Debug)]
pub(crate) struct History {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    state: RwLock<State>,
    kept: Mutex<VecDeque<(u64, Bytes)>>,
}

#[derive(Debug)]
struct State {
    /// The engine has everything up to this revision, and the files what follows.
    settled: u64,
    /// Ascending, without a gap.
    blocks: VecDeque<Block>,
}

/// Where a block is.
#[derive(Clone, Debug)]
struct Block {
    file: Arc<HistoryFile>,
    position: u64,
    length: usize,
    /// The bytes of its records, uncompressed.
    size: usize,
    /// The first and the last revision that it has; a revision is never in two blocks.
    first: u64,
    last: u64,
}

#[derive(Debug)]
struct HistoryFile {
    path: PathBuf,
    file: Box<dyn DiskFile>,
}

impl History {
    /// Opens the files in `dir`, which must have everything after `settled` up to `revision`.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        settled: u64,
        revision: u64,
    ) -> Result<Self, StoreError> {
        disk.create_dir(dir).map_err(|source| StoreError::io("create the directory", dir, source))?;
        let mut blocks = VecDeque::new();
        let mut next = settled + 1;
        for (first, path) in list(&**disk, dir)? {
            if first <= settled || next > revision {
                remove(&**disk, &path)?;
                continue;
            }
            if first != next {
                return Err(StoreError::corrupt(dir.join(file_name(next)), "the file is missing"));
            }
            let file = disk.open(&path).map_err(|source| StoreError::io("open", &path, source))?;
            next = read_blocks(HistoryFile { path, file }, next, revision, &mut blocks)?;
        }
        if next <= revision {
            return Err(StoreError::corrupt(dir.join(file_name(next)), "the file is missing"));
        }
        let state = RwLock::new(State { settled, blocks });
        Ok(Self { disk: disk.clone(), dir: dir.to_owned(), state, kept: Mutex::default() })
    }

    /// The engine has everything up to this revision.
    pub(crate) fn settled(&self) -> u64 {
        self.state.read().settled
    }

    /// The bytes of the files.
    pub(crate) fn size_on_disk(&self) -> u64 {
        self.state.read().blocks.iter().map(|block| block.length as u64).sum()
    }

    /// The revision to compact at if the records after `compacted` exceed `limit` bytes. It leaves three
    /// quarters of the limit, so that compactions are not back to back.
    pub(crate) fn compaction_for(&self, limit: u64, compacted: u64) -> Option<u64> {
        let state = self.state.read();
        let (mut size, mut cut) = (0, None);
        for block in state.blocks.iter().rev().take_while(|block| limit > 0 && block.last > compacted) {
            size += block.size as u64;
            if size > limit / 4 * 3 {
                cut.get_or_insert(block.last);
            }
            if size > limit {
                return cut;
            }
        }
        None
    }

    /// A record, if it is here.
    pub(crate) fn get(&self, at: Pointer) -> Result<Option<Bytes>, StoreError> {
        let block = self.state.read().block(at.revision).filter(|block| block.first <= at.revision).cloned();
        let Some(block) = block else { return Ok(None) };
        let records = self.read(&block)?;
        let found = block::split(&records).find(|(found, _)| *found == at);
        // A copy: a record that is held must not hold its neighbours.
        Ok(found.map(|(_, record)| Bytes::copy_from_slice(&record)))
    }

    /// The records of revisions from `from` on, before `end`, ascending. They share the bytes of their
    /// block. What is removed meanwhile is left out.
    pub(crate) fn scan(
        &self,
        from: u64,
        end: u64,
    ) -> impl Iterator<Item = Result<(Pointer, Bytes), StoreError>> {
        let mut next = from;
        let blocks = std::iter::from_fn(move || {
            let block = self.state.read().block(next).filter(|block| block.first < end).cloned()?;
            next = block.last + 1;
            Some(self.read(&block))
        });
        let records = blocks.flat_map(|records| match records {
            Ok(records) => block::split(&records).map(Ok).collect::<Vec<_>>(),
            Err(error) => vec![Err(error)],
        });
        records.filter(move |item| item.as_ref().map_or(true, |(at, _)| (from..end).contains(&at.revision)))
    }

    /// The records of a block.
    fn read(&self, block: &Block) -> Result<Bytes, StoreError> {
        if let Some((_, records)) = self.kept.lock().iter().find(|(first, _)| *first == block.first) {
            return Ok(records.clone());
        }
        let path = &block.file.path;
        let mut bytes = vec![0; block.length];
        let read = block.file.file.read_exact_at(&mut bytes, block.position);
        read.map_err(|source| StoreError::io("read", path, source))?;
        let records = block::records(bytes).ok_or_else(|| {
            StoreError::corrupt(path, format!("the block at {} is damaged", block.position))
        })?;
        keep(&mut self.kept.lock(), block.first, records.clone());
        Ok(records)
    }

    /// Removes the files whose revisions the engine has, up to `settled`.
    pub(crate) fn forget(&self, settled: u64) -> Result<(), StoreError> {
        let mut removed: Vec<Arc<HistoryFile>> = Vec::new();
        {
            let mut state = self.state.write();
            state.settled = settled;
            while let Some(block) = state.blocks.pop_front_if(|block| block.last <= settled) {
                if removed.last().is_none_or(|last| !Arc::ptr_eq(last, &block.file)) {
                    removed.push(block.file);
                }
            }
        }
        self.kept.lock().clear();
        removed.iter().try_for_each(|file| remove(&*self.disk, &file.path))
    }

    /// The blocks of the oldest file, if it is complete and has only revisions before `compacted`.
    fn passed(&self, compacted: u64) -> Option<Vec<Block>> {
        let state = self.state.read();
        let file = &state.blocks.front()?.file;
        let blocks: Vec<Block> =
            state.blocks.iter().take_while(|block| Arc::ptr_eq(&block.file, file)).cloned().collect();
        let is_complete = blocks.len() < state.blocks.len();
        (is_complete && blocks.last()?.last < compacted).then_some(blocks)
    }
}

impl State {
    /// The first block that has `revision` or a later one.
    fn block(&self, revision: u64) -> Option<&Block> {
        self.blocks.get(self.blocks.partition_point(|block| block.last < revision))
    }
}

fn keep(kept: &mut VecDeque<(u64, Bytes)>, first: u64, records: Bytes) {
    kept.truncate(KEPT - 1);
    while kept.iter().map(|(_, records)| records.len()).sum::<usize>() > KEPT_BYTES {
        kept.pop_back();
    }
    kept.push_front((first, records));
}

/// Finds the blocks of a file, from revision `next` up to `revision`; cuts what follows. Gives the
/// revision that the next file begins with.
fn read_blocks(
    file: HistoryFile,
    mut next: u64,
    revision: u64,
    blocks: &mut VecDeque<Block>,
) -> Result<u64, StoreError> {
    let failed = |source| StoreError::io("read", &file.path, source);
    let length = file.file.length().map_err(failed)?;
    let mut content = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    file.file.read_exact_at(&mut content, 0).map_err(failed)?;
    let file = Arc::new(file);
    let mut position = 0;
    while position < content.len() && next <= revision {
        let found = block::check(&content[position..]).filter(|header| header.first == next);
        let Some(header) = found else {
            let what = format!("the block at {position} is damaged");
            return Err(StoreError::corrupt(&file.path, what));
        };
        let (length, first, last) = (header.length, header.first, header.last);
        blocks.push_back(Block {
            file: file.clone(),
            position: position as u64,
            length,
            size: header.size,
            first,
            last,
        });
        position += length;
        next = last + 1;
    }
    if position < content.len() {
        let cut = file.file.set_length(position as u64).and_then(|()| file.file.sync());
        cut.map_err(|source| StoreError::io("cut", &file.path, source))?;
    }
    Ok(next)
}

fn file_name(first: u64) -> String {
    format!("{first:016x}")
}

/// The files and the revisions that they begin with, ascending.
fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<(u64, PathBuf)>, StoreError> {
    let paths = disk.list(dir).map_err(|source| StoreError::io("list the directory", dir, source))?;
    let mut files = Vec::new();
    for path in paths {
        let first = path.file_name().and_then(|name| u64::from_str_radix(name.to_str()?, 16).ok());
        let first = first.ok_or_else(|| StoreError::corrupt(&path, "the file name is not a number"))?;
        files.push((first, path));
    }
    files.sort_unstable();
    Ok(files)
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), StoreError> {
    disk.remove(path).map_err(|source| StoreError::io("remove", path, source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_blocks_are_limited_in_number_and_in_bytes() {
        for (size, expected) in [(32 << 10, KEPT), (1 << 20, 5)] {
            let (mut kept, records) = (VecDeque::new(), Bytes::from(vec![0; size]));
            (0..100).for_each(|first| keep(&mut kept, first, records.clone()));
            assert_eq!((kept.len(), kept[0].0), (expected, 99));
        }
    }
}
