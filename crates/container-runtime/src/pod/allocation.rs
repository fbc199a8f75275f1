//! Resources allocated to a Pod's containers. They are stored with its sandbox.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::types::core::v1::{Pod, ResourceRequirements};
use serde::{Deserialize, Serialize};

use crate::pod;
use crate::pod::numa_mask::NumaMask;

/// Resources by container; the whole pod's are under an empty name.
pub type Grant = BTreeMap<String, ResourceRequirements>;

/// What a pod's containers are to have.
#[must_use]
pub fn grant_of(pod: &Pod) -> Grant {
    let containers = pod::containers(pod)
        .map(|(_, container)| (container.name.clone(), container.resources.clone().unwrap_or_default()));
    let whole = pod::spec(pod).resources.clone().map(|resources| (String::new(), resources));
    containers.chain(whole).collect()
}

/// A pod with the resources of a grant; the same pod, if they are its own.
#[must_use]
pub fn with_grant(pod: &Arc<Pod>, grant: &Grant) -> Arc<Pod> {
    if grant_of(pod) == *grant {
        return Arc::clone(pod);
    }
    let mut changed = Pod::clone(pod);
    if let Some(spec) = &mut changed.spec {
        for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
            if let Some(granted) = grant.get(&container.name) {
                container.resources = Some(granted.clone());
            }
        }
        spec.resources = grant.get("").cloned();
    }
    Arc::new(changed)
}

/// What a container has that others do not use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Its name.
    pub container: String,
    /// It ends before the containers after it begin: they use the same again.
    pub is_passing: bool,
    /// The nodes that it is to be near.
    pub near: Option<NumaMask>,
    /// Processors.
    pub cpus: BTreeSet<u32>,
    /// Memory.
    pub memory: MemoryBlock,
    /// Devices.
    pub devices: BTreeMap<String, BTreeSet<String>>,
}

impl Assignment {
    /// Whether the container has nothing alone.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cpus.is_empty() && self.memory.sizes.is_empty() && self.devices.is_empty()
    }
}

/// Memory that a container has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryBlock {
    /// Where it is.
    pub nodes: NumaMask,
    /// How much.
    pub sizes: BTreeMap<String, u64>,
}
