//! Creates, starts, stops and removes containers.

use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::time::Duration;

use containerd_client::services::v1 as services;
use containerd_client::services::v1::{Container, snapshots as snaps};
use containerd_client::tonic::Status;
use containerd_client::types::Mount;
use containerd_client::types::v1::Status as TaskStatus;
use nix::sys::signal::Signal;

use super::container_mounts::{add_image_defined_volumes, cdi_edits};
use super::handlers::ConfiguredHandler;
use super::lifecycle::Transition;
pub use super::new_container::NewContainer;
use super::rootfs::ImageFiles;
use super::sandbox::blocking;
use super::user_namespaces::IdMappedMounts;
use super::{Runtime, ids, labels, log_links};
use crate::containerd::{RuntimeError, encode_spec, failed, gone_is_fine, is_unanswered};
use crate::oci::host_mount::HostMount;
use crate::oci::users::User;
use crate::oci::{ProcessNamespace, SpecInputs, users};
use crate::pod::resources::ContainerResources;
use crate::{oci, pod};

/// How long after its kill a container may take to end: longer is a process that
/// the kernel holds, or a shim that lost it, and looked at anew.
const KILLED: Duration = Duration::from_secs(10);

/// How long a container waits for others that are being started.
const LONGEST_TURN: Duration = Duration::from_secs(5);

/// How long an unanswered start waits for containerd to return.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(200);

/// A container that was not started.
#[derive(Debug)]
pub struct StartError {
    /// How far it came, in upstream's word.
    pub reason: &'static str,
    /// Why no further.
    pub cause: RuntimeError,
}

impl StartError {
    const fn unmade(cause: RuntimeError) -> Self {
        Self { reason: "CreateContainerError", cause }
    }

    const fn not_run(cause: RuntimeError) -> Self {
        Self { reason: "RunContainerError", cause }
    }
}

/// Why a container's program does not run.
enum TaskError {
    /// It never can have run, through no fault of the container.
    Runtime(RuntimeError),
    /// The container is at fault, or its program may have run.
    Container(RuntimeError),
    /// containerd did not answer the start request, which may yet take effect. The next observation tells.
    Unanswered(RuntimeError),
}

impl Runtime {
    /// Starts a container; gives its id. A container that cannot be started
    /// leaves a record that says so, and counts as an attempt; what is not its
    /// own fault (a shim that does not come up) leaves nothing, and is tried again.
    ///
    /// # Errors
    /// When it cannot be made or started.
    pub async fn start_container(&self, new: NewContainer<'_>) -> Result<String, StartError> {
        // Whoever has waited for long goes on: one that hangs holds nobody up.
        let _turn = tokio::time::timeout(LONGEST_TURN, self.turns.acquire()).await;
        let _starting = self.starts.read().await;
        let uid = pod::id(new.pod).uid;
        let id = ids::generate(&uid);
        let configured = self.handler(new.handler).map_err(StartError::unmade)?;
        let (rootfs, views) =
            self.make_container(&id, &new, &configured).await.map_err(StartError::unmade)?;
        self.announce(Transition::Created, &id, &uid);
        let run = self.run_task(&id, &new, &configured, rootfs).await;
        drop(views);
        match run {
            Ok(()) => {
                self.announce(Transition::Started, &id, &uid);
                Ok(id)
            }
            Err(TaskError::Unanswered(error)) => Err(StartError::not_run(error)),
            Err(TaskError::Runtime(error)) => {
                // No start request was sent, but the label may have been written.
                self.set_started(&id, false).await.map_err(StartError::not_run)?;
                self.remove_container(&id).await.map_err(StartError::not_run)?;
                Err(StartError::not_run(error))
            }
            Err(TaskError::Container(error)) => {
                self.note_false_start(&id, &error).await.map_err(StartError::not_run)?;
                Err(StartError::not_run(error))
            }
        }
    }

    /// A container's root and record.
    async fn make_container(
        &self,
        id: &str,
        new: &NewContainer<'_>,
        configured: &ConfiguredHandler,
    ) -> Result<(Vec<Mount>, Option<IdMappedMounts>), RuntimeError> {
        let operations = &self.operations;
        let rootfs = operations.timed("prepare_root", self.prepare_rootfs(id, &new.image.chain)).await?;
        let created =
            operations.timed("create_container", self.create_record(id, new, configured, rootfs)).await;
        if created.is_err() {
            self.remove_image_defined_volumes(&pod::id(new.pod).uid, id).await?;
            self.remove_snapshot(id).await?;
        }
        created
    }

    /// Writes down that a container's program could not be started.
    async fn note_false_start(&self, id: &str, why: &RuntimeError) -> Result<(), RuntimeError> {
        let now = crate::time::now();
        self.delete_task(id).await?;
        let mut ended = labels::exit(128, "StartError", now);
        ended.extend(labels::exit_message(&why.to_string()));
        self.label(id, ended).await
    }

    async fn prepare_rootfs(&self, id: &str, chain: &str) -> Result<Vec<Mount>, RuntimeError> {
        let request = snaps::PrepareSnapshotRequest {
            snapshotter: self.containerd.snapshotter().to_owned(),
            key: id.to_owned(),
            parent: chain.to_owned(),
            // Ours to remove, also in the moment before the record refers to it.
            labels: [
                ("containerd.io/gc.root".to_owned(), crate::time::now().to_string()),
                (labels::ROOT.to_owned(), self.root_label()),
            ]
            .into(),
        };
        let answer = self.containerd.snapshots().prepare(self.containerd.request(request)).await;
        Ok(answer.map_err(failed(format!("prepare the snapshot of {id}")))?.into_inner().mounts)
    }

    async fn create_record(
        &self,
        id: &str,
        new: &NewContainer<'_>,
        configured: &ConfiguredHandler,
        mut rootfs: Vec<Mount>,
    ) -> Result<(Vec<Mount>, Option<IdMappedMounts>), RuntimeError> {
        let pod_id = pod::id(new.pod);
        let termination = self.termination_file(new)?;
        let (user, mut mounts) =
            self.read_image(id, new, configured, &rootfs, self.mounts(new, &termination)?).await?;
        let sandbox_id = &configured.sandbox_annotation(new.sandbox);
        let shim =
            if configured.needs_sandbox_container(new.pod) { sandbox_id } else { new.shim.unwrap_or(id) };
        self.label_files(new, &mounts).await?;
        let mut extras = new.extras.clone();
        let mut namespaces = self.namespaces(new.pod, new.sandbox).await?;
        let mut handler = configured.handler.clone();
        let mut views = None;
        if let Some(users) = &namespaces.users {
            let what = || RuntimeError::io("create ID-mapped mounts of the image");
            let mut own = IdMappedMounts::new(self.views_of(id), users).map_err(what())?;
            rootfs = own.root(rootfs).map_err(what())?;
            for mount in mounts.iter_mut().chain(&mut extras.mounts) {
                mount.source = own.mount(mount).map_err(RuntimeError::io(format!(
                    "create an ID-mapped mount of {}",
                    mount.source.display()
                )))?;
            }
            handler = handler.with_root(users.first);
            views = Some(own);
        }
        if let Some(pid) = new.process_of {
            namespaces.process = ProcessNamespace::Shared(format!("/proc/{pid}/ns/pid").into());
        }
        let group = self.cgroups.of_pod(&pod_id.uid, pod::qos_class(new.pod));
        let inputs = SpecInputs {
            pod: new.pod,
            container: new.container,
            image: &new.image.config,
            user: &user,
            environment: new.environment,
            mounts: &mounts,
            namespaces: &namespaces,
            sandbox_id,
            shim,
            cgroup: self.cgroups.oci_path(&group, id),
            extras: &extras,
            machine: &self.machine,
        };
        let mut options = self.spec_options(new.pod, configured)?;
        options.cdi = cdi_edits(new.extras, &configured.cri.cdi_spec_dirs, views.as_mut())?;
        let mut spec = oci::build(&inputs, &options)?;
        self.set_stop_timeout(&mut spec, pod::grace_seconds(new.pod));
        let mut labels = self.labels_of(shim, new, &termination, &user);
        let logger = self.logger_plan(id, new, &handler);
        if logger.pipes.is_some() {
            labels.insert(labels::LOGGER.to_owned(), serde_json::to_string(&logger).unwrap_or_default());
        }
        let container = Container {
            id: id.to_owned(),
            labels,
            image: new.image.name.clone(),
            runtime: Some(handler.into()),
            spec: Some(encode_spec("Spec", &spec)?),
            snapshotter: self.containerd.snapshotter().to_owned(),
            snapshot_key: id.to_owned(),
            ..Container::default()
        };
        self.create(container).await?;
        Ok((rootfs, views))
    }

    /// Resolves the container's user in the image, and adds the image's volumes to `mounts`.
    async fn read_image(
        &self,
        id: &str,
        new: &NewContainer<'_>,
        configured: &ConfiguredHandler,
        rootfs: &[Mount],
        mut mounts: Vec<HostMount>,
    ) -> Result<(User, Vec<HostMount>), RuntimeError> {
        let (rootfs, scratch, image) = (rootfs.to_vec(), self.views_of(id), new.image.config.clone());
        let (of_pod, own) =
            (pod::spec(new.pod).security_context.clone(), new.container.security_context.clone());
        let parent = self.image_defined_volumes(&pod::id(new.pod).uid, id);
        let volumes = if configured.cri.ignore_image_defined_volumes { Vec::new() } else { image.volumes };
        blocking(move || {
            let files = ImageFiles::open(&rootfs, &scratch).map_err(RuntimeError::io("mount the image"))?;
            let user = users::resolve(of_pod.as_ref(), own.as_ref(), &image.user, &[files.path()])?;
            add_image_defined_volumes(&mut mounts, &volumes, &files, &parent)?;
            Ok((user, mounts))
        })
        .await
    }

    async fn remove_image_defined_volumes(&self, uid: &str, id: &str) -> Result<(), RuntimeError> {
        let directory = self.image_defined_volumes(uid, id);
        blocking(move || {
            crate::fs::tree::remove(&directory)
                .map_err(RuntimeError::io(format!("remove {}", directory.display())))
        })
        .await
    }

    /// Where the views are that a container needs while it is made.
    fn views_of(&self, id: &str) -> PathBuf {
        self.settings.state.join("views").join(id)
    }

    fn labels_of(
        &self,
        shim: &str,
        new: &NewContainer<'_>,
        termination: &Path,
        user: &User,
    ) -> std::collections::HashMap<String, String> {
        let mut labels = labels::of_pod(&pod::id(new.pod), "container", &self.root_label());
        let lifecycle_signal =
            new.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone());
        let policy = new.container.termination_message_policy.clone().unwrap_or_default();
        for (key, value) in [
            (labels::CONTAINER_NAME, new.container.name.clone()),
            (labels::ATTEMPT, new.start.attempt.to_string()),
            (labels::BACKOFF, new.start.backoff_seconds.to_string()),
            (labels::ROLE, new.start.role.as_str().to_owned()),
            (labels::HASH, pod::container_hash(new.container)),
            (labels::IMAGE_ID, new.image.id.clone()),
            (labels::SANDBOX, new.sandbox.to_owned()),
            (labels::SHIM, shim.to_owned()),
            (labels::SHARE, ContainerResources::of(new.pod, new.container).to_string()),
            (labels::USER, user.to_string()),
            (labels::LOG_PATH, self.log_path(new).display().to_string()),
            (labels::TERMINATION_FILE, termination.display().to_string()),
            (labels::TERMINATION_POLICY, policy),
            (labels::STOP_SIGNAL, lifecycle_signal.unwrap_or_else(|| new.image.config.stop_signal.clone())),
        ] {
            labels.insert(key.to_owned(), value);
        }
        labels.extend(self.oom_baseline(new.pod));
        labels
    }

    pub(super) fn log_path(&self, new: &NewContainer<'_>) -> PathBuf {
        crate::logs::path(&self.settings.logs, &pod::id(new.pod), &new.container.name, new.start.attempt)
    }

    async fn run_task(
        &self,
        id: &str,
        new: &NewContainer<'_>,
        configured: &ConfiguredHandler,
        rootfs: Vec<Mount>,
    ) -> Result<(), TaskError> {
        let stdio = self.stdio(id, new, &configured.handler).map_err(TaskError::Container)?;
        let logs = &self.settings.logs;
        if let Err(error) =
            log_links::link(logs, &self.log_path(new), &pod::id(new.pod), &new.container.name, id)
        {
            tracing::warn!(container = id, %error, "cannot create the log's symbolic link");
        }
        let create = services::CreateTaskRequest {
            container_id: id.to_owned(),
            rootfs,
            runtime_path: configured.runtime.runtime_path.clone(),
            stdin: stdio.stdin,
            stdout: stdio.stdout,
            stderr: stdio.stderr,
            terminal: new.container.tty == Some(true),
            ..Default::default()
        };
        let error_of = |status: Status| {
            let redacted = Status::new(status.code(), new.redact(status.message()));
            failed(format!("start container {}", new.container.name))(redacted)
        };
        let creating = async { self.containerd.tasks().create(self.containerd.request(create)).await };
        let created = self.operations.timed("create_task", creating).await;
        created.map_err(|status| {
            // What runc says is about the container; the rest is about shims and sockets.
            let is_own = status.message().contains("OCI runtime");
            let error = error_of(status);
            if is_own { TaskError::Container(error) } else { TaskError::Runtime(error) }
        })?;
        // Before the start: whoever finds the task ended knows whether its program can have run.
        self.set_started(id, true).await.map_err(TaskError::Runtime)?;
        let start = services::StartRequest { container_id: id.to_owned(), ..Default::default() };
        let starting = async { self.containerd.tasks().start(self.containerd.request(start)).await };
        let started = self.operations.timed("start_container", starting).await;
        match started {
            Ok(_) => Ok(()),
            Err(status) if !is_unanswered(&status) => Err(TaskError::Container(error_of(status))),
            Err(status) => {
                let has_started = tokio::time::timeout(RECONNECT_TIMEOUT, self.has_started(id)).await;
                if has_started == Ok(true) { Ok(()) } else { Err(TaskError::Unanswered(error_of(status))) }
            }
        }
    }

    /// Records whether the container's program can have run. containerd drops a label without a value.
    pub(super) async fn set_started(&self, id: &str, is_started: bool) -> Result<(), RuntimeError> {
        let value = if is_started { "true" } else { "" };
        self.label(id, vec![(labels::STARTED.to_owned(), value.to_owned())]).await
    }

    /// Whether a task runs or has run. Waits until containerd answers.
    async fn has_started(&self, id: &str) -> bool {
        loop {
            if let Ok(process) = self.process(id).await {
                return process.is_some_and(|process| process.status() != TaskStatus::Created);
            }
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// Sends a signal to a container; harmless if it does not run.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn kill(&self, id: &str, signal: Signal) -> Result<(), RuntimeError> {
        self.send_signal(id, signal as u32).await
    }

    async fn send_signal(&self, id: &str, signal: u32) -> Result<(), RuntimeError> {
        let request = services::KillRequest {
            container_id: id.to_owned(),
            signal,
            all: signal == Signal::SIGKILL as u32,
            ..Default::default()
        };
        let killed = self.containerd.tasks().kill(self.containerd.request(request)).await;
        match killed {
            // A process that has just ended cannot be killed; that is no failure.
            Err(status)
                if status.message().contains("already finished")
                    || status.message().contains("not running") =>
            {
                Ok(())
            }
            other => gone_is_fine(other.map_err(failed(format!("kill {id}")))),
        }
    }

    /// Waits until a container has ended.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn wait(&self, id: &str) -> Result<(), RuntimeError> {
        let request = services::WaitRequest { container_id: id.to_owned(), ..Default::default() };
        let waited = self.containerd.tasks().wait(self.containerd.open_ended(request)).await;
        gone_is_fine(waited.map_err(failed(format!("wait for {id}"))))
    }

    /// The signal that asks a container to stop.
    async fn stop_signal(&self, id: &str) -> Result<u32, RuntimeError> {
        let container = self.record(id).await?;
        let text = container
            .and_then(|container| container.labels.get(labels::STOP_SIGNAL).cloned())
            .unwrap_or_default();
        Ok(parse_signal(&text).unwrap_or(Signal::SIGTERM as u32))
    }

    /// Stops a container: asks, waits for the grace period, then insists.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn stop_container(&self, id: &str, grace: Duration) -> Result<(), RuntimeError> {
        self.send_stop_signal(id).await?;
        match tokio::time::timeout(grace, self.wait(id)).await {
            Ok(waited) => waited,
            Err(_) => self.force_stop(id).await,
        }
    }

    /// Sends a container its stop signal.
    ///
    /// # Errors
    /// When containerd is unreachable. The caller retries, so that the container still gets the signal.
    pub async fn send_stop_signal(&self, id: &str) -> Result<(), RuntimeError> {
        let signal = self.stop_signal(id).await?;
        if let Err(error) = self.send_signal(id, signal).await {
            self.process(id).await?;
            tracing::warn!(container = id, %error, "stop signal refused; killing after the grace period");
        }
        Ok(())
    }

    /// Kills a container whose grace period has expired, and waits for its exit.
    ///
    /// # Errors
    /// When containerd fails, or the container survives SIGKILL.
    pub async fn force_stop(&self, id: &str) -> Result<(), RuntimeError> {
        self.clear_oom_baseline(id).await;
        self.end(id).await
    }

    /// Ends a container at once.
    async fn end(&self, id: &str) -> Result<(), RuntimeError> {
        self.kill(id, Signal::SIGKILL).await?;
        tokio::time::timeout(KILLED, self.wait(id)).await.unwrap_or_else(|_| {
            Err(RuntimeError::Unfit(format!("container {id} is still running {KILLED:?} after SIGKILL")))
        })
    }

    /// Removes a container's task, ending it if need be.
    pub(super) async fn delete_task(&self, id: &str) -> Result<(), RuntimeError> {
        let request = services::DeleteTaskRequest { container_id: id.to_owned() };
        let deleted = self.containerd.tasks().delete(self.containerd.request(request.clone())).await;
        match deleted.map_err(failed(format!("delete task of {id}"))) {
            Err(error) if !error.is_not_found() => {
                self.end(id).await?;
                let deleted = self.containerd.tasks().delete(self.containerd.request(request)).await;
                gone_is_fine(deleted.map_err(failed(format!("delete task of {id}"))))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn remove_snapshot(&self, id: &str) -> Result<(), RuntimeError> {
        self.remove_snapshot_of(self.containerd.snapshotter(), id).await
    }

    async fn remove_snapshot_of(&self, snapshotter: &str, id: &str) -> Result<(), RuntimeError> {
        let request =
            snaps::RemoveSnapshotRequest { snapshotter: snapshotter.to_owned(), key: id.to_owned() };
        let removed = self.containerd.snapshots().remove(self.containerd.request(request)).await;
        gone_is_fine(removed.map_err(failed(format!("remove the snapshot of {id}"))))
    }

    /// Removes an exited container with its logs and its termination message file.
    ///
    /// # Errors
    /// When containerd fails, or a file cannot be removed.
    pub async fn prune_container(&self, id: &str) -> Result<(), RuntimeError> {
        // The files go first, because only the record knows their paths.
        let labels = self.record(id).await?.map(|container| container.labels).unwrap_or_default();
        for path in [labels::LOG_PATH, labels::TERMINATION_FILE].iter().filter_map(|key| labels.get(*key)) {
            crate::logs::remove_with_rotations(Path::new(path))
                .map_err(RuntimeError::io(format!("remove {path}")))?;
        }
        self.remove_container(id).await
    }

    /// Removes a container that was observed as created but not started.
    ///
    /// # Errors
    /// When containerd fails, or a late start request has taken effect since. The container then stays,
    /// so that its program does not run twice.
    pub async fn remove_unstarted_container(&self, id: &str) -> Result<(), RuntimeError> {
        if self.record(id).await?.is_some_and(|container| labels::is_started(&container)) {
            if self.process(id).await?.is_none_or(|process| process.status() != TaskStatus::Created) {
                return Err(RuntimeError::Unfit(format!("container {id} has started after all")));
            }
            // Deleting the task kills it. If the removal is interrupted, that must not count as an exit.
            self.set_started(id, false).await?;
        }
        let request = self.containerd.request(services::DeleteTaskRequest { container_id: id.to_owned() });
        let deleted = self.containerd.tasks().delete(request).await;
        if let Err(error) = gone_is_fine(deleted.map_err(failed(format!("delete task of {id}"))))
            && self.process(id).await?.is_some_and(|process| process.status() == TaskStatus::Running)
        {
            self.set_started(id, true).await?;
            return Err(error);
        }
        self.remove_container(id).await
    }

    /// Removes a container with everything but its log. Harmless if it is gone.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn remove_container(&self, id: &str) -> Result<(), RuntimeError> {
        self.delete_task(id).await?;
        let record = self.record(id).await?;
        if let Some(container) = record.as_ref().filter(|container| !container.snapshotter.is_empty()) {
            self.remove_snapshot_of(&container.snapshotter, id).await?;
            self.remove_image_defined_volumes(&labels::pod_id(&container.labels).uid, id).await?;
        }
        log_links::unlink(&self.settings.logs, id)
            .map_err(RuntimeError::io(format!("remove the link to the log of {id}")))?;
        self.remove_pipes(id)?;
        // The record goes last, so that an interrupted removal is repeated.
        self.delete(id).await?;
        let is_container =
            |record: &Container| record.labels.get(labels::KIND).is_some_and(|kind| kind == "container");
        if let Some(container) = record.filter(is_container) {
            self.announce(Transition::Deleted, id, &labels::pod_id(&container.labels).uid);
        }
        Ok(())
    }
}

/// Parses `SIGTERM`, `term`, `15` or `SIGRTMIN+3`. Real-time signals have glibc's numbers.
fn parse_signal(text: &str) -> Option<u32> {
    let upper = text.to_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let offset = |text: &str| if text.is_empty() { Some(0) } else { text.parse::<i8>().ok().map(i32::from) };
    let number = match name.split_at_checked(5) {
        Some(("RTMIN", rest)) => 34 + offset(rest)?,
        Some(("RTMAX", rest)) => 64 + offset(rest)?,
        _ => name
            .parse()
            .or_else(|_| Signal::from_str(&format!("SIG{name}")).map(|signal| signal as i32))
            .ok()?,
    };
    u32::try_from(number).ok().filter(|number| (1..=64).contains(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_an_answer() {
        assert!(!is_unanswered(&Status::unknown("OCI runtime start failed")));
        assert!(is_unanswered(&Status::cancelled("Timeout expired")));
        assert!(is_unanswered(&Status::from_error(Box::new(std::io::Error::other("broken pipe")))));
    }

    #[test]
    fn signals() {
        for (text, expected) in [
            ("SIGQUIT", Some(3)),
            ("INT", Some(2)),
            ("9", Some(9)),
            ("sigint", Some(2)),
            ("SIGRTMIN+3", Some(37)),
            ("RTMAX-1", Some(63)),
            ("37", Some(37)),
            ("SIGRTMAX+1", None),
            ("", None),
        ] {
            assert_eq!(parse_signal(text), expected, "{text}");
        }
    }
}
