//! `kubeadm`: creates, joins, upgrades and backs up clusters.
//!
//! Layers, lowest first: `layout`, `os`, `pki`, `cluster`, `host`, `commands`, `apply`, `dev`,
//! `fixtures`, `cli`, `program`.
//!
//! Start in [`cluster::daemons`] for the daemons' flags, then in [`commands::init`]. Units, settings and
//! certificates are computed as values; [`host`] writes them. [`dev`] runs a cluster in network namespaces.

mod apply;
mod cli;
pub mod cluster;
pub mod commands;
pub mod dev;
#[cfg(test)]
mod fixtures;
pub mod host;
mod layout;
mod os;
pub mod pki;

#[doc(hidden)]
pub mod program;
mod released;

#[doc(hidden)]
pub use released::*;
