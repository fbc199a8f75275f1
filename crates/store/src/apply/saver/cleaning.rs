//! Removes, in small steps, what a compaction has given up.
//!
//! It goes by the compaction of the last checkpoint: what it removes no start asks for.

use super::Saver;
use crate::StoreError;
use crate::engine::Batch;
use crate::mvcc::{Change, Pointer, Settling};

/// How many records one step looks at.
const STEP: usize = 512;

/// A part of the clean-up.
pub(super) enum Cleaning {
    /// The engine's own records, from where on and up to which revision.
    Engine { next: Pointer, to: u64 },
    /// The oldest history file: what is left of it moves to the engine.
    File(Settling),
}

impl Saver {
    /// What a compaction at `compacted` gives up and is still there.
    pub(super) fn next_cleaning(&self, compacted: u64) -> Option<Cleaning> {
        let history = self.parts.shared.mvcc.history();
        let to = compacted.min(self.durable.settled);
        if self.meta.scrubbed < to {
            return Some(Cleaning::Engine { next: Pointer::first_of(self.meta.scrubbed), to });
        }
        let is_settled = self.meta.settled == history.settled();
        is_settled.then(|| Settling::begin(history, compacted)).flatten().map(Cleaning::File)
    }

    pub(super) fn go_on_with_cleaning(&mut self) -> Result<(), StoreError> {
        let Some(cleaning) = self.cleaning.take() else { return Ok(()) };
        if !self.has_room()? {
            // It begins again after the next checkpoint.
            return Ok(());
        }
        (self.is_dirty, self.frees_space) = (true, true);
        match cleaning {
            Cleaning::Engine { next, to } => self.clean_engine(next, to),
            Cleaning::File(mut settling) => {
                let (engine, history) = (&self.parts.engine, self.parts.shared.mvcc.history());
                if settling.step(history, engine)? {
                    (self.meta.settled, self.meta.scrubbed) = (settling.to, settling.to);
                    // At once: at one file per interval, a backlog would never shrink under load.
                    self.checkpoint()?;
                } else {
                    self.cleaning = Some(Cleaning::File(settling));
                }
                Ok(())
            }
        }
    }

    /// Removes what was replaced, or deleted before, the compaction revision: each record from
    /// the last compaction to this one points at the record that it replaced.
    fn clean_engine(&mut self, next: Pointer, to: u64) -> Result<(), StoreError> {
        let (engine, file) = (&self.parts.engine, self.parts.data_dir.join("state"));
        let mut batch = Batch::default();
        let end = Pointer::first_of(to + 1).engine_key();
        for (seen, item) in engine.scan(&next.engine_key(), &end).enumerate() {
            let (key, value) = item?;
            let at = Pointer::from_engine_key(&key)
                .ok_or_else(|| StoreError::corrupt(&file, "a record's key is truncated"))?;
            if seen == STEP {
                self.cleaning = Some(Cleaning::Engine { next: at, to });
                break;
            }
            let change = Change::decode(at, value, &file)?;
            if let Some(previous) = change.previous {
                batch.delete_whole(engine, &previous.engine_key())?;
            }
            if change.is_delete() && at.revision < self.durable.compacted {
                batch.delete(&key);
            }
        }
        engine.apply(batch)?;
        if self.cleaning.is_none() {
            self.meta.scrubbed = to;
        }
        Ok(())
    }
}
