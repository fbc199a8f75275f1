//! Quality-of-service (QoS) classes of Pods (upstream: `pkg/apis/core/v1/helper/qos`).

use api::Quantity;
use api::pod_resources::{PodResources, Requirements, ResourceList};

/// A QoS class. Classes are ordered from the first evicted to the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum QosClass {
    /// No CPU or memory requests or limits.
    BestEffort,
    /// Neither of the others.
    Burstable,
    /// CPU and memory limits that equal the requests, in every container.
    Guaranteed,
}

impl QosClass {
    /// The class of a defaulted Pod. Pod-level resources take precedence over the containers'.
    #[must_use]
    pub fn of(pod: &PodResources) -> Self {
        if !pod.pod_level.requests.is_empty() || !pod.pod_level.limits.is_empty() {
            return Self::of_requirements(&pod.pod_level);
        }
        let classes = pod.containers.iter().map(|(_, requirements)| Self::of_requirements(requirements));
        classes.reduce(Self::combine).unwrap_or(Self::BestEffort)
    }

    /// The value of `status.qosClass`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }

    fn of_requirements(requirements: &Requirements) -> Self {
        let [cpu, memory] = ["cpu", "memory"].map(|name| {
            let positive =
                |list: &ResourceList| list.get(name).copied().filter(|quantity| *quantity > Quantity::ZERO);
            match (positive(&requirements.requests), positive(&requirements.limits)) {
                (None, None) => Self::BestEffort,
                (request, limit) if request == limit => Self::Guaranteed,
                _ => Self::Burstable,
            }
        });
        cpu.combine(memory)
    }

    fn combine(self, other: Self) -> Self {
        if self == other { self } else { Self::Burstable }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_container_counts_unless_the_pod_has_resources() {
        let list = json!({"cpu": "1", "memory": "1Gi"});
        let fixed = json!({"requests": list, "limits": list});
        for (spec, class) in [
            (
                json!({"containers": [{"resources": {"requests": {"cpu": "0", "a/b": "1"}}}]}),
                QosClass::BestEffort,
            ),
            (json!({"containers": [{"resources": fixed}]}), QosClass::Guaranteed),
            (json!({"containers": [{"resources": fixed}], "initContainers": [{}]}), QosClass::Burstable),
            (
                json!({"containers": [{"resources": fixed}], "ephemeralContainers": [{}]}),
                QosClass::Guaranteed,
            ),
            (json!({"containers": [{}], "resources": fixed}), QosClass::Guaranteed),
        ] {
            assert_eq!(QosClass::of(&PodResources::from_json(&spec)), class, "{spec}");
        }
    }
}
