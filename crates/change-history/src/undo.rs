//! The object that an undo writes.

use serde_json::Value;

use crate::fields::{item, item_names, items, map_keys, merge_key};

/// Fields that the cluster maintains; an undo leaves them as they are.
const SYSTEM_FIELDS: [(&str, &str); 10] = [
    ("", "status"),
    ("/metadata", "uid"),
    ("/metadata", "resourceVersion"),
    ("/metadata", "generation"),
    ("/metadata", "creationTimestamp"),
    ("/metadata", "deletionTimestamp"),
    ("/metadata", "deletionGracePeriodSeconds"),
    ("/metadata", "managedFields"),
    ("/metadata/annotations", "deployment.kubernetes.io/revision"),
    ("/metadata/annotations", "deprecated.daemonset.template.generation"),
];

/// The target of an undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undo {
    /// Revert the deletion, or else the newest change that the cluster did not make itself.
    Latest,
    /// Revert the change with this revision, and keep later changes to other fields.
    Change(u64),
    /// Restore the whole object as of this revision.
    ToRevision(u64),
}

/// `live` with the old values of the fields that changed from `before` to `after`.
#[must_use]
pub fn reverted(live: &Value, before: &Value, after: &Value) -> Value {
    revert(live, &desired_state(before), &desired_state(after))
}

/// `live` with the desired state of `past`. It keeps its finalizers and owners.
#[must_use]
pub fn restored(live: &Value, past: &Value) -> Value {
    let [past, current] = [past, live].map(|object| {
        let mut object = object.clone();
        remove(&mut object, "/metadata", &["finalizers", "ownerReferences"]);
        object
    });
    reverted(live, &past, &current)
}

/// A deleted object without the fields that tie it to its former UID, node or volume.
#[must_use]
pub fn recreated(past: &Value) -> Value {
    let mut object = desired_state(past);
    // With generateName, a name conflict would create a second object.
    remove(&mut object, "/metadata", &["finalizers", "generateName"]);
    match (past["apiVersion"].as_str(), past["kind"].as_str()) {
        (Some("v1"), Some("Pod")) => {
            remove(&mut object, "/spec", &["ephemeralContainers", "priority", "nodeName"]);
        }
        (Some("v1"), Some("PersistentVolumeClaim")) => {
            let binding = ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"];
            if !past["metadata"]["annotations"][binding[1]].is_null() {
                remove(&mut object, "/spec", &["volumeName"]);
            }
            remove(&mut object, "/metadata/annotations", &binding);
            remove(&mut object, "/metadata/annotations", &["volume.kubernetes.io/selected-node"]);
        }
        (Some("batch/v1"), Some("Job")) if past["spec"]["manualSelector"] != true => {
            remove(&mut object, "/spec", &["selector"]);
            for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove(&mut object, labels, &["controller-uid", "batch.kubernetes.io/controller-uid"]);
            }
        }
        _ => {}
    }
    object
}

/// A Service without its cluster IPs and node ports, so that new ones are allocated.
#[must_use]
pub fn without_allocations(mut service: Value) -> Value {
    if service["spec"]["clusterIP"] != "None" {
        remove(&mut service, "/spec", &["clusterIP", "clusterIPs", "healthCheckNodePort"]);
    }
    for port in service.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
        remove(port, "", &["nodePort"]);
    }
    service
}

fn desired_state(object: &Value) -> Value {
    let mut object = object.clone();
    for (parent, field) in SYSTEM_FIELDS {
        remove(&mut object, parent, &[field]);
    }
    object
}

fn remove(object: &mut Value, parent: &str, fields: &[&str]) {
    if let Some(Value::Object(map)) = object.pointer_mut(parent) {
        map.retain(|key, _| !fields.contains(&key.as_str()));
    }
}

/// A three-way merge in which `before` wins conflicts. Null stands for an absent field.
fn revert(live: &Value, before: &Value, after: &Value) -> Value {
    if before == after {
        return live.clone();
    }
    if live == after {
        return before.clone();
    }
    if let (Some(keys), Value::Object(map)) = (map_keys(before, after), live) {
        let mut map = map.clone();
        for key in keys.into_iter().filter(|key| before[key] != after[key]) {
            match revert(&live[key], &before[key], &after[key]) {
                Value::Null => map.remove(key),
                value => map.insert(key.to_owned(), value),
            };
        }
        return if map.is_empty() && before.is_null() { Value::Null } else { map.into() };
    }
    match merge_key(&[live, before, after]) {
        Some(key) => revert_items(live, before, after, key),
        None => before.clone(),
    }
}

fn revert_items(live: &Value, before: &Value, after: &Value, key: &str) -> Value {
    let mut list = Vec::new();
    for name in item_names(live, key) {
        let [live, before, after] = [live, before, after].map(|list| item(list, key, name));
        let was_added = before.is_null() && !after.is_null();
        if !was_added {
            list.push(revert(live, before, after));
        }
    }
    for (index, name) in item_names(before, key).enumerate() {
        if item(after, key, name).is_null() && item(live, key, name).is_null() {
            list.insert(index.min(list.len()), items(before)[index].clone());
        }
    }
    if list.is_empty() && before.is_null() { Value::Null } else { list.into() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reverting_keeps_later_changes_to_other_fields() {
        let env = |name, value| json!({"name": name, "value": value});
        // Before, after, live and expected.
        for case in [
            json!([{"a": 1, "b": 1}, {"a": 2, "b": 1}, {"a": 3, "b": 5}, {"a": 1, "b": 5}]),
            json!([null, {"a": 1}, {"a": 1, "b": 2}, {"b": 2}]),
            json!([{"a": 1}, null, {"b": 2}, {"a": 1, "b": 2}]),
            json!([[env("a", 1)], [env("a", 2)], [env("b", 1), env("a", 2)], [env("b", 1), env("a", 1)]]),
            json!([[env("a", 1)], [env("b", 1)], [env("b", 2), env("c", 1)], [env("a", 1), env("c", 1)]]),
            json!([[1], [2], [2, 3], [1]]),
        ] {
            let object = |index: usize, status: usize| json!({"spec": case[index], "status": status});
            assert_eq!(reverted(&object(2, 2), &object(0, 0), &object(1, 1)), object(3, 2), "{case}");
        }
    }

    #[test]
    fn restoring_keeps_identity_and_finalizers() {
        let metadata = json!({"uid": "new", "resourceVersion": "9", "finalizers": ["f"]});
        let live = json!({"metadata": metadata, "data": {"b": "2"}});
        let past = json!({"metadata": {"uid": "old", "resourceVersion": "1"}, "data": {"a": "1"}});
        assert_eq!(restored(&live, &past), json!({"metadata": metadata, "data": {"a": "1"}}));
    }
}
