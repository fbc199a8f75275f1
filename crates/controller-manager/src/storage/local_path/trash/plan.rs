//! The next step of a trash entry.
//!
//! ```text
//! Moving ──▶ Kept ──▶ Restoring ──▶ the PersistentVolume is created, and the entry removed
//!   ▲         │          │
//!   └─────────┼──────────┘ the claim is gone; after a failure, back to Kept
//!             ▼
//!          deleted: the node erases the data, then the finalizer is removed
//! ```

use std::sync::Arc;
use std::time::Duration;

use api::metav1::ObjectMeta;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use client::events::reference;
use client::verbs::target;
use component_rules::volume_trash::{Entry, FEATURE, FINALIZER, NAMESPACE, Operation, State};
use jiff::Timestamp;
use reconcile::{Action, Plan, Precondition};
use serde_json::json;

use crate::objects::trimmed_pod::{Pod, TRASH_RESULT};
use crate::objects::{owners, pods};
use crate::storage::cleanup_pods::{PAUSE, require_unchanged};
use crate::storage::local_path::{cleanup, entry_deletion, helper_pod, provision};

/// How long after the expiry a restore that was asked for still takes precedence.
const RESTORE_GRACE: Duration = Duration::from_secs(600);

pub(super) struct Observed {
    pub(super) map: Arc<ConfigMap>,
    pub(super) entry: Entry,
    /// The PersistentVolume of the entry's name: the one to be deleted, or a later one.
    pub(super) volume: Option<Arc<PersistentVolume>>,
    /// The claim that is to get the data.
    pub(super) claim: Option<Arc<PersistentVolumeClaim>>,
    pub(super) node: Option<Arc<Node>>,
    /// The Pod called [`pod_name`].
    pub(super) pod: Option<Arc<Pod>>,
    pub(super) image: String,
}

/// The helper Pod of the entry's state. No other step, and no other entry, reuses the name.
pub(super) fn pod_name(map: &ConfigMap, entry: &Entry) -> String {
    let verb = match entry.state {
        State::Moving => "trash",
        State::Kept => "erase",
        State::Restoring => "restore",
    };
    format!("{verb}-{}-{}", owners::uid(map), entry.step)
}

/// `judged` is the time that counts for the expiry.
pub(super) fn plan(observed: &Observed, now: Timestamp, judged: Timestamp) -> Plan {
    let Observed { map, entry, .. } = observed;
    if let Some(volume) =
        observed.volume.as_deref().filter(|one| one.metadata.uid == entry.volume.metadata.uid)
    {
        if cleanup::is_due(volume) || volume.metadata.deletion_timestamp.is_some() {
            return Plan::default();
        }
        // The deletion was cancelled, and the directory has not been touched.
        return Plan::of([vec![require_unchanged(volume)], observed.remove()].concat());
    }
    let Some(node) = observed.node.as_deref().filter(|node| provision::declares(node, FEATURE)) else {
        return observed.without_kubelet(judged);
    };
    match entry.state {
        // A later PersistentVolume may be mounted already.
        State::Moving if observed.volume.is_some() && observed.pod.is_none() => {
            Plan::of(observed.enter(State::Restoring))
        }
        // On a full disk the directory stays in its place, from where it can be restored, and where it expires.
        State::Moving if observed.has_failed() && observed.claim.is_some() => {
            Plan::of(observed.enter(State::Restoring))
        }
        State::Moving if observed.has_failed() && entry.expires_at <= judged => observed.expire(judged),
        State::Moving => observed.run(Operation::Trash, now, || {
            let text = format!("Volume {} is in the trash until {:.0}", entry.name(), entry.expires_at);
            [observed.enter(State::Kept), vec![Action::normal(entry.claim(), "VolumeTrashed", text)]].concat()
        }),
        State::Kept if map.metadata.deletion_timestamp.is_some() => {
            observed.run(Operation::Erase, now, || {
                let text = format!("Erased volume {} from Node {}", entry.name(), entry.node);
                [observed.remove(), vec![Action::normal(reference(&**map), "TrashErased", text)]].concat()
            })
        }
        State::Kept if entry.is_erased(node) => {
            let text = format!("Node {} no longer has the data of volume {}", entry.node, entry.name());
            Plan::of(vec![entry_deletion::erase(map), Action::warning(entry.claim(), "TrashEvicted", text)])
        }
        State::Kept if observed.is_wanted(now, judged) => Plan::of(observed.enter(State::Restoring)),
        State::Kept => observed.expire(judged),
        State::Restoring => observed.run(Operation::Restore, now, || observed.hand_over()),
    }
}

impl Observed {
    /// A restore that keeps failing does not keep an expired entry for ever.
    fn is_wanted(&self, now: Timestamp, judged: Timestamp) -> bool {
        let overdue = Duration::try_from(now.duration_since(self.entry.expires_at)).unwrap_or_default();
        (self.claim.is_some() || self.volume.is_some())
            && (overdue < RESTORE_GRACE || judged < self.entry.expires_at)
    }

    /// Whether the helper Pod of an entry that nobody is erasing has failed.
    fn has_failed(&self) -> bool {
        self.map.metadata.deletion_timestamp.is_none()
            && self.pod.as_deref().is_some_and(|pod| pods::phase(pod) == "Failed")
    }

    fn expire(&self, now: Timestamp) -> Plan {
        let left = Duration::try_from(self.entry.expires_at.duration_since(now)).unwrap_or_default();
        if left.is_zero() {
            let text = format!("Volume {} has expired, and is being erased", self.entry.name());
            let event = Action::normal(reference(&*self.map), "TrashExpired", text);
            return Plan::of(vec![entry_deletion::erase(&self.map), event]);
        }
        let mut plan = Plan::default();
        plan.wake(left);
        plan
    }

    /// The Node is deleted, or its kubelet was downgraded. Either may come back.
    fn without_kubelet(&self, now: Timestamp) -> Plan {
        if self.map.metadata.deletion_timestamp.is_none() {
            return self.expire(now);
        }
        if self.node.is_some() {
            return Plan::default();
        }
        let (node, volume) = (&self.entry.node, self.entry.name());
        let absent =
            Action::Require(Precondition::Absent { target: target::<Node>("", node), uid: String::new() });
        let text = format!("Node {node} was deleted, so the data of volume {volume} may remain on its disk");
        let event = Action::warning(reference(&*self.map), "TrashNotErased", text);
        Plan::of([vec![absent], self.remove(), vec![event]].concat())
    }

    /// Has the node do something, and continues with `done` once it has.
    fn run(&self, operation: Operation, now: Timestamp, done: impl FnOnce() -> Vec<Action>) -> Plan {
        let Some(pod) = self.pod.as_deref() else {
            // A stale entry would repeat a step that is over.
            let mut actions = vec![require_unchanged(&*self.map)];
            if operation == Operation::Trash {
                let target = target::<PersistentVolume>("", self.entry.name());
                actions.push(Action::Require(Precondition::Absent { target, uid: String::new() }));
            }
            let name = pod_name(&self.map, &self.entry);
            let pod = helper_pod::for_trash(&self.map, &self.entry, operation, name, &self.image);
            actions.extend(pod.map(|pod| Action::create(&pod)));
            return Plan::of(actions);
        };
        match pods::phase(pod) {
            "Succeeded" => Plan::of(done()),
            "Failed" if !pods::is_being_deleted(pod) => match pods::rest(pod, PAUSE, now) {
                Some(left) => Plan { actions: Vec::new(), wake_after: Some(left) },
                None => Plan::of(self.retry(operation, pod)),
            },
            _ => Plan::default(),
        }
    }

    fn retry(&self, operation: Operation, pod: &Pod) -> Vec<Action> {
        let (volume, name) = (self.entry.name(), pods::name(pod));
        let text =
            format!("pod {NAMESPACE}/{name} failed on volume {volume}; see the kubelet's Events on its Node");
        if operation != Operation::Restore {
            return vec![
                Action::warning(reference(&*self.map), "VolumeFailedDelete", text),
                Action::delete(pod),
            ];
        }
        let about = self.claim.as_deref().map_or_else(|| reference(&*self.map), reference);
        // Its disk may be mounted again before the entry expires.
        [self.enter(State::Kept), vec![Action::warning(about, "VolumeRestoreFailed", text)]].concat()
    }

    /// The directory is back in its place.
    fn hand_over(&self) -> Vec<Action> {
        if self.volume.is_some() {
            return self.remove();
        }
        let Some(claim) = self.claim.as_deref() else { return self.enter(State::Moving) };
        let former = &self.entry.volume;
        let mut volume = PersistentVolume {
            metadata: ObjectMeta {
                name: former.metadata.name.clone(),
                labels: former.metadata.labels.clone(),
                annotations: former.metadata.annotations.clone(),
                ..ObjectMeta::default()
            },
            spec: former.spec.clone(),
            status: None,
        };
        volume.spec.get_or_insert_default().claim_ref = Some(reference(claim));
        vec![require_unchanged(&*self.map), Action::create(&volume)]
    }

    fn enter(&self, state: State) -> Vec<Action> {
        let mut next = self.entry.clone();
        (next.state, next.step) = (state, next.step.saturating_add(1));
        let result = self.pod.as_ref().and_then(|pod| pod.metadata.annotations.as_ref()?.get(TRASH_RESULT));
        next.bytes = result.and_then(|bytes| bytes.parse().ok()).or(next.bytes);
        let patch = Action::patch_unchanged(&*self.map, json!({"data": next.to_config_map().data}));
        [patch].into_iter().chain(self.pod.as_deref().map(Action::delete)).collect()
    }

    /// Removes the entry without touching the node. The garbage collector deletes its Pod.
    fn remove(&self) -> Vec<Action> {
        let others: Vec<&String> =
            self.map.metadata.finalizers.iter().flatten().filter(|name| *name != FINALIZER).collect();
        let release = Action::patch_unchanged(&*self.map, json!({"metadata": {"finalizers": others}}));
        let delete = self.map.metadata.deletion_timestamp.is_none().then(|| Action::delete(&*self.map));
        [release].into_iter().chain(delete).collect()
    }
}
