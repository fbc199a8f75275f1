//! Copies the deprecated AppArmor annotations of a new Pod to its containers' `appArmorProfile`.

use std::collections::HashMap;

use api::Object;
use api::json::Fields as _;
use component_rules::apparmor::{ANNOTATION_PREFIX, profile_from_annotation};
use serde_json::{Value, json};

use crate::fields::{object_in, objects_in};

/// Upstream's `applyAppArmorVersionSkew`.
pub(super) fn copy_annotations(pod: &mut Object) {
    let annotations = pod.field("metadata").entries("annotations");
    let profiles: HashMap<Value, Value> = annotations
        .filter_map(|(key, value)| {
            Some((
                json!(key.strip_prefix(ANNOTATION_PREFIX)?),
                json!(profile_from_annotation(value.as_str()?)?),
            ))
        })
        .filter(|(_, profile)| profile != pod.field("spec").field("securityContext").field("appArmorProfile"))
        .collect();
    if profiles.is_empty() || pod.field("spec").field("os").text("name") == "windows" {
        return;
    }
    let Some(spec) = object_in(pod.as_map_mut(), "spec") else { return };
    for list in ["initContainers", "containers"] {
        for container in objects_in(spec, list) {
            if let Some(profile) = container.get("name").and_then(|name| profiles.get(name))
                && let Some(context) =
                    container.entry("securityContext").or_insert_with(|| json!({})).as_object_mut()
            {
                context.entry("appArmorProfile").or_insert_with(|| profile.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_annotation_becomes_the_field() {
        for (value, expected) in [("unconfined", json!({"type": "Unconfined"})), ("localhost/", Value::Null)]
        {
            let metadata = json!({"annotations": {format!("{ANNOTATION_PREFIX}a"): value}});
            let pod = json!({"metadata": metadata, "spec": {"containers": [{"name": "a"}]}});
            let mut pod = Object::from_value(pod).expect("an object");
            copy_annotations(&mut pod);
            assert_eq!(pod.field("spec")["containers"][0]["securityContext"]["appArmorProfile"], expected);
        }
    }
}
