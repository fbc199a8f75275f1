//! A Pod trimmed to the fields that controllers read.
//!
//! There may be hundreds of thousands in the caches, and most of a pod concerns its node alone:
//! what has no field here is passed over when a pod is decoded. A controller that reads more adds
//! the field. Pods that are created are whole: `api::types::core::v1::Pod`.
#![expect(missing_docs, reason = "the fields are the API's")]

use std::collections::BTreeMap;

use api::metav1::{ObjectMeta, Time};
use api::openapi::apimachinery::pkg::api::resource::Quantity;
use api::types::core::v1::{
    self, Affinity, ContainerPort, ContainerStateWaiting, EnvFromSource, EnvVar, EphemeralVolumeSource,
    LocalObjectReference, PersistentVolumeClaimVolumeSource, PodCondition, PodExtendedResourceClaimStatus,
    PodIP, PodResourceClaim, PodResourceClaimStatus, PodSchedulingGroup, ProjectedVolumeSource,
    ResourceRequirements, SecretVolumeSource, Toleration,
};
use api::{Metadata, Resource};
use serde::{Deserialize, Serialize};

/// A pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "WirePod")]
pub struct Pod {
    pub metadata: ObjectMeta,
    pub spec: Option<PodSpec>,
    pub status: Option<PodStatus>,
}

/// What it is to be.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSpec {
    pub active_deadline_seconds: Option<i64>,
    pub affinity: Option<Box<Affinity>>,
    pub containers: Vec<Container>,
    pub ephemeral_containers: Option<Vec<Container>>,
    pub hostname: Option<String>,
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    pub init_containers: Option<Vec<Container>>,
    pub node_name: Option<String>,
    pub overhead: Option<BTreeMap<String, Quantity>>,
    pub priority_class_name: Option<String>,
    pub resource_claims: Option<Vec<PodResourceClaim>>,
    pub resources: Option<Box<ResourceRequirements>>,
    pub scheduling_group: Option<PodSchedulingGroup>,
    pub subdomain: Option<String>,
    pub tolerations: Option<Vec<Toleration>>,
    pub volumes: Option<Vec<Volume>>,
}

/// A container of any sort.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Container {
    pub name: String,
    pub env: Option<Vec<EnvVar>>,
    pub env_from: Option<Vec<EnvFromSource>>,
    pub ports: Option<Vec<ContainerPort>>,
    pub resources: Option<ResourceRequirements>,
    pub restart_policy: Option<String>,
}

/// A volume, with the sources that name other objects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    pub name: String,
    pub ephemeral: Option<Box<EphemeralVolumeSource>>,
    pub persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
    pub projected: Option<ProjectedVolumeSource>,
    pub secret: Option<SecretVolumeSource>,
}

impl Volume {
    /// Whether controllers read of it: it is a claim's, or has secrets.
    #[must_use]
    pub fn is_read(&self) -> bool {
        let mut parts = self.projected.iter().flat_map(|all| all.sources.iter().flatten());
        self.ephemeral.is_some()
            || self.persistent_volume_claim.is_some()
            || self.secret.is_some()
            || parts.any(|part| part.secret.is_some())
    }
}

/// How it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodStatus {
    pub conditions: Option<Vec<PodCondition>>,
    pub container_statuses: Option<Vec<ContainerStatus>>,
    pub extended_resource_claim_status: Option<PodExtendedResourceClaimStatus>,
    pub init_container_statuses: Option<Vec<ContainerStatus>>,
    pub phase: Option<String>,
    #[serde(rename = "podIP")]
    pub pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pub pod_ips: Option<Vec<PodIP>>,
    pub reason: Option<String>,
    pub resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    pub start_time: Option<Time>,
}

/// How a container is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerStatus {
    pub name: String,
    pub restart_count: i32,
    pub state: Option<ContainerState>,
}

/// What a container does.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerState {
    pub waiting: Option<ContainerStateWaiting>,
    pub terminated: Option<ContainerStateTerminated>,
}

/// How a container ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerStateTerminated {
    pub exit_code: i32,
    pub finished_at: Option<Time>,
}

/// An annotation that exists only in the cache: the JSON list of those container statuses whose
/// resources differ from the spec. Few Pods have any. The API server rejects this key.
pub(crate) const RESIZE_STATUS: &str = "resize status";
/// An annotation that exists only in the cache: the `status.message` of a helper Pod of the volume trash.
pub(crate) const TRASH_RESULT: &str = "trash result";

/// A Pod as it is decoded, before the resources in its status are dropped.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WirePod {
    metadata: ObjectMeta,
    spec: Option<PodSpec>,
    status: Option<WireStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WireStatus {
    conditions: Option<Vec<PodCondition>>,
    container_statuses: Option<Vec<WireContainerStatus>>,
    extended_resource_claim_status: Option<PodExtendedResourceClaimStatus>,
    init_container_statuses: Option<Vec<WireContainerStatus>>,
    message: Option<String>,
    phase: Option<String>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<PodIP>>,
    reason: Option<String>,
    resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    start_time: Option<Time>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WireContainerStatus {
    name: String,
    #[serde(skip_serializing)]
    restart_count: i32,
    #[serde(skip_serializing)]
    state: Option<ContainerState>,
    resources: Option<ResourceRequirements>,
    allocated_resources: Option<BTreeMap<String, Quantity>>,
}

impl WireContainerStatus {
    fn differs_from(&self, spec: &PodSpec) -> bool {
        let Some(actual) = &self.resources else { return false };
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let desired = containers.find(|one| one.name == self.name).and_then(|one| one.resources.as_ref());
        actual.requests.as_ref() != desired.and_then(|desired| desired.requests.as_ref())
            || actual.limits.as_ref() != desired.and_then(|desired| desired.limits.as_ref())
            || (self.allocated_resources.is_some() && self.allocated_resources != actual.requests)
    }
}

impl From<WirePod> for Pod {
    fn from(WirePod { mut metadata, spec, status }: WirePod) -> Self {
        if let (Some(spec), Some(status)) = (&spec, &status) {
            let all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
            let resized: Vec<&WireContainerStatus> = all.filter(|one| one.differs_from(spec)).collect();
            if !resized.is_empty() {
                let json = serde_json::json!(resized).to_string();
                metadata.annotations.get_or_insert_default().insert(RESIZE_STATUS.to_owned(), json);
            }
        }
        if let Some(message) = status.as_ref().and_then(|status| status.message.as_ref())
            && let Some(annotations) = &mut metadata.annotations
            && annotations.contains_key(component_rules::volume_trash::TASK)
        {
            annotations.insert(TRASH_RESULT.to_owned(), message.clone());
        }
        Self { metadata, spec, status: status.map(PodStatus::from) }
    }
}

impl From<WireStatus> for PodStatus {
    fn from(status: WireStatus) -> Self {
        let trim = |all: Vec<WireContainerStatus>| -> Vec<ContainerStatus> {
            all.into_iter()
                .map(|one| ContainerStatus {
                    name: one.name,
                    restart_count: one.restart_count,
                    state: one.state,
                })
                .collect()
        };
        Self {
            conditions: status.conditions,
            container_statuses: status.container_statuses.map(trim),
            extended_resource_claim_status: status.extended_resource_claim_status,
            init_container_statuses: status.init_container_statuses.map(trim),
            phase: status.phase,
            pod_ip: status.pod_ip,
            pod_ips: status.pod_ips,
            reason: status.reason,
            resource_claim_statuses: status.resource_claim_statuses,
            start_time: status.start_time,
        }
    }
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
