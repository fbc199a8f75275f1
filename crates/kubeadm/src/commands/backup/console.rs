//! The output of a run.

/// Receives the output of a run.
pub struct Console<'a> {
    /// A line of standard output.
    pub say: &'a dyn Fn(&str),
    /// A warning.
    pub warn: &'a dyn Fn(&str),
    /// The bytes of the store that are saved, and their total.
    pub progress: &'a dyn Fn(u64, u64),
}
