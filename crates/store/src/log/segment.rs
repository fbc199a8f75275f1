//! One file of the log: a header, then frames, in sectors that are marked as this segment's.
//!
//! A segment that is dropped leaves its blocks to a later one ([`SPARE`]): where blocks exist, a sync
//! touches no file system metadata, and nothing is written twice. Only the first segments write space
//! ahead, as zeros. Sectors without this segment's mark were not written yet, whatever an earlier segment
//! left in them: they read as zeros. Positions count the bytes between the marks.

use super::LogOptions;
use crate::StoreError;
use crate::disk::{Disk, DiskFile, sync_dir};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"CORTNLG2";
/// Segments of the first form have no marks. They are read, and written no more.
const PLAIN: &[u8; 8] = b"CORTNLG1";
/// Where their first frame begins.
const PLAIN_HEADER: usize = 64;
/// What a disk writes in whole or not at all.
const SECTOR: usize = 512;
/// The bytes of a mark.
const MARK: usize = 8;
/// The bytes of a sector that positions count.
pub(super) const ROOM: usize = SECTOR - MARK;
/// So many damaged bits leave a mark what it is: its sector counts as written.
const MOST_FLIPPED: u32 = 4;
/// What the kernel writes at least: a write fills its last page, which then need not be read before.
const PAGE: u64 = 4096;
/// How much space is written ahead at a time, in segments that are not smaller.
pub(super) const AHEAD: u64 = 2 << 20;
/// How much of it is written at once. The kernel caches what is written together as one, and counts and
/// looks through all of it whenever a part is written again.
const PIECE: usize = 4096;
/// The name of a dropped segment whose blocks wait for the next one.
const SPARE: &str = "spare";

/// An open segment file.
#[derive(Debug)]
pub(super) struct Segment {
    file: Box<dyn DiskFile>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// How much space is written ahead at a time.
    ahead: u64,
    sequence: u64,
    salt: u64,
    first_frame: u64,
    is_plain: bool,
    /// Up to here the file's blocks exist.
    reserved: u64,
    /// The highest index that was ever written to this segment.
    pub(super) max_index: u64,
    /// What is written next, with its marks.
    buffer: Vec<u8>,
}

impl Segment {
    /// Creates the segment durably under its final name.
    pub(super) fn create(options: &LogOptions, sequence: u64, first_frame: u64) -> Result<Self, StoreError> {
        let (dir, disk) = (&options.dir, options.disk.clone());
        let path = dir.join(file_name(sequence));
        let temporary = path.with_extension("new");
        let create = |source| StoreError::io("create the log segment", &path, source);
        let salt = (options.random)();
        let file = match disk.rename(&dir.join(SPARE), &temporary) {
            Ok(()) => disk.open(&temporary),
            Err(_) => disk.create(&temporary),
        };
        let file = file.map_err(create)?;
        let mut head = [0u8; SECTOR];
        head[0..8].copy_from_slice(MAGIC);
        head[8..16].copy_from_slice(&sequence.to_le_bytes());
        head[16..24].copy_from_slice(&salt.to_le_bytes());
        head[24..32].copy_from_slice(&first_frame.to_le_bytes());
        let checksum = crc32fast::hash(&head[0..32]);
        head[32..36].copy_from_slice(&checksum.to_le_bytes());
        file.write_all_at(&head, 0).map_err(create)?;
        let reserved = file.length().map_err(create)?;
        let mut segment = Self {
            file,
            disk,
            path,
            ahead: ahead(options),
            sequence,
            salt,
            first_frame,
            is_plain: false,
            reserved,
            max_index: 0,
            buffer: Vec::new(),
        };
        let prepared = segment.reserve(1).and_then(|()| segment.sync());
        if let Err(error) = prepared {
            // The disk is full: the unfinished file must not keep what is left of it.
            let _ = segment.disk.remove(&temporary);
            return Err(error);
        }
        segment
            .disk
            .rename(&temporary, &segment.path)
            .map_err(|source| StoreError::io("create the log segment", &segment.path, source))?;
        sync_dir(&*segment.disk, dir)?;
        Ok(segment)
    }

    /// Opens an existing segment and checks its header.
    pub(super) fn open(options: &LogOptions, sequence: u64) -> Result<Self, StoreError> {
        let path = options.dir.join(file_name(sequence));
        let open = |source| StoreError::io("open the log segment", &path, source);
        let file = options.disk.open(&path).map_err(open)?;
        let reserved = file.length().map_err(open)?;
        let mut head = [0u8; SECTOR];
        file.read_exact_at(&mut head, 0)
            .map_err(|_| StoreError::corrupt(&path, "the file is shorter than its header"))?;
        let word =
            |at: usize| u64::from_le_bytes(head[at..at + 8].try_into().expect("eight bytes are eight bytes"));
        let stored = u32::from_le_bytes(head[32..36].try_into().expect("four bytes"));
        StoreError::check_version(&path, &head[0..8], MAGIC)?;
        let is_plain = &head[0..8] == PLAIN;
        let is_known = is_plain || &head[0..8] == MAGIC;
        if !is_known || stored != crc32fast::hash(&head[0..32]) || word(8) != sequence {
            return Err(StoreError::corrupt(&path, "the segment header is damaged"));
        }
        Ok(Self {
            file,
            disk: options.disk.clone(),
            path,
            ahead: ahead(options),
            sequence,
            salt: word(16),
            first_frame: word(24),
            is_plain,
            reserved,
            max_index: 0,
            buffer: Vec::new(),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(super) fn salt(&self) -> u64 {
        self.salt
    }

    /// Whether the log must go on in another segment.
    pub(super) fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// The number of the first frame.
    pub(super) fn first_frame(&self) -> u64 {
        self.first_frame
    }

    /// The whole content.
    pub(super) fn read_all(&self) -> Result<Vec<u8>, StoreError> {
        let size = usize::try_from(self.reserved).unwrap_or(usize::MAX);
        match self.is_plain {
            true => self.read(0, size.saturating_sub(PLAIN_HEADER)),
            false => self.read(0, (size / SECTOR).saturating_sub(1) * ROOM),
        }
    }

    /// Reads `length` bytes at `position`.
    pub(super) fn read(&self, position: u64, length: usize) -> Result<Vec<u8>, StoreError> {
        let read = |length: usize, position: u64| {
            let mut bytes = vec![0; length];
            let read = self.file.read_exact_at(&mut bytes, position);
            read.map_err(|source| StoreError::io("read the log segment", &self.path, source)).map(|()| bytes)
        };
        if self.is_plain {
            return read(length, PLAIN_HEADER as u64 + position);
        }
        let (sector, skipped) = (position / ROOM as u64, position as usize % ROOM);
        let marked = read((skipped + length).div_ceil(ROOM) * SECTOR, (1 + sector) * SECTOR as u64)?;
        let mut content = Vec::with_capacity(marked.len());
        for (sector, bytes) in (sector..).zip(marked.chunks(SECTOR)) {
            let (mark, bytes) = bytes.split_at(MARK);
            let found = u64::from_le_bytes(mark.try_into().expect("a mark has eight bytes"));
            let flipped = (found ^ self.mark(sector)).count_ones();
            match flipped <= MOST_FLIPPED {
                true => content.extend_from_slice(bytes),
                false => content.resize(content.len() + ROOM, 0),
            }
        }
        content.drain(..skipped);
        content.truncate(length);
        Ok(content)
    }

    /// What a sector begins with that was written for this segment.
    fn mark(&self, sector: u64) -> u64 {
        let mut mixed = self.salt ^ (sector + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Whether blocks up to `end` exist.
    pub(super) fn is_reserved(&self, end: u64) -> bool {
        page_end(end) <= self.reserved
    }

    /// Writes space ahead so that blocks up to `end` exist.
    pub(super) fn reserve(&mut self, end: u64) -> Result<(), StoreError> {
        if self.is_reserved(end) {
            return Ok(());
        }
        let target = page_end(end).div_ceil(self.ahead) * self.ahead;
        let start = self.reserved;
        let mut position = start;
        while position < target {
            let length = (PIECE - position as usize % PIECE).min((target - position) as usize);
            if let Err(source) = self.file.write_all_at(&[0; PIECE][..length], position) {
                // Give back what was taken; the next attempt starts from the same place.
                let _ = self.file.set_length(start);
                return Err(StoreError::io("extend the log segment", &self.path, source));
            }
            position += length as u64;
        }
        self.reserved = target;
        Ok(())
    }

    /// Writes and syncs; the blocks were reserved.
    pub(super) fn write(&mut self, mut bytes: &[u8], position: u64) -> Result<(), StoreError> {
        let (mut sector, mut at) = (position / ROOM as u64, position as usize % ROOM);
        let begin = place(position);
        let end = page_end(position + bytes.len() as u64);
        self.buffer.clear();
        while begin + (self.buffer.len() as u64) < end {
            if at == 0 {
                let mark = self.mark(sector);
                self.buffer.extend_from_slice(&mark.to_le_bytes());
            }
            let fitting = bytes.split_off(..bytes.len().min(ROOM - at)).unwrap_or_default();
            self.buffer.extend_from_slice(fitting);
            self.buffer.resize(self.buffer.len() + ROOM - at - fitting.len(), 0);
            (sector, at) = (sector + 1, 0);
        }
        self.file
            .write_all_at(&self.buffer, begin)
            .map_err(|source| StoreError::io("write the log segment", &self.path, source))?;
        self.sync()
    }

    /// Overwrites everything from `position` on with zeros, durably.
    pub(super) fn clear_from(&mut self, position: u64) -> Result<(), StoreError> {
        let start = place(position);
        self.file
            .set_length(start)
            .map_err(|source| StoreError::io("truncate the log segment", &self.path, source))?;
        self.reserved = start;
        self.reserve(position)?;
        self.sync()
    }

    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.file.sync().map_err(|source| StoreError::io("sync the log segment", &self.path, source))
    }

    /// Leaves the file to the next segment, or removes it if one waits already.
    pub(super) fn retire(self) -> Result<(), StoreError> {
        let spare = self.path.with_file_name(SPARE);
        self.disk
            .rename(&self.path, &spare)
            .map_err(|source| StoreError::io("rename the log segment", &self.path, source))
    }
}

/// Where the byte at a position is in the file, or its sector's mark if it is the first.
pub(super) fn place(position: u64) -> u64 {
    let (sector, at) = (position / ROOM as u64, position % ROOM as u64);
    let mark = if at == 0 { 0 } else { MARK as u64 };
    (1 + sector) * SECTOR as u64 + mark + at
}

/// The end of the page that holds what is before a position.
fn page_end(position: u64) -> u64 {
    place(position).next_multiple_of(PAGE)
}

/// Gives back the room of a segment that waits for its next use; false if there is none.
pub(super) fn remove_spare(disk: &dyn Disk, dir: &Path) -> bool {
    disk.remove(&dir.join(SPARE)).is_ok()
}

/// The sequence numbers of the segments in `dir`, ascending; unfinished files are removed.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<u64>, StoreError> {
    let read = |source| StoreError::io("list the log directory", dir, source);
    let mut sequences = Vec::new();
    for path in disk.list(dir).map_err(read)? {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("new") => disk
                .remove(&path)
                .map_err(|source| StoreError::io("remove the unfinished segment", &path, source))?,
            Some("log") => {
                let sequence = path
                    .file_stem()
                    .and_then(|stem| stem.to_str())
                    .and_then(|stem| u64::from_str_radix(stem, 16).ok())
                    .ok_or_else(|| StoreError::corrupt(&path, "the file name is not a number"))?;
                sequences.push(sequence);
            }
            _ => {}
        }
    }
    sequences.sort_unstable();
    Ok(sequences)
}

fn ahead(options: &LogOptions) -> u64 {
    AHEAD.min(options.segment_size)
}

fn file_name(sequence: u64) -> String {
    format!("{sequence:016x}.log")
}
