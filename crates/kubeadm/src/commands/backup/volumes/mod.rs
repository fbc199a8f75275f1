//! Backups of local-path volumes, in a restic repository beside the backups of the store.
//!
//! A control plane coordinates: it runs the Pods' hooks, and gives each node [`task`]s. The [`agent`] in the
//! node's `kubeadm monitor` runs restic. Start in `save.rs` or `restore.rs`.

mod agent;
mod hooks;
mod inventory;
mod relocate;
mod restic;
mod restore;
mod save;
mod task;

pub(super) use agent::serve;
pub(super) use restic::check_restic;
pub use restore::VolumeOptions;
pub(super) use restore::restore;
pub(super) use save::save;
