//! kube-dns: names of the cluster, and the way to all others.
//!
//! [`records::answer`] is pure: a question and the [`zone::Zone`] in, an answer
//! out, as the Kubernetes DNS specification has it. [`handler`] makes messages
//! of it and asks [`forwarder`] about other names; [`server`] owns the sockets.
//!
//! It does not know who makes endpoints, and keeps no state but its caches.

pub mod app;
pub mod cache;
pub mod flags;
pub mod forwarder;
pub mod handler;
pub mod metrics;
pub mod records;
pub mod server;
pub mod zone;

pub use app::assemble;

mod released;

#[doc(hidden)]
pub use released::*;
