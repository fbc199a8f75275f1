//! A read position in a log that spans several files.
//!
//! Rotation renames and deletes files under a reader. The cursor therefore keeps every file that it
//! has yet to read open, and identifies files by their inodes.

use std::collections::VecDeque;
use std::fs::{File, Metadata};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, Take};

/// Attempts to open a log's files between two rotations.
const MAX_ATTEMPTS: usize = 100;
/// Bytes read at once.
const BLOCK: usize = 32 << 10;

pub(super) struct Cursor {
    path: PathBuf,
    follows: bool,
    /// The file being read, and the newer ones.
    segments: VecDeque<Segment>,
    /// A line whose end is not written yet.
    partial: Vec<u8>,
}

struct Segment {
    reader: BufReader<Take<tokio::fs::File>>,
    inode: u64,
}

/// One file of a log, as it was when it was opened.
struct LogFile {
    file: File,
    metadata: Metadata,
    is_rotated: bool,
}

impl Cursor {
    /// Starts at the beginning, or before the last `tail` entries. Unless it `follows`, it stops at
    /// the present end, however fast the container writes.
    pub(super) async fn open(path: &Path, follows: bool, tail: Option<usize>) -> io::Result<Self> {
        let path = path.to_owned();
        let open = move || -> io::Result<Self> {
            let files = open_all(&path)?;
            let (first, mut offset) = match tail {
                Some(lines) => find_tail(&files, lines)?,
                None => (0, 0),
            };
            let mut segments = VecDeque::new();
            for mut one in files.into_iter().skip(first) {
                one.file.seek(SeekFrom::Start(offset))?;
                let limit = if follows { u64::MAX } else { one.metadata.len() - offset };
                segments.push_back(one.into_segment(limit));
                offset = 0;
            }
            Ok(Self { path, follows, segments, partial: Vec::new() })
        };
        tokio::task::spawn_blocking(open).await.map_err(io::Error::other)?
    }

    /// The next whole line; `None` at the end of what is written.
    pub(super) async fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(segment) = self.segments.front_mut() {
                segment.reader.read_until(b'\n', &mut self.partial).await?;
                if self.partial.pop_if(|byte| *byte == b'\n').is_some() {
                    return Ok(Some(std::mem::take(&mut self.partial)));
                }
            }
            // A file is complete only if its end was read after a newer one had appeared.
            if self.segments.len() > 1 {
                self.segments.pop_front();
                self.partial.clear();
            } else if !self.follows || !self.open_newer().await? {
                return Ok(None);
            }
        }
    }

    /// Queues the files that are newer than the last known one. Returns whether there are any.
    async fn open_newer(&mut self) -> io::Result<bool> {
        let inode = self.segments.back().map(|segment| segment.inode);
        if std::fs::metadata(&self.path).is_ok_and(|metadata| Some(metadata.ino()) == inode) {
            return Ok(false);
        }
        let mut files = open_all(&self.path)?;
        if let Some(at) = files.iter().position(|one| Some(one.metadata.ino()) == inode) {
            files.drain(..=at);
        } else if let Some(last) = self.segments.back() {
            // It was rotated away, or somebody deleted it and left the older files.
            let own = last.reader.get_ref().get_ref().metadata().await?;
            let modified = |metadata: &Metadata| (metadata.mtime(), metadata.mtime_nsec());
            files.retain(|one| !one.is_rotated || modified(&one.metadata) > modified(&own));
        }
        let has_newer = !files.is_empty();
        self.segments.extend(files.into_iter().map(|one| one.into_segment(u64::MAX)));
        Ok(has_newer)
    }
}

impl LogFile {
    fn into_segment(self, limit: u64) -> Segment {
        let file = tokio::fs::File::from_std(self.file).take(limit);
        Segment { reader: BufReader::with_capacity(BLOCK, file), inode: self.metadata.ino() }
    }
}

/// Opens a log's files, the oldest first. It starts again if they were renamed meanwhile.
fn open_all(path: &Path) -> io::Result<Vec<LogFile>> {
    for _ in 0..MAX_ATTEMPTS {
        let listed = list(path)?;
        let mut files = Vec::new();
        for (number, inode, name) in &listed {
            let file = match File::open(name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                file => file?,
            };
            let metadata = file.metadata()?;
            if metadata.ino() == *inode {
                files.push(LogFile { file, metadata, is_rotated: *number > 0 });
            }
        }
        if files.len() == listed.len() && list(path)? == listed {
            return Ok(files);
        }
    }
    Err(io::Error::other("the log is rotated faster than it can be opened"))
}

/// The rotation number, inode and path of each file, the oldest first. Numbers may have gaps.
fn list(path: &Path) -> io::Result<Vec<(u32, u64, PathBuf)>> {
    let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let describe = |entry: std::fs::DirEntry| {
        let number: u32 = match entry.file_name().to_str()?.strip_prefix(name.to_str()?)? {
            "" => 0,
            suffix => suffix.strip_prefix('.')?.parse().ok()?,
        };
        Some((number, std::fs::metadata(entry.path()).ok()?.ino(), entry.path()))
    };
    let mut files: Vec<_> = entries.flatten().filter_map(describe).collect();
    files.sort_by_key(|(number, ..)| std::cmp::Reverse(*number));
    Ok(files)
}

/// The index of the file and the offset at which the last `lines` entries begin.
fn find_tail(files: &[LogFile], mut lines: usize) -> io::Result<(usize, u64)> {
    let mut block = vec![0; BLOCK];
    for (index, one) in files.iter().enumerate().rev() {
        let mut end = one.metadata.len();
        while end > 0 {
            let start = end.saturating_sub(BLOCK as u64);
            let length = one.file.read_at(&mut block[..(end - start) as usize], start)?;
            for newline in (0..length).rev().filter(|at| block[*at] == b'\n') {
                if lines == 0 {
                    return Ok((index, start + newline as u64 + 1));
                }
                lines -= 1;
            }
            end = start;
        }
    }
    Ok((0, 0))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn append(directory: &Path, name: &str, text: &str) {
        let file = File::options().create(true).append(true).open(directory.join(name));
        file.expect("open").write_all(text.as_bytes()).expect("write");
    }

    async fn rest(cursor: &mut Cursor) -> String {
        let mut all = Vec::new();
        while let Some(line) = cursor.line().await.expect("reads") {
            all.extend(line);
        }
        String::from_utf8(all).expect("text")
    }

    #[tokio::test]
    async fn a_slow_reader_gets_the_log_as_it_was() {
        let dir = tempfile::tempdir().expect("temp dir");
        // The gap is that of a rotation in progress.
        for (name, text) in [("0.log.3", "a\n"), ("0.log.2", "b\n"), ("0.log", "c\n"), ("10.log", "x\n")] {
            append(dir.path(), name, text);
        }
        let mut cursor = Cursor::open(&dir.path().join("0.log"), false, None).await.expect("opens");
        std::fs::remove_file(dir.path().join("0.log.2")).expect("remove");
        append(dir.path(), "0.log", "later\n");
        assert_eq!(rest(&mut cursor).await, "abc");
    }

    #[tokio::test]
    async fn a_recreated_log_is_followed_without_repeating_older_files() {
        let dir = tempfile::tempdir().expect("temp dir");
        append(dir.path(), "0.log.1", "a\n");
        append(dir.path(), "0.log", "b\n");
        let mut cursor = Cursor::open(&dir.path().join("0.log"), true, None).await.expect("opens");
        assert_eq!(rest(&mut cursor).await, "ab");
        std::fs::remove_file(dir.path().join("0.log")).expect("remove");
        assert_eq!(rest(&mut cursor).await, "");
        append(dir.path(), "0.log", "c\n");
        assert_eq!(rest(&mut cursor).await, "c");
    }
}
