//! The unit in which records are written: those of some revisions, compressed together.
//!
//! A block is `[length u32 | checksum u32 | size u32 | first revision u64 | last revision u64 | bytes]`,
//! little endian; the checksum covers all after it. The bytes are the records, each
//! `[revision u64 | place u32 | length u32 | record]`, deflated if that makes them fewer than `size`.

use crate::codec::Write;
use crate::mvcc::record::{Change, Pointer};
use bytes::Bytes;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// The bytes before those of the records.
pub(super) const HEADER: usize = 28;
/// The bytes before each record.
const RECORD_HEADER: usize = 16;

/// What a block's header says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// The length of the whole block.
    pub(super) length: usize,
    /// The length of its records.
    pub(super) size: usize,
    /// The first and the last revision that it has.
    pub(super) first: u64,
    pub(super) last: u64,
}

/// Gathers the records of a block.
#[derive(Debug, Default)]
pub(super) struct Builder {
    records: Vec<u8>,
    first: u64,
    last: u64,
}

impl Builder {
    /// Adds the changes of the next revision.
    pub(super) fn add(&mut self, changes: &[Change]) {
        for (place, change) in (0..).zip(changes) {
            let at = Pointer { revision: change.kv.mod_revision, sub: place };
            if self.records.is_empty() {
                self.first = at.revision;
            }
            self.last = at.revision;
            self.records.u64(at.revision);
            self.records.u32(at.sub);
            let length_at = self.records.len();
            self.records.u32(0);
            change.encode(&mut self.records);
            let length = u32::try_from(self.records.len() - length_at - 4);
            let length = length.expect("requests are limited to far below 4 GiB");
            self.records[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
        }
    }

    pub(super) fn size(&self) -> usize {
        self.records.len()
    }

    pub(super) fn revisions(&self) -> (u64, u64) {
        (self.first, self.last)
    }

    /// The block as it is written.
    pub(super) fn seal(&self, compress: &mut Compress) -> Vec<u8> {
        let size = self.records.len();
        let mut block = Vec::with_capacity(HEADER + size);
        block.extend_from_slice(&[0; 8]);
        block.u32(u32::try_from(size).expect("a block has little more than one request"));
        block.u64(self.first);
        block.u64(self.last);
        compress.reset();
        // It fills what room the buffer has: the size of the records.
        let status = compress.compress_vec(&self.records, &mut block, FlushCompress::Finish);
        if !matches!(status, Ok(Status::StreamEnd)) || block.len() >= HEADER + size {
            block.truncate(HEADER);
            block.extend_from_slice(&self.records);
            // zlib-rs's `reset` keeps some state of an unfinished stream, and later panics on it.
            *compress = compressor();
        }
        let length = u32::try_from(block.len()).expect("it is hardly longer than its records");
        block[0..4].copy_from_slice(&length.to_le_bytes());
        let checksum = crc32fast::hash(&block[8..]);
        block[4..8].copy_from_slice(&checksum.to_le_bytes());
        block
    }
}

/// Deflates quickly: a processor that is missing elsewhere costs more than some bytes.
pub(super) fn compressor() -> Compress {
    Compress::new(Compression::fast(), false)
}

/// The header of a block that begins `bytes`, if the block is whole.
pub(super) fn check(bytes: &[u8]) -> Option<Header> {
    let word = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let number = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let (length, size) = (word(0)? as usize, word(8)? as usize);
    let rest = bytes.get(8..length).filter(|_| length > HEADER)?;
    (crc32fast::hash(rest) == word(4)?).then_some(())?;
    Some(Header { length, size, first: number(12)?, last: number(20)? })
}

/// The records of a whole block.
pub(super) fn records(block: Vec<u8>) -> Option<Bytes> {
    let header = check(&block)?;
    if block.len() == HEADER + header.size {
        return Some(Bytes::from(block).slice(HEADER..));
    }
    let mut records = Vec::with_capacity(header.size);
    let status =
        Decompress::new(false).decompress_vec(&block[HEADER..], &mut records, FlushDecompress::Finish);
    (matches!(status, Ok(Status::StreamEnd)) && records.len() == header.size).then(|| records.into())
}

/// Takes records apart; they share the block's bytes.
pub(super) fn split(records: &Bytes) -> impl Iterator<Item = (Pointer, Bytes)> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let header = records.get(next..next + RECORD_HEADER)?;
        let revision = u64::from_le_bytes(header[0..8].try_into().ok()?);
        let sub = u32::from_le_bytes(header[8..12].try_into().ok()?);
        let begin = next + RECORD_HEADER;
        next = begin + u32::from_le_bytes(header[12..16].try_into().ok()?) as usize;
        (next <= records.len()).then(|| (Pointer { revision, sub }, records.slice(begin..next)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventKind, KeyValue};

    fn change(revision: u64, value: Vec<u8>) -> Change {
        let kv =
            KeyValue { key: "key".into(), value: value.into(), mod_revision: revision, ..Default::default() };
        Change { kind: EventKind::Put, kv, previous: None }
    }

    fn noise(length: usize) -> Vec<u8> {
        let mut random = 1_u64;
        let noise = std::iter::repeat_with(|| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 56) as u8
        });
        noise.take(length).collect()
    }

    #[test]
    fn incompressible_blocks_do_not_affect_later_ones() {
        let mut compress = compressor();
        for kibibytes in [25, 60, 130, 1000] {
            let (noise, text) = (noise(kibibytes << 10), vec![b'v'; 5000]);
            for value in [&noise, &noise, &noise, &noise, &text, &noise, &text] {
                let mut builder = Builder::default();
                builder.add(&[change(7, value.clone())]);
                assert!(records(builder.seal(&mut compress)).is_some_and(|read| read == builder.records));
            }
        }
    }

    #[test]
    fn records_come_back_whether_they_shrink_or_not() {
        let mut compress = compressor();
        for (value, shrinks) in [(vec![b'v'; 5000], true), (noise(5000), false)] {
            let mut builder = Builder::default();
            builder.add(&[change(7, value.clone()), change(7, Vec::new())]);
            builder.add(&[change(8, value.clone())]);
            let block = builder.seal(&mut compress);
            assert_eq!(block.len() < 1000, shrinks, "{}", block.len());
            let header = check(&block).unwrap();
            assert_eq!((header.length, header.first, header.last), (block.len(), 7, 8));
            let records = records(block.clone()).unwrap();
            let places: Vec<_> = split(&records).map(|(at, _)| (at.revision, at.sub)).collect();
            assert_eq!(places, [(7, 0), (7, 1), (8, 0)]);
            assert!(split(&records).all(|(_, record)| record.ends_with(&value) || record.len() < 100));
            for at in [0, 5, 13, 30, block.len() - 1] {
                let mut damaged = block.clone();
                damaged[at] ^= 1;
                assert_eq!(check(&damaged), None, "a flipped bit in byte {at}");
            }
        }
    }
}
