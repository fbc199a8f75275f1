//! Storage layers, from the top: the watch cache, encryption at rest, and the backend.

pub mod backend;
pub(crate) mod encryption;
pub mod stored;
pub mod watch_cache;
