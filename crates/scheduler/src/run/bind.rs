//! How a pod is bound: beside the next decisions, after it got its volumes and devices.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use api::ObjectKey;
use api::types::resource::v1::ResourceClaim;
use client::{Client, Recorder};
use jiff::Timestamp;
use serde_json::json;

use super::Loop;
use super::preparation::Preparation;
use crate::binding::devices::PodResourceClaims;
use crate::binding::devices::bind as giving;
use crate::binding::devices::bind::{Writes as Devices, Written};
use crate::binding::volumes::PodClaims;
use crate::binding::volumes::bind::Writes;
use crate::binding::writes;
use crate::cache::pod_info::PodInfo;
use crate::extender::{self, Extender};
use crate::framework::diagnosis::Diagnosis;
use crate::plugins::Giving;
use crate::queue::cluster_events::Event;
use crate::run::informers::{Bound, LoopEvent};

/// A pod on its way to a node.
pub(super) struct Binding {
    pod: Arc<PodInfo>,
    node: Arc<str>,
    volumes: Writes,
    /// How long volumes may take; `None`: the pod gets none.
    volume_patience: Option<Duration>,
    preparation: Arc<Preparation>,
    devices: Devices,
    giving: Option<Giving>,
    client: Client,
    recorder: Recorder,
    extenders: Vec<Arc<Extender>>,
    now: Timestamp,
}

impl Loop {
    /// Binds a pod.
    pub(super) fn bind(&mut self, pod: &Arc<PodInfo>, node: Arc<str>) {
        let binding = self.reserve(pod, node);
        self.start(binding);
    }

    /// Counts a pod on its node from now on, with its volumes and devices.
    pub(super) fn reserve(&mut self, pod: &Arc<PodInfo>, node: Arc<str>) -> Binding {
        let profile = &self.parts.profiles[self.profile_of(pod)];
        let (volume_patience, giving) = (profile.volume_patience, profile.devices);
        let volumes = volume_patience.map(|_| self.assume_volumes(pod, &node)).unwrap_or_default();
        let devices = giving.map(|giving| self.assume_devices(pod, &node, giving)).unwrap_or_default();
        let awaited = self.cluster.withdraw(&pod.uid);
        self.cluster.assume(pod, &node);
        if awaited.is_some_and(|awaited| awaited != *node) {
            self.gave_up_node(pod);
        }
        Binding {
            pod: Arc::clone(pod),
            node,
            volumes,
            volume_patience,
            preparation: Arc::default(),
            devices,
            giving,
            client: self.parts.client.clone(),
            recorder: self.recorder(pod).clone(),
            extenders: self.parts.extenders.clone(),
            now: self.parts.clock.now(),
        }
    }

    /// Takes back that a pod counts on a node. Returns the pod.
    pub(super) fn take_back(&mut self, binding: Binding) -> Arc<PodInfo> {
        let Binding { pod, volumes, devices, .. } = binding;
        volumes.forget(Arc::make_mut(&mut self.cluster.surroundings().volumes));
        if !devices.is_empty() {
            devices.settle(&Written::default(), self.devices());
        }
        self.cluster.forget(&pod.uid);
        pod
    }

    /// Starts to bind a pod that counts on its node.
    pub(super) fn start(&mut self, binding: Binding) {
        self.parts.verdicts.forget(&binding.pod.key);
        if !binding.volumes.is_empty() {
            self.preparing.insert(binding.pod.uid.clone(), Arc::clone(&binding.preparation));
        }
        let (attempts, clock) = (self.queue.attempts(&binding.pod.uid), Arc::clone(&self.parts.clock));
        let tell = self.tell.clone();
        self.spawn("bind", async move {
            let (written, outcome) = binding.carry_out().await;
            let Binding { pod, node, volumes, devices, .. } = binding;
            if let (Ok(()), Some(attempts)) = (&outcome, attempts) {
                crate::metrics::attempt_ended("scheduled", pod.scheduler(), attempts, clock.monotonic());
            }
            // Fails only when the loop has ended.
            let _ = tell.send(LoopEvent::Bound(Box::new(Bound {
                pod,
                node,
                volumes,
                devices: (devices, written),
                outcome,
            })));
        });
    }

    /// A binding has ended.
    pub(super) fn take_bound(&mut self, bound: Bound) {
        let Bound { pod, node, volumes, devices: (devices, written), outcome } = bound;
        self.preparing.remove(&pod.uid);
        if !devices.is_empty() {
            devices.settle(&written, self.devices());
        }
        match outcome {
            Ok(()) => {
                self.parts.metrics.attempt("scheduled", pod.scheduler());
                self.cluster.bound(&pod.uid, self.now());
                self.queue.remove(&pod.uid);
                writes::announce_bound(self.recorder(&pod), &pod, &node);
                // The caches will show what is known already.
                for claim in &written.claims {
                    self.happened(&Event::DeviceClaim { key: &ObjectKey::of(&**claim), frees: false });
                }
            }
            Err(error) => {
                tracing::warn!(kind = "Pod", uid = pod.uid, node = &*node, error, "binding failed");
                volumes.forget(Arc::make_mut(&mut self.cluster.surroundings().volumes));
                if let Some(pod) = self.cluster.forget(&pod.uid) {
                    self.happened(&Event::PodRemoved(&pod));
                }
                if !devices.is_empty() {
                    self.happened(&Event::Devices);
                }
                self.fail(&pod, &error);
            }
        }
    }

    /// Makes what was decided about the volumes of a pod count for the next decisions.
    fn assume_volumes(&mut self, pod: &PodInfo, node: &str) -> Writes {
        let snapshot = self.cluster.snapshot();
        let wishes = PodClaims::of(pod, &snapshot.volumes).ok().flatten();
        let plan = wishes.zip(snapshot.node(node)).and_then(|(wishes, node)| wishes.plan(node).ok());
        let Some(plan) = plan.filter(|plan| !plan.is_empty()) else { return Writes::default() };
        let writes = Writes::new(&plan, node);
        writes.assume(Arc::make_mut(&mut self.cluster.surroundings().volumes));
        writes
    }

    /// Makes what was decided about the devices of a pod count for the next decisions.
    fn assume_devices(&mut self, pod: &PodInfo, node: &str, giving: Giving) -> Devices {
        let snapshot = self.cluster.snapshot();
        let needs = PodResourceClaims::of(pod, &snapshot.devices, giving.steps).ok().flatten();
        let plan = needs.zip(snapshot.node(node)).and_then(|(needs, node)| needs.plan(node).ok());
        let Some(plan) = plan.filter(|plan| !plan.is_empty()) else { return Devices::default() };
        let writes = Devices::new(plan, pod);
        writes.assume(self.devices());
        writes
    }

    /// A claim that keeps a pod from nodes on which it could run gives its devices back,
    /// if nobody else uses them. Returns whether there was one.
    pub(super) fn release_devices(&mut self, pod: &PodInfo, diagnosis: &Diagnosis) {
        let Some(giving) = self.parts.profiles[self.profile_of(pod)].devices else { return };
        let snapshot = self.cluster.snapshot();
        let Ok(Some(needs)) = PodResourceClaims::of(pod, &snapshot.devices, giving.steps) else { return };
        let (claim, is_leftover) = match needs.leftover() {
            Some(claim) => (Arc::clone(claim), true),
            None => {
                let refused = diagnosis.refused_by_plugin(crate::binding::devices::PLUGIN);
                let nodes = refused.filter_map(|name| snapshot.node(name));
                let mut claims = nodes.flat_map(|node| needs.unusable_on(node));
                let Some(claim) = claims.find(|claim| giving::is_free_for(claim, &pod.uid)) else { return };
                (Arc::clone(claim), false)
            }
        };
        let client = self.parts.client.clone();
        self.spawn("release-devices", async move { release(&client, &claim, is_leftover).await });
    }
}

async fn release(client: &Client, claim: &ResourceClaim, is_leftover: bool) {
    let outcome = match is_leftover {
        true => giving::remove(client, claim).await,
        false => giving::release(client, claim).await.map(drop),
    };
    if let Err(error) = outcome {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        tracing::warn!(kind = "ResourceClaim", name, %error, "cannot deallocate the Pod's devices");
    }
}

impl Binding {
    /// Returns what was written about devices, and, in upstream's words, what went wrong.
    async fn carry_out(&self) -> (Written, Result<(), String>) {
        let before =
            |plugin: &str, error: anyhow::Error| format!("running PreBind plugin {plugin:?}: {error:#}");
        let Self { pod, node, client, .. } = self;
        if !self.volumes.is_empty() || !self.devices.is_empty() {
            // It may take long: others shall know where the pod is going.
            let status = json!({"nominatedNodeName": &**node});
            writes::patch_status(client, pod, json!({"metadata": {"uid": pod.uid}, "status": status})).await;
        }
        if let Some(patience) = self.volume_patience.filter(|_| !self.volumes.is_empty())
            && let Err(error) = self.prepare_volumes(patience).await
        {
            return (Written::default(), Err(before("VolumeBinding", error)));
        }
        let mut written = Written::default();
        if let Some(giving) = self.giving.filter(|_| !self.devices.is_empty()) {
            let (claims, outcome) = self
                .devices
                .carry_out((client, &self.recorder), (pod, node), (self.now, giving.patience))
                .await;
            written = claims;
            if let Err(error) = outcome {
                return (written, Err(before(crate::binding::devices::PLUGIN, error)));
            }
        }
        let bound = match extender::bind(&self.extenders, pod, node).await {
            Some(bound) => bound.map_err(|error| format!("{error:#}")),
            None => {
                let bound = writes::bind(client, pod, node).await;
                bound.map_err(|status| format!("running Bind plugin \"DefaultBinder\": {status}"))
            }
        };
        if bound.is_err() && !self.devices.is_empty() {
            self.devices.take_back(client, &mut written).await;
        }
        (written, bound)
    }

    /// Makes the volumes ready, unless somebody more important takes the place.
    async fn prepare_volumes(&self, patience: Duration) -> anyhow::Result<()> {
        let is_complete = tokio::select! {
            made = self.volumes.carry_out(&self.client, patience) => {
                made?;
                self.preparation.complete()
            }
            () = self.preparation.called_off() => false,
        };
        ensure!(is_complete, "binding volumes: context canceled");
        Ok(())
    }
}
