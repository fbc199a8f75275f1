//! The Pod manager: starts a worker per Pod, routes updates to it, and adopts running Pods after a
//! restart.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Pod;
use container_runtime::pod::{self, PodId};
use container_runtime::runtime::RuntimeEvent;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};

use super::stage::Verdict;
use super::task::{Dependencies, Desired, Shown, Worker};
use crate::cluster::{EventMessage, PodChange, Source};
use crate::pods::sources::mirror::Mirrors;
use crate::resource_managers::allocation::{Admission, admission};

/// How often pods are looked for that containerd has and nobody knows.
const LOOK: Duration = Duration::from_secs(30);
/// How often the share of burstable pods is looked at.
const SHARES_EVERY: Duration = Duration::from_secs(10);

struct Entry {
    desired: watch::Sender<Desired>,
    shown: watch::Receiver<Shown>,
    nudge: Arc<Notify>,
    task: tokio::task::JoinHandle<()>,
}

impl Entry {
    /// Whether the worker has ended.
    fn is_over(&self) -> bool {
        self.desired.is_closed()
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The pods of this node.
pub struct PodManager {
    tools: Arc<Dependencies>,
    node: String,
    mirrors: Mirrors,
    state: Mutex<State>,
    /// A worker has ended.
    ended: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// By uid.
    entries: HashMap<String, Entry>,
    /// Static pods that may not start yet: another pod of their name still has a
    /// worker, or it is not known yet what was left by an earlier kubelet.
    held: Vec<Arc<Pod>>,
    /// Whether all manifests were read once.
    knows_files: bool,
    /// Whether all pods of the API server are known.
    knows_api: bool,
    /// Uids of pods that containerd had the last time, and nobody knew.
    strangers: HashSet<String>,
}

impl State {
    /// Whether another pod stands in the way of a static pod.
    fn is_taken(&self, id: &PodId) -> bool {
        self.entries.values().any(|entry| {
            let other = pod::id(&entry.desired.borrow().pod);
            (&other.namespace, &other.name) == (&id.namespace, &id.name) && other.uid != id.uid
        })
    }
}

impl PodManager {
    /// No pods yet.
    #[must_use]
    pub fn new(tools: Arc<Dependencies>, node: &str) -> Arc<Self> {
        let mirrors = Mirrors::start(Arc::clone(&tools.cluster), tools.writer.clone(), node);
        Arc::new(Self {
            tools,
            node: node.to_owned(),
            mirrors,
            state: Mutex::default(),
            ended: Arc::default(),
        })
    }

    /// What pods are made with.
    #[must_use]
    pub const fn tools(&self) -> &Arc<Dependencies> {
        &self.tools
    }

    /// Whether every source has said which pods there are.
    #[must_use]
    pub fn are_known(&self) -> bool {
        let state = self.state.lock();
        state.knows_files && state.knows_api
    }

    /// Follows the sources of pods and the runtime until both end.
    pub async fn run(self: Arc<Self>, mut changes: mpsc::Receiver<PodChange>) {
        if let Err(error) = self.tools.runtime.remove_leftovers().await {
            tracing::error!(error = %error, "cannot clean up after the previous kubelet");
        }
        self.adopt_promises().await;
        let mut events = self.tools.runtime.events();
        let mut looks = tokio::time::interval_at(tokio::time::Instant::now() + LOOK, LOOK);
        loop {
            tokio::select! {
                _tick = looks.tick() => self.look_for_strangers().await,
                change = changes.recv() => match change {
                    Some(change) => self.take(change).await,
                    None => return,
                },
                event = events.recv() => match event {
                    Some(event) => self.nudge(&event),
                    None => return,
                },
                () = self.ended.notified() => self.sweep(),
            }
        }
    }

    async fn take(&self, change: PodChange) {
        match change {
            // The API's picture of a static pod is not a pod to run.
            PodChange::Set(pod) if pod::is_mirror(&pod) => self.mirrors.seen(&pod),
            PodChange::Set(pod) => self.set(pod).await,
            PodChange::Gone(id) => {
                self.mirrors.gone(&id);
                self.set_gone(&id);
            }
            PodChange::Synced(source) => self.complete(source).await,
        }
    }

    /// What an earlier kubelet promised to pods that still run: whoever comes now
    /// finds only the rest.
    async fn adopt_promises(&self) {
        match self.tools.runtime.pods().await {
            Ok(found) => {
                found.into_values().flatten().for_each(|pod| self.tools.allocations.adopt(pod));
            }
            Err(error) => tracing::error!(error = %error, "cannot restore the allocations of running Pods"),
        }
        match self.tools.runtime.placements().await {
            Ok(found) => found.into_iter().for_each(|(uid, own)| self.tools.placement.adopt(&uid, own)),
            Err(error) => {
                tracing::error!(error = %error, "cannot restore the device assignments of running Pods")
            }
        }
    }

    async fn set(&self, pod: Arc<Pod>) {
        let id = pod::id(&pod);
        {
            let mut state = self.state.lock();
            if let Some(entry) = state.entries.get(&id.uid).filter(|entry| !entry.is_over()) {
                entry.desired.send_modify(|desired| desired.pod = pod);
                return;
            }
            if pod::is_static(&pod) && (!state.knows_files || state.is_taken(&id)) {
                state.held.retain(|held| pod::id(held).uid != id.uid);
                state.held.push(pod);
                return;
            }
        }
        let node = self.tools.allocations.node();
        if !admission::matches_node(&pod, &node) || admission::is_expelled(&pod, &node) {
            // Somebody may have labelled the node a moment ago, or taken a taint away.
            self.look_at_node().await;
        }
        let mut state = self.state.lock();
        self.begin(&mut state, pod);
    }

    /// Takes note of the node's labels and taints as they are now.
    async fn look_at_node(&self) {
        match self.tools.cluster.node(&self.node).await {
            Ok(node) => self.tools.allocations.change_node(|facts| {
                facts.labels = node.metadata.labels.unwrap_or_default();
                facts.taints = node.spec.and_then(|spec| spec.taints).unwrap_or_default();
            }),
            Err(error) => tracing::debug!(%error, "cannot get the Node"),
        }
    }

    /// Starts a pod's worker, which may have nothing to do but to say that the node
    /// does not take the pod on.
    fn begin(&self, state: &mut State, pod: Arc<Pod>) {
        let eviction = daemon::panics::contain("pod-admission", || self.refusal(state, &pod)).unwrap_or_else(
            |panicked| Some(Verdict::refused("UnexpectedAdmissionError", panicked.to_string())),
        );
        if let Some(verdict) = &eviction {
            let (reason, message) = (verdict.reason.clone(), verdict.message.clone());
            tracing::info!(pod = %pod::id(&pod), reason, message, "pod refused");
            self.tools.cluster.tell_pod(&pod, EventMessage::warning(&reason, message));
        }
        self.start(state, Desired { pod, is_gone: false, eviction });
    }

    fn refusal(&self, state: &State, pod: &Arc<Pod>) -> Option<Verdict> {
        if pod::is_over(pod) || pod.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let placement = &self.tools.placement;
        if let Err(verdict) = placement.admit(pod, &self.tools.devices.inventory()) {
            return Some(verdict);
        }
        match self.tools.allocations.admit(pod) {
            Admission::Admitted => None,
            Admission::Refused(verdict) => {
                placement.release(&pod::id(pod).uid);
                Some(verdict)
            }
            Admission::Preempting(victims) => {
                for victim in victims {
                    if let Some(entry) = state.entries.get(&victim) {
                        let message = "Preempted in order to admit critical pod".to_owned();
                        let other = Arc::clone(&entry.desired.borrow().pod);
                        self.tools.cluster.tell_pod(&other, EventMessage::warning("Preempting", message));
                        entry.desired.send_modify(|desired| desired.eviction = Some(Verdict::preempted()));
                    }
                }
                None
            }
        }
    }

    fn set_gone(&self, id: &PodId) {
        let mut state = self.state.lock();
        state.held.retain(|held| pod::id(held).uid != id.uid);
        if let Some(entry) = state.entries.get(&id.uid) {
            entry.desired.send_modify(|desired| desired.is_gone = true);
        }
    }

    /// Forgets workers that have ended, and starts what waited for them.
    fn sweep(&self) {
        let mut state = self.state.lock();
        let ended: Vec<Entry> =
            state.entries.extract_if(|_, entry| entry.is_over()).map(|(_, entry)| entry).collect();
        for entry in ended {
            let pod = Arc::clone(&entry.desired.borrow().pod);
            if pod::is_static(&pod) {
                self.mirrors.hide(&pod::id(&pod));
            }
        }
        self.start_held(&mut state);
    }

    fn start_held(&self, state: &mut State) {
        if !state.knows_files {
            return;
        }
        for pod in std::mem::take(&mut state.held) {
            if state.is_taken(&pod::id(&pod)) {
                state.held.push(pod);
            } else {
                self.begin(state, pod);
            }
        }
    }

    /// Wants a pod down, with a verdict; the first one counts.
    pub fn evict(&self, uid: &str, verdict: Verdict) {
        if let Some(entry) = self.state.lock().entries.get(uid) {
            entry.desired.send_if_modified(|desired| {
                let is_new = desired.eviction.is_none();
                desired.eviction.get_or_insert(verdict);
                is_new
            });
        }
    }

    fn start(&self, state: &mut State, desired: Desired) {
        let pod = Arc::clone(&desired.pod);
        let nudge = Arc::new(Notify::new());
        let status = pod.status.clone().unwrap_or_default();
        let (sender, receiver) = watch::channel(desired);
        let (shown_sender, shown) = watch::channel(Shown { status, ..Shown::default() });
        if pod::is_static(&pod) {
            self.mirrors.show(&pod);
        }
        let worker = Worker::new(Arc::clone(&self.tools), receiver, Arc::clone(&nudge), shown_sender);
        let ended = Arc::clone(&self.ended);
        let task = daemon::tasks::spawn("pod", async move {
            worker.run().await;
            ended.notify_one();
        });
        state.entries.insert(pod::id(&pod).uid, Entry { desired: sender, shown, nudge, task });
    }

    /// A source is complete. What is left of static pods is known as soon as the
    /// manifests are; the rest, once the API server has been asked, too.
    async fn complete(&self, source: Source) {
        let knows_all = {
            let mut state = self.state.lock();
            match source {
                Source::Files => state.knows_files = true,
                Source::Api => state.knows_api = true,
            }
            state.knows_files && state.knows_api
        };
        if source == Source::Api {
            self.mirrors.synced();
        }
        if source == Source::Files || knows_all {
            self.adopt_orphans(knows_all).await;
        }
        if knows_all {
            self.remove_leftovers().await;
        }
        let mut state = self.state.lock();
        self.start_held(&mut state);
    }

    /// containerd may make late what a kubelet asked for that died, or gave up: a pod that
    /// is there twice without a worker is brought down.
    async fn look_for_strangers(&self) {
        if let Err(error) = self.tools.runtime.remove_lost_tasks().await {
            tracing::debug!(%error, "cannot remove orphaned tasks");
        }
        let found = match self.tools.runtime.pods().await {
            Ok(found) => found,
            Err(error) => return tracing::debug!(%error, "cannot list the runtime's Pods"),
        };
        let mut state = self.state.lock();
        if !state.knows_files || !state.knows_api {
            return;
        }
        let is_known = |id: &PodId| {
            state.entries.contains_key(&id.uid) || state.held.iter().any(|held| pod::id(held).uid == id.uid)
        };
        let strangers: HashMap<_, _> = found.into_iter().filter(|(id, _)| !is_known(id)).collect();
        let now = strangers.keys().map(|id| id.uid.clone()).collect();
        let before = std::mem::replace(&mut state.strangers, now);
        for (id, pod) in strangers.into_iter().filter(|(id, _)| before.contains(&id.uid)) {
            self.bring_down(&mut state, &id, pod);
        }
    }

    /// A pod of no source.
    fn bring_down(&self, state: &mut State, id: &PodId, pod: Option<Arc<Pod>>) {
        tracing::info!(namespace = %id.namespace, name = %id.name, uid = %id.uid, "found an orphaned pod");
        let pod = pod.unwrap_or_else(|| Arc::new(bare(id)));
        self.start(state, Desired { pod, is_gone: true, eviction: None });
    }

    /// Pods that containerd knows, but no source does: they are brought down.
    /// Until everything is known, that can be said of static pods only.
    async fn adopt_orphans(&self, knows_all: bool) {
        let found = match self.tools.runtime.pods().await {
            Ok(found) => found,
            Err(error) => {
                tracing::error!(error = %error, "cannot check for orphaned Pods");
                return;
            }
        };
        let mut state = self.state.lock();
        for (id, pod) in found {
            let is_from_file = pod.as_deref().is_some_and(pod::is_static);
            let is_held = state.held.iter().any(|held| pod::id(held).uid == id.uid);
            if state.entries.contains_key(&id.uid) || is_held || !(is_from_file || knows_all) {
                continue;
            }
            self.bring_down(&mut state, &id, pod);
        }
    }

    /// Directories and control groups of pods that are no more.
    async fn remove_leftovers(&self) {
        let known: HashSet<String> = {
            let state = self.state.lock();
            let held = state.held.iter().map(|pod| pod::id(pod).uid);
            state.entries.keys().cloned().chain(held).collect()
        };
        for uid in self.tools.volumes.pods().into_iter().filter(|uid| !known.contains(uid)) {
            if let Err(error) = self.tools.volumes.remove_pod(&uid).await {
                tracing::warn!(uid, error = %error, "cannot remove orphaned volumes");
            }
            if let Err(error) = self.tools.runtime.remove_image_views(&uid).await {
                tracing::warn!(uid, error = %error, "cannot remove orphaned image volumes");
            }
        }
        for uid in self.tools.runtime.cgroups().pods().into_iter().filter(|uid| !known.contains(uid)) {
            if let Err(error) = self.tools.runtime.cgroups().remove_pod(&uid) {
                tracing::warn!(uid, error = %error, "cannot remove an orphaned cgroup");
            }
        }
        let logs = &self.tools.runtime.settings().logs;
        for entry in std::fs::read_dir(logs).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            // NAMESPACE_NAME_UID
            let is_orphan = name.rsplit_once('_').is_some_and(|(_, uid)| !known.contains(uid));
            if is_orphan && let Err(error) = std::fs::remove_dir_all(entry.path()) {
                tracing::warn!(directory = name, error = %error, "cannot remove orphaned logs");
            }
        }
    }

    /// Records the node's new address, and has every pod's status follow it.
    pub(crate) fn change_node_address(&self, address: std::net::IpAddr) {
        *self.tools.runtime.changed_address.lock() = Some(address);
        self.nudge(&RuntimeEvent::Resynchronize);
    }

    fn nudge(&self, event: &RuntimeEvent) {
        let state = self.state.lock();
        for (uid, entry) in &state.entries {
            let is_meant = match event {
                RuntimeEvent::Resynchronize => true,
                RuntimeEvent::Exited(container) => container_runtime::runtime::ids::of_pod(uid)(container),
            };
            if is_meant {
                entry.nudge.notify_one();
            }
        }
    }

    /// Keeps the groups of burstable pods and of containers without processors of their own
    /// as the sum of all pods wants them.
    pub async fn share_processors(self: Arc<Self>) {
        let groups = self.tools.runtime.cgroups();
        let mut shared = self.tools.placement.shared();
        let mut millis = None;
        let mut ticks = tokio::time::interval(SHARES_EVERY);
        loop {
            let is_new = tokio::select! {
                changed = shared.changed() => changed.is_ok(),
                _tick = ticks.tick() => false,
            };
            let now = self.tools.allocations.burstable_millis();
            if millis != Some(now) {
                match groups.share_burstable(now) {
                    Ok(()) => millis = Some(now),
                    Err(error) => tracing::warn!(%error, "cannot set the CPU shares of the Burstable cgroup"),
                }
            }
            if !is_new {
                continue;
            }
            let cpus = shared.borrow().clone();
            for (pod, shown) in self.list() {
                let group = groups.group_of(&pod);
                let own = self.tools.placement.of_pod(&pod::id(&pod).uid);
                let has_own =
                    |name: &str| own.iter().any(|one| one.container == name && !one.cpus.is_empty());
                for record in shown.observed.running().filter(|record| !has_own(&record.name)) {
                    if let Err(error) = groups.place(&groups.of_container(&group, &record.id), &cpus) {
                        tracing::warn!(container = record.id, %error, "cannot update a container's cpuset");
                    }
                }
            }
        }
    }

    /// A pod by namespace and name, and by uid if one is given, with what is
    /// shown of it. A static pod answers to its mirror's uid as well, which the
    /// API server knows it by.
    #[must_use]
    pub fn find(&self, namespace: &str, name: &str, uid: &str) -> Option<(Arc<Pod>, Shown)> {
        let state = self.state.lock();
        let of = |entry: &Entry| (Arc::clone(&entry.desired.borrow().pod), entry.shown.borrow().clone());
        state.entries.values().map(of).find(|(pod, _)| {
            let id = pod::id(pod);
            let is_meant = uid.is_empty() || id.uid == uid || pod::is_static(pod);
            id.namespace == namespace && id.name == name && is_meant
        })
    }

    /// Resolves when a container has ended and all that it wrote is in its log, or
    /// its pod is gone.
    pub fn end_of(&self, id: &PodId, container: &str) -> impl Future<Output = ()> + Send + use<> {
        let shown = self.state.lock().entries.get(&id.uid).map(|entry| entry.shown.clone());
        let container = container.to_owned();
        async move {
            let Some(mut shown) = shown else { return };
            let is_over = |shown: &Shown| !shown.observed.running().any(|record| record.id == container);
            // Without a worker nothing will be added either.
            let _ended = shown.wait_for(is_over).await;
        }
    }

    /// All pods.
    #[must_use]
    pub fn list(&self) -> Vec<(Arc<Pod>, Shown)> {
        let state = self.state.lock();
        let of = |entry: &Entry| (Arc::clone(&entry.desired.borrow().pod), entry.shown.borrow().clone());
        state.entries.values().map(of).collect()
    }
}

/// As much of a pod as its name says.
fn bare(id: &PodId) -> Pod {
    let mut pod = Pod::default();
    pod.metadata.uid = Some(id.uid.clone());
    pod.metadata.namespace = Some(id.namespace.clone());
    pod.metadata.name = Some(id.name.clone());
    pod.spec = Some(api::types::core::v1::PodSpec::default());
    pod
}
