//! A Pod trimmed to the fields that the scheduler reads.
//!
//! It keeps all living pods of the cluster, and most of a pod concerns its node alone: what has no
//! field here is passed over when a pod is decoded. A plugin that reads more adds the field.
#![expect(missing_docs, reason = "the fields are the API's")]

use std::collections::BTreeMap;

use api::metav1::{ObjectMeta, Time};
use api::openapi::apimachinery::pkg::api::resource::Quantity;
use api::types::core::v1::{
    self, AWSElasticBlockStoreVolumeSource, Affinity, ContainerPort, ContainerRestartRule,
    GCEPersistentDiskVolumeSource, ISCSIVolumeSource, ImageVolumeSource, PersistentVolumeClaimVolumeSource,
    PodCondition, PodResourceClaim, PodResourceClaimStatus, PodSchedulingGate, PodSchedulingGroup,
    RBDVolumeSource, Toleration, TopologySpreadConstraint,
};
use api::{Metadata, Resource};
use component_rules::node_affinity::NodeConstraints;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// Amounts by the names of resources.
type Amounts = BTreeMap<String, Quantity>;

/// A pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: ObjectMeta,
    pub spec: Option<PodSpec>,
    pub status: Option<PodStatus>,
}

/// What it is to be.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSpec {
    pub affinity: Option<Box<Affinity>>,
    pub containers: Vec<Container>,
    pub host_network: Option<bool>,
    pub host_users: Option<bool>,
    pub init_containers: Option<Vec<Container>>,
    pub node_name: Option<String>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub overhead: Option<Amounts>,
    pub preemption_policy: Option<String>,
    pub priority: Option<i32>,
    pub resource_claims: Option<Vec<PodResourceClaim>>,
    pub resources: Option<Resources>,
    pub scheduler_name: Option<String>,
    pub scheduling_gates: Option<Vec<PodSchedulingGate>>,
    pub scheduling_group: Option<PodSchedulingGroup>,
    pub tolerations: Option<Vec<Toleration>>,
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    pub volumes: Option<Vec<Volume>>,
}

/// A container of any sort.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Container {
    pub name: String,
    pub image: Option<String>,
    pub ports: Option<Vec<ContainerPort>>,
    pub resources: Option<Resources>,
    pub restart_policy: Option<String>,
    pub restart_policy_rules: Option<Vec<ContainerRestartRule>>,
}

/// What it asks for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub requests: Option<Amounts>,
}

/// A volume, with the sources that matter to where its pod can run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    pub name: String,
    pub aws_elastic_block_store: Option<Box<AWSElasticBlockStoreVolumeSource>>,
    #[serde(skip_serializing)]
    pub ephemeral: Option<IgnoredAny>,
    pub gce_persistent_disk: Option<Box<GCEPersistentDiskVolumeSource>>,
    pub image: Option<Box<ImageVolumeSource>>,
    pub iscsi: Option<Box<ISCSIVolumeSource>>,
    pub persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
    pub rbd: Option<Box<RBDVolumeSource>>,
}

/// How it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodStatus {
    pub allocated_resources: Option<Amounts>,
    pub conditions: Option<Vec<PodCondition>>,
    pub container_statuses: Option<Vec<ContainerStatus>>,
    pub init_container_statuses: Option<Vec<ContainerStatus>>,
    pub nominated_node_name: Option<String>,
    pub phase: Option<String>,
    pub resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    pub resources: Option<Resources>,
    pub start_time: Option<Time>,
}

/// What a container has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerStatus {
    pub name: String,
    pub allocated_resources: Option<Amounts>,
    pub resources: Option<Resources>,
}

/// The conditions that are read.
const CONDITIONS: [&str; 3] = ["DisruptionTarget", "PodResizePending", "PodScheduled"];

impl Pod {
    /// The node that it is on; `None`: it has none.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        self.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
    }

    /// Takes out what its type has and nobody reads of this pod, and the room that its lists do
    /// not need.
    pub(crate) fn lighten(&mut self) {
        self.metadata.annotations = None;
        self.metadata.finalizers = None;
        let is_placed = self.node().is_some();
        self.metadata.generate_name = None;
        keep(&mut self.metadata.owner_references, |_| !is_placed);
        let Some(spec) = &mut self.spec else { return };
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            keep(&mut container.ports, |port| port.host_port.is_some_and(|port| port > 0));
            container.image.take_if(|_| is_placed);
        }
        spec.containers.shrink_to_fit();
        keep(&mut spec.volumes, |volume| {
            *volume != Volume { name: volume.name.clone(), ..Volume::default() }
        });
        keep(&mut spec.tolerations, |_| !is_placed);
        let Some(status) = &mut self.status else { return };
        keep(&mut status.conditions, |one| CONDITIONS.contains(&one.type_.as_str()));
        // Where a container has what it asks for, the spec says it.
        let spec = &*spec;
        keep(&mut status.container_statuses, |one| one.differs_from(&spec.containers));
        let early = spec.init_containers.as_deref().unwrap_or_default();
        keep(&mut status.init_container_statuses, |one| one.differs_from(early));
    }
}

impl ContainerStatus {
    /// Whether the container has something else than it asks for.
    fn differs_from(&self, containers: &[Container]) -> bool {
        let container = containers.iter().find(|container| container.name == self.name);
        let asked = container.and_then(|container| container.resources.as_ref()?.requests.as_ref());
        let has = self.resources.as_ref().map(|resources| resources.requests.as_ref());
        has.is_some_and(|has| {
            has != asked || self.allocated_resources.as_ref().is_some_and(|one| Some(one) != asked)
        })
    }
}

/// Keeps of a list what is read; no list where that is nothing.
fn keep<T>(list: &mut Option<Vec<T>>, is_read: impl FnMut(&T) -> bool) {
    if let Some(all) = list {
        all.retain(is_read);
        all.shrink_to_fit();
    }
    list.take_if(|all| all.is_empty());
}

impl Resource for Pod {
    const API_VERSION: &'static str = v1::Pod::API_VERSION;
    const GROUP: &'static str = v1::Pod::GROUP;
    const KIND: &'static str = v1::Pod::KIND;
    const VERSION: &'static str = v1::Pod::VERSION;
    const URL_PATH_SEGMENT: &'static str = v1::Pod::URL_PATH_SEGMENT;
    type Scope = <v1::Pod as Resource>::Scope;
}

impl Metadata for Pod {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl NodeConstraints for Pod {
    fn node_selector(&self) -> Option<&BTreeMap<String, String>> {
        self.spec.as_ref()?.node_selector.as_ref()
    }

    fn affinity(&self) -> Option<&Affinity> {
        self.spec.as_ref()?.affinity.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::cache::pod_info::PodInfo;

    fn pod(node: Option<&str>, has: &str) -> Pod {
        let amounts = |cpu: &str| json!({"requests": {"cpu": cpu}});
        let ports = json!([{"containerPort": 80}, {"containerPort": 81, "hostPort": 81}]);
        let container = json!({"name": "c", "image": "i", "ports": ports, "resources": amounts("1")});
        let claim = json!({"name": "claim", "persistentVolumeClaim": {"claimName": "c"}});
        let token =
            json!({"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}});
        let status = json!({"name": "c", "resources": amounts(has), "allocatedResources": {"cpu": has}});
        let condition = |kind: &str| json!({"type": kind, "status": "True"});
        let json = json!({
            "metadata": {"name": "p", "annotations": {"a": "b"}},
            "spec": {"nodeName": node, "containers": [container], "volumes": [claim, token],
                     "tolerations": [{"operator": "Exists"}]},
            "status": {"containerStatuses": [status], "conditions": [condition("Ready"), condition("PodScheduled")]},
        });
        serde_json::from_value(json).expect("a pod")
    }

    #[test]
    fn a_light_pod_counts_as_the_whole_one() {
        for (node, has) in [(None, "1"), (Some("n"), "1"), (Some("n"), "2")] {
            let whole = PodInfo::new(Arc::new(pod(node, has)));
            let mut light = pod(node, has);
            light.lighten();
            let light = PodInfo::new(Arc::new(light));
            assert!(light.counts_like(&whole), "{node:?} {has}");
            assert_eq!(light.shape, whole.shape);
            assert!(light.claims().eq(whole.claims()));
        }
    }

    #[test]
    fn of_a_placed_pod_less_is_kept() {
        let kept = |node, has| {
            let mut pod = pod(node, has);
            pod.lighten();
            let (spec, status) = (pod.spec.unwrap_or_default(), pod.status.unwrap_or_default());
            assert_eq!(
                (spec.volumes.map(|all| all.len()), status.conditions.map(|all| all.len())),
                (Some(1), Some(1))
            );
            (
                spec.containers[0].image.is_some(),
                spec.tolerations.is_some(),
                status.container_statuses.is_some(),
            )
        };
        assert_eq!(kept(None, "1"), (true, true, false));
        assert_eq!(kept(Some(""), "1"), (true, true, false), "that is no node");
        assert_eq!(kept(Some("n"), "1"), (false, false, false));
        assert_eq!(kept(Some("n"), "2"), (false, false, true), "it is being resized");
    }
}
