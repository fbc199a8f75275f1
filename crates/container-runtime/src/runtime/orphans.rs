//! Removes the snapshots, tasks and pipes that a crashed kubelet left without a container.

use std::collections::HashSet;

use containerd_client::services::v1 as services;
use containerd_client::services::v1::{Container, snapshots as snaps};
use containerd_client::types::v1::Process;
use prost_types::Any;

use super::sandbox::SPEC_TYPE;
use super::{Runtime, labels, stdio, user_namespaces};
use crate::containerd::{RuntimeError, failed};

impl Runtime {
    /// Removes roots whose container was never recorded, and pipes whose reader
    /// or writer died; brings back loggers that did.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn remove_leftovers(&self) -> Result<(), RuntimeError> {
        let ours = self.ours().await?;
        let live: Vec<&str> =
            ours.iter().filter(|one| self.sandbox_exists(one)).map(|one| one.id.as_str()).collect();
        self.network.collect_garbage(&live).map_err(RuntimeError::io("release stale pod IPs"))?;
        for container in ours.iter().filter(|one| labels::recorded_exit(one).is_none()) {
            // In case it died with the kubelet that started it.
            if let Some(plan) = stdio::logger_of(&container.labels)
                && let Err(error) = self.start_logger(&plan)
            {
                tracing::warn!(container = container.id, %error, "cannot restart the logger");
            }
        }
        let recorded: HashSet<String> = ours.into_iter().map(|container| container.id).collect();
        self.remove_orphaned_snapshots().await?;
        self.remove_lost_tasks().await?;
        for entry in std::fs::read_dir(self.settings.state.join("views")).into_iter().flatten().flatten() {
            let what = RuntimeError::io(format!("remove {}", entry.path().display()));
            user_namespaces::remove(&entry.path()).map_err(what)?;
        }
        let entries = std::fs::read_dir(self.settings.state.join("io")).into_iter().flatten().flatten();
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_used = stdio::owner(&name).is_some_and(|id| recorded.contains(id));
            let removed = match entry.file_type() {
                _ if is_used => Ok(()),
                Ok(kind) if kind.is_dir() => std::fs::remove_dir_all(entry.path()),
                _ => std::fs::remove_file(entry.path()),
            };
            removed.map_err(RuntimeError::io(format!("remove {}", entry.path().display())))?;
        }
        Ok(())
    }

    /// Removes the tasks, snapshots, leases, shims and loggers that belong to nothing. It may run
    /// beside container starts, and is meant to be called periodically: a process is killed by the
    /// second call that finds it.
    ///
    /// # Errors
    /// When containerd fails. The other kinds of orphans are still removed.
    pub async fn remove_orphans(&self) -> Result<(), RuntimeError> {
        let tasks = self.remove_lost_tasks().await;
        let processes = self.kill_orphaned_processes().await;
        let snapshots = self.remove_orphaned_snapshots().await;
        let leases = self.containerd.remove_abandoned_leases().await;
        tasks.and(processes).and(snapshots).and(leases)
    }

    async fn remove_orphaned_snapshots(&self) -> Result<(), RuntimeError> {
        let keys = self.roots().await?;
        // A start creates the snapshot before the record.
        if self.starts.try_write().is_err() {
            return Ok(());
        }
        let recorded: HashSet<String> =
            self.ours().await?.into_iter().map(|container| container.id).collect();
        for key in keys.into_iter().filter(|key| !recorded.contains(key)) {
            tracing::info!(snapshot = key, "removing an orphaned snapshot");
            self.remove_snapshot(&key).await?;
        }
        Ok(())
    }

    pub(super) async fn list_tasks(&self) -> Result<Vec<Process>, RuntimeError> {
        let request = self.containerd.request(services::ListTasksRequest::default());
        Ok(self.containerd.tasks().list(request).await.map_err(failed("list tasks"))?.into_inner().tasks)
    }

    /// Removes tasks without a record: containerd had still been making them when the record
    /// was removed, for a kubelet that died or gave up. Their shims would stay for ever.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn remove_lost_tasks(&self) -> Result<(), RuntimeError> {
        // Those that an earlier kubelet was about to remove.
        for begun in self.list(format!("labels.\"{}\"=={}", labels::KIND, labels::LOST)).await? {
            self.remove_lost(&begun.id).await?;
        }
        for id in self.list_tasks().await?.into_iter().map(|task| task.id).filter(|id| !self.index.has(id)) {
            if self.record(&id).await?.is_some() {
                continue;
            }
            tracing::info!(container = id, "removing a task without a container");
            // containerd finds a task by its container's record only.
            let container = Container {
                id: id.clone(),
                labels: [(labels::KIND.to_owned(), labels::LOST.to_owned())].into(),
                runtime: Some(self.settings.handlers.get("")?.clone().into()),
                spec: Some(Any { type_url: SPEC_TYPE.to_owned(), value: b"{}".to_vec() }),
                ..Container::default()
            };
            self.create(container).await?;
            self.remove_lost(&id).await?;
        }
        Ok(())
    }

    async fn remove_lost(&self, id: &str) -> Result<(), RuntimeError> {
        self.delete_task(id).await?;
        self.delete(id).await
    }

    /// The keys of this kubelet's containers' roots.
    async fn roots(&self) -> Result<Vec<String>, RuntimeError> {
        let request = snaps::ListSnapshotsRequest {
            snapshotter: self.containerd.snapshotter().to_owned(),
            filters: vec![format!("labels.\"{}\"=={:?}", labels::ROOT, self.root_label())],
        };
        let listed = self.containerd.snapshots().list(self.containerd.request(request)).await;
        let mut parts = listed.map_err(failed("list snapshots"))?.into_inner();
        let mut keys = Vec::new();
        while let Some(part) = parts.message().await.map_err(failed("list snapshots"))? {
            keys.extend(part.info.into_iter().map(|info| info.name));
        }
        Ok(keys)
    }
}
