//! A container's stream, cut into lines. What is not a whole line after a moment, or is
//! too long for one, is written in parts.

use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::io::Errno;

use super::file::Log;

/// How long the rest of a line is waited for.
const PATIENCE: Duration = Duration::from_millis(100);
/// The longest part of a line, in bytes.
const LONGEST: usize = 16 << 10;

/// One of a container's two streams.
pub(super) struct Stream {
    name: &'static str,
    pipe: File,
    /// Not zeroed, so that only the pages that a read has filled take memory.
    buffer: Vec<u8>,
    /// A line that has not ended.
    pending: Vec<u8>,
    /// When it last grew.
    since: Option<Instant>,
    has_ended: bool,
}

impl Stream {
    pub(super) fn new(name: &'static str, pipe: File) -> Self {
        let buffer = Vec::with_capacity(32 << 10);
        Self { name, pipe, buffer, pending: Vec::new(), since: None, has_ended: false }
    }

    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.pipe.as_fd()
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// How long the rest of a line is waited for still; nothing if none is.
    pub(super) fn patience(&self, now: Instant) -> Option<Duration> {
        Some(PATIENCE.saturating_sub(now.saturating_duration_since(self.since?)))
    }

    /// Reads the available bytes into the log, and returns them.
    pub(super) fn read(&mut self, log: &mut Log, now: Instant) -> &[u8] {
        self.buffer.clear();
        let length = match rustix::io::read(&self.pipe, spare_capacity(&mut self.buffer)) {
            Ok(length) => length,
            Err(Errno::INTR) => return &[],
            Err(_) => 0,
        };
        self.has_ended = length == 0;
        let mut rest = &self.buffer[..length];
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.pending.extend(&rest[..end]);
            rest = &rest[end + 1..];
            write(log, self.name, &mut self.pending);
            log.write(self.name, true, &self.pending);
            self.pending.clear();
        }
        self.pending.extend(rest);
        write(log, self.name, &mut self.pending);
        if self.has_ended && !self.pending.is_empty() {
            log.write(self.name, false, &self.pending);
            self.pending.clear();
        }
        self.since = Some(now).filter(|_| !self.pending.is_empty());
        &self.buffer[..length]
    }

    /// Writes what there is of a line whose rest does not come.
    pub(super) fn lose_patience(&mut self, log: &mut Log, now: Instant) {
        if self.patience(now).is_some_and(|left| left.is_zero()) {
            log.write(self.name, false, &self.pending);
            self.pending.clear();
            self.since = None;
        }
    }
}

/// Writes what of a line is too long for one.
fn write(log: &mut Log, name: &'static str, line: &mut Vec<u8>) {
    while line.len() > LONGEST {
        log.write(name, false, &line[..LONGEST]);
        line.drain(..LONGEST);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::LoggerConfig;

    #[test]
    fn lines_and_parts() {
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("0.log");
        let plan = LoggerConfig { file: file.clone(), max_size: 0, max_files: 1, hold: None, pipes: None };
        let mut log = Log::open(plan).expect("open");
        let (pipe, mut container) = std::io::pipe().expect("a pipe");
        let mut stream = Stream::new("stdout", File::from(std::os::fd::OwnedFd::from(pipe)));
        let begun = Instant::now();
        let at = |millis| begun + Duration::from_millis(millis);
        // What a container writes at which time, and what is in the log then: tag and length.
        let long = "x".repeat(LONGEST + 5);
        let table: [(u64, &str, &[(&str, usize)]); 7] = [
            (0, "a\n\nbc", &[("F", 1), ("F", 0)]),
            (50, "d", &[]),
            (149, "", &[]),
            (150, "", &[("P", 3)]),
            (200, "e\n", &[("F", 1)]),
            (210, &format!("{long}\nf"), &[("P", LONGEST), ("F", 5)]),
            (220, "g", &[]),
        ];
        let told = |log: &mut Log| -> Vec<(String, usize)> {
            log.flush();
            let text = std::fs::read_to_string(&file).expect("read");
            std::fs::write(&file, "").expect("write");
            let lines = text.lines().map(|line| line.splitn(4, ' ').collect::<Vec<_>>());
            lines.map(|parts| (parts[2].to_owned(), parts[3].len())).collect()
        };
        for (time, text, expected) in table {
            if text.is_empty() {
                stream.lose_patience(&mut log, at(time));
            } else {
                container.write_all(text.as_bytes()).expect("write");
                stream.read(&mut log, at(time));
            }
            let expected: Vec<_> = expected.iter().map(|(tag, size)| ((*tag).to_owned(), *size)).collect();
            assert_eq!(told(&mut log), expected, "{time}");
        }
        drop(container);
        stream.read(&mut log, at(230));
        assert_eq!(told(&mut log), [("P".to_owned(), 2)], "no newline is added");
        assert!(stream.has_ended() && stream.patience(at(230)).is_none());
    }
}
