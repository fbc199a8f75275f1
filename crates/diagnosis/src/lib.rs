//! Root-cause diagnosis, for `kubectl why` and the console.
//!
//! Layers, lowest first: `escape`, `object_ref`, `command`, `object_list`, `reason`, `evidence`, `finding`,
//! `snapshot`, `report`, `removals`, `ownership`, `history`, `rules`, `walk`, `problems`, `collector`.
//!
//! The rules are pure functions of a snapshot of API responses. A rule that reads something which
//! is not in the snapshot leaves a request there; the collector fetches all such requests
//! concurrently through a [`Source`] and runs the rule again. Start reading in `rules/mod.rs`.
//!
//! ```
//! use futures::{FutureExt, future::BoxFuture};
//!
//! struct EmptyCluster;
//!
//! impl diagnosis::Source for EmptyCluster {
//!     fn get<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<bytes::Bytes, api::Status>> {
//!         async { Ok(r#"{"items": []}"#.into()) }.boxed()
//!     }
//! }
//!
//! let scan = diagnosis::scan(&EmptyCluster, None, jiff::Timestamp::UNIX_EPOCH);
//! let report = tokio::runtime::Runtime::new()?.block_on(scan)?;
//! assert!(report.problems.is_empty());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod collector;
mod command;
mod escape;
mod evidence;
mod finding;
mod history;
mod object_list;
mod object_ref;
mod ownership;
mod problems;
mod reason;
mod removals;
mod report;
mod rules;
mod snapshot;
#[cfg(test)]
mod tests;
mod walk;

pub use collector::{Source, explain, explain_outage, scan, scan_including, trace};
pub use command::{Command, Effect};
pub use finding::Health;
pub use object_ref::ObjectRef;
pub use report::{Cause, Change, Problem, Report};
