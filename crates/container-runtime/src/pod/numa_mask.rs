//! Bit masks of NUMA nodes.

use serde::{Deserialize, Serialize};

/// A set of memory nodes, by number, all below 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NumaMask(u64);

impl FromIterator<u32> for NumaMask {
    fn from_iter<I: IntoIterator<Item = u32>>(nodes: I) -> Self {
        Self(nodes.into_iter().filter_map(|node| 1_u64.checked_shl(node)).fold(0, |all, bit| all | bit))
    }
}

impl NumaMask {
    /// How many there are.
    #[must_use]
    pub const fn count(self) -> u32 {
        self.0.count_ones()
    }

    /// Those in both.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Those in either.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether one is in both.
    #[must_use]
    pub const fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Their numbers.
    pub fn iter(self) -> impl Iterator<Item = u32> {
        (0..u64::BITS).filter(move |node| self.0 >> node & 1 == 1)
    }

    /// Every set of some of them.
    pub fn subsets(self) -> impl Iterator<Item = Self> {
        // Counts down through the numbers that have no other bits.
        std::iter::successors(Some(self.0), move |last| (*last > 0).then(|| (last - 1) & self.0))
            .filter(|bits| *bits != 0)
            .map(Self)
    }
}
