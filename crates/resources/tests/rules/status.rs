//! Validation of writes to `/status`.

use resources::Part;
use serde_json::{Value, json};

use super::{made, updated};

const NONE: [&str; 0] = [];

/// The errors of merging `written` into the `stored` status.
fn errors(resource: &str, stored: &Value, written: &Value) -> Vec<String> {
    let mut old = made(resource, &json!({}), json!({}));
    old.set("status", stored.clone());
    updated(resource, Part::Status, &old, json!({"status": written})).1
}

#[test]
fn counters_of_a_stateful_set() {
    let stored = json!({"replicas": 2, "readyReplicas": 1, "collisionCount": 2});
    let write = |status: Value| errors("apps/statefulsets", &stored, &status);
    assert_eq!(write(json!({"currentReplicas": 2, "availableReplicas": 1, "collisionCount": 3})), NONE);
    for field in ["readyReplicas", "currentReplicas", "updatedReplicas"] {
        assert_eq!(
            write(json!({field: 3})),
            [format!("status.{field}: Invalid value: 3: cannot be greater than status.replicas")]
        );
    }
    assert_eq!(
        write(json!({"availableReplicas": 2})),
        ["status.availableReplicas: Invalid value: 2: cannot be greater than status.readyReplicas"]
    );
    assert_eq!(
        write(json!({"collisionCount": 1})),
        ["status.collisionCount: Invalid value: 1: cannot be decremented"]
    );
}

#[test]
fn resources_of_a_claim() {
    let write = |status: Value| errors("persistentvolumeclaims", &json!({}), &status);
    let valid = json!({
        "capacity": {"storage": "1Gi"},
        "allocatedResources": {"storage": "2Gi", "example.com/iops": "5"},
        "allocatedResourceStatuses": {"storage": "NodeResizePending"},
    });
    assert_eq!(write(valid), NONE);
    let unknown = json!({"allocatedResources": {"key": "1Gi"}});
    assert_eq!(errors("persistentvolumeclaims", &unknown, &json!({"phase": "Bound"})), NONE);
    assert_eq!(
        write(unknown),
        ["status.allocatedResources: Unsupported value: \"key\": supported values: \"storage\""]
    );
    assert_eq!(
        write(json!({"capacity": {"storage": "-1"}})),
        ["status.capacity[storage]: Invalid value: -1: must be a valid resource quantity"]
    );
    assert_eq!(write(json!({"allocatedResourceStatuses": {"storage": "Other"}})).len(), 1);
}

#[test]
fn conditions() {
    let valid = json!({"type": "A", "status": "True", "reason": "a:B_", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let with = |field: &str, value: Value| {
        let mut condition = valid.clone();
        condition[field] = value;
        json!({"conditions": [condition]})
    };
    for resource in
        ["policy/poddisruptionbudgets", "admissionregistration.k8s.io/validatingadmissionpolicies"]
    {
        let write = |status: Value| errors(resource, &json!({}), &status);
        assert_eq!(write(json!({"conditions": [valid]})), NONE);
        assert_eq!(
            write(json!({"conditions": [{"type": "x"}]})),
            [
                "status.conditions[0].status: Unsupported value: \"\": supported values: \"False\", \"True\", \"Unknown\"",
                "status.conditions[0].lastTransitionTime: Required value",
                "status.conditions[0].reason: Required value",
            ]
        );
        assert_eq!(
            write(json!({"conditions": [valid, valid]})),
            ["status.conditions[1].type: Duplicate value: \"A\""]
        );
        for (field, value) in [
            ("type", json!("a b")),
            ("observedGeneration", json!(-1)),
            ("reason", json!("1a")),
            ("reason", json!("a,")),
            ("reason", json!("a".repeat(1025))),
            ("message", json!("a".repeat(32 * 1024 + 1))),
        ] {
            let invalid = with(field, value);
            assert_eq!(errors(resource, &invalid, &json!({"observedGeneration": 2})), NONE, "{field}");
            let found = write(invalid);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].starts_with(&format!("status.conditions[0].{field}: ")), "{found:?}");
        }
    }
}

#[test]
fn type_checking_of_a_policy() {
    let status = json!({"typeChecking": {"expressionWarnings": [{"fieldRef": " "}]}});
    assert_eq!(
        errors("admissionregistration.k8s.io/validatingadmissionpolicies", &json!({}), &status),
        [
            "status.typeChecking.expressionWarnings[0].warning: Required value",
            "status.typeChecking.expressionWarnings[0].fieldRef: Required value",
        ]
    );
}

#[test]
fn the_extended_resource_claim_of_a_pod() {
    let container = json!({"name": "c", "image": "i", "resources": {"limits": {"example.com/gpu": "1"}}});
    let pod = made("pods", &json!({"spec": {"containers": [container]}}), json!({}));
    for (container, resource, field) in [
        ("c", "example.com/gpu", None),
        ("d", "example.com/gpu", Some("containerName")),
        ("c", "cpu", Some("resourceName")),
    ] {
        let mapping = json!({"containerName": container, "resourceName": resource, "requestName": "r"});
        let claim = json!({"resourceClaimName": "claim", "requestMappings": [mapping]});
        let errors =
            updated("pods", Part::Status, &pod, json!({"status": {"extendedResourceClaimStatus": claim}})).1;
        let fields: Vec<&str> =
            errors.iter().filter_map(|error| error.split(':').next()?.rsplit('.').next()).collect();
        assert_eq!(fields, Vec::from_iter(field), "{errors:?}");
    }
}

#[test]
fn a_type_checking_warning_names_a_json_path() {
    for (field, count) in [("spec.validations[1].expression", 0), ("/data", 1)] {
        let status = json!({"typeChecking": {"expressionWarnings": [{"fieldRef": field, "warning": "w"}]}});
        let found = errors("admissionregistration.k8s.io/validatingadmissionpolicies", &json!({}), &status);
        assert_eq!(found.len(), count, "{found:?}");
    }
}

#[test]
fn claim_statuses_of_a_pod() {
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}]});
    let old = made("pods", &json!({"spec": spec}), json!({}));
    let write = |statuses: Value| {
        updated("pods", Part::Status, &old, json!({"status": {"resourceClaimStatuses": statuses}})).1
    };
    assert_eq!(write(json!([{"name": "gpu", "resourceClaimName": "a-gpu-x"}])), NONE);
    assert_eq!(
        write(json!([{"name": "other"}])),
        [
            "status.resourceClaimStatuses[0].name: Invalid value: \"other\": must match the name of an entry in `spec.resourceClaims`"
        ]
    );
    assert_eq!(write(json!([{"name": "gpu"}, {"name": "gpu", "resourceClaimName": "A"}])).len(), 2);
}
