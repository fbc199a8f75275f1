//! Webhooks over real TLS: of admission, and of conversion.

mod admission;
mod apply_versions;
mod conversion;
mod equivalent;
mod server;
