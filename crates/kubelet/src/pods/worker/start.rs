//! The start operation: for each of its containers in turn, it pulls the image, builds the
//! configuration, creates the container and runs the `postStart` hook.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{Container, Pod};
use container_runtime::oci::host_mount::HostMount;
use container_runtime::oci::{ContainerEdits, users};
use container_runtime::pod::{self, Role};
use container_runtime::runtime::containers::NewContainer;
use container_runtime::runtime::record::{ContainerStart, Observed, Sandbox, State};
use container_runtime::time::monotonic;
use futures::FutureExt as _;

use super::context::{PodContext, PodState, PostStart};
use super::error::StartFailure;
use super::pull::ImageReference;
use crate::pods::environment::{self, Surroundings};
use crate::pods::images::Obtained;
use crate::pods::probes::target::Target;
use crate::resource_managers::topology_manager::topology::format;
use crate::volumes::host_path;

const CONFIG_RETRY: Duration = Duration::from_secs(5);
const RUNTIME_RETRY: Duration = Duration::from_secs(1);
/// Upstream has no limit.
const POST_START_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// One container to start.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    pod: &'a Arc<Pod>,
    container: &'a Container,
    start: &'a ContainerStart,
    sandbox: &'a Sandbox,
    addresses: &'a [IpAddr],
}

impl Attempt<'_> {
    /// Whether the sandbox was lost, or the container's image or resources have changed.
    fn is_obsolete(&self, state: &PodState) -> bool {
        let current = pod::container(&state.pod, &self.container.name);
        state.observed.sandbox().is_none_or(|sandbox| sandbox.id != self.sandbox.id)
            || current.is_none_or(|(_, current)| *current != *self.container)
    }
}

/// The parts of a container's configuration that can take long to get.
struct ContainerConfig {
    image: Obtained,
    environment: Vec<(String, String)>,
    mounts: Vec<HostMount>,
    edits: ContainerEdits,
}

enum Outcome {
    Started,
    Obsolete,
}

impl PodContext {
    /// Starts containers in order. As upstream, a failure does not hold back the next container, but
    /// a pull or a `postStart` hook does. The caller has put their names into `PodState::starting`.
    pub(super) async fn start_containers(&self, sandbox: &Sandbox, starts: &[ContainerStart]) {
        let mut is_obsolete = false;
        for start in starts {
            let outcome = if is_obsolete {
                Ok(Outcome::Obsolete)
            } else {
                self.contain(self.start_container(sandbox, start).boxed()).await.unwrap_or_else(|panicked| {
                    Err(StartFailure::new("CreateContainerError", panicked.to_string(), CONFIG_RETRY))
                })
            };
            is_obsolete = matches!(outcome, Ok(Outcome::Obsolete));
            self.state.send_modify(|state| {
                state.starting.remove(&start.name);
                if let Err(StartFailure { waiting, retry_after }) = outcome {
                    self.tools.metrics.not_started(&state.pod, start.role, &waiting.reason);
                    state.retry_at.insert(start.name.clone(), monotonic() + retry_after);
                    state.waiting.insert(start.name.clone(), waiting);
                }
            });
            self.resync.notify_one();
        }
    }

    async fn start_container(
        &self,
        sandbox: &Sandbox,
        start: &ContainerStart,
    ) -> Result<Outcome, StartFailure> {
        let pod = self.pod();
        let Some((_, container)) = pod::container(&pod, &start.name) else { return Ok(Outcome::Obsolete) };
        let (start, addresses) = {
            let state = self.state.borrow();
            (self.with_node_limits(start, &state.observed), self.addresses(&pod, &state.observed))
        };
        let attempt =
            Attempt { pod: &pod, container: &container, start: &start, sandbox, addresses: &addresses };
        let config = tokio::select! {
            config = self.configure(&attempt) => config?,
            () = self.wait_for(|state| attempt.is_obsolete(state)) => return Ok(Outcome::Obsolete),
        };
        let Some(id) = self.create(&attempt, config).await? else { return Ok(Outcome::Obsolete) };
        self.resync.notify_one();
        let (hook, ()) = tokio::join!(
            self.run_post_start(&attempt, &id),
            // The next container shares this one's shim, which it learns from the observation.
            self.wait_for(|state| {
                state.observed.containers.iter().any(|record| record.id == id) || attempt.is_obsolete(state)
            }),
        );
        hook.map(|()| Outcome::Started)
    }

    /// Caps the back-off. If containerd has lost its records, the logs give the attempt's number.
    fn with_node_limits(&self, start: &ContainerStart, observed: &Observed) -> ContainerStart {
        let settings = self.tools.runtime.settings();
        let attempt = match observed.latest(&start.name) {
            None => container_runtime::logs::attempts(&settings.logs, &self.id, &start.name),
            Some(_) => start.attempt,
        };
        ContainerStart {
            attempt,
            backoff_seconds: start.backoff_seconds.min(settings.max_back_off),
            ..start.clone()
        }
    }

    async fn configure(&self, attempt: &Attempt<'_>) -> Result<ContainerConfig, StartFailure> {
        let Attempt { pod, container, .. } = *attempt;
        self.wait_for(|state| state.has_volumes_of(container)).await;
        let image = self.ensure_image(pod, &ImageReference::of(container)).await?;
        let volumes = self.state.borrow().volumes.clone();
        let surroundings = Surroundings {
            pod: attempt.addresses,
            host: &self.tools.node_addresses(),
            allocatable: &self.tools.allocations.node().allocatable,
            volumes: &volumes,
        };
        let invalid = |message: String| {
            self.warning("Failed", format!("Error: {message}"), Some(&container.name));
            StartFailure::new("CreateContainerConfigError", message, CONFIG_RETRY)
        };
        let environment = environment::of(pod, container, surroundings, self.tools.cluster.as_ref())
            .await
            .map_err(|error| invalid(error.to_string()))?;
        users::check_root(pod, container, &image.image.config.user).map_err(invalid)?;
        let manager = &self.tools.volumes;
        let mounts = manager
            .prepare_mounts(&self.pod(), container, &volumes, &environment)
            .await
            .map_err(|error| invalid(error.to_string()))?;
        let devices = manager.devices(container, &volumes).map_err(|error| invalid(error.to_string()))?;
        let mut edits = ContainerEdits { devices, ..ContainerEdits::default() };
        self.assign_resources(attempt, &mut edits).await.map_err(invalid)?;
        Ok(ContainerConfig { image, environment, mounts, edits })
    }

    /// Assigns the container its exclusive CPUs, NUMA nodes and devices.
    async fn assign_resources(
        &self,
        attempt: &Attempt<'_>,
        edits: &mut ContainerEdits,
    ) -> Result<(), String> {
        let (tools, Attempt { pod, container, start, .. }) = (&self.tools, *attempt);
        let inventory = tools.devices.inventory();
        let (own, has_changed) =
            tools.placement.begin((pod, start.role, container), &inventory, &BTreeMap::new())?;
        if has_changed {
            self.state.send_modify(|state| state.is_placement_dirty = true);
        }
        let assignments = tools.placement.of_pod(&self.id.uid);
        let allocated = tools.devices.allocate(&self.id.uid, &assignments, &container.name, edits).await;
        allocated.map_err(|error| api::text::chain(&error))?;
        tools.devices.pre_start(&own.devices).await.map_err(|error| api::text::chain(&error))?;
        // Upstream's runtime creates the missing source of a device plugin's mount, as of a hostPath.
        for mount in &edits.mounts {
            let created = host_path::ensure_exists(&mount.source).await;
            created.map_err(|error| format!("cannot create {}: {error}", mount.source.display()))?;
        }
        tools.claims.give(pod, container, edits)?;
        let shared = || tools.placement.shared().borrow().clone();
        edits.cpu_limit = self.cpu_limit(Some(&container.name));
        edits.cpus = if own.cpus.is_empty() { shared() } else { format(&own.cpus) };
        edits.memory_nodes = format(&own.memory.nodes.iter().collect());
        Ok(())
    }

    /// Creates and starts the container, and returns its ID, unless the attempt has become obsolete.
    async fn create(
        &self,
        attempt: &Attempt<'_>,
        config: ContainerConfig,
    ) -> Result<Option<String>, StartFailure> {
        let Attempt { pod, container, start, sandbox, .. } = *attempt;
        let name = container.name.as_str();
        let _lock = self.runtime_lock.lock().await;
        let (observed, is_placement_dirty) = {
            let state = self.state.borrow();
            if attempt.is_obsolete(&state) {
                return Ok(None);
            }
            (state.observed.clone(), state.is_placement_dirty)
        };
        let failed = |reason: &str, error: &dyn std::error::Error| {
            let message = api::text::chain(error);
            self.warning("Failed", format!("Error: {message}"), Some(name));
            StartFailure::new(reason, message, RUNTIME_RETRY)
        };
        if is_placement_dirty {
            let placement = self.tools.placement.of_pod(&self.id.uid);
            let stored = self.tools.runtime.remember_placement(&sandbox.id, &placement).await;
            stored.map_err(|error| failed("CreateContainerError", &error))?;
            let has_changed = placement != self.tools.placement.of_pod(&self.id.uid);
            self.state.send_modify(|state| state.is_placement_dirty = has_changed);
        }
        let new = NewContainer {
            pod,
            container,
            start,
            image: &config.image.image,
            sandbox: &sandbox.id,
            handler: &sandbox.handler,
            shim: observed.shim(&sandbox.id),
            environment: &config.environment,
            mounts: config.mounts,
            extras: &config.edits,
            process_of: if start.role == Role::Ephemeral { target_pid(pod, &observed, name) } else { None },
        };
        let started = self.tools.runtime.start_container(new).await;
        let id = started.map_err(|error| failed(error.reason, &error.cause))?;
        self.tools.metrics.started(start.role);
        self.normal("Created", "Container created".to_owned(), Some(name));
        self.normal("Started", "Container started".to_owned(), Some(name));
        self.state.send_modify(|state| {
            state.waiting.remove(name);
            if container.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.post_start.is_some()) {
                state.post_start.insert(id.clone(), PostStart::Running);
            }
        });
        Ok(Some(id))
    }

    /// Runs the `postStart` hook. If it fails, the sync loop stops the container.
    async fn run_post_start(&self, attempt: &Attempt<'_>, id: &str) -> Result<(), StartFailure> {
        let container = attempt.container;
        let hook = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
        let Some(hook) = hook else { return Ok(()) };
        let target =
            Target { container: id, specification: container, host: attempt.addresses.first().copied() };
        let exited = || {
            self.wait_for(|state| {
                state.observed.containers.iter().any(|record| record.id == id && !record.is_running())
            })
        };
        let outcome = tokio::select! {
            outcome = super::hooks::run(&self.tools.runtime, hook, &target, POST_START_TIMEOUT, &self.id) => outcome,
            () = exited() => Ok(()),
        };
        let Err(message) = outcome else {
            self.state.send_modify(|state| _ = state.post_start.remove(id));
            return Ok(());
        };
        // The hook's output can contain secrets, so the Event omits it.
        self.warning("FailedPostStartHook", "PostStartHook failed".to_owned(), Some(&container.name));
        self.state.send_modify(|state| _ = state.post_start.insert(id.to_owned(), PostStart::Failed));
        self.resync.notify_one();
        exited().await;
        Err(StartFailure::new("PostStartHookError", message, Duration::ZERO))
    }
}

/// The process whose PID namespace an ephemeral container joins.
fn target_pid(pod: &Pod, observed: &Observed, name: &str) -> Option<u32> {
    let ephemeral = pod::spec(pod).ephemeral_containers.iter().flatten().find(|one| one.name == name)?;
    match observed.latest(ephemeral.target_container_name.as_deref()?)?.state {
        State::Running { pid } => Some(pid),
        _ => None,
    }
}
