//! The files of a member, as an interface: the machine's own, or a simulated disk that loses what
//! was not synced.
//!
//! What is written is durable after [`DiskFile::sync`]; a creation, a rename or a removal after
//! [`Disk::sync_dir`]. Nothing else is promised, and nothing here knows what the files mean.

use crate::StoreError;
use std::fmt::Debug;
use std::io::Result;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A place for files.
pub(crate) trait Disk: Send + Sync + Debug {
    /// Durably creates a private directory, and those above it, if they are missing.
    fn create_dir(&self, dir: &Path) -> Result<()>;
    /// The files in a directory, in any order.
    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>>;
    /// Creates an empty file, or empties one.
    fn create(&self, path: &Path) -> Result<Box<dyn DiskFile>>;
    /// Opens an existing file.
    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>>;
    /// Renames a file, replacing any that has the name.
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, dir: &Path) -> Result<()>;
}

/// An open file.
pub(crate) trait DiskFile: Send + Sync + Debug {
    /// Its length in bytes.
    fn length(&self) -> Result<u64>;
    /// Fills the buffer from `position` on.
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> Result<()>;
    /// Writes all bytes at `position`.
    fn write_all_at(&self, bytes: &[u8], position: u64) -> Result<()>;
    /// Cuts the file, or extends it with zeros.
    fn set_length(&self, length: u64) -> Result<()>;
    /// Makes what was written durable.
    fn sync(&self) -> Result<()>;
}

/// The machine's file system.
#[derive(Debug)]
pub(crate) struct FileSystem;

impl Disk for FileSystem {
    fn create_dir(&self, dir: &Path) -> Result<()> {
        let dir = std::path::absolute(dir)?;
        let missing = dir.ancestors().take_while(|dir| !dir.exists()).count();
        dir.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        dir.ancestors().skip(1).take(missing).try_for_each(|parent| self.sync_dir(parent))
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>> {
        std::fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path())).collect()
    }

    fn create(&self, path: &Path) -> Result<Box<dyn DiskFile>> {
        let options = std::fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path);
        Ok(Box::new(options?))
    }

    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>> {
        Ok(Box::new(std::fs::OpenOptions::new().read(true).write(true).open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        std::fs::File::open(dir)?.sync_all()
    }
}

impl DiskFile for std::fs::File {
    fn length(&self) -> Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> Result<()> {
        std::os::unix::fs::FileExt::read_exact_at(self, buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> Result<()> {
        std::os::unix::fs::FileExt::write_all_at(self, bytes, position)
    }

    fn set_length(&self, length: u64) -> Result<()> {
        self.set_len(length)
    }

    fn sync(&self) -> Result<()> {
        self.sync_data()
    }
}

/// Makes creations, renames and removals in `dir` durable.
pub(crate) fn sync_dir(disk: &dyn Disk, dir: &Path) -> std::result::Result<(), StoreError> {
    disk.sync_dir(dir).map_err(|source| StoreError::io("sync the directory", dir, source))
}

/// How much is written or read at a time.
const CHUNK: usize = 1 << 20;

/// Writes a file from its beginning to its end, which is the checksum of all before.
#[derive(Debug)]
pub(crate) struct CheckedWriter {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    buffer: Vec<u8>,
    position: u64,
    hasher: crc32fast::Hasher,
}

impl CheckedWriter {
    pub(crate) fn create(disk: &Arc<dyn Disk>, path: &Path) -> std::result::Result<Self, StoreError> {
        let file = disk.create(path).map_err(|source| StoreError::io("create", path, source))?;
        let (path, buffer) = (path.to_owned(), Vec::with_capacity(CHUNK));
        Ok(Self { file, path, buffer, position: 0, hasher: crc32fast::Hasher::new() })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> std::result::Result<(), StoreError> {
        self.hasher.update(bytes);
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK { self.empty_buffer() } else { Ok(()) }
    }

    fn empty_buffer(&mut self) -> std::result::Result<(), StoreError> {
        let written = self.file.write_all_at(&self.buffer, self.position);
        written.map_err(|source| StoreError::io("write", &self.path, source))?;
        self.position += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Adds the checksum and makes the file durable; gives its size.
    pub(crate) fn finish(mut self) -> std::result::Result<u64, StoreError> {
        let checksum = self.hasher.clone().finalize();
        self.buffer.extend_from_slice(&checksum.to_le_bytes());
        self.empty_buffer()?;
        self.file.sync().map_err(|source| StoreError::io("sync", &self.path, source))?;
        Ok(self.position)
    }
}

/// Reads what a [`CheckedWriter`] wrote.
#[derive(Debug)]
pub(crate) struct CheckedReader {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    buffer: Vec<u8>,
    /// Where in the buffer the next byte is.
    at: usize,
    position: u64,
    /// Where the checksum begins.
    end: u64,
}

impl CheckedReader {
    /// Opens the file and compares its checksum: what is read later is what was written.
    pub(crate) fn open(disk: &Arc<dyn Disk>, path: &Path) -> std::result::Result<Self, StoreError> {
        let failed = |source| StoreError::io("read", path, source);
        let file = disk.open(path).map_err(failed)?;
        let damaged = || StoreError::corrupt(path, "it is truncated or damaged");
        let end = file.length().map_err(failed)?.checked_sub(4).ok_or_else(damaged)?;
        let path = path.to_owned();
        let mut reader = Self { file, path, buffer: Vec::new(), at: 0, position: 0, end };
        let mut hasher = crc32fast::Hasher::new();
        while reader.fill()? {
            hasher.update(&reader.buffer);
            reader.at = reader.buffer.len();
        }
        let mut stored = [0; 4];
        reader.file.read_exact_at(&mut stored, end).map_err(failed)?;
        if hasher.finalize().to_le_bytes() != stored {
            return Err(damaged());
        }
        reader.position = 0;
        reader.buffer.clear();
        reader.at = 0;
        Ok(reader)
    }

    /// Reads on, if the buffer is used up; false at the end.
    fn fill(&mut self) -> std::result::Result<bool, StoreError> {
        if self.at < self.buffer.len() {
            return Ok(true);
        }
        let length = (self.end - self.position).min(CHUNK as u64) as usize;
        self.buffer.resize(length, 0);
        self.at = 0;
        let read = self.file.read_exact_at(&mut self.buffer, self.position);
        read.map_err(|source| StoreError::io("read", &self.path, source))?;
        self.position += length as u64;
        Ok(length > 0)
    }

    /// The next `length` bytes.
    pub(crate) fn take(&mut self, length: usize) -> std::result::Result<Vec<u8>, StoreError> {
        let mut taken = Vec::with_capacity(length.min(CHUNK));
        while taken.len() < length {
            if !self.fill()? {
                return Err(StoreError::corrupt(&self.path, "it is truncated"));
            }
            let more = (length - taken.len()).min(self.buffer.len() - self.at);
            taken.extend_from_slice(&self.buffer[self.at..self.at + more]);
            self.at += more;
        }
        Ok(taken)
    }

    /// A length and as many bytes.
    pub(crate) fn bytes(&mut self) -> std::result::Result<Vec<u8>, StoreError> {
        let length = self.take(4)?;
        let length = u32::from_le_bytes(length.try_into().expect("four bytes were taken"));
        self.take(length as usize)
    }
}
