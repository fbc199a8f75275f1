//! The part of an undo around claims: reservations, the order of a swap, and the Pods that it concerns.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{Reason, Status};
use component_rules::undo_keys::RENEW_TOKENS;
use serde_json::Value;

use super::{CREATED, Executor, State};
use crate::cluster::{Cluster, UPDATE, core_target, find};
use crate::step::{Replacement, Reservation, Step};
use crate::stop::Stop;
use crate::{kinds, reservation, swap, volumes};

impl<C: Cluster> Executor<'_, C> {
    /// Reserves the claims before a Namespace or an owner is back, to which a controller reacts. If that fails, a
    /// swap tries again, and another step notices an empty claim in its place.
    pub(super) async fn reserve(&self) {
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
    pub(super) async fn release(&self) -> Vec<String> {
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
    pub(super) fn grace_period(&self) -> Duration {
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

    /// Returns once the live claim or volume is gone.
    pub(super) async fn clear_the_way(&mut self, index: usize) -> Result<(), Stop> {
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
            self.cluster
                .notify(&format!("Replacing {}; if this is interrupted, run the undo again", step.object));
            self.states[index].held = Some(kinds::volume_of(&live).to_owned());
        }
        self.check_peers(step)?;
        Err(Stop::Wait(swap::stop_pods(self.cluster, step, &live).await?))
    }

    /// Secrets are written once all their claims are held, and Pods are stopped after that.
    pub(super) fn check_peers(&self, step: &Step) -> Result<(), Stop> {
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
    pub(super) async fn refresh_pods(&mut self, index: usize, live: &Value) -> Result<(), Stop> {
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
    pub(super) async fn settle_volume(&self, step: &Step) -> Result<(), Status> {
        if step.awaits_data {
            volumes::release(self.cluster, kinds::volume_of(&step.former)).await
        } else if step.object.is_volume() && step.creates() {
            volumes::release(self.cluster, &step.object.name).await
        } else {
            Ok(())
        }
    }
}

fn is_reserved(step: &Step, namespace: &str) -> bool {
    step.reservation != Reservation::None && step.object.namespace == namespace
}
