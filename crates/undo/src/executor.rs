//! Performs a plan, in passes: a step that has to wait, for a CRD or a webhook, does not hold up the others.

use std::collections::BTreeSet;
use std::time::Duration;

use api::json::Fields as _;
use api::{Reason, Status};
use change_history::reverted;
use component_rules::undo_keys::RENEW_TOKENS;
use component_rules::volume_trash::{self, Progress};
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{CREATE, Cluster, UPDATE, core_target, find};
use crate::planner::Plan;
use crate::report::{Outcome, Report, StepResult};
use crate::step::{Action, Replacement, Reservation, Step};
use crate::stop::Stop;
use crate::{dry_run, kinds, owners, ownership, readiness, reservation, swap, volumes};

const PASS_PAUSE: Duration = Duration::from_millis(100);
const MAX_PASS_PAUSE: Duration = Duration::from_secs(1);
const NOTICE_DELAY: Duration = Duration::from_secs(3);
/// CloudNativePG takes over its former claims only while they have no owner.
const ADOPTION_DELAY: Duration = Duration::from_secs(3);
const CREATED: &str = "it was created by someone else since the plan was made; run the undo again";
const CHANGED: &str = "the object has been modified since the plan was made; run the undo again";

#[derive(Default)]
struct State {
    /// The UID of the object, once it is written.
    uid: Option<String>,
    written: Option<Instant>,
    /// The deletion of the live object has begun. For a claim, this is the name of its volume.
    held: Option<String>,
    /// The Pods have been restarted, or told to renew their tokens.
    has_refreshed_pods: bool,
    /// Other objects can use it.
    is_ready: bool,
    /// How to undo a swap.
    way_back: String,
    waits_for: String,
    note: String,
    end: Option<(Outcome, Option<Status>)>,
}

struct Executor<'a, C> {
    cluster: &'a C,
    steps: &'a [Step],
    states: Vec<State>,
}

/// Performs exactly the plan's writes, and refuses objects that have changed since it was made. It gives up
/// on the remaining steps once none has advanced for `timeout`, and then waits likewise for the Pods.
pub async fn apply(cluster: &impl Cluster, plan: &Plan, timeout: Duration) -> Report {
    let mut executor =
        Executor { cluster, steps: &plan.steps, states: plan.steps.iter().map(State::new).collect() };
    executor.reserve().await;
    let (mut advanced, mut has_notified) = (Instant::now(), false);
    loop {
        if executor.pass().await {
            (advanced, has_notified) = (Instant::now(), false);
            continue;
        }
        let waiting = executor.states.iter().zip(&plan.steps).find(|(state, _)| state.end.is_none());
        let Some((state, step)) =
            waiting.filter(|_| advanced.elapsed() < timeout.saturating_add(executor.grace_period()))
        else {
            break;
        };
        if !has_notified && advanced.elapsed() > NOTICE_DELAY {
            cluster.notify(&format!("Waiting for {}: {}", step.object, state.waits_for));
            has_notified = true;
        }
        tokio::time::sleep((advanced.elapsed() / 4).clamp(PASS_PAUSE, MAX_PASS_PAUSE)).await;
    }
    let gaps = [plan.gaps.clone(), executor.release().await].concat();
    let mut results: Vec<StepResult> =
        executor.states.into_iter().zip(&plan.steps).map(|(state, step)| state.into_result(step)).collect();
    let is_back = |result: &StepResult| !matches!(result.outcome, Outcome::Incomplete | Outcome::Failed);
    // Pods are not expected to start without the rest.
    if results.iter().all(is_back) {
        let awaited = (0..results.len()).filter(|index| plan.steps[*index].awaited.is_some()).collect();
        for (index, why) in readiness::wait(cluster, &plan.steps, awaited, timeout).await {
            let result = &mut results[index];
            result.note = if result.note.is_empty() { why } else { format!("{why}; {}", result.note) };
            result.outcome = Outcome::Incomplete;
        }
    }
    Report { complete: gaps.is_empty() && results.iter().all(is_back), gaps, results }
}

impl State {
    fn new(step: &Step) -> Self {
        let outcome = match step.action {
            Action::Create | Action::Update => None,
            Action::Unchanged => Some(Outcome::Unchanged),
            Action::Skip => Some(Outcome::Skipped),
            Action::Lost => Some(Outcome::Failed),
        };
        let note = if step.writes() && !step.incomplete { String::new() } else { step.note.clone() };
        Self { note, end: outcome.map(|outcome| (outcome, step.refusal.clone())), ..Self::default() }
    }

    const fn progress(&self) -> [bool; 3] {
        [self.held.is_some(), self.uid.is_some(), self.is_ready]
    }

    fn failure(&self) -> Outcome {
        if self.uid.is_some() || self.held.is_some() { Outcome::Incomplete } else { Outcome::Failed }
    }

    fn into_result(self, step: &Step) -> StepResult {
        let timed_out = || format!("timed out: {}{}", self.waits_for, way_out(&self.waits_for));
        let notes = [if self.end.is_some() { self.note.clone() } else { timed_out() }, self.way_back.clone()];
        let note = notes.into_iter().filter(|note| !note.is_empty()).collect::<Vec<_>>().join("; ");
        let failure = self.failure();
        let (outcome, refusal) = self.end.unwrap_or((failure, None));
        StepResult { object: step.object.clone(), outcome, note, refusal }
    }
}

/// A webhook that was served by the deleted Pods refuses the objects that would bring it back.
fn way_out(error: &str) -> &'static str {
    if !error.contains("failed calling webhook") {
        return "";
    }
    "; if that webhook's own Pods are among the deleted objects, set its failurePolicy to Ignore, run the undo \
     again, and set it back"
}

impl<C: Cluster> Executor<'_, C> {
    /// Reserves the claims before a Namespace or an owner is back, to which a controller reacts. If that fails, a
    /// swap tries again, and another step notices an empty claim in its place.
    async fn reserve(&self) {
        for namespace in self.reserving() {
            let claims = || self.steps.iter().filter(|step| step.writes() && is_reserved(step, namespace));
            let add = |reserved: &mut reservation::Reserved| {
                for step in claims() {
                    reserved.entry(step.object.name.clone()).or_default();
                }
            };
            let _ = reservation::edit(self.cluster, namespace, false, add).await;
        }
    }

    /// Ends the reservations, but for those of a swap that is under way. Returns the failures.
    async fn release(&self) -> Vec<String> {
        let mut failures = Vec::new();
        let is_open = |(step, state): (&Step, &State)| step.writes() && state.uid.is_none();
        for namespace in self.reserving() {
            let all =
                || self.steps.iter().zip(&self.states).filter(|(step, _)| step.object.namespace == namespace);
            let lacks_pod = all().any(|(step, state)| step.object.is_core("Pod") && is_open((step, state)));
            let remove = |reserved: &mut reservation::Reserved| {
                for (step, state) in all().filter(|(step, _)| is_reserved(step, namespace)) {
                    let is_under_way = state.held.is_some() || step.reservation == Reservation::Inherited;
                    if !is_under_way || state.uid.is_some() && !lacks_pod {
                        reserved.remove(&step.object.name);
                    }
                }
            };
            match reservation::edit(self.cluster, namespace, false, remove).await {
                Err(status) if status.reason != Reason::Forbidden => {
                    failures
                        .push(format!("the claims of {namespace} are still reserved: {}", status.message));
                }
                _ => {}
            }
        }
        failures
    }

    fn reserving(&self) -> BTreeSet<&str> {
        let steps = self.steps.iter().filter(|step| step.reservation != Reservation::None);
        steps.map(|step| step.object.namespace.as_str()).collect()
    }

    /// The time that the Pods of a held claim may take to stop.
    fn grace_period(&self) -> Duration {
        let held = self
            .steps
            .iter()
            .zip(&self.states)
            .filter(|(_, state)| state.held.is_some() && state.uid.is_none());
        let periods = held
            .flat_map(|(step, _)| &step.pods)
            .map(|pod| pod["spec"]["terminationGracePeriodSeconds"].as_u64());
        Duration::from_secs(periods.max().flatten().unwrap_or_default())
    }

    /// Tries each open step once, and returns whether one advanced.
    async fn pass(&mut self) -> bool {
        let mut has_advanced = false;
        for index in 0..self.steps.len() {
            if self.states[index].end.is_some() {
                continue;
            }
            let before = self.states[index].progress();
            let result = self.advance(index).await;
            let state = &mut self.states[index];
            match result {
                Ok(outcome) => state.end = Some((outcome, None)),
                Err(Stop::Wait(why)) => state.waits_for = why,
                Err(Stop::Fail(why)) => (state.note, state.end) = (why, Some((state.failure(), None))),
                Err(Stop::Refused(status)) => {
                    state.note.clone_from(&status.message);
                    state.end = Some((state.failure(), Some(status)));
                }
            }
            has_advanced |= state.end.is_some() || before != state.progress();
        }
        has_advanced
    }

    async fn advance(&mut self, index: usize) -> Result<Outcome, Stop> {
        let steps = self.steps;
        let step = &steps[index];
        if self.states[index].uid.is_none() {
            self.check_needs(step)?;
            if step.replaces() {
                self.clear_the_way(index).await?;
            }
            self.check_peers(step)?;
            let written = if step.creates() { self.create(index).await? } else { self.update(step).await? };
            let state = &mut self.states[index];
            (state.uid, state.written) = (Some(kinds::uid(&written).to_owned()), Some(Instant::now()));
        }
        let live = find(self.cluster, &step.target).await?;
        let live = live.filter(|live| {
            self.states[index].uid.as_deref() == Some(kinds::uid(live)) && !kinds::is_terminating(live)
        });
        let live =
            live.ok_or_else(|| Stop::Fail("it was deleted again at once; see kubectl history".to_owned()))?;
        if step.object.is_crd() && !kinds::has_condition(&live, "Established") {
            return Err(Stop::Wait("it is not established yet".to_owned()));
        }
        // A claim names its volume, so its Pods wait for the data by themselves.
        self.states[index].is_ready = true;
        match step.awaits_data.then(|| volume_trash::progress(&live)) {
            Some(Progress::Waiting) => {
                return Err(Stop::Wait("it is not bound to its former volume yet".to_owned()));
            }
            Some(Progress::Failed(why)) => {
                return Err(Stop::Fail(format!("its data was not restored: {why}")));
            }
            Some(Progress::Restored) | None => {}
        }
        self.refresh_pods(index, &live).await?;
        self.finish(index, live).await?;
        self.settle_volume(step).await?;
        Ok(if step.incomplete { Outcome::Incomplete } else { Outcome::Restored })
    }

    /// Returns once the live claim or volume is gone.
    async fn clear_the_way(&mut self, index: usize) -> Result<(), Stop> {
        let step = &self.steps[index];
        let planned = step.live.as_ref().map(kinds::uid);
        let found = find(self.cluster, &step.target).await?;
        let is_foreign = |live: &Value| {
            Some(kinds::uid(live)) != planned && kinds::volume_of(live) != kinds::volume_of(&step.former)
        };
        if found.as_ref().is_some_and(is_foreign) {
            return Err(Stop::Fail(CREATED.to_owned()));
        }
        let Some(live) = found.filter(|live| Some(kinds::uid(live)) == planned) else {
            let volume = self.states[index].held.get_or_insert_default().clone();
            if step.replacement == Some(Replacement::Swap) && !volume.is_empty() {
                self.states[index].way_back = swap::way_back(self.cluster, step, &volume).await;
            }
            return Ok(());
        };
        if self.states[index].held.is_none() {
            swap::hold(self.cluster, step, &live).await?;
            self.states[index].held = Some(kinds::volume_of(&live).to_owned());
        }
        self.check_peers(step)?;
        Err(Stop::Wait(swap::stop_pods(self.cluster, step, &live).await?))
    }

    /// Secrets are written once all their claims are held, and Pods are stopped after that.
    fn check_peers(&self, step: &Step) -> Result<(), Stop> {
        for (peer, state) in step.peers.iter().map(|peer| (&self.steps[*peer], &self.states[*peer])) {
            let is_done =
                if peer.replaces() { state.held.is_some() } else { state.uid.is_some() || !step.replaces() };
            let why = || format!("it returns only together with {}", peer.object);
            match &state.end {
                _ if is_done || !peer.writes() => {}
                None => return Err(Stop::Wait(why())),
                Some(_) => return Err(Stop::Fail(why())),
            }
        }
        Ok(())
    }

    /// Restarts the Pods that have a Secret's newer values, or has the tokens of a ServiceAccount's Pods renewed.
    async fn refresh_pods(&mut self, index: usize, live: &Value) -> Result<(), Stop> {
        let step = &self.steps[index];
        for pod in step.pods.iter().filter(|_| !step.replaces() && !self.states[index].has_refreshed_pods) {
            let target = core_target("pods", &step.object.namespace, kinds::name(pod));
            if step.object.is_core("Secret") {
                swap::delete_pod(self.cluster, pod, false).await?;
            } else if let Some(mut pod) = find(self.cluster, &target).await? {
                pod["metadata"]["annotations"][RENEW_TOKENS] = kinds::uid(live).into();
                self.cluster.write(&target, &pod, UPDATE).await?;
            }
        }
        self.states[index].has_refreshed_pods = true;
        Ok(())
    }

    /// Gives a volume its reclaim policy back.
    async fn settle_volume(&self, step: &Step) -> Result<(), Status> {
        if step.awaits_data {
            volumes::release(self.cluster, kinds::volume_of(&step.former)).await
        } else if step.object.is_volume() && step.creates() {
            volumes::release(self.cluster, &step.object.name).await
        } else {
            Ok(())
        }
    }

    fn check_needs(&self, step: &Step) -> Result<(), Stop> {
        for (need, state) in step.needs.iter().map(|need| (&self.steps[*need], &self.states[*need])) {
            let why = || format!("it needs {}", need.object);
            match &state.end {
                _ if state.is_ready => {}
                None => return Err(Stop::Wait(why())),
                Some((Outcome::Failed | Outcome::Incomplete, _))
                    if dry_run::is_indispensable(need) || state.held.is_some() || step.is_stopped =>
                {
                    return Err(Stop::Fail(why()));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    async fn create(&mut self, index: usize) -> Result<Value, Stop> {
        let steps = self.steps;
        let step = &steps[index];
        let mut object = ownership::adopted(&step.desired, &self.references(step).await?)
            .unwrap_or_else(|| step.desired.clone());
        let mut notes = Vec::new();
        let status =
            match dry_run::write_with_free_addresses(self.cluster, step, &mut object, CREATE, &mut notes)
                .await
            {
                Ok(created) if notes.is_empty() => return Ok(created),
                Ok(created) => {
                    self.states[index].note = notes.join("; ");
                    return Ok(created);
                }
                Err(status) => status,
            };
        if step.replaces() && swap::is_over_quota(&status) {
            return Err(Stop::Wait(status.message));
        }
        // A Service that exists holds its own cluster IP, so it is refused as invalid.
        let may_exist = matches!(status.reason, Reason::AlreadyExists | Reason::Invalid);
        if may_exist && let Some(live) = find(self.cluster, &step.target).await? {
            return self.take_over(step, live).await;
        }
        Err(status.into())
    }

    /// Handles an object that was created after the plan was made.
    async fn take_over(&self, step: &Step, live: Value) -> Result<Value, Stop> {
        if kinds::is_terminating(&live) {
            return Err(Stop::Wait(crate::step::still_terminating(&live)));
        }
        let desired = kinds::restored(&step.object, &live, &step.former);
        let has_other_volume =
            step.awaits_data && live["spec"]["volumeName"] != step.desired["spec"]["volumeName"];
        // Controllers create these as soon as the Namespace, the owner or the cause is back.
        let is_expected = step.object.is_core("ServiceAccount") && step.object.name == "default"
            || step.object.is_core("Node")
            || step.cause.is_some()
            || step
                .needs
                .iter()
                .map(|need| &self.steps[*need])
                .any(|need| need.creates() && need.object.has_contents())
            || step.owners.iter().any(|owner| owner.step.is_some());
        // The answer to an earlier attempt may have been lost.
        let is_same =
            ownership::is_written_by(&live, self.cluster.field_manager()) || !kinds::differ(&live, &desired);
        if has_other_volume || !(is_same || is_expected) {
            return Err(Stop::Fail(CREATED.to_owned()));
        }
        if is_same {
            return Ok(live);
        }
        Ok(self.cluster.write(&step.target, &desired, UPDATE).await?)
    }

    async fn update(&self, step: &Step) -> Result<Value, Stop> {
        let conflict = || {
            let Step { target, .. } = step;
            Stop::Refused(Status::conflict(&target.group, &target.resource, &target.name, CHANGED))
        };
        let planned_on = step.live.as_ref().unwrap_or(&Value::Null);
        let live = find(self.cluster, &step.target).await?;
        let live = live.filter(|live| kinds::uid(live) == kinds::uid(planned_on)).ok_or_else(conflict)?;
        let desired = reverted(&live, &step.desired, planned_on);
        if !kinds::differ(&live, &desired) {
            return Ok(live);
        }
        // The consequences of a volume's reclaim policy depend on its claim.
        let has_lost_claim = step.object.is_volume()
            && !volumes::is_retained(&desired)
            && volumes::is_retained(&live)
            && step.removes.is_empty()
            && desired["spec"]["claimRef"].has("uid")
            && !volumes::has_claim(self.cluster, &desired).await?;
        if has_lost_claim || kinds::differ(planned_on, &live) {
            return Err(conflict());
        }
        Ok(self.cluster.write(&step.target, &desired, UPDATE).await?)
    }

    /// Sets the owners, and then the field managers, whose absence tells a later plan that this is done.
    async fn finish(&mut self, index: usize, mut live: Value) -> Result<(), Stop> {
        let steps = self.steps;
        let step = &steps[index];
        let missing = step
            .owners
            .iter()
            .filter_map(|owner| owner.step)
            .filter(|owner| self.states[*owner].uid.is_none());
        let missing: Vec<usize> = missing.collect();
        if let Some(owner) = missing.iter().find(|owner| self.states[**owner].end.is_none()) {
            return Err(Stop::Wait(format!("its owner {} is not restored yet", steps[*owner].object)));
        }
        let operators =
            step.owners.iter().filter(|owner| step.object.is_claim() && kinds::is_custom(&owner.object));
        let mut written = operators.filter_map(|owner| self.states[owner.step?].written);
        if kinds::controller(&live).is_none() && written.any(|time| time.elapsed() < ADOPTION_DELAY) {
            return Err(Stop::Wait("its operator may still adopt it".to_owned()));
        }
        if let Some(adopted) = ownership::adopted(&live, &self.references(step).await?) {
            live = self.cluster.write(&step.target, &adopted, UPDATE).await?;
        }
        if let Some(owner) = missing.first() {
            return Err(Stop::Fail(format!("its owner {} is not restored", steps[*owner].object)));
        }
        let Some(object) = ownership::handed_back(&live, &step.former, self.cluster.field_manager()) else {
            return Ok(());
        };
        match self.cluster.write(&step.target, &object, UPDATE).await.map_err(Stop::from) {
            Err(Stop::Refused(status)) if !step.incomplete => {
                self.states[index].note = format!("its field managers are not restored: {}", status.message);
                Ok(())
            }
            Err(Stop::Refused(_)) | Ok(_) => Ok(()),
            Err(stop) => Err(stop),
        }
    }

    /// The references to the owners that exist by now. Those of data are read again, for an owner may have gone.
    async fn references(&self, step: &Step) -> Result<Vec<Value>, Status> {
        let mut references = Vec::new();
        for owner in &step.owners {
            let mut reference = owner.reference.clone();
            if let Some(uid) = owner.step.and_then(|owner| self.states[owner].uid.as_deref()) {
                reference["uid"] = uid.into();
            }
            let target = owner.step.map_or(&owner.target, |owner| &self.steps[owner].target);
            let Some(uid) = reference["uid"].as_str() else { continue };
            if !step.object.holds_data()
                || owners::live_uid(self.cluster, target).await?.as_deref() == Some(uid)
            {
                references.push(reference);
            }
        }
        Ok(references)
    }
}

fn is_reserved(step: &Step, namespace: &str) -> bool {
    step.reservation != Reservation::None && step.object.namespace == namespace
}
