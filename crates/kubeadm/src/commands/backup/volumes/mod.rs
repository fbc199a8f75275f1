//! Backups of local volumes, in a restic repository beside the backups of the store.
//!
//! A control plane coordinates: it runs the Pods' hooks, and gives each node [`task`]s. The [`agent`] in the
//! node's `kubeadm monitor` runs restic. Start in `save.rs` or `restore.rs`.

mod agent;
mod expiry;
mod hooks;
mod inventory;
mod password;
mod relocate;
mod restic;
mod restore;
mod save;
mod task;

pub(super) use agent::serve;
pub(super) use inventory::skipped;
pub(super) use password::count_snapshots;
pub(super) use restic::check_restic;
pub use restore::VolumeOptions;
pub(super) use restore::restore;
pub(super) use save::{VolumeRun, save};
#[cfg(test)]
pub(super) use {expiry::Expiry, restic::Snapshot};
