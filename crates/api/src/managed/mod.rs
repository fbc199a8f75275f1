//! Who owns which field: `metadata.managedFields`, and the server-side apply
//! that is built on it, after structured-merge-diff's rules.
//!
//! It knows schemas, not kinds, and no clock: the caller says what time it is.
//! Start reading in [`Ownership`], then [`FieldSet`] for what a set of fields is.

mod apply;
mod atom;
mod compare;
mod entry;
mod error;
mod last_applied;
mod merge;
mod overlay;
mod ownership;
mod prune;
mod scale;
mod set;
#[cfg(test)]
mod tests;
mod validate;
mod versions;

pub use apply::Applied;
pub use entry::{Entry, Identity, MANAGED_FIELDS, Operation, decoding_error, ignore_timestamps};
pub use error::{ApplyError, Conflict};
pub use overlay::{OverlayError, overlay};
pub use ownership::Ownership;
pub use scale::{managers_from_scale, managers_to_scale};
pub use set::FieldSet;
pub use validate::validate_config;
pub use versions::{Converted, Typed};
