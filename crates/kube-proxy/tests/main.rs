//! The proxy against a real kernel, in one binary.

mod extremes;
mod follows;
mod namespaces;
mod overlay;
mod source_check;
