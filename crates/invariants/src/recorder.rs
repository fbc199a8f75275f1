//! Records the watch events of a real cluster.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::Object;
use api::types::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::types::batch::v1::{CronJob, Job};
use api::types::core::v1::{
    ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service,
};
use api::types::policy::v1::PodDisruptionBudget;
use api::types::resource::v1::ResourceClaim;
use api::types::storage::v1::VolumeAttachment;
use client::reflector::{Step, Watched, follow};
use client::verbs::target;
use client::{Client, Target};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::checker::{Event, check};

const LIST_TIMEOUT: Duration = Duration::from_mins(1);

/// The resources that the rules read.
#[must_use]
pub fn watched_resources() -> Vec<Target> {
    let targets: [fn(&str, &str) -> Target; 18] = [
        target::<Namespace>,
        target::<Node>,
        target::<Pod>,
        target::<Service>,
        target::<ConfigMap>,
        target::<Secret>,
        target::<PersistentVolume>,
        target::<PersistentVolumeClaim>,
        target::<Deployment>,
        target::<ReplicaSet>,
        target::<StatefulSet>,
        target::<DaemonSet>,
        target::<ControllerRevision>,
        target::<Job>,
        target::<CronJob>,
        target::<PodDisruptionBudget>,
        target::<VolumeAttachment>,
        target::<ResourceClaim>,
    ];
    targets.iter().map(|target| target("", "")).collect()
}

/// Watches a cluster on a thread of its own, through restarts of the API server, until it is dropped.
pub struct Recorder {
    recording: Arc<Mutex<Recording>>,
    client: Client,
    runtime: tokio::runtime::Handle,
    _stop: oneshot::Sender<()>,
}

#[derive(Default)]
struct Recording {
    events: Vec<Event>,
    gaps: Vec<RangeInclusive<u64>>,
    resources: HashMap<String, ResourceState>,
}

#[derive(Default)]
struct ResourceState {
    /// By UID.
    objects: HashMap<String, Object>,
    revision: u64,
    lists: usize,
}

impl Recorder {
    /// Starts to watch, and waits for the first lists.
    ///
    /// # Errors
    /// The API server does not answer.
    pub fn start(session: &client::Session) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = {
            let _entered = runtime.enter();
            Client::new(session, "invariants")?
        };
        let (recording, (stop, stopped)) = (Arc::<Mutex<Recording>>::default(), oneshot::channel());
        for target in watched_resources() {
            let (client, recording) = (client.clone(), Arc::clone(&recording));
            runtime.spawn(async move {
                let watched = Watched { target, labels: String::new(), fields: String::new() };
                let take = |step| {
                    recording.lock().take(&watched.target.resource, step);
                    true
                };
                follow(&client, &watched, take).await;
            });
        }
        let recorder = Self { recording, client, runtime: runtime.handle().clone(), _stop: stop };
        std::thread::spawn(move || runtime.block_on(stopped));
        recorder.await_lists(&HashMap::new())?;
        Ok(recorder)
    }

    /// Checks all that happened since the start, and returns the number of events.
    ///
    /// # Errors
    /// The violations, or the API server does not answer.
    pub fn finish(self) -> anyhow::Result<usize> {
        let lists = |(name, state): (&String, &ResourceState)| (name.clone(), state.lists);
        let before = self.recording.lock().resources.iter().map(lists).collect();
        let client = self.client.clone();
        // A last list shows whether a watch is behind.
        self.runtime.spawn(async move { client.relist().await });
        self.await_lists(&before)?;
        let Recording { events, mut gaps, resources } = std::mem::take(&mut *self.recording.lock());
        let complete = resources.values().map(|state| state.revision).min().unwrap_or(0);
        gaps.push(complete + 1..=u64::MAX);
        let count = events.len();
        let violations: Vec<String> = check(events, &gaps).iter().map(ToString::to_string).collect();
        ensure!(violations.is_empty(), "invariants are broken:\n{}", violations.join("\n"));
        Ok(count)
    }

    fn await_lists(&self, before: &HashMap<String, usize>) -> anyhow::Result<()> {
        const POLL: Duration = Duration::from_millis(10);
        let is_listed = |target: &Target| {
            let lists = self.recording.lock().resources.get(&target.resource).map_or(0, |state| state.lists);
            lists > before.get(&target.resource).copied().unwrap_or(0)
        };
        let mut attempts =
            (0..LIST_TIMEOUT.as_millis() / POLL.as_millis()).inspect(|_| std::thread::sleep(POLL));
        attempts
            .find(|_| watched_resources().iter().all(is_listed))
            .map(drop)
            .context("timed out waiting for lists")
    }
}

impl Recording {
    fn take(&mut self, resource: &str, step: Step) {
        let state = self.resources.entry(resource.to_owned()).or_default();
        let decode = |json: &[u8]| Object::from_slice(json).expect("the API server sends objects");
        let is_deleted = matches!(step, Step::Deleted { .. });
        state.revision = match step {
            Step::Applied { json, revision } | Step::Deleted { json, revision } => {
                let object = decode(&json);
                if is_deleted {
                    state.objects.remove(object.uid());
                } else {
                    state.objects.insert(object.uid().to_owned(), object.clone());
                }
                self.events.push(Event { revision, object, is_deleted });
                revision
            }
            Step::Listed { items, revision } => {
                let listed: HashMap<String, Object> = items
                    .iter()
                    .map(|json| decode(json))
                    .map(|object| (object.uid().to_owned(), object))
                    .collect();
                let gone = state.objects.values().filter(|old| !listed.contains_key(old.uid()));
                let changed = listed.values().filter(|new| state.objects.get(new.uid()) != Some(new));
                let missed: Vec<Event> = (gone.map(|old| (old, true)).chain(changed.map(|new| (new, false))))
                    .map(|(object, is_deleted)| Event { revision, object: object.clone(), is_deleted })
                    .collect();
                if !missed.is_empty() {
                    self.gaps.push(state.revision + 1..=revision);
                }
                self.events.extend(missed);
                (state.objects, state.lists) = (listed, state.lists + 1);
                revision
            }
            Step::Progress { revision } => revision,
        };
    }
}
