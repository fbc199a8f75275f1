//! Work must grow no faster than n log n in the size of its input. It is counted, not timed.
//!
//! This is a program of its own because [`counter`] replaces the allocator and `memcmp`.

mod catalogue;
mod counter;
mod generated;
mod kustomizations;
