//! `kube-scheduler`: assigns pending Pods to Nodes.
//!
//! A Pod leaves the [`queue`]; the [`framework`] runs [`plugins`] against the [`cache`]; then comes
//! [`binding`], or [`preemption`] and an entry in [`explain`]. Decisions are pure; [`run`] does the IO.
//!
//! Two things keep a cycle cheap: the indexes of [`cache::snapshot`], and the
//! [`framework::equivalence_cache`].

pub mod app;
pub mod binding;
pub mod cache;
pub mod config;
pub mod explain;
pub mod extender;
pub mod flags;
pub mod framework;
pub mod metrics;
#[cfg(test)]
mod oracle;
pub mod plugins;
pub mod preemption;
pub mod queue;
pub mod run;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use app::assemble;

mod released;

#[doc(hidden)]
pub use released::*;
