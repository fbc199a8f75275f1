//! The add-on manager: applies the manifests in `--addons-dir` and keeps their objects current.
//!
//! It runs in the API server because every control plane has a directory of its own, and because
//! manifests may grant any permission, which no controller's role allows.

mod apply;
mod directory;
mod record;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use daemon::{Shutdown, tasks};
use jiff::Timestamp;
use serde_json::json;
use tokio::task::spawn_blocking;

use self::apply::{Applied, Manifest};
use crate::service::ApiService;
use crate::service::events::ServerEvent;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Scans between applies of an unchanged manifest, which undo edits and deletions.
const RESYNC_SCANS: u32 = 300;
/// Scans between retries of a failed manifest, at most.
const MAX_BACKOFF_SCANS: u32 = 60;
/// A lasting failure is reported again after this many retries, before its Event expires.
const REPORT_EVERY: u32 = 30;

#[derive(Default)]
struct FileState {
    changed: Timestamp,
    scans_until_due: u32,
    failures: u32,
    reported: String,
}

struct AddonManager {
    service: Arc<ApiService>,
    directory: PathBuf,
    host: String,
    files: BTreeMap<String, FileState>,
}

/// Runs the add-on manager of the control plane `host` until shutdown.
pub(crate) fn start(service: &Arc<ApiService>, directory: PathBuf, host: String, shutdown: Shutdown) {
    let mut manager = AddonManager { service: Arc::clone(service), directory, host, files: BTreeMap::new() };
    tasks::spawn_contained("addons", async move {
        tokio::select! {
            () = shutdown.begun() => {}
            () = manager.run() => {}
        }
    });
}

impl AddonManager {
    async fn run(&mut self) {
        loop {
            match directory::scan(&self.directory) {
                Ok(found) => self.sync(found).await,
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    self.report(".", true, &format!("cannot list {}: {error}", self.directory.display()))
                        .await;
                    tokio::time::sleep(SCAN_INTERVAL * MAX_BACKOFF_SCANS).await;
                }
            }
            tokio::time::sleep(SCAN_INTERVAL).await;
        }
    }

    async fn sync(&mut self, found: BTreeMap<String, Timestamp>) {
        self.files.retain(|file, _| found.contains_key(file));
        let mut outcomes = Vec::new();
        for (file, changed) in found {
            let state = self.files.entry(file.clone()).or_default();
            if state.changed != changed {
                // It may be half written: wait for a scan without a change.
                *state = FileState { changed, ..FileState::default() };
            } else if state.scans_until_due > 0 {
                state.scans_until_due -= 1;
            } else {
                outcomes.push((self.apply(&file, changed).await, file));
            }
        }
        // Pruning comes last, so that an object that moved to another file survives.
        for (applied, file) in outcomes {
            let outcome = async { self.manifest(&file).prune(&applied?).await }.await;
            self.schedule(&file, outcome).await;
        }
    }

    async fn apply(&self, file: &str, changed: Timestamp) -> anyhow::Result<Applied> {
        let path = self.directory.join(file);
        let objects = spawn_blocking(move || directory::read(&path)).await??;
        self.manifest(file).apply(objects, changed).await
    }

    async fn schedule(&mut self, file: &str, outcome: anyhow::Result<bool>) {
        let Some(state) = self.files.get_mut(file) else { return };
        match outcome {
            Ok(has_changed) => {
                let has_recovered = state.failures > 0;
                *state = FileState {
                    changed: state.changed,
                    scans_until_due: RESYNC_SCANS,
                    ..FileState::default()
                };
                if has_changed || has_recovered {
                    self.report(file, false, &format!("applied {file}")).await;
                }
            }
            Err(error) => {
                let message = format!("{file}: {error:#}");
                state.scans_until_due = state.failures.saturating_pow(2).min(MAX_BACKOFF_SCANS);
                state.failures += 1;
                // The first attempt often fails only because a CRD is not established yet.
                if state.failures > 1 && (state.reported != message || state.failures % REPORT_EVERY == 0) {
                    state.reported.clone_from(&message);
                    self.report(file, true, &message).await;
                }
            }
        }
    }

    fn manifest<'a>(&'a self, file: &'a str) -> Manifest<'a> {
        Manifest { service: &self.service, host: &self.host, file }
    }

    async fn report(&self, file: &str, is_warning: bool, message: &str) {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "namespace": "kube-system", "name": record::name(file)});
        let reason = if is_warning { "AddonFailed" } else { "AddonApplied" };
        ServerEvent { object, host: &self.host, is_warning, reason, message }.record(&self.service).await;
    }
}
