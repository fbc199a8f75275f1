//! The process shell that every daemon shares: flags and configuration file,
//! logging, health and metrics port, TLS files with live reload, clock, tasks,
//! shutdown, and the word to systemd that it is ready.
//!
//! Layers, lowest first: `clock`, `coalesce`, `config`, `cpus`, `default_route`, `logging`, `metrics`, `panics`,
//! `health`, `stall`, `tasks`, `closable`, `shutdown`, `systemd`, `tls`, `server`, `shell`, `secure_serving`.
//!
//! It knows nothing of Kubernetes. Start reading in [`shell`], which runs a
//! daemon from its first line to its last.

pub mod clock;
mod closable;
mod coalesce;
pub mod config;
pub mod cpus;
pub mod default_route;
pub mod health;
pub mod logging;
pub mod metrics;
pub mod panics;
pub mod secure_serving;
pub mod server;
pub mod shell;
pub mod shutdown;
mod stall;
pub mod systemd;
pub mod tasks;
pub mod tls;

pub use clock::{Clock, SystemClock};
pub use health::Health;
pub use prometheus_client::registry::Registry;
pub use shell::{Shell, run};
pub use shutdown::Shutdown;
