//! How the pods of a gang are decided together: all that fit are counted on their nodes,
//! and either they are enough and bound, or everything is taken back.

use std::sync::Arc;

use api::types::scheduling::v1alpha2::PodGroup;
use api::{ObjectKey, Reason};
use client::Patch;
use serde_json::json;

use super::Loop;
use super::bind::Binding;
use crate::cache::pod_info::PodInfo;
use crate::framework::diagnosis::{Diagnosis, General};
use crate::framework::gangs::{NAME, Turn, group_of};
use crate::framework::profile::PluginSet;
use crate::framework::rejection::{Reason as Because, Rejection};
use crate::framework::schedule::Decision;
use crate::preemption::Attempt;
use crate::queue::cluster_events::Event;

impl Loop {
    /// Tries a pod of a group, with those that belong to it. Returns whether that was all
    /// there is to do for it now.
    pub(super) async fn try_gang(&mut self, pod: &Arc<PodInfo>, profile: usize) -> bool {
        let gathers = self.parts.profiles[profile].gathers_gangs;
        let Some(group) = group_of(pod).filter(|_| gathers) else { return false };
        let (pods, least) = match self.gangs.turn(&group) {
            Turn::Single => return false,
            Turn::Early(why) => {
                // It is not said on the pod: others of its group are still being made.
                tracing::debug!(kind = "Pod", uid = pod.uid, why, "kept back");
                let diagnosis = self.against_all(NAME, why);
                self.parts.verdicts.keep(pod, diagnosis, None, self.parts.clock.now());
                let mut refusing = PluginSet::default();
                refusing.extend(self.parts.profiles[profile].place_of(NAME));
                self.queue.refused(&pod.uid, refusing, &self.parts.profiles, self.now());
                return true;
            }
            Turn::Together { pods, least } => (pods, least),
        };
        let mut members = vec![Arc::clone(pod)];
        let others = pods.iter().filter(|uid| **uid != pod.uid);
        members.extend(others.filter_map(|uid| self.queue.take(uid, profile)));
        self.decide_gang(&group, &members, profile, least).await;
        true
    }

    async fn decide_gang(
        &mut self,
        group: &ObjectKey,
        members: &[Arc<PodInfo>],
        profile: usize,
        least: usize,
    ) {
        let (mut bindings, mut refused): (Vec<Binding>, Vec<(Arc<PodInfo>, Diagnosis)>) =
            (Vec::new(), Vec::new());
        for pod in members {
            match self.decide(pod, profile).await {
                Ok(Decision::Node(node)) => bindings.push(self.reserve(pod, node)),
                Ok(Decision::Nowhere(mut diagnosis, _)) => {
                    // No room is made for some of a gang while others may have none.
                    diagnosis.eviction = None;
                    refused.push((Arc::clone(pod), diagnosis));
                }
                Err(error) => self.fail(pod, &format!("{error:#}")),
            }
        }
        let fitting = bindings.len();
        if fitting >= least {
            for binding in bindings {
                self.start(binding);
            }
            for (pod, diagnosis) in refused {
                self.refuse(&pod, diagnosis, Attempt::NotMade(""));
            }
            self.say_of_group(group, true, String::new());
            return;
        }
        let first = refused.first().map(|(_, diagnosis)| diagnosis.message()).unwrap_or_default();
        let message =
            format!("{fitting} of the {least} pods that the gang {} needs fit: {first}", group.name);
        let place = &self.parts.profiles[profile];
        let mut refusing = PluginSet::default();
        refusing.extend(place.place_of(NAME));
        for (_, diagnosis) in &refused {
            refusing = refusing.with(diagnosis.refused_by(place));
        }
        for binding in bindings {
            let pod = self.take_back(binding);
            refused.push((pod, self.against_all(NAME, message.clone())));
        }
        for (pod, diagnosis) in refused {
            // What helps one of them may help all.
            self.refuse_by(&pod, refusing, diagnosis, Attempt::NotMade(""));
        }
        self.say_of_group(group, false, message);
    }

    /// What speaks against a pod wherever it would be.
    pub(super) fn against_all(&mut self, plugin: &'static str, why: String) -> Diagnosis {
        let objection = Rejection::lasting(Because { text: why.into(), shortage: None });
        let general = General { plugins: vec![plugin], objection, is_against_all: true };
        let nodes = self.cluster.snapshot().len();
        Diagnosis { nodes, general: Some(general), ..Diagnosis::default() }
    }

    /// Takes a group, new or changed; `None`: it is gone.
    pub(super) fn take_group(&mut self, key: &ObjectKey, group: Option<&PodGroup>) {
        self.gangs.set(key, group);
        if group.is_some() {
            self.happened(&Event::Gang { key });
        }
    }

    /// Says on a group whether its pods have nodes.
    fn say_of_group(&self, group: &ObjectKey, is_scheduled: bool, message: String) {
        let (client, group) = (self.parts.client.clone(), group.clone());
        let (status, reason) = if is_scheduled { ("True", "Scheduled") } else { ("False", "Unschedulable") };
        let condition = json!({
            "type": "PodGroupScheduled", "status": status, "reason": reason, "message": message,
            "lastTransitionTime": api::time::format(self.parts.clock.now()),
        });
        let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
        self.spawn("say-of-group", async move {
            match client.patch_status::<PodGroup>(&group.namespace, &group.name, &patch).await {
                Err(error) if error.reason != Reason::NotFound => {
                    let (namespace, name) = (&group.namespace, &group.name);
                    tracing::warn!(kind = "PodGroup", namespace, name, %error, "cannot update the PodGroup's status");
                }
                _ => {}
            }
        });
    }
}
