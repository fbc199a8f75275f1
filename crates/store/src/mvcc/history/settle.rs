//! Moving what compaction left of the oldest file to the engine, in small steps.

use super::{Block, History, block};
use crate::StoreError;
use crate::engine::{Batch, Engine};
use crate::mvcc::record::{Change, Pointer};
use std::collections::BTreeSet;

/// Bytes of changes that are gathered for one batch, since each batch costs a synchronous write.
const BATCH: usize = 256 << 10;

/// A file on its way to the engine. It is read from its end: so whatever replaced a record is seen before
/// the record.
pub(crate) struct Settling {
    /// What is left of it.
    blocks: Vec<Block>,
    /// The last revision of the file.
    pub(crate) to: u64,
    /// Everything up to here was in the engine before.
    settled: u64,
    /// Records of the file that were replaced in it.
    replaced: BTreeSet<Pointer>,
    /// Changes that the engine does not have yet.
    batch: Batch,
}

impl Settling {
    /// Begins with the oldest file if all of it is older than the compaction at `compacted`, which must
    /// be durable: what it gave up is removed now.
    pub(crate) fn begin(history: &History, compacted: u64) -> Option<Self> {
        let blocks = history.passed(compacted)?;
        let to = blocks.last()?.last;
        Some(Self {
            blocks,
            to,
            settled: history.settled(),
            replaced: BTreeSet::new(),
            batch: Batch::default(),
        })
    }

    /// Moves one block; true when the file is done. It is removed by [`History::forget`], once it is
    /// durable that the engine has everything up to [`Settling::to`].
    pub(crate) fn step(&mut self, history: &History, engine: &Engine) -> Result<bool, StoreError> {
        let Some(next) = self.blocks.pop() else { return Ok(true) };
        let batch = &mut self.batch;
        let records: Vec<_> = block::split(&history.read(&next)?).collect();
        for (at, record) in records.into_iter().rev() {
            let change = Change::decode(at, record.clone(), &next.file.path)?;
            match change.previous {
                Some(previous) if previous.revision <= self.settled => {
                    batch.delete_whole(engine, &previous.engine_key())?;
                }
                Some(previous) => drop(self.replaced.insert(previous)),
                None => {}
            }
            let is_replaced = self.replaced.remove(&at);
            if !is_replaced && !change.is_delete() {
                batch.put(&at.engine_key(), record.into());
            }
        }
        if self.blocks.is_empty() || batch.size() >= BATCH {
            engine.apply(std::mem::take(batch))?;
        }
        Ok(self.blocks.is_empty())
    }
}
