//! What a deployment needs: its replica sets created, scaled, cleaned up, its
//! status told. The steps are upstream's `syncDeployment`.

use std::cmp::Reverse;
use std::sync::Arc;

use api::LabelSelector;
use api::types::apps::v1::{Deployment, ReplicaSet};
use client::events::reference;
use reconcile::{Action, ActionGraph, Step, SyncContext};
use serde_json::json;

use super::Observed;
use super::draft::{Draft, age_order, replicas};
use super::revisions::{self, REVISION};
use super::rollback;
use super::scale::{Limits, Part, is_rolling, split};
use super::status::{self, Conditions, Sets};
use crate::objects::owners;

/// The selector; one that cannot be read selects nothing.
pub(super) fn selector(deployment: &Deployment) -> LabelSelector {
    let selector = deployment.spec.as_ref().map(|spec| &spec.selector);
    LabelSelector::from_api(selector).unwrap_or_else(|_| LabelSelector::nothing())
}

struct Rollout<'a> {
    deployment: &'a Deployment,
    limits: Limits,
    new: Option<Draft>,
    old: Vec<Draft>,
    conditions: Conditions,
    collisions: Option<i32>,
    actions: Vec<Action>,
    /// Deletes of old revisions, on which nothing depends.
    history: Vec<Action>,
    /// Whether it goes on: the deadline is for that, not for pauses and changes of size.
    proceeds: bool,
}

pub(super) fn plan(observed: &Observed, sync_context: &SyncContext) -> ActionGraph {
    let deployment = &*observed.deployment;
    let mut graph = ActionGraph::default();
    let selector = selector(deployment);
    if selector.is_everything() {
        let text = "This deployment is selecting all pods. A non-empty selector is required.";
        graph.push(Action::warning(reference(deployment), "SelectingAll", text));
        let mut told = deployment.status.clone().unwrap_or_default();
        told.observed_generation = deployment.metadata.generation;
        graph.extend(crate::objects::status::write(deployment, deployment.status.as_ref(), &told));
        return graph;
    }
    let claimed = owners::claim(deployment, &selector, &observed.replica_sets);
    if !claimed.actions.is_empty() {
        // Scaling needs the resourceVersion after the adoption, which requeues the Deployment.
        graph.push(owners::claim_step(claimed.actions));
        return graph;
    }
    let mut rollout = Rollout::new(deployment, &claimed.objects, sync_context);
    let paused = deployment.spec.as_ref().and_then(|spec| spec.paused).unwrap_or_default();
    if deployment.metadata.deletion_timestamp.is_none() {
        if status::deadline(deployment).is_some() {
            rollout.conditions.note_pause(paused);
        }
        if let Some(revision) = rollback::wanted(deployment).filter(|_| !paused) {
            if !rollout.create_new(observed) {
                let sets: Vec<&Arc<ReplicaSet>> = rollout.all().map(|draft| &draft.set).collect();
                let actions = rollback::actions(deployment, revision, &sets);
                rollout.actions.extend(actions);
            }
        } else if paused || rollout.was_scaled() {
            rollout.number_new();
            rollout.scale_all();
            if paused && rollback::wanted(deployment).is_none() {
                rollout.clean_up();
            }
        } else {
            rollout.proceeds = true;
            if is_rolling(deployment) {
                rollout.roll(observed);
            } else {
                rollout.recreate(observed);
            }
        }
    }
    rollout.finish(sync_context)
}

impl<'a> Rollout<'a> {
    fn new(deployment: &'a Deployment, sets: &[Arc<ReplicaSet>], sync_context: &SyncContext) -> Self {
        let mut sets: Vec<&Arc<ReplicaSet>> = sets.iter().collect();
        sets.sort_by_key(|set| age_order(set));
        // Should several carry the template, the oldest is the one.
        let new =
            sets.iter().position(|set| revisions::carries(set, deployment)).map(|index| sets.remove(index));
        Self {
            deployment,
            limits: Limits::of(deployment),
            new: new.map(Draft::of),
            old: sets.into_iter().map(Draft::of).collect(),
            conditions: Conditions::of(deployment, sync_context.now),
            collisions: deployment.status.as_ref().and_then(|status| status.collision_count),
            actions: Vec::new(),
            history: Vec::new(),
            proceeds: false,
        }
    }

    fn all(&self) -> impl Iterator<Item = &Draft> {
        self.new.iter().chain(&self.old)
    }

    fn total(&self) -> i32 {
        self.all().map(|draft| draft.replicas).fold(0, i32::saturating_add)
    }

    fn was_scaled(&self) -> bool {
        let active = self.all().filter(|draft| draft.replicas > 0);
        let mut sizes = active.filter_map(|draft| revisions::number(&draft.set.metadata, revisions::DESIRED));
        sizes.any(|size| size != i64::from(self.limits.replicas))
    }

    fn revision(&self) -> i64 {
        revisions::newest(self.old.iter().map(|draft| &draft.set)).saturating_add(1)
    }

    /// Gives the new replica set its revision and the deployment's annotations.
    fn number_new(&mut self) {
        let revision = self.revision();
        let Some(new) = &mut self.new else { return };
        let missing = revisions::missing_annotations(self.deployment, &new.set.metadata, revision);
        let carried = missing.get(REVISION).cloned();
        let carried = carried
            .or_else(|| new.set.metadata.annotations.as_ref().and_then(|all| all.get(REVISION)).cloned());
        new.annotations.extend(missing);
        let name = owners::name(&*new.set).to_owned();
        if let Some(revision) = carried {
            self.number_deployment(&revision);
        }
        if status::deadline(self.deployment).is_some() && !self.conditions.speaks_of_progress() {
            self.conditions.progressing(
                "True",
                "FoundNewReplicaSet",
                format!("Found new replica set {name:?}"),
            );
        }
    }

    fn number_deployment(&mut self, revision: &str) {
        let annotations = self.deployment.metadata.annotations.as_ref();
        if annotations.and_then(|all| all.get(REVISION)).is_none_or(|now| now != revision) {
            let patch = json!({"metadata": {"annotations": {REVISION: revision}}});
            // Through the main resource, a changed annotation would raise the generation.
            self.actions.push(Action::patch_status(self.deployment, patch));
        }
    }

    /// Creates the new replica set if it is not there; whether it was not.
    fn create_new(&mut self, observed: &Observed) -> bool {
        if self.new.is_some() {
            self.number_new();
            return false;
        }
        let progresses = status::deadline(self.deployment).is_some();
        if let Some(namesake) = observed.namesake.as_deref() {
            // Ours may have reached the cache between its two reads.
            let is_ours = owners::is_controlled_by(namesake, self.deployment)
                && selector(self.deployment).matches(&namesake.metadata.labels)
                && revisions::carries(namesake, self.deployment);
            if !is_ours {
                // Another template, or another owner, has the name: a new hash gives another.
                self.collisions = Some(self.collisions.unwrap_or_default().saturating_add(1));
            }
            return true;
        }
        let replicas = self.size_of_new(0);
        let revision = self.revision();
        let set = revisions::new_set(self.deployment, revision, replicas);
        let name = owners::name(&set).to_owned();
        self.actions.push(Action::create(&set));
        if replicas > 0 {
            self.actions.push(self.scaling_event(&name, 0, replicas));
        }
        self.number_deployment(&revision.to_string());
        if progresses {
            let text = format!("Created new replica set {name:?}");
            self.conditions.progressing("True", "NewReplicaSetCreated", text);
        }
        true
    }

    fn size_of_new(&self, now: i32) -> i32 {
        if !is_rolling(self.deployment) {
            return self.limits.replicas;
        }
        // Only `spec.replicas` counts: an old Pod that cannot be deleted must not hold back new ones.
        let room = self.limits.most() - self.total();
        if room <= 0 { now } else { now + room.min(self.limits.replicas - now) }
    }

    fn scaling_event(&self, name: &str, from: i32, to: i32) -> Action {
        let direction = if to > from { "up" } else { "down" };
        let text = format!("Scaled {direction} replica set {name} from {from} to {to}");
        Action::normal(reference(self.deployment), "ScalingReplicaSet", text)
    }

    /// A step of a rolling update.
    fn roll(&mut self, observed: &Observed) {
        if !self.create_new(observed) && !self.scale_new() && !self.scale_down_old() {
            self.clean_up_if_complete();
        }
    }

    /// Scales the new replica set; whether it had another size.
    fn scale_new(&mut self) -> bool {
        let limits = self.limits;
        let Some(now) = self.new.as_ref().map(|new| new.replicas) else { return false };
        let size = if now > limits.replicas { limits.replicas } else { self.size_of_new(now) };
        if let Some(new) = &mut self.new {
            new.scale(size, limits);
        }
        size != now
    }

    /// Scales old replica sets down as far as availability allows: first pods
    /// that serve nobody, then the oldest replica sets.
    fn scale_down_old(&mut self) -> bool {
        let limits = self.limits;
        if self.old.iter().all(|old| old.replicas == 0) {
            return false;
        }
        // A status of an earlier generation may count Pods that have been deleted since.
        if self.all().any(|draft| draft.available() > 0 && !draft.is_observed()) {
            return false;
        }
        let new_unavailable = self.new.as_ref().map_or(0, |new| new.replicas - new.available());
        let most = (self.total() - limits.fewest()).saturating_sub(new_unavailable);
        if most <= 0 {
            return false;
        }
        let mut cleaned = 0;
        for old in &mut self.old {
            let idle = (old.replicas - old.available()).min(most - cleaned);
            if old.replicas > 0 && idle > 0 {
                old.scale(old.replicas - idle, limits);
                cleaned += idle;
            }
        }
        let available: i32 = self.all().map(Draft::available).fold(0, i32::saturating_add);
        let mut left = available - limits.fewest();
        for old in &mut self.old {
            let fewer = old.replicas.min(left);
            if fewer > 0 {
                old.scale(old.replicas - fewer, limits);
                left -= fewer;
            }
        }
        self.old.iter().any(Draft::is_scaled)
    }

    /// A step of a recreation: all old pods end before the first new one starts.
    fn recreate(&mut self, observed: &Observed) {
        let limits = self.limits;
        self.number_new();
        for old in self.old.iter_mut().filter(|old| old.replicas > 0) {
            old.scale(0, limits);
        }
        let is_busy = |old: &Draft| {
            old.has_pods()
                || !old.is_observed()
                || observed.busy.iter().any(|uid| uid == owners::uid(&*old.set))
        };
        if self.old.iter().any(|old| old.is_scaled() || is_busy(old)) {
            return;
        }
        if !self.create_new(observed) && !self.scale_new() {
            self.clean_up_if_complete();
        }
    }

    /// Follows a change of the deployment's size outside of a rollout's steps.
    fn scale_all(&mut self) {
        let limits = self.limits;
        let active = self.all().filter(|draft| draft.replicas > 0).count();
        if active <= 1 {
            let old = self.old.iter_mut();
            let one = match active {
                1 => old.chain(&mut self.new).find(|draft| draft.replicas > 0),
                _ => match &mut self.new {
                    Some(new) => Some(new),
                    None => old.max_by_key(|draft| age_order(&draft.set)),
                },
            };
            if let Some(one) = one {
                one.scale(limits.replicas, limits);
            }
            return;
        }
        if self.new.as_ref().is_some_and(|new| new.is_saturated(limits)) {
            for old in self.old.iter_mut().filter(|old| old.replicas > 0) {
                old.scale(0, limits);
            }
        } else if is_rolling(self.deployment) {
            self.scale_in_proportion();
        }
    }

    fn scale_in_proportion(&mut self) {
        let limits = self.limits;
        let grows = limits.most() > self.total() && limits.replicas > 0;
        let before = self.deployment.status.as_ref().and_then(|status| status.replicas).unwrap_or_default();
        let mut active: Vec<&mut Draft> =
            self.old.iter_mut().chain(&mut self.new).filter(|draft| draft.replicas > 0).collect();
        active.sort_by_key(|draft| age_order(&draft.set));
        if grows {
            active.reverse();
        }
        active.sort_by_key(|draft| Reverse(draft.replicas));
        let part = |draft: &&mut Draft| {
            let remembered = revisions::number(&draft.set.metadata, revisions::MOST).filter(|most| *most > 0);
            let most_before = remembered.and_then(|most| i32::try_from(most).ok()).unwrap_or(before);
            Part { replicas: draft.replicas, most_before }
        };
        let parts: Vec<Part> = active.iter().map(part).collect();
        for (draft, size) in active.into_iter().zip(split(&parts, limits)) {
            draft.scale(size, limits);
        }
    }

    fn clean_up_if_complete(&mut self) {
        let mut ignored = self.conditions.clone();
        let counted = status::counted(self.deployment, &self.sets(), &mut ignored, self.collisions);
        if status::is_complete(self.deployment, &counted) {
            self.clean_up();
        }
    }

    /// Deletes the oldest revisions beyond the history's limit.
    fn clean_up(&mut self) {
        let limit = self.deployment.spec.as_ref().and_then(|spec| spec.revision_history_limit).unwrap_or(10);
        let Ok(limit) = usize::try_from(limit) else { return };
        if limit >= i32::MAX as usize {
            return;
        }
        let mut alive: Vec<&Draft> =
            self.old.iter().filter(|old| old.set.metadata.deletion_timestamp.is_none()).collect();
        let surplus = alive.len().saturating_sub(limit);
        alive.sort_by_key(|old| (revisions::number(&old.set.metadata, REVISION), age_order(&old.set)));
        let idle = |old: &&&Draft| !old.has_pods() && replicas(&old.set) == 0 && old.is_observed();
        let doomed: Vec<Action> =
            alive.iter().take(surplus).filter(idle).map(|old| Action::delete(&*old.set)).collect();
        self.history = doomed;
    }

    fn sets(&self) -> Sets<'_> {
        Sets {
            new: self.new.as_ref().map(|new| &*new.set),
            all: self.all().map(|draft| &*draft.set).collect(),
        }
    }

    /// The patches of the ReplicaSets, each followed by its event.
    fn patches(&self) -> Vec<Action> {
        let mut writes = Vec::new();
        let min_ready = self.deployment.spec.as_ref().and_then(|spec| spec.min_ready_seconds);
        for draft in self.all() {
            let is_new = self.new.as_ref().is_some_and(|new| Arc::ptr_eq(&new.set, &draft.set));
            let mut patch = json!({});
            if !draft.annotations.is_empty() {
                patch["metadata"] = json!({"annotations": draft.annotations});
            }
            if draft.is_scaled() {
                patch["spec"]["replicas"] = draft.replicas.into();
            }
            let their_min_ready = draft.set.spec.as_ref().and_then(|spec| spec.min_ready_seconds);
            if is_new && their_min_ready.unwrap_or_default() != min_ready.unwrap_or_default() {
                patch["spec"]["minReadySeconds"] = min_ready.unwrap_or_default().into();
            }
            if patch != json!({}) {
                writes.push(Action::patch_unchanged(&*draft.set, patch));
            }
            if draft.is_scaled() {
                writes.push(self.scaling_event(
                    owners::name(&*draft.set),
                    replicas(&draft.set),
                    draft.replicas,
                ));
            }
        }
        writes
    }

    fn finish(self, sync_context: &SyncContext) -> ActionGraph {
        let mut graph = ActionGraph::default();
        let deployment = self.deployment;
        let creates = self.actions.iter().any(|action| matches!(action, Action::Create { .. }));
        let patches = self.patches();
        let has_writes = !patches.is_empty() || !self.actions.is_empty();
        if let Some(failure) = sync_context.failure.as_ref().filter(|_| has_writes) {
            // The status below waits for writes that may be rejected again.
            graph.extend(self.report_failure(
                creates && failure.verb == "create",
                &failure.message,
                sync_context,
            ));
        }
        let mut conditions = self.conditions.clone();
        let sets = self.sets();
        let mut told = status::counted(deployment, &sets, &mut conditions, self.collisions);
        if self.proceeds
            && let Some(after) = status::judge_progress(deployment, &sets, &told, &mut conditions)
        {
            graph.wake(after);
        }
        told.conditions = conditions.into();
        let update = crate::objects::status::write(deployment, deployment.status.as_ref(), &told);
        // `observedGeneration` promises clients that the ReplicaSets follow the spec.
        let writes = Step::sequence(patches.into_iter().chain(self.actions));
        graph.push(Step::sequence([writes, Step::independent(self.history.into_iter().chain(update))]));
        graph
    }

    /// The status after a rejected write. Only a ReplicaSet that could not be created is a condition.
    fn report_failure(&self, is_create: bool, message: &str, sync_context: &SyncContext) -> Vec<Action> {
        let deployment = self.deployment;
        let mut conditions = Conditions::of(deployment, sync_context.now);
        let mut event = None;
        if is_create {
            let name = revisions::new_name(deployment);
            let text = format!("Failed to create new replica set {name:?}: {message}");
            event = Some(Action::warning(reference(deployment), "ReplicaSetCreateError", text.clone()));
            if status::deadline(deployment).is_some() {
                conditions.progressing("False", "ReplicaSetCreateError", text);
            }
        }
        let mut told = status::counted(deployment, &self.sets(), &mut conditions, self.collisions);
        told.conditions = conditions.into();
        let update = crate::objects::status::write(deployment, deployment.status.as_ref(), &told);
        update.into_iter().chain(event).collect()
    }
}
