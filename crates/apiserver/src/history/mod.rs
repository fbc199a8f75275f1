//! The change history: the user, client and time of every write, and the queries over them.
//!
//! Each write's transaction also puts its [`author`] under one fixed key, so the store's revisions of that
//! key are the record. A person's write adds an [`archive`] entry, which outlives compaction. Start reading
//! in [`recorder`] for writes and in [`search`] for reads.

mod archive;
mod author;
mod folding;
mod recorder;
mod revisions;
mod scope;
mod search;

pub(crate) use archive::Retention;
pub(crate) use author::WriteKind;
pub(crate) use recorder::{History, Write};
pub(crate) use scope::Scope;
pub(crate) use search::search;
