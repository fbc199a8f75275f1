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
