//! The changes of one applied entry, on their way to disk.

use crate::mvcc::{Change, Changes, Meta};

/// One change for the disk.
#[derive(Debug)]
pub(crate) enum Saved {
    /// The changes of one revision.
    Changes(Changes),
    /// Another record.
    Put(Vec<u8>, Vec<u8>),
    /// Another record is gone.
    Delete(Vec<u8>),
}

/// What one entry changed, and where it leads.
#[derive(Debug)]
pub(crate) struct SaveBatch {
    pub(super) saved: Vec<Saved>,
    pub(super) meta: Meta,
}

impl SaveBatch {
    pub(crate) fn new(saved: Vec<Saved>, meta: Meta) -> Self {
        Self { saved, meta }
    }

    /// The bytes that wait with it, roughly.
    pub(crate) fn weight(&self) -> usize {
        let changes = self.saved.iter().map(|saved| match saved {
            Saved::Changes(changes) => changes.iter().map(Change::weight).sum::<usize>(),
            Saved::Put(key, value) => key.len() + value.len(),
            Saved::Delete(key) => key.len(),
        });
        64 + changes.sum::<usize>()
    }
}
