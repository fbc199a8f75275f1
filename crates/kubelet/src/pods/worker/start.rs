//! Carrying out a plan: sandboxes and containers are made here, with their
//! images, environments and start hooks.
//!
//! A pull or a hook can take long; a pod that is to go down does not wait for
//! them. The making of a sandbox or a container is never broken off.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::Quantity;
use api::types::core::v1::{Container, Pod, Volume};
use api::types::node::v1::RuntimeClass;
use container_runtime::cgroups::limits::CpuLimit;
use container_runtime::containerd::RuntimeError;
use container_runtime::oci::{ContainerEdits, users};
use container_runtime::pod::allocation::Assignment;
use container_runtime::pod::resources::whole_limit;
use container_runtime::pod::{self, Role};
use container_runtime::runtime::containers::NewContainer;
use container_runtime::runtime::etc_files;
use container_runtime::runtime::record::{ContainerStart, Observed, State};
use futures::FutureExt as _;

use super::halt::{Halt, waits};
use super::plan::{Plan, Resize};
use super::pull::ImageWish;
use super::task::{Next, REFRESH, Trouble, Worker};
use crate::cluster::{self, ClusterError};
use crate::pods::environment::{self, Surroundings};
use crate::resource_managers::topology_manager::Choices;
use crate::resource_managers::topology_manager::topology::format;

/// The pause before an environment or a mount is tried again.
const AFTER_CONFIG: Duration = Duration::from_secs(5);
/// The longest that a start hook may take.
const HOOK_LIMIT: Duration = Duration::from_secs(3600);

impl Worker {
    pub(super) async fn run_plan(
        &mut self,
        pod: &Arc<Pod>,
        observed: &Observed,
        plan: Plan,
    ) -> Result<Next, Trouble> {
        for id in &plan.prune {
            self.tools.runtime.remove_container(id).await?;
        }
        for id in &plan.prune_sandboxes {
            self.tools.runtime.remove_sandbox(&self.id, id).await?;
        }
        if !plan.kill.is_empty() {
            let down = Self::wanted_down(self.desired.clone());
            tokio::select! {
                killed = self.kill_all(pod, &plan) => killed?,
                // Stopped anew, by the rules of the end.
                () = down => return Ok(Next::Again),
            }
        }
        for id in &plan.begin_anew {
            self.tools.runtime.dismiss(id).await?;
        }
        if let Some(attempt) = plan.create_sandbox {
            self.create_sandbox(pod, observed, attempt).await?;
        }
        if !plan.kill.is_empty() || !plan.begin_anew.is_empty() || plan.create_sandbox.is_some() {
            return Ok(Next::Again);
        }
        if !plan.resize.is_empty() && self.resize(pod, observed, &plan.resize).await {
            return Ok(Next::Again);
        }
        if plan.resize.is_empty() && self.is_group_old {
            self.tools.runtime.cgroups().ensure_pod(pod, self.cpu_limit(None))?;
            self.is_group_old = false;
        }
        // A plan is made anew after each start, so only the first that can be
        // started is, unless it failed: then the next.
        let mut wait = REFRESH;
        let mut current: Option<Observed> = None;
        for start in &plan.start {
            match self.start(pod, current.as_ref().unwrap_or(observed), start).boxed().await {
                Ok(()) => {
                    self.waiting.remove(&start.name);
                    if !pod::may_restart_all(pod) {
                        return Ok(Next::Again);
                    }
                    // A new plan could restart the Pod before the other containers have run at all.
                    current = Some(self.tools.runtime.observe(&self.id.uid).await?);
                }
                Err(Halt::Down) => return Ok(Next::Again),
                Err(Halt::Waits(waiting, pause)) => {
                    let role = pod::container(pod, &start.name).map_or(Role::Main, |(role, _)| role);
                    self.tools.metrics.not_started(role, &waiting.reason);
                    self.waiting.insert(start.name.clone(), waiting);
                    wait = wait.min(pause);
                }
            }
        }
        if current.is_some() {
            return Ok(Next::Again);
        }
        if !plan.start.is_empty() {
            self.report(pod, observed, &self.prober.results());
        } else if plan.resize.is_empty() {
            // Nothing to do: a moment to renew what volumes hold.
            self.volumes = Some(self.tools.volumes.prepare(pod).await?);
        }
        Ok(Next::Wait(wait))
    }

    /// Whether the limit of CPU time is held, of one container or of the whole pod.
    pub(super) fn cpu_limit(&self, container: Option<&str>) -> CpuLimit {
        let has_own = |one: &Assignment| {
            !one.cpus.is_empty() && container.is_none_or(|container| one.container == container)
        };
        let is_lifted = self.tools.placement.of_pod(&self.id.uid).iter().any(has_own);
        if is_lifted { CpuLimit::Lifted } else { CpuLimit::Held }
    }

    async fn kill_all(&self, pod: &Arc<Pod>, plan: &Plan) -> Result<(), Trouble> {
        let kills = plan.kill.iter().map(async |kill| {
            if kill.is_replaced {
                self.tools.runtime.mark_replaced(&kill.id).await?;
            }
            self.tell(pod, false, "Killing", kill.message.clone(), Some(&kill.name));
            let grace = kill.grace_override.unwrap_or_else(|| pod::grace_seconds(pod));
            self.stop_one(pod, &kill.id, &kill.name, grace, std::future::ready(())).await
        });
        futures::future::join_all(kills).await.into_iter().collect()
    }

    /// Gives running containers their new shares; whether all have them. The pod's own
    /// group grows before them and shrinks after them.
    async fn resize(&mut self, pod: &Arc<Pod>, observed: &Observed, resizes: &[Resize]) -> bool {
        let error = match self.try_to_resize(pod, resizes).await {
            Ok(()) => None,
            Err(Trouble(error)) => Some(error),
        };
        let is_done = error.is_none();
        if self.resize_error != error {
            if let Some(error) = &error {
                self.tell(pod, true, "ResizeError", format!("Pod resize error: {error}"), None);
            }
            self.resize_error = error;
            self.report(pod, observed, &self.prober.results());
        }
        is_done
    }

    async fn try_to_resize(&self, pod: &Arc<Pod>, resizes: &[Resize]) -> Result<(), Trouble> {
        let runtime = &self.tools.runtime;
        let group = runtime.cgroups().group_of(pod);
        let usage = |group: &str| runtime.cgroups().usage(group).map_or(0, |usage| usage.memory);
        let errors = too_small(pod, resizes, |id| match id {
            Some(id) => usage(&runtime.cgroups().of_container(&group, id)),
            None => usage(&group),
        });
        if !errors.is_empty() {
            let all = errors.join(", ");
            let why = if errors.len() == 1 { all } else { format!("[{all}]") };
            return Err(Trouble(format!("cannot decrease memory limits: {why}")));
        }
        runtime.cgroups().loosen_pod(pod, self.cpu_limit(None))?;
        for resize in resizes {
            let cpu_limit = self.cpu_limit(Some(&resize.name));
            runtime.resize_container(pod, &resize.id, &resize.to, cpu_limit).await?;
        }
        runtime.cgroups().ensure_pod(pod, self.cpu_limit(None))?;
        Ok(())
    }

    async fn create_sandbox(
        &mut self,
        pod: &Arc<Pod>,
        observed: &Observed,
        attempt: u32,
    ) -> Result<(), Trouble> {
        for old in &observed.sandboxes {
            self.tools.runtime.remove_sandbox(&self.id, &old.id).await?;
        }
        let created = match self.handler(pod).await {
            Ok(handler) => {
                let placement = self.tools.placement.of_pod(&self.id.uid);
                self.tools.runtime.create_sandbox(pod, attempt, &handler, &placement).await
            }
            Err(error) => Err(RuntimeError::Unfit(error.to_string())),
        };
        for (reason, message) in etc_files::resolver(pod, &self.tools.runtime.settings().dns).remarks {
            self.tell(pod, true, reason, message, None);
        }
        self.tools.metrics.sandbox(created.is_ok());
        if let Err(error) = created {
            let message = format!("Failed to create pod sandbox: {}", api::text::chain(&error));
            self.tell(pod, true, "FailedCreatePodSandBox", message, None);
            return Err(error.into());
        }
        Ok(())
    }

    /// Gives a container what it has alone of the machine, and what it needs to use it.
    async fn equip(
        &mut self,
        pod: &Pod,
        start: &ContainerStart,
        container: &Container,
        sandbox: &str,
        extras: &mut ContainerEdits,
    ) -> Result<(), String> {
        let tools = Arc::clone(&self.tools);
        let inventory = tools.devices.inventory();
        // Once started, it keeps its devices, whatever the plugin would rather have.
        let choices = if start.attempt == 0 {
            tools.placement.choices(pod, container, &inventory)
        } else {
            Choices::new()
        };
        let preferred = tools.devices.preferred(choices).await;
        let (own, has_changed) =
            tools.placement.begin((pod, start.role, container), &inventory, &preferred)?;
        self.is_placement_new |= has_changed;
        if self.is_placement_new {
            let all = tools.placement.of_pod(&self.id.uid);
            let remembered = tools.runtime.remember_placement(sandbox, &all).await;
            remembered.map_err(|error| api::text::chain(&error))?;
            self.is_placement_new = false;
        }
        tools.devices.prepare(&own.devices, extras).await?;
        tools.claims.give(pod, container, extras)?;
        let shared = || tools.placement.shared().borrow().clone();
        extras.cpu_limit = self.cpu_limit(Some(&container.name));
        extras.cpus = if own.cpus.is_empty() { shared() } else { format(&own.cpus) };
        extras.memory_nodes = format(&own.memory.nodes.iter().collect());
        Ok(())
    }

    /// The runtime handler that the pod's class stands for.
    async fn handler(&self, pod: &Pod) -> Result<String, ClusterError> {
        match pod::spec(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty()) {
            None => Ok(String::new()),
            Some(name) => {
                Ok(cluster::get::<RuntimeClass>(self.tools.cluster.as_ref(), "", name).await?.handler)
            }
        }
    }

    /// A container that cannot be made as things are.
    fn misconfigured(&self, pod: &Arc<Pod>, name: &str, message: String) -> Halt {
        self.tell(pod, true, "Failed", format!("Error: {message}"), Some(name));
        waits("CreateContainerConfigError", message, AFTER_CONFIG)
    }

    /// A start as this node counts them: back-offs have their limit, and what containerd no
    /// longer knows of earlier attempts is in their logs.
    fn counted(&self, start: &ContainerStart, observed: &Observed) -> ContainerStart {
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

    /// Starts one container.
    async fn start(
        &mut self,
        pod: &Arc<Pod>,
        observed: &Observed,
        start: &ContainerStart,
    ) -> Result<(), Halt> {
        let Some((role, container)) = pod::container(pod, &start.name) else { return Ok(()) };
        let container = container.as_ref();
        let Some(sandbox) = observed.sandbox() else { return Ok(()) };
        let start = &self.counted(start, observed);
        let name = container.name.as_str();
        let down = Self::wanted_down(self.desired.clone());
        let image = ImageWish::of(container);
        let obtained = tokio::select! {
            obtained = self.obtain(pod, &image) => obtained?,
            () = down => return Err(Halt::Down),
        };
        let pod_addresses = self.addresses(pod, observed);
        let allocatable = self.tools.allocations.node().allocatable;
        let ready = self.volumes.clone().unwrap_or_default();
        let around = Surroundings {
            pod: &pod_addresses,
            host: &self.tools.node_addresses(),
            allocatable: &allocatable,
            volumes: &ready,
        };
        let config = |message: String| self.misconfigured(pod, name, message);
        let environment = environment::of(pod, container, around, self.tools.cluster.as_ref())
            .await
            .map_err(|error| config(error.to_string()))?;
        let is_late = |volume: &Volume| {
            !ready.contains_key(&volume.name) && pod::volume_names(container).any(|name| name == volume.name)
        };
        if pod::spec(pod).volumes.iter().flatten().any(is_late) {
            // An ephemeral container is the first to use it.
            self.volumes = None;
            return Err(Halt::Down);
        }
        users::check_root(pod, container, &obtained.image.config.user).map_err(config)?;
        let volumes = &self.tools.volumes;
        let mounts = volumes
            .mounts(pod, container, &ready, &environment)
            .map_err(|error| config(error.to_string()))?;
        let devices = volumes.devices(container, &ready).map_err(|error| config(error.to_string()))?;
        let mut extras = ContainerEdits { devices, ..ContainerEdits::default() };
        if let Err(message) = self.equip(pod, start, container, &sandbox.id, &mut extras).await {
            return Err(self.misconfigured(pod, name, message));
        }
        let new = NewContainer {
            pod,
            container,
            start,
            image: &obtained.image,
            sandbox: &sandbox.id,
            handler: &sandbox.handler,
            shim: observed.shim(&sandbox.id),
            environment: &environment,
            mounts,
            extras: &extras,
            process_of: if role == Role::Ephemeral { target(pod, observed, name) } else { None },
        };
        let id = self.tools.runtime.start_container(new).await.map_err(|error| {
            let message = api::text::chain(&error.cause);
            self.tell(pod, true, "Failed", format!("Error: {message}"), Some(name));
            waits(error.reason, message, Duration::from_secs(1))
        })?;
        self.tools.metrics.started(role);
        self.tell(pod, false, "Created", "Container created".to_owned(), Some(name));
        self.tell(pod, false, "Started", "Container started".to_owned(), Some(name));
        self.post_start(pod, container, &id, &pod_addresses).await
    }

    /// Runs the start hook; a container whose hook fails is stopped.
    async fn post_start(
        &mut self,
        pod: &Arc<Pod>,
        container: &Container,
        id: &str,
        addresses: &[IpAddr],
    ) -> Result<(), Halt> {
        let hook = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
        let Some(hook) = hook else { return Ok(()) };
        self.starting.insert(id.to_owned());
        let target = crate::pods::probes::target::Target {
            container: id,
            specification: container,
            host: addresses.first().copied(),
        };
        let down = Self::wanted_down(self.desired.clone());
        let outcome = tokio::select! {
            outcome = super::hooks::run(&self.tools.runtime, hook, &target, HOOK_LIMIT, &self.id) => {
                Some(outcome)
            }
            () = self.ended(id) => Some(Ok(())),
            () = down => None,
        };
        self.starting.remove(id);
        match outcome {
            None => Err(Halt::Down),
            Some(Ok(())) => Ok(()),
            Some(Err(why)) => {
                // What a hook says may be a secret, and an event is none.
                let failed = "PostStartHook failed".to_owned();
                self.tell(pod, true, "FailedPostStartHook", failed, Some(&container.name));
                let killing = "FailedPostStartHook".to_owned();
                self.tell(pod, false, "Killing", killing, Some(&container.name));
                let grace = pod::grace_seconds(pod);
                let stopped = self.stop_one(pod, id, &container.name, grace, std::future::ready(())).await;
                if let Err(Trouble(error)) = stopped {
                    tracing::warn!(
                        container = id,
                        error,
                        "cannot stop a container after its postStart hook failed"
                    );
                }
                Err(waits("PostStartHookError", why, Duration::ZERO))
            }
        }
    }

    /// Waits for a container's end: its hook need not be waited for then.
    async fn ended(&self, id: &str) {
        if let Err(error) = self.tools.runtime.wait(id).await {
            tracing::debug!(container = id, error = %error, "cannot wait for a container to exit");
            std::future::pending::<()>().await;
        }
    }
}

/// Which new limits of memory are below what is used: of the pod (without an id), and of
/// containers. The kernel would end processes to keep them.
fn too_small(pod: &Pod, resizes: &[Resize], used: impl Fn(Option<&str>) -> u64) -> Vec<String> {
    let is_exceeded = |limit: Quantity, used: u64| i64::try_from(used).unwrap_or(i64::MAX) >= limit.units();
    let lesser: Vec<(&Resize, Quantity)> = resizes
        .iter()
        .filter_map(|resize| Some((resize, resize.to.memory_limit.filter(|limit| !limit.is_zero())?)))
        .filter(|(resize, limit)| resize.from.memory_limit.is_none_or(|old| *limit < old))
        .collect();
    let whole = whole_limit(pod, "memory").filter(|_| !lesser.is_empty());
    let of_pod = whole.map(|limit| (limit, used(None))).filter(|(limit, used)| is_exceeded(*limit, *used));
    let of_pod = of_pod.map(|(limit, used)| {
        format!("attempting to set pod memory limit ({}) below current usage ({used})", limit.units())
    });
    let of_containers = lesser.into_iter().filter_map(|(resize, limit)| {
        let used = Some(used(Some(&resize.id))).filter(|used| is_exceeded(limit, *used))?;
        let (name, limit) = (&resize.name, limit.units());
        Some(format!(
            "attempting to set container {name:?} memory limit ({limit}) below current usage ({used})"
        ))
    });
    of_pod.into_iter().chain(of_containers).collect()
}

/// The process whose process namespace an ephemeral container shares: that of
/// the container that it targets.
fn target(pod: &Pod, observed: &Observed, name: &str) -> Option<u32> {
    let ephemeral = pod::spec(pod).ephemeral_containers.iter().flatten().find(|one| one.name == name)?;
    match observed.latest(ephemeral.target_container_name.as_deref()?)?.state {
        State::Running { pid } => Some(pid),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use container_runtime::pod::resources::ContainerResources;
    use serde_json::json;

    use super::*;
    use crate::pods::worker::tests::a_pod;

    #[test]
    fn limits_below_what_is_used() {
        let pod = |a: u64, b: u64| {
            let one = |name: &str, memory: u64| json!({"name": name, "resources": {"limits": {"memory": memory.to_string()}}});
            a_pod(json!({"containers": [one("a", a), one("b", b)]}))
        };
        let complaints = |from: [u64; 2], to: [u64; 2]| {
            let (before, after) = (pod(from[0], from[1]), pod(to[0], to[1]));
            let shares = |pod: &Pod| {
                pod::spec(pod)
                    .containers
                    .iter()
                    .map(|one| ContainerResources::of(pod, one))
                    .collect::<Vec<_>>()
            };
            let resizes: Vec<Resize> =
                std::iter::zip(["a", "b"], std::iter::zip(shares(&before), shares(&after)))
                    .filter(|(_, (from, to))| from != to)
                    .map(|(name, (from, to))| Resize { id: name.to_owned(), name: name.to_owned(), from, to })
                    .collect();
            let used = |id: Option<&str>| if id.is_some() { 50 } else { 100 };
            let all = too_small(&after, &resizes, used);
            all.iter()
                .map(|one| one.split(" memory").next().unwrap_or_default().replace("attempting to set ", ""))
                .collect::<Vec<_>>()
        };
        assert_eq!(complaints([90, 90], [80, 90]), [""; 0]);
        assert_eq!(complaints([90, 90], [40, 90]), ["container \"a\""]);
        assert_eq!(complaints([90, 30], [60, 30]), ["pod"]);
        assert_eq!(complaints([90, 90], [40, 50]), ["pod", "container \"a\"", "container \"b\""]);
        assert_eq!(complaints([30, 40], [40, 45]), [""; 0], "more is never too little");
    }
}
