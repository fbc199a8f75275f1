//! How big values can be, in the units of `size()`.

/// Between how many and how many parts a value has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) least: u64,
    pub(super) most: u64,
}

impl Size {
    /// Nothing is known.
    pub(super) const ANY: Self = Self { least: 0, most: u64::MAX };
    /// What the union with anything replaces.
    const NONE: Self = Self { least: u64::MAX, most: 0 };

    pub(super) const fn exactly(parts: u64) -> Self {
        Self { least: parts, most: parts }
    }

    pub(super) const fn up_to(parts: u64) -> Self {
        Self { least: 0, most: parts }
    }

    /// Covers both.
    pub(super) fn or(self, other: Self) -> Self {
        Self { least: self.least.min(other.least), most: self.most.max(other.most) }
    }

    /// Covers all; nothing at all has no parts.
    pub(super) fn of_any(all: impl IntoIterator<Item = Self>) -> Self {
        let found = all.into_iter().fold(Self::NONE, Self::or);
        if found == Self::NONE { Self::exactly(0) } else { found }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self { least: self.least.saturating_add(other.least), most: self.most.saturating_add(other.most) }
    }

    pub(super) const fn times(self, other: Self) -> Self {
        Self { least: self.least.saturating_mul(other.least), most: self.most.saturating_mul(other.most) }
    }

    /// What it costs at most if each part costs so much.
    pub(super) fn at(self, each: f64) -> u64 {
        scaled(self.most, each)
    }
}

/// A number of units times a factor, rounded up.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "costs are estimates, and the conversion to an integer saturates"
)]
pub(super) fn scaled(units: u64, factor: f64) -> u64 {
    (units as f64 * factor).ceil() as u64
}
