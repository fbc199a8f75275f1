//! Pods in containerd: sandboxes, containers, processes in them, and what
//! became of them.
//!
//! A sandbox is a container record without a process: its namespaces are pinned
//! as files ([`namespaces`]), so a pod needs no pause container. Only a pod
//! with `shareProcessNamespace` or a sandboxed runtime gets one
//! ([`crate::pause`]). All state is in containerd's records, under the labels of
//! [`labels`]; this module remembers nothing but their names ([`index`]).

pub mod attach;
mod cgroup;
mod container_mounts;
pub mod containers;
pub mod etc_files;
mod events;
pub mod exec;
mod exec_drains;
mod exec_mark;
pub mod handlers;
pub mod ids;
mod image_volumes;
mod index;
pub mod inspect;
pub(crate) mod labels;
pub mod lifecycle;
mod log_links;
pub mod logger_process;
pub mod metrics;
pub mod namespaces;
pub mod network;
mod new_container;
mod orphaned_processes;
mod orphans;
mod processes;
pub mod record;
pub mod relabel;
mod rootfs;
pub mod sandbox;
mod sandbox_container;
mod stdio;
pub mod user_namespaces;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::types::core::v1::Pod;
use containerd_client::services::v1 as services;
use containerd_client::services::v1::{Container, snapshots};
use containerd_client::types::v1::Status;
use etc_files::Dns;
use handlers::{Handler, Handlers};
use index::Index;
use lifecycle::{LifecycleEvent, Transition};
use metrics::OperationMetrics;
use network::PodNetwork;
use prost_types::Any;
use record::{Exit, Observed, State};
use tokio::sync::{RwLock, Semaphore, broadcast};

use crate::cgroups::Cgroups;
use crate::cgroups::limits::CpuLimit;
use crate::containerd::{Containerd, RuntimeError, failed, gone_is_fine, timestamp};
use crate::oci::HostInfo;
use crate::pod::allocation::{Assignment, Grant};
use crate::pod::resources::ContainerResources;
use crate::pod::{PodId, extensions};
use crate::runtime::record::DiskUsage;

/// How many containers are started at once for each processor.
const STARTS: usize = 2;

/// Where the runtime's things are.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Directory of pods' files; also what tells our containers from another
    /// kubelet's in the same containerd.
    pub root: PathBuf,
    /// Directory of what does not survive a reboot.
    pub state: PathBuf,
    /// Directory of containers' logs.
    pub logs: PathBuf,
    /// The longest pause before a container that keeps ending is started again, in seconds.
    pub max_back_off: u32,
    /// The kubelet's own executable.
    pub program: PathBuf,
    /// The containers' logger.
    pub logger: PathBuf,
    /// When a log file is rotated, in bytes.
    pub log_max_size: u64,
    /// How many log files a container may have.
    pub log_max_files: u32,
    /// Name resolution.
    pub dns: Dns,
    /// What runtime classes name.
    pub handlers: Handlers,
    /// Directory on the file system of images.
    pub images: PathBuf,
    /// When this kubelet began.
    pub begun: jiff::Timestamp,
}

/// containerd, as the home of pods.
#[derive(Clone)]
pub struct Runtime {
    pub(crate) containerd: Containerd,
    pub(crate) settings: Settings,
    pub(crate) machine: HostInfo,
    network: Arc<dyn PodNetwork>,
    pub(crate) cgroups: Cgroups,
    /// The node's address, once it differs from the one at start.
    pub changed_address: Arc<parking_lot::Mutex<Option<std::net::IpAddr>>>,
    seccomp_default: bool,
    resolv_conf: Option<PathBuf>,
    index: Arc<Index>,
    exec_drains: exec_drains::ExecDrains,
    lifecycle: broadcast::Sender<LifecycleEvent>,
    operations: OperationMetrics,
    /// Containers are started a few at a time: all at once, each would be as late as the last.
    turns: Arc<Semaphore>,
    /// Each container start holds a read lock.
    starts: Arc<RwLock<()>>,
    /// Processes that the last search found to be orphaned.
    suspects: Arc<parking_lot::Mutex<HashSet<processes::ProcessId>>>,
}

/// Something happened to containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// This container ended.
    Exited(String),
    /// Events may have been missed: look at everything.
    Resynchronize,
}

impl Runtime {
    /// Pods in this containerd.
    #[must_use]
    pub fn new(
        containerd: Containerd,
        settings: Settings,
        machine: HostInfo,
        network: impl PodNetwork + 'static,
        cgroups: Cgroups,
    ) -> Self {
        let (changed_address, index, operations) =
            (Arc::default(), Arc::default(), OperationMetrics::default());
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let network = Arc::new(network);
        let turns = Arc::new(Semaphore::new(processors * STARTS));
        Self {
            containerd,
            settings,
            machine,
            network,
            cgroups,
            changed_address,
            seccomp_default: false,
            resolv_conf: None,
            index,
            exec_drains: exec_drains::ExecDrains::default(),
            lifecycle: broadcast::Sender::new(lifecycle::CAPACITY),
            operations,
            turns,
            starts: Arc::default(),
            suspects: Arc::default(),
        }
    }

    /// Whether containers that name no seccomp profile get `RuntimeDefault`.
    #[must_use]
    pub fn with_seccomp_default(self, seccomp_default: bool) -> Self {
        Self { seccomp_default, ..self }
    }

    /// Reads the node's resolver configuration from this file for each sandbox, instead of using
    /// [`Dns::host`].
    #[must_use]
    pub fn with_resolv_conf(self, path: PathBuf) -> Self {
        Self { resolv_conf: Some(path), ..self }
    }

    /// The settings.
    #[must_use]
    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The control groups.
    #[must_use]
    pub const fn cgroups(&self) -> &Cgroups {
        &self.cgroups
    }

    /// How long it takes for what.
    #[must_use]
    pub const fn operations(&self) -> &OperationMetrics {
        &self.operations
    }

    /// Lets go of what is known of a pod that is gone.
    pub fn forget(&self, uid: &str) {
        self.index.forget(uid);
    }

    /// A pod's directory.
    #[must_use]
    pub fn pod_directory(&self, uid: &str) -> PathBuf {
        self.settings.root.join("pods").join(uid)
    }

    fn root_label(&self) -> String {
        self.settings.root.display().to_string()
    }

    async fn list(&self, filter: String) -> Result<Vec<Container>, RuntimeError> {
        let request = services::ListContainersRequest { filters: vec![filter] };
        let answer = self.containerd.containers().list(self.containerd.request(request)).await;
        Ok(answer.map_err(failed("list containers"))?.into_inner().containers)
    }

    /// The records of a pod.
    async fn of_pod(&self, uid: &str) -> Result<Vec<Container>, RuntimeError> {
        let Some(ids) = self.index.of(uid) else {
            return self.list(format!("labels.\"{}\"=={uid:?}", labels::POD_UID)).await;
        };
        let found = futures::future::try_join_all(ids.iter().map(|id| self.record(id))).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// A record by its id.
    async fn record(&self, id: &str) -> Result<Option<Container>, RuntimeError> {
        let request = self.containerd.request(services::GetContainerRequest { id: id.to_owned() });
        match self.containerd.containers().get(request).await.map_err(failed(format!("get container {id}"))) {
            Ok(answer) => Ok(answer.into_inner().container),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes a record.
    async fn create(&self, container: Container) -> Result<(), RuntimeError> {
        // Known before it exists: a call that is broken off may still make it.
        self.index.add(&container.id);
        let what = failed(format!("create container {}", container.id));
        let request = services::CreateContainerRequest { container: Some(container) };
        let created = self.containerd.containers().create(self.containerd.request(request)).await;
        created.map(drop).map_err(what)
    }

    /// Removes a record. Harmless if it is gone.
    async fn delete(&self, id: &str) -> Result<(), RuntimeError> {
        let request = services::DeleteContainerRequest { id: id.to_owned() };
        let deleted = self.containerd.containers().delete(self.containerd.request(request)).await;
        gone_is_fine(deleted.map_err(failed(format!("delete container {id}"))))?;
        self.index.remove(id);
        Ok(())
    }

    /// Everything in containerd that is this kubelet's.
    async fn ours(&self) -> Result<Vec<Container>, RuntimeError> {
        let all = self.list(format!("labels.\"{}\"=={:?}", labels::ROOT, self.root_label())).await?;
        let users = |container: &Container| container.labels.get(labels::USERS)?.parse().ok();
        self.index.learn(all.iter().map(|container| (container.id.clone(), users(container))));
        Ok(all)
    }

    /// Every pod of this kubelet that containerd knows, with the specification
    /// kept with its sandbox.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn pods(&self) -> Result<HashMap<PodId, Option<Arc<Pod>>>, RuntimeError> {
        let mut pods = HashMap::new();
        for container in self.ours().await? {
            let pod = pods.entry(labels::pod_id(&container.labels)).or_insert(None);
            if let Some(found) = extensions::pod_of(&container) {
                *pod = Some(found);
            }
        }
        Ok(pods)
    }

    /// What pods that have not ended have alone of the machine, by uid.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn placements(&self) -> Result<HashMap<String, Vec<Assignment>>, RuntimeError> {
        let (mut found, mut living) = (HashMap::new(), HashSet::new());
        for container in self.ours().await? {
            let uid = labels::pod_id(&container.labels).uid;
            let is_alive = match container.labels.get(labels::KIND).map(String::as_str) {
                Some("sandbox") => self.sandbox_exists(&container),
                Some("container") => labels::recorded_exit(&container).is_none(),
                _ => false,
            };
            if is_alive {
                living.insert(uid.clone());
            }
            let own = extensions::placement_of(&container);
            if !own.is_empty() {
                found.insert(uid, own);
            }
        }
        let of = |uid: String| (uid.clone(), found.remove(&uid).unwrap_or_default());
        Ok(living.into_iter().map(of).collect())
    }

    /// What containerd has of a pod. A container found ended is settled: its
    /// end is written to its record, and its task removed.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn observe(&self, uid: &str) -> Result<Observed, RuntimeError> {
        let mut observed = Observed::default();
        for container in self.of_pod(uid).await? {
            match container.labels.get(labels::KIND).map(String::as_str) {
                Some("sandbox") => {
                    let exists =
                        self.sandbox_exists(&container) && !self.has_lost_pause(&container.id).await?;
                    observed.sandboxes.push(labels::sandbox(&container, exists));
                }
                Some("container") => {
                    let state = self.state(&container).await?;
                    observed.containers.push(labels::record(&container, state));
                }
                _ => {}
            }
        }
        Ok(observed.sorted())
    }

    async fn state(&self, container: &Container) -> Result<Option<State>, RuntimeError> {
        if let Some(exit) = labels::recorded_exit(container) {
            let is_whole = container.labels.contains_key(labels::CONCLUDED);
            let exit = if is_whole { exit } else { self.conclude(container, exit).await? };
            return Ok(Some(State::Exited(exit)));
        }
        let Some(process) = self.process(&container.id).await? else {
            // A container that was not started when its record was read may have a task by now.
            if !labels::is_started(container) {
                return Ok(None);
            }
            return Ok(self.settle_lost(&container.id).await?.map(State::Exited));
        };
        match process.status() {
            // Its making was broken off, and ended it: the program never ran.
            Status::Stopped if !labels::is_started(container) => Ok(Some(State::Created)),
            Status::Stopped => {
                let at = timestamp(process.exited_at.as_ref()).unwrap_or_else(crate::time::now);
                let exit = self.settle(container, process.exit_status, at).await?;
                Ok(Some(State::Exited(exit)))
            }
            Status::Created => Ok(Some(State::Created)),
            // If the shim gives no state, a started container counts as running.
            Status::Unknown if !labels::is_started(container) => Ok(Some(State::Created)),
            // A late start request overtook the container's removal.
            Status::Running if !labels::is_started(container) => {
                self.set_started(&container.id, true).await?;
                Ok(Some(State::Running { pid: process.pid }))
            }
            _ => Ok(Some(State::Running { pid: process.pid })),
        }
    }

    /// A container's first process.
    pub(crate) async fn process(
        &self,
        id: &str,
    ) -> Result<Option<containerd_client::types::v1::Process>, RuntimeError> {
        let request = services::GetRequest { container_id: id.to_owned(), ..Default::default() };
        let answer = self.containerd.tasks().get(self.containerd.request(request)).await;
        let mut process = match answer.map_err(failed("get task")) {
            Ok(answer) => answer.into_inner().process,
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error),
        };
        // If containerd dies during a start, the shim kills `runc start` and keeps the task as created,
        // even if the program already runs.
        if let Some(process) = &mut process
            && process.status() == Status::Created
            && processes::has_executed(id, process.pid)
            && let Some(runtime) = self.record(id).await?.and_then(|container| container.runtime)
            && !(Handler { runtime: runtime.name, options: runtime.options }).is_sandboxed()
        {
            process.set_status(Status::Running);
        }
        Ok(process)
    }

    /// The space that a container's own files use.
    ///
    /// # Errors
    /// When containerd does not know.
    pub async fn root_usage(&self, id: &str) -> Result<DiskUsage, RuntimeError> {
        let request = snapshots::UsageRequest {
            snapshotter: self.containerd.snapshotter().to_owned(),
            key: id.to_owned(),
        };
        let answer = self.containerd.snapshots().usage(self.containerd.request(request)).await;
        let usage = answer.map_err(failed(format!("usage of {id}")))?.into_inner();
        let number = |number: i64| u64::try_from(number).unwrap_or_default();
        Ok(DiskUsage { bytes: number(usage.size), inodes: number(usage.inodes) })
    }

    /// Writes down how a container ended, then removes its task. In this order,
    /// so that a crash between the two loses nothing.
    async fn settle(
        &self,
        container: &Container,
        status: u32,
        at: jiff::Timestamp,
    ) -> Result<Exit, RuntimeError> {
        let code = i32::try_from(status).unwrap_or(255);
        let oom = self.was_oom_killed(container, code);
        let is_init =
            container.labels.get(labels::ROLE).is_some_and(|role| role == crate::pod::Role::Init.as_str());
        let reason = match (oom, code) {
            (true, 1..) => "OOMKilled",
            // Its work may be incomplete, although its first process has survived.
            (true, 0) if is_init => "OOMKilled",
            (_, 0) => "Completed",
            _ => "Error",
        };
        self.label(&container.id, labels::exit(code, reason, at)).await?;
        let exit = Exit { code, reason: reason.to_owned(), message: None, finished_at: at };
        self.conclude(container, exit).await
    }

    /// Records the exit of a started container whose task was lost, with a reboot or with its shim. As
    /// in containerd's CRI plugin, it finished when the loss was noticed.
    async fn settle_lost(&self, id: &str) -> Result<Option<Exit>, RuntimeError> {
        // Another observer may have recorded the real exit and deleted the task.
        let Some(container) = self.record(id).await? else { return Ok(None) };
        if let Some(exit) = labels::recorded_exit(&container) {
            return Ok(Some(exit));
        }
        processes::kill_container(id).await?;
        let exit =
            Exit { code: 255, reason: "Unknown".to_owned(), message: None, finished_at: crate::time::now() };
        self.label(id, labels::exit(exit.code, &exit.reason, exit.finished_at)).await?;
        self.conclude(&container, exit).await.map(Some)
    }

    /// Removes the task of a container that has ended, which ends its logger, and
    /// then looks for its last words.
    async fn conclude(&self, container: &Container, exit: Exit) -> Result<Exit, RuntimeError> {
        self.delete_task(&container.id).await?;
        if let Some(pipes) = stdio::logger_of(&container.labels).and_then(|plan| plan.pipes) {
            crate::runtime::logger_process::ended(&pipes).await;
        }
        let message = self.termination_message(container, exit.code);
        self.label(&container.id, labels::exit_message(&message)).await?;
        self.announce(Transition::Stopped, &container.id, &labels::pod_id(&container.labels).uid);
        Ok(Exit { message: Some(message).filter(|message| !message.is_empty()), ..exit })
    }

    /// What the container left in its termination file, or at the end of its log.
    fn termination_message(&self, container: &Container, code: i32) -> String {
        let label = |key| container.labels.get(key).map(String::as_str).unwrap_or_default();
        let text = read_end(Path::new(label(labels::TERMINATION_FILE)), 4096);
        let wants_log = label(labels::TERMINATION_POLICY) == "FallbackToLogsOnError" && code != 0;
        if !text.is_empty() || !wants_log {
            return text;
        }
        last_lines(&read_end(Path::new(label(labels::LOG_PATH)), 8192))
    }

    /// Changes the share of a running container, and remembers it.
    ///
    /// # Errors
    /// When the kernel refuses, or containerd fails.
    pub async fn resize_container(
        &self,
        pod: &Pod,
        id: &str,
        share: &ContainerResources,
        cpu_limit: CpuLimit,
    ) -> Result<(), RuntimeError> {
        let group = self.cgroups.of_container(&self.cgroups.group_of(pod), id);
        let resized = self.cgroups.resize(&group, share, cpu_limit);
        resized.map_err(RuntimeError::io(format!("resize container {id}")))?;
        self.label(id, vec![(labels::SHARE.to_owned(), share.to_string())]).await
    }

    /// Notes that a container is about to be ended for a successor's sake.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn mark_replaced(&self, id: &str) -> Result<(), RuntimeError> {
        self.label(id, vec![(labels::REPLACED.to_owned(), "true".to_owned())]).await
    }

    /// Lets a container that has ended count for nothing but its past, so that the
    /// pod begins anew.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn dismiss(&self, id: &str) -> Result<(), RuntimeError> {
        let labels = [(labels::REPLACED, "true"), (labels::SANDBOX, "")];
        self.label(id, labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()).await
    }

    /// Remembers, with a pod's sandbox, what its containers were granted.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn remember_grant(&self, sandbox: &str, grant: &Grant) -> Result<(), RuntimeError> {
        self.extend(sandbox, extensions::extension(extensions::GRANT_EXTENSION, grant)).await
    }

    /// Remembers, with a pod's sandbox, what its containers have alone of the machine.
    ///
    /// # Errors
    /// When containerd fails.
    pub async fn remember_placement(
        &self,
        sandbox: &str,
        placement: &[Assignment],
    ) -> Result<(), RuntimeError> {
        self.extend(sandbox, extensions::extension(extensions::PLACEMENT_EXTENSION, &placement)).await
    }

    async fn extend(&self, sandbox: &str, extension: (String, Any)) -> Result<(), RuntimeError> {
        let paths = vec![format!("extensions.{}", extension.0)];
        let container =
            Container { id: sandbox.to_owned(), extensions: [extension].into(), ..Container::default() };
        let request = services::UpdateContainerRequest {
            container: Some(container),
            update_mask: Some(prost_types::FieldMask { paths }),
        };
        let updated = self.containerd.containers().update(self.containerd.request(request)).await;
        updated.map(drop).map_err(failed(format!("store the allocated resources of sandbox {sandbox}")))
    }

    /// Adds labels to a record.
    async fn label(&self, id: &str, new: Vec<(String, String)>) -> Result<(), RuntimeError> {
        let paths = new.iter().map(|(key, _)| format!("labels.{key}")).collect();
        let container =
            Container { id: id.to_owned(), labels: new.into_iter().collect(), ..Container::default() };
        let request = services::UpdateContainerRequest {
            container: Some(container),
            update_mask: Some(prost_types::FieldMask { paths }),
        };
        let updated = self.containerd.containers().update(self.containerd.request(request)).await;
        updated.map(drop).map_err(failed(format!("label container {id}")))
    }
}

/// The most lines of a log that are a container's last words.
const LAST_LINES: usize = 80;
/// The most bytes of them.
const LAST_BYTES: usize = 2048;

/// The end of what a container wrote, from the end of its log. Lines that were written in
/// parts are whole again.
fn last_lines(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let mut text = String::new();
    for line in &lines[lines.len().saturating_sub(LAST_LINES)..] {
        // TIME STREAM TAG TEXT
        let mut parts = line.splitn(4, ' ').skip(2);
        let (Some(tag), Some(words)) = (parts.next(), parts.next()) else { continue };
        text.push_str(words);
        if tag != "P" {
            text.push('\n');
        }
    }
    let text = text.strip_suffix('\n').unwrap_or(&text);
    text[text.ceil_char_boundary(text.len().saturating_sub(LAST_BYTES))..].to_owned()
}

/// The last bytes of a file as text; nothing if there is no such file.
fn read_end(path: &Path, length: u64) -> String {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = std::fs::File::open(path)?;
        let size = file.metadata()?.len();
        file.seek(SeekFrom::Start(size.saturating_sub(length)))?;
        let mut bytes = Vec::new();
        file.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    if path.as_os_str().is_empty() {
        return String::new();
    }
    read().map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

#[doc(hidden)]
pub use crate::released::in_runtime::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_words_from_a_log() {
        let log = |lines: &[&str]| lines.iter().map(|line| format!("T stdout {line}\n")).collect::<String>();
        assert_eq!(last_lines(&log(&["F one two", "F ", "P thr", "F ee"])), "one two\n\nthree");
        assert_eq!(last_lines("cut off\n"), "");
        let many: Vec<String> = (0..100).map(|number| format!("F {number}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert!(last_lines(&log(&many)).starts_with("20\n21\n"));
        let long = format!("F {}", "é".repeat(2000));
        assert_eq!(last_lines(&log(&[&long, "F x"])).len(), LAST_BYTES);
    }
}
