//! Objects that `create`, `run`, `expose` and `autoscale` generate from flags.

use std::sync::Arc;

use api::json::Fields as _;
use serde_json::{Value, json};

use crate::changes::{DryRun, WriteFlags};
use crate::connection::discovery::Resource;
use crate::error::Error;
use crate::kube::{Kube, object};
use crate::resource_info::Info;

/// Resolves a generated object. A client-side dry run needs no server.
pub(crate) async fn info(kube: &Kube, how: &WriteFlags, mut value: Value) -> Result<Info, Error> {
    add_zero_values(&mut value);
    let mut object = object(value)?;
    let resource = match how.dry_run()? {
        DryRun::Client => Arc::new(Resource::guess(&object)),
        _ => kube.discovery().await?.of_kind(object.api_version(), object.kind())?,
    };
    let is_implicit = how.dry_run()? == DryRun::Client && kube.explicit_namespace().is_none();
    if resource.namespaced && object.namespace().is_empty() && !is_implicit {
        object.set_at(&["metadata", "namespace"], kube.namespace()?);
    }
    Ok(Info::new(resource, object))
}

/// Adds the empty fields that Go always encodes. Scripts that edit upstream's output with `sed`
/// rely on lines such as `resources: {}`.
fn add_zero_values(value: &mut Value) {
    let template = json!({"template": {"metadata": {}}});
    let mut zero = match value.text("kind") {
        "Namespace" | "Pod" | "ResourceQuota" => json!({"spec": {}, "status": {}}),
        "Deployment" => json!({"spec": {"strategy": {}}, "status": {}}),
        "Job" => json!({"spec": template, "status": {}}),
        "CronJob" => json!({"spec": {"jobTemplate": {"spec": template}}, "status": {}}),
        "Service" | "Ingress" => json!({"status": {"loadBalancer": {}}}),
        "HorizontalPodAutoscaler" => json!({"status": {"currentMetrics": null, "desiredReplicas": 0}}),
        "PodDisruptionBudget" => {
            json!({"status": {"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0}})
        }
        _ => return,
    };
    api::patch::merge_patch(&mut zero, value.take());
    *value = zero;
    let containers = crate::pods::spec_of(value).and_then(|spec| spec.get_mut("containers")?.as_array_mut());
    for container in containers.into_iter().flatten().filter_map(Value::as_object_mut) {
        container.entry("resources").or_insert(json!({}));
    }
}
