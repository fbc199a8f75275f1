//! Public paths of release 0.1.0, kept for programs written against it. Do not use them here.

#![allow(missing_docs, reason = "documented at their current paths")]

pub(crate) mod in_time {
    pub use crate::duration::parse as parse_duration;
}
