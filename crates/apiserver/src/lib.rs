//! `kube-apiserver`: REST and gRPC on one TLS port, over one generic registry.
//!
//! The folders follow a request: [`server`] → [`filters`] → [`service`] → [`registry`] or
//! [`subresources`] → [`admission`] → [`storage`]. A read is served as bytes from the watch cache.
//! REST and gRPC only translate; neither holds a rule. `app.rs` wires the parts.

mod addons;
pub mod admission;
mod app;
pub mod bootstrap;
mod command_line;
pub mod egress;
pub mod extensions;
pub mod filters;
pub mod flags;
mod health_checks;
mod history;
mod json_strings;
mod memory;
mod options;
pub mod registry;
pub mod request;
pub mod server;
pub mod service;
pub mod storage;
pub mod subresources;
mod ttl_cache;

pub use app::{Running, assemble, assemble_with};
pub use command_line::CommandLine;
pub use options::ServerOptions;

mod released;

#[doc(hidden)]
pub use released::*;
