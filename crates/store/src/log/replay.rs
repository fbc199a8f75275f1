//! Opening a log: what is on disk after any crash becomes the state in memory.

use super::frame::{self, Item};
use super::segment::{self, Segment};
use super::{Log, LogOptions, check_free};
use crate::StoreError;
use raft::eraftpb::{ConfState, HardState};
use std::collections::VecDeque;

impl Log {
    /// Opens the log in its directory, or starts one with the given members.
    pub(crate) fn open(options: LogOptions) -> Result<Self, StoreError> {
        let disk = options.disk.clone();
        disk.create_dir(&options.dir)
            .map_err(|source| StoreError::io("create the log directory", &options.dir, source))?;
        let sequences = segment::list(&*disk, &options.dir)?;
        let mut log = Self {
            segments: VecDeque::new(),
            position: 0,
            allowed: 0,
            next_frame: 1,
            base: options.begins,
            slots: VecDeque::new(),
            cache: VecDeque::new(),
            cached: 0,
            hard: HardState { term: options.begins.1, vote: 0, commit: options.begins.0 },
            conf: ConfState::default(),
            snapshots: None,
            builder: frame::FrameBuilder::default(),
            options,
        };
        for (at, sequence) in sequences.iter().enumerate() {
            let segment = Segment::open(&log.options, *sequence)?;
            if at > 0 && sequences[at - 1] + 1 != *sequence {
                return Err(StoreError::corrupt(segment.path(), "the segment before it is missing"));
            }
            if at == 0 {
                log.next_frame = segment.first_frame();
            } else if log.next_frame != segment.first_frame() {
                let previous = log.segments.back().expect("a segment was read before this one");
                let what = format!("frame {} is damaged", log.next_frame);
                return Err(StoreError::corrupt(previous.path(), what));
            }
            log.segments.push_back(segment);
            log.replay_segment(at + 1 == sequences.len())?;
        }
        match log.segments.back() {
            // A killed process may have left its last frame in the page cache only, and raft takes
            // whatever it finds here for durable.
            Some(last) => last.sync().and_then(|()| crate::disk::sync_dir(&*disk, &log.options.dir))?,
            None => check_free(&log.options)?,
        }
        if log.segments.is_empty() {
            log.open_segment(log.base, None)?;
        } else if log.segments.back().is_some_and(Segment::is_plain) {
            let last = log.last();
            log.open_segment((last, log.term_of(last)), None)?;
        } else if log.position == 0 {
            // The crash came between the creation of the segment and its first frame.
            let last = log.last();
            log.write_base((last, log.term_of(last)), None)?;
        }
        Ok(log)
    }

    /// A member that joins begins with nothing, and the state that a cluster begins with is not in
    /// any entry: so it must get a snapshot. It does if raft takes the first entry, which is empty,
    /// for compacted.
    pub(crate) fn hide_first_entry(&mut self) {
        if self.base.0 == 0
            && let Some(first) = self.slots.pop_front()
        {
            self.base = (1, first.term);
        }
    }

    fn replay_segment(&mut self, is_last: bool) -> Result<(), StoreError> {
        let segment = self.segments.back().expect("the segment was just pushed");
        let salt = segment.salt();
        let content = segment.read_all()?;
        self.position = 0;
        loop {
            let rest = content.get(self.position as usize..).unwrap_or_default();
            let Some(body) = frame::read(rest, salt, self.next_frame) else { break };
            let segment = self.segments.back().expect("the segment was just pushed");
            let items = frame::items(body, segment)?;
            let (number, position) = (self.next_frame, self.position);
            self.position += frame::padded((frame::HEADER + body.len()) as u64);
            self.next_frame += 1;
            self.replay(items, number, position);
        }
        if is_last { self.cut_tail(&content) } else { Ok(()) }
    }

    /// What follows the last readable frame was never acknowledged, unless a later frame exists or it
    /// was written in whole.
    fn cut_tail(&mut self, content: &[u8]) -> Result<(), StoreError> {
        let tail = content.get(self.position as usize..).unwrap_or_default();
        let segment = self.segments.back_mut().expect("the segment was just pushed");
        if frame::any_follows(tail, segment.salt(), self.next_frame)
            || frame::was_written(tail, self.position)
        {
            let what = format!("frame {} at byte {} is damaged", self.next_frame, self.position);
            return Err(StoreError::corrupt(segment.path(), what));
        }
        if tail.iter().any(|byte| *byte != 0) && !segment.is_plain() {
            tracing::warn!(
                file = %segment.path().display(),
                position = self.position,
                "truncated the raft log after its last complete frame"
            );
            segment.clear_from(self.position)?;
        }
        Ok(())
    }

    fn replay(&mut self, items: Vec<Item>, number: u64, position: u64) {
        let mut entries = Vec::new();
        for item in items {
            match item {
                Item::Base { index, term } => {
                    if self.segments.len() == 1 {
                        self.base = (index, term);
                    }
                }
                Item::Hard(hard) => self.hard = hard,
                Item::Entry(entry) => entries.push(entry),
                Item::Snapshot(metadata) => {
                    self.base = (metadata.index, metadata.term);
                    self.slots.clear();
                    self.cache.clear();
                    self.cached = 0;
                }
            }
        }
        self.remember(entries, number, position);
    }
}
