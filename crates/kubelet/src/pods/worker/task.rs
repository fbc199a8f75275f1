//! A pod's worker: observe, decide ([`super::stage`]), act, report; then wait
//! for the next change. One task per pod uid. How containers are started and
//! stopped is in [`super::start`] and [`super::stop`].

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::types::core::v1::{Pod, PodStatus, ResourceStatus};
use container_runtime::pod::allocation::{Grant, grant_of};
use container_runtime::pod::{self, PodId, Role};
use container_runtime::runtime::Runtime;
use container_runtime::runtime::record::{Observed, State};
use container_runtime::time::monotonic;
use futures::FutureExt as _;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, watch};

use super::plan::{Plan, ProbeResults};
use super::stage::{Action, Inputs, Stage, Verdict, advance};
use crate::cluster::{Cluster, ClusterError, EventMessage};
use crate::metrics::Metrics;
use crate::node::capacity::Devices as Count;
use crate::pods::images::ImageManager;
use crate::pods::probes::{Counts, Prober, Tell};
use crate::pods::status::conditions::{IN_PROGRESS, OURS};
use crate::pods::status::manager::StatusManager;
use crate::pods::status::{self, Waiting, pod_status};
use crate::resource_managers::allocation::{Allocations, Pending};
use crate::resource_managers::devices::DeviceManager;
use crate::resource_managers::devices::dra::DraManager;
use crate::resource_managers::topology_manager::TopologyManager;
use crate::volumes::{Ready, VolumeManager};

/// How often a worker looks without being told, to renew what volumes hold.
pub(super) const REFRESH: Duration = Duration::from_secs(60);
/// First pause after a failure.
const RETRY_FIRST: Duration = Duration::from_millis(500);
/// Longest pause after failures.
pub(super) const RETRY_LONGEST: Duration = Duration::from_secs(20);

/// What workers work with.
pub struct Dependencies {
    /// Containers.
    pub runtime: Runtime,
    /// Images.
    pub images: ImageManager,
    /// Volumes.
    pub volumes: VolumeManager,
    /// The API server.
    pub cluster: Arc<dyn Cluster>,
    /// Statuses on their way to it.
    pub writer: StatusManager,
    /// What the node has promised to its pods.
    pub allocations: Arc<Allocations>,
    /// Devices of plugins.
    pub devices: Arc<DeviceManager>,
    /// Devices that pods claim.
    pub claims: Arc<DraManager>,
    /// What containers have alone of the machine.
    pub placement: TopologyManager,
    /// The node's addresses at start; see [`Dependencies::node_addresses`].
    pub addresses: Vec<IpAddr>,
    /// What was done, for monitoring.
    pub metrics: Metrics,
}

impl Dependencies {
    /// The node's current addresses, the primary one first.
    #[must_use]
    pub fn node_addresses(&self) -> Vec<IpAddr> {
        self.runtime.changed_address.lock().map_or_else(|| self.addresses.clone(), |address| vec![address])
    }
}

/// What a worker is told.
#[derive(Clone, Debug)]
pub struct Desired {
    /// The pod as last seen.
    pub pod: Arc<Pod>,
    /// It is gone from its source.
    pub is_gone: bool,
    /// The kubelet wants it down.
    pub eviction: Option<Verdict>,
}

/// What others may know of a pod.
#[derive(Clone, Debug, Default)]
pub struct Shown {
    /// The runtime's records, as last observed.
    pub observed: Observed,
    /// The status, as last computed.
    pub status: PodStatus,
    /// How often its probes had which result.
    pub probed: Arc<Mutex<Counts>>,
}

/// A worker's task, until it retires.
pub struct Worker {
    pub(super) tools: Arc<Dependencies>,
    pub(super) id: PodId,
    pub(super) desired: watch::Receiver<Desired>,
    pub(super) nudge: Arc<Notify>,
    pub(super) shown: watch::Sender<Shown>,
    stage: Stage,
    pub(super) prober: Prober,
    /// Why containers wait, by name.
    pub(super) waiting: HashMap<String, Waiting>,
    /// The volumes; nothing until they were prepared.
    pub(super) volumes: Option<HashMap<String, Ready>>,
    /// What was last remembered of the containers' resources.
    granted: Grant,
    /// Why the pod has not got the resources that it asks for.
    pending: Option<Pending>,
    grants: watch::Receiver<u64>,
    /// News of devices.
    devices: watch::Receiver<Vec<(String, Count)>>,
    claimed: watch::Receiver<()>,
    /// Why its containers have not got what it was granted.
    pub(super) resize_error: Option<String>,
    /// What its containers have alone is not remembered as it is now.
    pub(super) is_placement_new: bool,
    /// The pod's group may have the limits of an earlier grant.
    pub(super) is_group_old: bool,
    is_torn_down: bool,
    /// The last step found the API server to have the latest status.
    is_status_final: bool,
    /// Containers whose start hook runs.
    pub(super) starting: HashSet<String>,
    /// Containers whose stop hook was run.
    pub(super) stopped: Arc<Mutex<HashSet<String>>>,
    retry: Duration,
    /// When the pod came, as far as this kubelet knows.
    begun: Instant,
}

/// Something went wrong; it is tried again.
#[derive(Debug)]
pub(super) struct Trouble(pub(super) String);

impl<E: std::error::Error> From<E> for Trouble {
    fn from(error: E) -> Self {
        Self(api::text::chain(&error))
    }
}

/// What to do after the actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Look again at once.
    Again,
    /// Wait, at most this long.
    Wait(Duration),
    /// End.
    Retire,
}

impl Worker {
    /// A worker that has not begun.
    #[must_use]
    pub fn new(
        tools: Arc<Dependencies>,
        desired: watch::Receiver<Desired>,
        nudge: Arc<Notify>,
        shown: watch::Sender<Shown>,
    ) -> Self {
        let id = pod::id(&desired.borrow().pod);
        let granted = tools.allocations.grant(&id.uid).unwrap_or_default();
        let (grants, devices) = (tools.allocations.grants(), tools.devices.counts());
        let claimed = tools.claims.news();
        let prober = Prober::new(tools.runtime.clone(), Arc::clone(&nudge));
        Self {
            tools,
            id,
            desired,
            nudge,
            shown,
            stage: Stage::Syncing,
            prober,
            waiting: HashMap::new(),
            volumes: None,
            granted,
            pending: None,
            grants,
            devices,
            claimed,
            resize_error: None,
            is_placement_new: false,
            is_group_old: false,
            is_torn_down: false,
            is_status_final: false,
            starting: HashSet::new(),
            stopped: Arc::default(),
            retry: RETRY_FIRST,
            begun: monotonic(),
        }
    }

    /// Works until the pod is gone.
    pub async fn run(mut self) {
        let mut is_first = true;
        loop {
            let begun = monotonic();
            // Each step starts from what containerd reports, so one that panicked can be retried.
            let done = daemon::panics::contain_future("pod-worker", self.step().boxed())
                .await
                .unwrap_or_else(|panicked| {
                    let pod = Arc::clone(&self.desired.borrow().pod);
                    self.tell(&pod, true, "FailedSync", panicked.to_string(), None);
                    Err(panicked.into())
                });
            self.tools.metrics.step(std::mem::take(&mut is_first), begun.elapsed());
            let next = match done {
                Ok(next) => {
                    self.retry = RETRY_FIRST;
                    next
                }
                Err(Trouble(why)) => {
                    tracing::warn!(namespace = %self.id.namespace, name = %self.id.name, uid = %self.id.uid, error = %why, "Pod sync failed");
                    let pause = self.retry;
                    self.retry = (self.retry * 2).min(RETRY_LONGEST);
                    Next::Wait(pause)
                }
            };
            match next {
                Next::Again => {}
                Next::Retire => break,
                Next::Wait(longest) => {
                    let writer = self.tools.writer.clone();
                    let waits_for_write = matches!(self.stage, Stage::Terminated(_)) && !self.is_status_final;
                    let has_devices =
                        self.tools.placement.of_pod(&self.id.uid).iter().any(|own| !own.devices.is_empty());
                    let has_claims = pod::spec(&self.desired.borrow().pod).resource_claims.is_some();
                    tokio::select! {
                        changed = self.desired.changed() => if changed.is_err() { return },
                        () = self.nudge.notified() => {}
                        () = writer.until_written(&self.id), if waits_for_write => {}
                        _granted = self.grants.changed(), if self.pending.is_some() => {}
                        _news = self.devices.changed(), if has_devices => {}
                        _news = self.claimed.changed(), if has_claims => {}
                        () = tokio::time::sleep(longest) => {}
                    }
                }
            }
        }
        self.tools.writer.forget(&self.id);
        self.tools.images.forget(&self.id.uid);
        self.tools.runtime.forget(&self.id.uid);
        tracing::info!(namespace = %self.id.namespace, name = %self.id.name, uid = %self.id.uid, "Pod removed");
    }

    /// One round: observe, decide, report, act.
    async fn step(&mut self) -> Result<Next, Trouble> {
        let desired = self.desired.borrow_and_update().clone();
        let observed = self.tools.runtime.observe(&self.id.uid).await?;
        if !desired.is_gone && observed.containers.is_empty() && self.delete_local_path(&desired.pod).await {
            return Ok(Next::Wait(REFRESH));
        }
        let pod = self.settle(&desired.pod, &observed).await?;
        self.follow_probes(&pod, &observed);
        let probes = self.prober.results();
        self.tools.writer.reconcile(&self.id, desired.pod.status.as_ref());
        self.is_status_final = self.tools.writer.is_written(&self.id);
        let (stage, actions) = {
            let inputs = Inputs {
                pod: &pod,
                is_gone: desired.is_gone,
                eviction: desired.eviction.as_ref(),
                observed: &observed,
                probes: &probes,
                is_prepared: self.volumes.is_some(),
                is_torn_down: self.is_torn_down,
                is_status_final: self.is_status_final,
            };
            advance(self.stage.clone(), &inputs, container_runtime::time::now())
        };
        if stage != self.stage {
            tracing::info!(namespace = %self.id.namespace, name = %self.id.name, uid = %self.id.uid, stage = ?stage, "pod stage");
            if let Some(verdict) = stage.verdict().filter(|verdict| **verdict == Verdict::deadline())
                && self.stage == Stage::Syncing
            {
                self.tell(&pod, false, "DeadlineExceeded", verdict.message.clone(), None);
            }
        }
        self.stage = stage;
        if matches!(self.stage, Stage::Terminating(_)) {
            self.prober.quieten();
        }
        if matches!(self.stage, Stage::Terminated(_)) {
            self.prober.stop();
            // Before anybody hears of the end, and sends the next pod.
            self.tools.allocations.release(&self.id.uid);
            self.tools.placement.release(&self.id.uid);
        }
        for action in &actions {
            if let Action::Run(plan) = action {
                self.note_back_off(&pod, plan, &observed);
            }
        }
        self.report(&pod, &observed, &probes);
        let mut next = Next::Wait(REFRESH);
        for action in actions {
            match self.act(&pod, &observed, action).boxed().await? {
                Next::Retire => return Ok(Next::Retire),
                Next::Again => next = Next::Again,
                Next::Wait(time) => {
                    if let Next::Wait(longest) = next {
                        next = Next::Wait(longest.min(time));
                    }
                }
            }
        }
        Ok(next)
    }

    /// The pod with the resources that it was granted; a new grant is remembered with
    /// its sandbox before anything follows from it.
    async fn settle(&mut self, pod: &Arc<Pod>, observed: &Observed) -> Result<Arc<Pod>, Trouble> {
        let (settled, pending) = self.tools.allocations.settle(pod);
        let grant = grant_of(&settled);
        if grant != self.granted && matches!(self.stage, Stage::Syncing) {
            if let Some(sandbox) = observed.sandbox() {
                self.tools.runtime.remember_grant(&sandbox.id, &grant).await?;
                self.tell(pod, false, "ResizeStarted", summary("Pod resize started", &settled, None), None);
            }
            self.is_group_old = !self.granted.is_empty();
            self.granted = grant;
            self.resize_error = None;
        }
        let news = |pending: &Pending| (pending.reason, pending.generation);
        if let Some(pending) = &pending
            && self.pending.as_ref().map(news) != Some(news(pending))
        {
            let reason = if pending.reason == "Deferred" { "ResizeDeferred" } else { "ResizeInfeasible" };
            let message = format!("Pod resize {}", pending.reason);
            self.tell(pod, true, reason, summary(&message, pod, Some(&pending.message)), None);
        }
        self.pending = pending;
        Ok(settled)
    }

    fn follow_probes(&mut self, pod: &Arc<Pod>, observed: &Observed) {
        let addresses = self.addresses(pod, observed);
        let tell: Tell = {
            let (cluster, pod) = (Arc::clone(&self.tools.cluster), Arc::clone(pod));
            Arc::new(move |container, reason, message| {
                let field_path = Some(field_path(&pod, container));
                cluster.tell_pod(
                    &pod,
                    EventMessage { is_warning: true, reason: reason.into(), message, field_path },
                );
            })
        };
        if matches!(self.stage, Stage::Syncing) {
            self.prober.follow(pod, observed, &self.starting, &addresses, &tell);
        }
    }

    pub(super) fn report(&self, pod: &Arc<Pod>, observed: &Observed, probes: &ProbeResults) {
        // The status in the API may be older than ours: build on the newer.
        let mut base = Pod::clone(pod);
        let last = self.shown.borrow().status.clone();
        if last.phase.is_some() {
            base.status = Some(merged(pod.status.clone(), last));
        }
        let inputs = status::Inputs {
            pod: &base,
            stage: &self.stage,
            observed,
            probes,
            waiting: &self.waiting,
            host_addresses: &self.tools.node_addresses(),
            pending: self.pending.as_ref(),
            resize_error: self.resize_error.as_deref(),
        };
        let mut status = pod_status(&inputs, container_runtime::time::now());
        for container in status.container_statuses.iter_mut().flatten() {
            let health = self.health_of_devices(pod, &container.name);
            container.allocated_resources_status = Some(health).filter(|health| !health.is_empty());
        }
        let is_resizing = |status: &PodStatus| {
            status.conditions.iter().flatten().any(|condition| condition.type_ == IN_PROGRESS)
        };
        if matches!(self.stage, Stage::Syncing)
            && is_resizing(&self.shown.borrow().status)
            && !is_resizing(&status)
        {
            self.tell(pod, false, "ResizeCompleted", summary("Pod resize completed", pod, None), None);
        }
        self.tools.metrics.changed(&self.shown.borrow().status, &status, self.begun.elapsed());
        let probed = self.prober.counts();
        self.shown.send_replace(Shown { observed: observed.clone(), status: status.clone(), probed });
        self.tools.writer.set(&self.id, status);
    }

    /// How the devices are that a container was given or has claimed.
    fn health_of_devices(&self, pod: &Pod, container: &str) -> Vec<ResourceStatus> {
        let given = self.tools.placement.of(&self.id.uid, container).devices;
        let mut all = self.tools.devices.health(&given);
        let own = pod::spec(pod).containers.iter().find(|one| one.name == container);
        all.extend(own.map(|own| self.tools.claims.health(pod, own)).unwrap_or_default());
        all
    }

    fn note_back_off(&mut self, pod: &Pod, plan: &Plan, observed: &Observed) {
        let before: HashMap<String, Waiting> =
            self.waiting.extract_if(|_, waiting| waiting.reason == "CrashLoopBackOff").collect();
        for name in plan.backing_off.keys() {
            let seconds = observed.latest(name).map_or(0, |record| record.backoff_seconds);
            let back_off = container_runtime::time::go_duration(Duration::from_secs(u64::from(seconds)));
            let full_name = self.id.full_name();
            let message = format!("back-off {back_off} restarting failed container={name} pod={full_name}");
            let waiting = Waiting { reason: "CrashLoopBackOff".to_owned(), message };
            if before.get(name) != Some(&waiting) {
                let message = format!("Back-off restarting failed container {name} in pod {full_name}");
                self.tell(pod, true, "BackOff", message, Some(name));
            }
            self.waiting.insert(name.clone(), waiting);
        }
    }

    async fn act(&mut self, pod: &Arc<Pod>, observed: &Observed, action: Action) -> Result<Next, Trouble> {
        match action {
            Action::Prepare => self.prepare(pod).await,
            Action::Run(plan) => self.run_plan(pod, observed, plan).await,
            Action::Stop { grace_seconds } => self.stop(pod, observed, grace_seconds).await,
            Action::TearDown => {
                for record in observed.containers.iter().filter(|record| record.state == State::Created) {
                    self.tools.runtime.remove_container(&record.id).await?;
                }
                for sandbox in &observed.sandboxes {
                    self.tools.runtime.release_sandbox(&self.id, &sandbox.id).await?;
                }
                self.tools.volumes.remove(&self.id.uid).await?;
                if pod::may_mount_images(pod) {
                    self.tools.runtime.remove_image_views(&self.id.uid).await?;
                }
                self.tools.claims.release(&self.id.uid).await.map_err(Trouble)?;
                self.tools.runtime.cgroups().remove_pod(&self.id.uid)?;
                self.is_torn_down = true;
                Ok(Next::Again)
            }
            Action::Remove => self.remove(observed).await,
            Action::FinishDeletion => match self.tools.cluster.delete_pod(&self.id).await {
                Ok(()) | Err(ClusterError::NotFound { .. } | ClusterError::Conflict(_)) => {
                    Ok(Next::Wait(REFRESH))
                }
                Err(error) => Err(error.into()),
            },
            Action::Retire => Ok(Next::Retire),
            Action::Wake(time) => Ok(Next::Wait(time)),
        }
    }

    /// Removes containers, logs and files.
    async fn remove(&self, observed: &Observed) -> Result<Next, Trouble> {
        let runtime = &self.tools.runtime;
        for record in &observed.containers {
            runtime.remove_container(&record.id).await?;
        }
        for sandbox in &observed.sandboxes {
            runtime.remove_sandbox(&self.id, &sandbox.id).await?;
        }
        self.tools.volumes.remove_pod(&self.id.uid).await?;
        let logs = runtime.settings().logs.join(pod::log_directory(&self.id));
        match std::fs::remove_dir_all(&logs) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(Next::Wait(REFRESH)),
        }
    }

    /// The pod's addresses, as its containers and probes see them.
    pub(super) fn addresses(&self, pod: &Pod, observed: &Observed) -> Vec<IpAddr> {
        if pod::uses_host_network(pod) {
            return self.tools.node_addresses();
        }
        let own = observed.sandbox().map(|sandbox| sandbox.addresses.as_slice()).unwrap_or_default();
        pod::shown_addresses(own, &self.tools.node_addresses())
    }

    /// Waits until the pod is to go down: deleted, gone, or evicted.
    pub(super) async fn wanted_down(mut desired: watch::Receiver<Desired>) {
        let is_wanted_down = |desired: &Desired| {
            desired.is_gone || desired.eviction.is_some() || desired.pod.metadata.deletion_timestamp.is_some()
        };
        // Without a sender nothing will change.
        if desired.wait_for(is_wanted_down).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn tell(
        &self,
        pod: &Pod,
        is_warning: bool,
        reason: &'static str,
        message: String,
        container: Option<&str>,
    ) {
        let field_path = container.map(|name| field_path(pod, name));
        self.tools
            .cluster
            .tell_pod(pod, EventMessage { is_warning, reason: reason.into(), message, field_path });
    }
}

/// Where a container is in its pod, as events have it.
fn field_path(pod: &Pod, name: &str) -> String {
    let list = match pod::container(pod, name) {
        Some((Role::Init | Role::Sidecar, _)) => "initContainers",
        Some((Role::Ephemeral, _)) => "ephemeralContainers",
        _ => "containers",
    };
    format!("spec.{list}{{{name}}}")
}

/// Our last status, with the conditions that others own as the API has them.
fn merged(from_api: Option<PodStatus>, mut own: PodStatus) -> PodStatus {
    let foreign = from_api.and_then(|status| status.conditions).unwrap_or_default();
    let conditions = own.conditions.get_or_insert_default();
    conditions.retain(|condition| OURS.contains(&condition.type_.as_str()));
    conditions.extend(foreign.into_iter().filter(|condition| !OURS.contains(&condition.type_.as_str())));
    own
}

/// An event's text about a change of resources, as upstream has it: a sentence, and
/// what the containers are to have.
fn summary(sentence: &str, pod: &Pod, error: Option<&str>) -> String {
    let list = |containers: &[api::types::core::v1::Container]| -> Vec<serde_json::Value> {
        let of =
            |one: &api::types::core::v1::Container| json!({"name": one.name, "resources": one.resources});
        containers.iter().map(of).collect()
    };
    let mut whole = json!({"generation": pod.metadata.generation.unwrap_or_default()});
    for (key, containers) in
        [("initContainers", pod::init_containers(pod)), ("containers", pod::spec(pod).containers.as_slice())]
    {
        if !containers.is_empty() {
            whole[key] = list(containers).into();
        }
    }
    if let Some(error) = error {
        whole["error"] = error.into();
    }
    format!("{sentence}: {whole}")
}
