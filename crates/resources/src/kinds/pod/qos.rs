//! `status.qosClass` of a Pod.

use api::Object;
use api::json::Fields as _;
use component_rules::pod_resources::PodResources;
use component_rules::qos::QosClass;

/// `Guaranteed`, `Burstable` or `BestEffort`.
#[must_use]
pub fn qos_class(pod: &Object) -> &'static str {
    QosClass::of(&PodResources::from_json(pod.field("spec"))).as_str()
}
