//! The file that lines are written to, in the CRI format (`TIME STREAM TAG TEXT`; the tag is
//! `F` for a whole line or its end, `P` for a part), and rotated by size.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use super::LoggerConfig;

/// A container's log.
pub(super) struct Log {
    plan: LoggerConfig,
    /// The open file with its device and inode; `None` while it cannot be created.
    file: Option<(File, (u64, u64))>,
    /// What is in the file, in bytes.
    size: u64,
    /// What is still to be written.
    waiting: Vec<u8>,
}

impl Log {
    /// The directory is the kubelet's to make: a logger that comes up late, after
    /// its pod is gone, leaves nothing.
    pub(super) fn open(plan: LoggerConfig) -> io::Result<Self> {
        let mut log = Self { plan, file: None, size: 0, waiting: Vec::new() };
        match log.reopen() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error),
            // A full disk must not end the logger: the container would get SIGPIPE.
            _ => Ok(log),
        }
    }

    /// Opens the log's path, unless it still names the open file.
    pub(super) fn reopen(&mut self) -> io::Result<()> {
        let identity = |metadata: &Metadata| (metadata.dev(), metadata.ino());
        if let Some((_, open)) = &self.file
            && let Ok(metadata) = std::fs::metadata(&self.plan.file)
            && identity(&metadata) == *open
        {
            // The file may have been truncated.
            self.size = metadata.len();
            return Ok(());
        }
        self.file = None;
        let file = OpenOptions::new().create(true).append(true).mode(0o640).open(&self.plan.file)?;
        let metadata = file.metadata()?;
        (self.file, self.size) = (Some((file, identity(&metadata))), metadata.len());
        Ok(())
    }

    /// Adds a line, or a part of one, to what the next [`Log::flush`] writes.
    pub(super) fn write(&mut self, stream: &str, is_complete: bool, text: &[u8]) {
        let tag = if is_complete { "F" } else { "P" };
        let start = format!("{} {stream} {tag} ", stamp(jiff::Timestamp::now()));
        self.waiting.extend(start.as_bytes());
        self.waiting.extend(text);
        self.waiting.push(b'\n');
    }

    /// Writes what waits. What cannot be written is lost: a container must not stand still,
    /// or end, because the disk is full.
    pub(super) fn flush(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        drop(self.append());
        self.waiting.clear();
    }

    fn append(&mut self) -> io::Result<()> {
        if self.reopen().is_err()
            && let Some(directory) = self.plan.file.parent()
        {
            // Output shows that the container still runs, so its directory is still wanted.
            std::fs::create_dir_all(directory)?;
            self.reopen()?;
        }
        let Some((file, _)) = &mut self.file else { return Ok(()) };
        if file.write_all(&self.waiting).is_err() {
            // Half a line would spoil the next one.
            return file.set_len(self.size);
        }
        self.size += self.waiting.len() as u64;
        if self.plan.max_size > 0 && self.size >= self.plan.max_size {
            self.rotate()?;
        }
        Ok(())
    }

    /// `0.log` becomes `0.log.1`, that `0.log.2`, and so on.
    fn rotate(&mut self) -> io::Result<()> {
        let numbered = |number: u32| {
            let mut name = self.plan.file.clone().into_os_string();
            name.push(format!(".{number}"));
            PathBuf::from(name)
        };
        let keep = self.plan.max_files.max(2) - 1;
        for number in (1..keep).rev() {
            if numbered(number).exists() {
                std::fs::rename(numbered(number), numbered(number + 1))?;
            }
        }
        std::fs::rename(&self.plan.file, numbered(1))?;
        self.reopen()
    }
}

/// The time as the CRI format has it: always nine digits of a second.
fn stamp(time: jiff::Timestamp) -> String {
    let whole = jiff::Timestamp::from_second(time.as_second()).unwrap_or(time).to_string();
    format!("{}.{:09}Z", whole.trim_end_matches('Z'), time.subsec_nanosecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(file: PathBuf) -> LoggerConfig {
        LoggerConfig { file, max_size: 100, max_files: 3, hold: None, pipes: None }
    }

    #[test]
    fn rotation_keeps_as_many_files_as_asked() {
        let dir = tempfile::tempdir().expect("temp dir");
        let plan = plan(dir.path().join("c/0.log"));
        assert!(Log::open(plan.clone()).is_err(), "its directory is not its own to make");
        std::fs::create_dir(dir.path().join("c")).expect("mkdir");
        let mut log = Log::open(plan).expect("open");
        for number in 0..10 {
            log.write("stdout", false, "x".repeat(40).as_bytes());
            log.flush();
            log.write("stdout", true, format!("line {number}").as_bytes());
            log.flush();
        }
        let mut names: Vec<String> = std::fs::read_dir(dir.path().join("c"))
            .expect("list")
            .map(|entry| entry.expect("entry").file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        assert_eq!(names, ["0.log", "0.log.1", "0.log.2"]);
        let last = std::fs::read_to_string(dir.path().join("c/0.log.1")).expect("read");
        assert!(last.contains(" stdout P x") && last.contains(" stdout F line 9\n"), "{last}");
    }

    #[test]
    fn a_full_disk_costs_lines_and_nothing_else() {
        let mut log = Log::open(plan("/dev/full".into())).expect("open");
        log.write("stdout", true, b"lost");
        log.flush();
        assert!(log.waiting.is_empty() && log.size == 0);
    }

    #[test]
    fn stamps() {
        let time = jiff::Timestamp::new(0, 5_000_000).expect("a time");
        assert_eq!(stamp(time), "1970-01-01T00:00:00.005000000Z");
    }

    #[test]
    fn output_without_newlines_is_rotated_and_private() {
        let dir = tempfile::tempdir().expect("temp dir");
        let mut log = Log::open(plan(dir.path().join("0.log"))).expect("open");
        for _ in 0..50 {
            log.write("stdout", false, b"\rprogress");
            log.flush();
        }
        for name in ["0.log", "0.log.1", "0.log.2"] {
            let metadata = std::fs::metadata(dir.path().join(name)).expect(name);
            assert!(metadata.len() < 200 && metadata.mode() & 0o007 == 0, "{metadata:?}");
        }
    }

    #[test]
    fn a_deleted_log_is_created_again() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (directory, path) = (dir.path().join("c"), dir.path().join("c/0.log"));
        std::fs::create_dir(&directory).expect("mkdir");
        let mut log = Log::open(plan(path.clone())).expect("open");
        let mut assert_logs = |text: &str| {
            log.write("stdout", true, text.as_bytes());
            log.flush();
            let written = std::fs::read_to_string(&path).expect("read");
            assert!(written.ends_with(&format!(" F {text}\n")) && written.lines().count() == 1, "{written}");
        };
        assert_logs("first");
        std::fs::remove_file(&path).expect("remove");
        assert_logs("without the file");
        std::fs::remove_dir_all(&directory).expect("remove");
        assert_logs("without the directory");
        std::fs::write(&path, "").expect("truncate");
        assert_logs("after truncation");
    }

    #[test]
    fn a_log_that_cannot_be_created_is_retried() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("0.log");
        std::fs::create_dir(&path).expect("an obstacle");
        let mut log = Log::open(plan(path.clone())).expect("the logger carries on");
        log.write("stdout", true, b"lost");
        log.flush();
        std::fs::remove_dir(&path).expect("remove");
        log.write("stdout", true, b"kept");
        log.flush();
        assert!(std::fs::read_to_string(&path).expect("read").ends_with(" F kept\n"));
    }
}
