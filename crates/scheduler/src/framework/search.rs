//! State carried from one scheduling cycle to the next.

use rand::rngs::StdRng;

use crate::framework::equivalence_cache::EquivalenceCache;

/// What a decision takes besides its inputs: where to begin looking, so that
/// all nodes get their turn where not all are looked at, chance among equals, and
/// answers that need not be asked for again.
#[derive(Debug)]
pub struct Search {
    /// Where to begin among the nodes.
    pub start: usize,
    /// Answers that need not be asked for again.
    pub memory: EquivalenceCache,
    /// Chance among equals.
    pub chance: StdRng,
}

impl Search {
    /// A search with its own source of chance.
    #[must_use]
    pub fn new(chance: StdRng) -> Self {
        Self { start: 0, memory: EquivalenceCache::default(), chance }
    }
}
