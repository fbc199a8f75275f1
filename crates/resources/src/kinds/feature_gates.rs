//! Fields of feature gates that are off. As upstream, a write drops them unless the old object
//! already uses the feature.

use api::Object;
use api::json::Fields;
use serde_json::{Map, Value};

/// The fields of one feature, as dotted paths in which `*` is any item of a list or map.
type Feature = &'static [&'static str];

/// `ContainerStopSignals`, `ClusterTrustBundleProjection` and `PodCertificateRequest`.
const POD_SPEC: &[Feature] = &[
    &[
        "containers.*.lifecycle.stopSignal",
        "initContainers.*.lifecycle.stopSignal",
        "ephemeralContainers.*.lifecycle.stopSignal",
    ],
    &["volumes.*.projected.sources.*.clusterTrustBundle"],
    &["volumes.*.projected.sources.*.podCertificate"],
];
/// `ImageVolumeWithDigest` and `DRANodeAllocatableResources`.
const POD_STATUS: &[Feature] = &[
    &[
        "containerStatuses.*.volumeMounts.*.volumeStatus",
        "initContainerStatuses.*.volumeMounts.*.volumeStatus",
        "ephemeralContainerStatuses.*.volumeMounts.*.volumeStatus",
    ],
    &["nodeAllocatableResourceClaimStatuses"],
];
/// `VolumeLimitScaling`.
const CSI_DRIVER: &[Feature] = &[&["preventPodSchedulingIfMissing"]];
/// `DRANodeAllocatableResources` and `DRAListTypeAttributes`.
const RESOURCE_SLICE: &[Feature] = &[
    &["devices.*.nodeAllocatableResourceMappings"],
    &[
        "devices.*.attributes.*.bools",
        "devices.*.attributes.*.ints",
        "devices.*.attributes.*.strings",
        "devices.*.attributes.*.versions",
    ],
];
/// `TopologyAwareWorkloadScheduling`, `DRAWorkloadResourceClaims` and `WorkloadAwarePreemption`.
const POD_GROUP: &[Feature] = &[
    &["schedulingConstraints"],
    &["resourceClaims"],
    &["disruptionMode"],
    &["priorityClassName"],
    &["priority"],
];
/// The same, in the templates of a Workload.
const WORKLOAD: &[Feature] = &[
    &["*.schedulingConstraints"],
    &["*.resourceClaims"],
    &["*.disruptionMode"],
    &["*.priorityClassName"],
    &["*.priority"],
];

/// Upstream's `dropDisabledFields` for a built-in kind; `old` is absent on a create.
pub(super) fn drop_disabled_fields(new: &mut Object, old: Option<&Object>) {
    match new.kind() {
        "Pod" => {
            drop_below(new, old, &["spec"], POD_SPEC);
            drop_below(new, old, &["status"], POD_STATUS);
        }
        // Its Deployment may have been stored with such a field. With another template than that,
        // the controller would see a hash collision and create ReplicaSets without end.
        "ReplicaSet" if new.owner_references().any(|owner| owner.controller) => {}
        "DaemonSet" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => {
            drop_below(new, old, &["spec", "template", "spec"], POD_SPEC);
        }
        "CronJob" => drop_below(new, old, &["spec", "jobTemplate", "spec", "template", "spec"], POD_SPEC),
        "PodTemplate" => drop_below(new, old, &["template", "spec"], POD_SPEC),
        "CSIDriver" => drop_below(new, old, &["spec"], CSI_DRIVER),
        "ResourceSlice" => drop_below(new, old, &["spec"], RESOURCE_SLICE),
        "PodGroup" => {
            drop_below(new, old, &["spec"], POD_GROUP);
            if new.field("spec").list("resourceClaims").is_empty() {
                new.remove_at(&["status", "resourceClaimStatuses"]);
            }
        }
        "Workload" => drop_below(new, old, &["spec", "podGroupTemplates"], WORKLOAD),
        _ => {}
    }
}

fn drop_below(new: &mut Object, old: Option<&Object>, root: &[&str], features: &[Feature]) {
    let Some((first, rest)) = root.split_first() else { return };
    let top = new.as_map_mut().get_mut(*first);
    let Some(value) = top.and_then(|top| rest.iter().try_fold(top, |value, step| value.get_mut(*step)))
    else {
        return;
    };
    let stored = old.and_then(|old| old.at(root));
    for &paths in features {
        if !stored.is_some_and(|stored| paths.iter().any(|path| is_set(stored, path))) {
            for path in paths {
                remove(value, path);
            }
        }
    }
}

fn is_set(value: &Value, path: &str) -> bool {
    match (path.split_once('.'), value) {
        (None, _) => value.has(path),
        (Some(("*", rest)), Value::Array(items)) => items.iter().any(|item| is_set(item, rest)),
        (Some(("*", rest)), Value::Object(map)) => map.values().any(|item| is_set(item, rest)),
        (Some((name, rest)), _) => is_set(value.field(name), rest),
    }
}

fn remove(value: &mut Value, path: &str) {
    match (path.split_once('.'), value) {
        (None, Value::Object(map)) => {
            map.remove(path);
        }
        (Some(("*", rest)), Value::Array(items)) => items.iter_mut().for_each(|item| remove(item, rest)),
        (Some(("*", rest)), Value::Object(map)) => map.values_mut().for_each(|item| remove(item, rest)),
        (Some((name, rest)), Value::Object(map)) => {
            let Some(child) = map.get_mut(name) else { return };
            // A `lifecycle` that held only a stop signal goes with it.
            let had_signal = rest == "stopSignal" && child.has(rest);
            remove(child, rest);
            if had_signal && child.as_object().is_some_and(Map::is_empty) {
                map.remove(name);
            }
        }
        _ => {}
    }
}
