//! Storage layers, from the top: the watch cache, encryption at rest, and the backend.

pub mod backend;
pub(crate) mod encryption;
pub(crate) mod metrics;
pub(crate) mod quota;
pub mod stored;
pub mod watch_cache;
