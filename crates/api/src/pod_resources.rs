//! Effective requests and limits of a Pod (upstream: `k8s.io/component-helpers/resource`).
//!
//! ```
//! use api::pod_resources::PodResources;
//!
//! let spec = serde_json::json!({
//!     "initContainers": [{"resources": {"requests": {"cpu": "1"}}}],
//!     "containers": [{"resources": {"requests": {"cpu": "300m"}}}],
//!     "overhead": {"cpu": "10m"},
//! });
//! assert_eq!(PodResources::from_json(&spec).requests()["cpu"].to_string(), "1010m");
//! ```

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use serde_json::Value;

use crate::Quantity;
use crate::json::Fields as _;

/// Quantities by resource name.
pub type ResourceList = BTreeMap<String, Quantity>;

/// When a container runs, relative to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerRole {
    /// Runs to completion, beside the sidecars listed before it.
    Init,
    /// An init container with `restartPolicy: Always`.
    Sidecar,
    /// Listed under `containers`.
    Regular,
}

impl ContainerRole {
    /// The role of an entry of `initContainers`.
    #[must_use]
    pub fn of_init(restart_policy: Option<&str>) -> Self {
        if restart_policy == Some("Always") { Self::Sidecar } else { Self::Init }
    }
}

/// A parsed `resources` field.
#[derive(Clone, Debug, Default)]
pub struct Requirements {
    /// `requests`.
    pub requests: ResourceList,
    /// `limits`.
    pub limits: ResourceList,
}

impl Requirements {
    fn from_json(resources: &Value) -> Self {
        Self {
            requests: list_from_json(&resources["requests"]),
            limits: list_from_json(&resources["limits"]),
        }
    }

    fn from_typed(resources: Option<&ResourceRequirements>) -> Self {
        resources.map_or_else(Self::default, |resources| Self {
            requests: parse_list(resources.requests.as_ref()),
            limits: parse_list(resources.limits.as_ref()),
        })
    }
}

/// The resource fields of a Pod's spec.
#[derive(Clone, Debug, Default)]
pub struct PodResources {
    /// All but the ephemeral containers; init containers in their order.
    pub containers: Vec<(ContainerRole, Requirements)>,
    /// `spec.resources`.
    pub pod_level: Requirements,
    /// `spec.overhead`.
    pub overhead: ResourceList,
}

impl PodResources {
    /// Reads a typed spec.
    #[must_use]
    pub fn from_spec(spec: &PodSpec) -> Self {
        let read = |container: &Container| Requirements::from_typed(container.resources.as_ref());
        let regular = spec.containers.iter().map(|container| (ContainerRole::Regular, read(container)));
        let init = spec.init_containers.iter().flatten();
        let init = init
            .map(|container| (ContainerRole::of_init(container.restart_policy.as_deref()), read(container)));
        Self {
            containers: regular.chain(init).collect(),
            pod_level: Requirements::from_typed(spec.resources.as_ref()),
            overhead: parse_list(spec.overhead.as_ref()),
        }
    }

    /// Reads an untyped spec.
    #[must_use]
    pub fn from_json(spec: &Value) -> Self {
        let read = |owner: &Value| Requirements::from_json(&owner["resources"]);
        let regular =
            spec.list("containers").iter().map(|container| (ContainerRole::Regular, read(container)));
        let init = spec.list("initContainers").iter();
        let init = init
            .map(|container| (ContainerRole::of_init(container["restartPolicy"].as_str()), read(container)));
        Self {
            containers: regular.chain(init).collect(),
            pod_level: read(spec),
            overhead: list_from_json(&spec["overhead"]),
        }
    }

    /// The effective requests, overhead included.
    #[must_use]
    pub fn requests(&self) -> ResourceList {
        let mut requests = self.total(|requirements| &requirements.requests);
        add(&mut requests, &self.overhead);
        requests
    }

    /// The effective limits. Overhead is added only to resources that have a limit.
    #[must_use]
    pub fn limits(&self) -> ResourceList {
        let mut limits = self.total(|requirements| &requirements.limits);
        for (name, limit) in limits.iter_mut().filter(|(_, limit)| !limit.is_zero()) {
            *limit += self.overhead.get(name).copied().unwrap_or_default();
        }
        limits
    }

    fn total(&self, list: fn(&Requirements) -> &ResourceList) -> ResourceList {
        let mut total = peak(self.containers.iter().map(|(role, requirements)| (*role, list(requirements))));
        let pod_level = list(&self.pod_level).iter().filter(|(name, _)| is_pod_level(name));
        total.extend(pod_level.map(|(name, quantity)| (name.clone(), *quantity)));
        total
    }
}

/// The most that the containers need at one time.
pub fn peak<'a>(containers: impl IntoIterator<Item = (ContainerRole, &'a ResourceList)>) -> ResourceList {
    let [mut running, mut sidecars, mut starting] = <[ResourceList; 3]>::default();
    for (role, list) in containers {
        match role {
            ContainerRole::Regular => add(&mut running, list),
            ContainerRole::Sidecar => add(&mut sidecars, list),
            ContainerRole::Init => {
                let mut with_sidecars = list.clone();
                add(&mut with_sidecars, &sidecars);
                raise(&mut starting, &with_sidecars);
            }
        }
    }
    add(&mut running, &sidecars);
    raise(&mut running, &starting);
    running
}

/// Whether `spec.resources` supports a resource.
#[must_use]
pub fn is_pod_level(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Whether a name is that of an extended resource, such as `nvidia.com/gpu`.
#[must_use]
pub fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/") && !name.starts_with("requests.")
}

/// Parses a typed map of quantities, skipping invalid ones.
#[must_use]
pub fn parse_list(list: Option<&BTreeMap<String, QuantityText>>) -> ResourceList {
    list.into_iter().flatten().filter_map(|(name, text)| Some((name.clone(), text.0.parse().ok()?))).collect()
}

/// Parses a JSON map of quantities, skipping invalid ones.
#[must_use]
pub fn list_from_json(list: &Value) -> ResourceList {
    let entries = list.as_object().into_iter().flatten();
    entries.filter_map(|(name, text)| Some((name.clone(), text.as_str()?.parse().ok()?))).collect()
}

/// Adds `more` to `total`.
pub fn add(total: &mut ResourceList, more: &ResourceList) {
    merge(total, more, |sum, quantity| sum + quantity);
}

/// Raises each quantity of `list` to at least that of `minimum`.
pub fn raise(list: &mut ResourceList, minimum: &ResourceList) {
    merge(list, minimum, Ord::max);
}

fn merge(list: &mut ResourceList, other: &ResourceList, combine: fn(Quantity, Quantity) -> Quantity) {
    for (name, quantity) in other {
        list.entry(name.clone()).and_modify(|own| *own = combine(*own, *quantity)).or_insert(*quantity);
    }
}
